//! `lock`: holds a lock while a command runs, or until a signal.

use std::ffi::OsString;
use std::fs::File;
use std::future::pending;
use std::time::Duration;

use clap::Args;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;
use tokio::signal::unix::SignalKind;

use super::get::bytes;
use super::print::PrintAnswers as _;
use super::signals::{self, TerminationSignals};
use super::supervisor::SupervisedCommand;
use crate::client::watch::{Follower, Progress};
use crate::client::{Calls as _, Client, LeaseRenewer, Session};
use crate::command_line::Failure;

/// Time between SIGTERM and SIGKILL for a command whose lock is lost.
const GRACE: Duration = Duration::from_secs(2);
/// Pause after the watch of the lock's key has ended, as it does after a compaction.
const REWATCH_PAUSE: Duration = Duration::from_secs(1);

/// Operands and flags of `lock`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// seconds until the lock is released if this command dies
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    #[arg(value_name = "<lockname> [exec-command arg1 arg2 ...]")]
    operands: Vec<OsString>,
}

/// Runs `lock`.
pub(super) async fn lock(args: Arguments, session: &Session) -> Result<(), Failure> {
    let Some((name, command)) = args.operands.split_first() else {
        return Err(Failure::usage(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let client = session.monitored_client().await?;
    let mut ended = signals::ended()?.or_hung_up()?;
    let request = |lease| LockRequest { name: bytes(name), lease };
    let (mut lease, locked) = tokio::select! {
        biased;
        () = ended.wait() => return Err(Failure::new("context canceled")),
        acquired = LeaseRenewer::acquire(&client, args.ttl, request) => {
            acquired?.ok_or_else(expired)?
        }
    };
    let mut running = if command.is_empty() { None } else { Some(start(command, &locked)?) };
    let run = async {
        if let Some(running) = &mut running {
            return wait(running, &mut ended).await;
        }
        let request = RangeRequest { key: locked.key.clone(), ..RangeRequest::default() };
        let found = client.send_until_answered(&request).await?;
        if found.kvs.is_empty() {
            return Err(Failure::new("lock lost on init"));
        }
        session.printer()?.print(&found)?;
        ended.wait().await;
        Ok(())
    };
    let hold = async {
        let ran = tokio::select! {
            biased;
            ran = run => ran,
            () = until_deleted(&client, &locked) => return None,
        };
        let unlock = UnlockRequest { key: locked.key.clone() };
        let unlocked = client.send_until_answered(&unlock).await;
        Some(ran.and(unlocked.map(drop).map_err(Failure::from)))
    };
    let held = tokio::select! {
        biased;
        held = hold => held,
        () = lease.keep_alive() => None,
    };
    if let Some(held) = held {
        return held;
    }
    // The key was deleted, or its lease is about to expire. Another client may get the lock, so
    // the command must not go on.
    if let Some(running) = running {
        running.stop(GRACE).await;
    }
    Err(expired())
}

/// Resolves when the lock's key is gone, so that the next holder may have begun. A failed watch
/// does not prove that, so the key is then read and watched again.
async fn until_deleted(client: &Client, locked: &LockResponse) {
    let key = &locked.key;
    loop {
        let read = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let Ok(found) = client.send_until_answered(&read).await else { return pending().await };
        if found.kvs.is_empty() {
            return;
        }
        // The watch starts right after the read, so a deletion between the two is not missed.
        let create = WatchCreateRequest {
            key: key.clone(),
            start_revision: found.header.map_or(0, |header| header.revision + 1),
            filters: vec![FilterType::Noput.into()],
            ..WatchCreateRequest::default()
        };
        let mut watch = Follower::new(client, create, Progress::default());
        while let Some(answer) = watch.next().await.ok().filter(|answer| !answer.canceled) {
            if !answer.events.is_empty() {
                return;
            }
        }
        tokio::time::sleep(REWATCH_PAUSE).await;
    }
}

fn expired() -> Failure {
    Failure::new("session expired")
}

fn start(command: &[OsString], locked: &LockResponse) -> Result<SupervisedCommand, Failure> {
    let revision = locked.header.map_or(0, |header| header.revision).to_string();
    let key = String::from_utf8_lossy(&locked.key).into_owned();
    SupervisedCommand::start(command, [("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", revision)])
}

/// Waits for the command, and asks it to end after a signal.
async fn wait(
    running: &mut SupervisedCommand,
    ended: &mut TerminationSignals,
) -> Result<(), Failure> {
    loop {
        let signal = tokio::select! {
            biased;
            ran = running.wait() => return ran,
            signal = ended.next() => signal,
        };
        // A terminal sends Ctrl-C to the command as well, which decides what it means.
        let is_foreground = File::open("/dev/tty").is_ok_and(|it| tcgetpgrp(it) == Ok(getpgrp()));
        if signal != SignalKind::interrupt() || !is_foreground {
            running.terminate();
        }
    }
}
