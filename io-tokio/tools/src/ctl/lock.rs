//! `lock`: holds a lock while a command runs, or until a signal.

use std::ffi::OsString;

use clap::Args;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::v3lockpb::{LockRequest, UnlockRequest};

use super::get::bytes;
use super::{exec, signals};
use crate::client::{Calls as _, Client, Keeper, Session};
use crate::command_line::Failure;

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
    let client = session.client().await?;
    let lease = Keeper::grant(&client, args.ttl).await?;
    tokio::select! {
        biased;
        held = hold(name, command, &client, lease.id, session) => held,
        () = lease.keep() => Err(Failure::new("session expired")),
    }
}

async fn hold(
    name: &OsString,
    command: &[OsString],
    client: &Client,
    lease: i64,
    session: &Session,
) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let request = LockRequest { name: bytes(name), lease };
    let locked = tokio::select! {
        biased;
        () = ended.wait() => return Err(Failure::new("context canceled")),
        locked = client.send(None, &request) => locked?,
    };
    let unlock = async || -> Result<(), Failure> {
        let request = UnlockRequest { key: locked.key.clone() };
        Ok(client.send(None, &request).await.map(|_| ())?)
    };
    if !command.is_empty() {
        let revision = locked.header.as_ref().map_or(0, |header| header.revision);
        let key = String::from_utf8_lossy(&locked.key).into_owned();
        let ran = run(command, &key, revision).await;
        let unlocked = unlock().await;
        return ran.and(unlocked);
    }
    let request = RangeRequest { key: locked.key.clone(), ..RangeRequest::default() };
    let found = client.send(None, &request).await?;
    if found.kvs.is_empty() {
        return Err(Failure::new("lock lost on init"));
    }
    session.printer()?.print(&found)?;
    ended.wait().await;
    unlock().await
}

async fn run(command: &[OsString], key: &str, revision: i64) -> Result<(), Failure> {
    let (program, args) = (&command[0], &command[1..]);
    let mut run = tokio::process::Command::new(program);
    run.args(args).env("ETCD_LOCK_KEY", key).env("ETCD_LOCK_REV", revision.to_string());
    // As in Go, a child process has no standard input by default.
    run.stdin(std::process::Stdio::null());
    match run.status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX);
            Err(Failure { code, text: exec::ended(status) })
        }
        Err(error) => Err(Failure::new(exec::not_started(program, &error))),
    }
}
