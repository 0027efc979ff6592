//! `history`, `diff` and `undo`: the past of keys, as far as the cluster has not compacted it.
//!
//! They use only ranges, watches and transactions, so they work with etcd too. `quorate backup`
//! has the same commands for an older past.

use std::time::Duration;

use clap::Args;
use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::mvccpb::event::EventType;

use crate::client::watch::{Follower, Progress};
use crate::client::{Client, Keys, Session};
use crate::command_line::{Failure, print};
use crate::past::{
    COMPACTED, ReadError, Selection, SelectionArgs, UndoFlags, Version, difference, differences,
    is_json, undo,
};

/// Interval at which a watch is asked whether it has sent everything.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// Answers in a row, without an event between them, after which that is believed. Old releases of
/// etcd answer before they have sent the past, which they do every 100 ms.
const QUIET_ANSWERS: u32 = 8;
/// Longest wait for a watch to name the revision of the last compaction.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) const UNDO_ABOUT: &str = "\
Puts keys back as they were at a revision, while the cluster serves.

Without --do, it only prints its plan. The old values are written as new revisions, each only if
its key has not changed meanwhile. If it is interrupted, run the same command again.";

/// Operands and flags of `history`.
#[derive(Args, Debug)]
pub(super) struct History {
    #[command(flatten)]
    keys: SelectionArgs,
    /// leave out the values
    #[arg(long)]
    keys_only: bool,
}

/// Operands and flags of `diff`.
#[derive(Args, Debug)]
pub(super) struct Diff {
    #[command(flatten)]
    keys: SelectionArgs,
    /// the earlier revision
    #[arg(long, default_value_t = 0)]
    from_rev: i64,
    /// the later revision; 0 for the newest
    #[arg(long, default_value_t = 0)]
    to_rev: i64,
}

/// Operands and flags of `undo`.
#[derive(Args, Debug)]
pub(super) struct Undo {
    #[command(flatten)]
    keys: SelectionArgs,
    /// the revision to go back to: one before the unwanted change; `history` shows them
    #[arg(long, default_value_t = 0)]
    to_rev: i64,
    #[command(flatten)]
    flags: UndoFlags,
}

fn required(flag: &str, revision: i64) -> Result<i64, Failure> {
    let missing = || Failure::usage(format!("set --{flag} to a revision; `history` shows them"));
    (revision > 0).then_some(revision).ok_or_else(missing)
}

/// Reads the keys at a revision that `history` may have shown. A version that has outlived a
/// compaction is shown with its own revision, which the server refuses.
async fn read_at(
    selection: &Selection,
    client: &Client,
    session: &Session,
    revision: i64,
) -> Result<Keys, Failure> {
    let revision = match selection.read(client, session, revision).await {
        Err(ReadError::Compacted(revision)) => revision,
        read => return Ok(read?.0),
    };
    let (key, range_end) = selection.range();
    let is_one_key = range_end.is_empty();
    let create = WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
    let mut watch = Follower::new(client, create, Progress::default());
    let oldest = match tokio::time::timeout(COMPACTION_WAIT_MAX, watch.next()).await {
        Ok(Ok(answer)) if answer.compact_revision > revision => answer.compact_revision,
        _ => return Err(ReadError::Compacted(revision).into()),
    };
    // In a range, keys may have been deleted between the two revisions without a trace.
    if is_one_key {
        let (kept, _) = selection.read(client, session, oldest).await?;
        if kept.values().any(|kv| kv.mod_revision <= revision) {
            return Ok(kept);
        }
    }
    Err(Failure::new(format!(
        "the keys of revision {revision} {COMPACTED}. The cluster's oldest revision is {oldest}"
    )))
}

/// Runs `undo`.
pub(super) async fn undo_to_revision(args: Undo, session: &Session) -> Result<(), Failure> {
    let selection = args.keys.selection()?;
    let revision = required("to-rev", args.to_rev)?;
    let client = session.client().await?;
    let old = read_at(&selection, &client, session, revision).await?;
    undo(&client, session, &selection, &old, &args.flags).await
}

/// Runs `diff`.
pub(super) async fn diff(args: Diff, session: &Session) -> Result<(), Failure> {
    let selection = args.keys.selection()?;
    let from = required("from-rev", args.from_rev)?;
    let is_json = is_json(&session.globals.write_out)?;
    let client = session.client().await?;
    let old = read_at(&selection, &client, session, from).await?;
    let new = read_at(&selection, &client, session, args.to_rev).await?;
    for (old, new) in differences(&old, &new) {
        print(difference(old, new, is_json).as_bytes())?;
    }
    Ok(())
}

/// Runs `history`.
pub(super) async fn history(args: History, session: &Session) -> Result<(), Failure> {
    let selection = args.keys.selection()?;
    let is_json = is_json(&session.globals.write_out)?;
    let show = |kv, is_deletion| {
        let mut version = Version::of(kv, is_deletion);
        version.has_value = !args.keys_only;
        version.print(is_json)
    };
    let client = session.client().await?;
    let newest = selection.revision(&client, session).await?;
    let (key, range_end) = selection.range();
    let mut create = WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
    let progress = Progress::default();
    let mut changes = Follower::new(&client, create.clone(), progress.clone());
    let mut has_begun = false;
    let mut quiet = 0;
    loop {
        let ask = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                progress.request().await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = changes.next() => answer?,
            never = ask => never,
        };
        if answer.compact_revision != 0 && !has_begun {
            create.start_revision = answer.compact_revision;
            eprintln!("versions that ended before revision {} {COMPACTED}", create.start_revision);
            let (kept, _) = selection.read(&client, session, create.start_revision).await?;
            let mut kept: Vec<_> = kept.into_values().collect();
            kept.sort_by_key(|kv| kv.mod_revision);
            for kv in kept.into_iter().take_while(|kv| kv.mod_revision < create.start_revision) {
                show(kv, false)?;
            }
            changes = Follower::new(&client, create.clone(), progress.clone());
            has_begun = true;
            continue;
        }
        if answer.canceled {
            let why =
                if answer.compact_revision == 0 { &answer.cancel_reason } else { "compacted" };
            return Err(Failure::new(format!("the history ends early: {why}")));
        }
        quiet = if answer.events.is_empty() { quiet + 1 } else { 0 };
        let confirmed = answer.header.filter(|_| quiet >= QUIET_ANSWERS).map(|it| it.revision);
        let mut reached = confirmed.unwrap_or(0);
        for event in answer.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            reached = kv.mod_revision;
            has_begun = true;
            if reached <= newest && selection.has(&kv.key) {
                show(kv, is_deletion)?;
            }
        }
        if reached >= newest {
            return Ok(());
        }
    }
}
