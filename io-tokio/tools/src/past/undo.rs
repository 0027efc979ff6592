//! Puts keys back to an earlier state, as new revisions.
//!
//! Invariants
//! - Each write is guarded by the revision at which the plan has seen its key, so no change by
//!   somebody else is overwritten unseen.
//! - The plan is the difference between the old and the present keys. So the command keeps no
//!   state: run again, it does what is left.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseTimeToLiveRequest, PutRequest, RequestOp, TxnRequest,
};
use quorate_proto::mvccpb::KeyValue;

use super::selection::{ReadError, Selection, differences};
use crate::client::{Calls as _, Client, Keys, Refusal, Session, is_too_large};
use crate::command_line::progress::Progress;
use crate::command_line::quote::quote;
use crate::command_line::{Failure, print};

/// The size of a transaction. One that the server finds too large is divided.
const TXN_OPS_MAX: usize = 128;
const TXN_BYTES_MAX: usize = 1 << 20;

/// The flags of both `undo` commands.
#[derive(Args, Debug)]
pub(crate) struct UndoFlags {
    /// carry the plan out
    #[arg(long = "do", value_name = "DO")]
    pub(crate) is_done: bool,
    /// leave keys that changed after this revision, and report them as conflicts
    #[arg(long, default_value_t = 0)]
    pub(crate) until_rev: i64,
    /// put only deleted keys back; leave those that were changed or created
    #[arg(long)]
    only_deleted: bool,
    /// also put keys back whose lease has ended, without a lease
    #[arg(long)]
    ended_leases: bool,
}

/// One guarded write.
struct Step {
    key: Bytes,
    /// The revision of the key's last change; 0 if it does not exist.
    mod_revision: i64,
    request: Request,
}

/// The steps, and the keys that are left as they are.
#[derive(Default)]
struct Plan {
    /// Keys that were deleted after `--until-rev`.
    deleted_since: BTreeSet<Bytes>,
    steps: Vec<Step>,
    conflicts: usize,
    without_lease: usize,
}

/// Prints the plan that makes the selected keys equal `old`, and carries it out if asked to.
pub(crate) async fn undo(
    client: &Client,
    session: &Session,
    selection: &Selection,
    old: &Keys,
    flags: &UndoFlags,
) -> Result<(), Failure> {
    let (present, revision) = selection.read(client, session, 0).await?;
    let mut is_alive = BTreeMap::from([(0, true)]);
    let mut plan = Plan::default();
    // A deleted key has no revision to compare with `--until-rev`. Only a read at that revision
    // shows that it was deleted later.
    if (1..revision).contains(&flags.until_rev) {
        let (then, _) = selection.read(client, session, flags.until_rev).await.map_err(|it| {
            // Advice for the state to go back to does not help here.
            let why = match it {
                ReadError::Compacted(at) => format!("the keys of revision {at} are compacted"),
                ReadError::Call(error) => error.to_string(),
            };
            Failure::new(format!("cannot use --until-rev: {why}; make a new plan without it"))
        })?;
        plan.deleted_since = then.into_keys().filter(|key| !present.contains_key(key)).collect();
    }
    for (old, present) in differences(old, &present) {
        let id = old.map_or(0, |kv| kv.lease);
        if let Entry::Vacant(unknown) = is_alive.entry(id) {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            unknown.insert(client.send(session.within(), &request).await?.ttl >= 0);
        }
        plan.add(old, present, is_alive[&id], flags)?;
    }
    let Plan { steps, mut conflicts, without_lease, .. } = plan;
    let mut written = steps.len();
    if flags.is_done {
        let refused = execute(client, session, &steps).await?;
        written -= refused;
        conflicts += refused;
    }
    let state = if flags.is_done { "put back" } else { "to put back" };
    let mut summary = format!("{state}: {written}, conflicts: {conflicts}");
    if without_lease > 0 {
        summary += &format!(", left out: {without_lease} (--ended-leases includes them)");
    }
    if !flags.is_done && written > 0 {
        let until = if flags.until_rev > 0 { flags.until_rev.min(revision) } else { revision };
        summary += &format!("\nnothing is written yet; to do it, add: --until-rev {until} --do");
    }
    print(format!("{summary}\n").as_bytes())?;
    match flags.is_done && conflicts > 0 {
        true => Err(Failure::new("keys with a conflict are unchanged; see their `history`")),
        false => Ok(()),
    }
}

fn print_step(action: &str, key: &[u8], why: &str) -> Result<(), Failure> {
    print(format!("{action:<9}{}{why}\n", quote(key)).as_bytes())
}

impl Plan {
    fn add(
        &mut self,
        old: Option<&KeyValue>,
        present: Option<&KeyValue>,
        has_lease: bool,
        flags: &UndoFlags,
    ) -> Result<(), Failure> {
        let key = old.or(present).map(|kv| kv.key.clone()).unwrap_or_default();
        let mod_revision = present.map_or(0, |kv| kv.mod_revision);
        // An earlier run may have put this key back without its ended lease. The lease then still
        // differs, but nothing is left to do.
        let is_restored = !has_lease && old.map(|kv| &kv.value) == present.map(|kv| &kv.value);
        if is_restored || (flags.only_deleted && present.is_some()) {
            return Ok(());
        }
        let has_changed_since = flags.until_rev > 0 && mod_revision > flags.until_rev;
        if has_changed_since || self.deleted_since.contains(&key) {
            self.conflicts += 1;
            let why = format!(": it has changed after revision {}", flags.until_rev);
            return print_step("conflict", &key, &why);
        }
        if !has_lease && !flags.ended_leases {
            self.without_lease += 1;
            return print_step("leave", &key, ": its lease has ended");
        }
        let (action, request) = match old {
            Some(KeyValue { value, lease, .. }) => {
                let lease = if has_lease { *lease } else { 0 };
                let key = key.clone();
                let value = value.clone();
                let put = PutRequest { key, value, lease, ..Default::default() };
                (if present.is_some() { "revert" } else { "restore" }, Request::RequestPut(put))
            }
            None => {
                let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
                ("delete", Request::RequestDeleteRange(delete))
            }
        };
        print_step(action, &key, "")?;
        self.steps.push(Step { key, mod_revision, request });
        Ok(())
    }
}

/// Returns the number of steps whose guard failed.
async fn execute(client: &Client, session: &Session, steps: &[Step]) -> Result<usize, Failure> {
    let mut refused = 0;
    let mut progress = Progress::new("keys written", steps.len());
    let mut batches: Vec<&[Step]> = steps.chunks(TXN_OPS_MAX).rev().collect();
    while let Some(batch) = batches.pop() {
        let txn = transaction(batch);
        let answer = match batch.len() > 1 && txn.encoded_len() > TXN_BYTES_MAX {
            true => Ok(false),
            false => client.send(session.within(), &txn).await.map(|it| it.succeeded),
        };
        let why = match answer {
            Ok(true) => {
                progress.advance(batch.len());
                continue;
            }
            Ok(false) => ": it has just changed",
            Err(error) if error.refusal() == Some(Refusal::LeaseNotFound) => {
                ": its lease has just ended"
            }
            Err(error) if is_too_large(&error) => ": it is too large for a transaction",
            Err(error) => {
                return Err(Failure::new(format!("{error}; run the same command again to go on")));
            }
        };
        if let [step] = batch {
            refused += 1;
            print_step("conflict", &step.key, why)?;
        } else {
            // A failed transaction does not say which step is to blame. Halving it finds that
            // step, and lets the others through.
            let (first, second) = batch.split_at(batch.len() / 2);
            batches.extend([second, first]);
        }
    }
    Ok(refused)
}

fn transaction(steps: &[Step]) -> TxnRequest {
    let guard = |step: &Step| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: step.key.clone(),
        target_union: Some(TargetUnion::ModRevision(step.mod_revision)),
        ..Default::default()
    };
    let write = |step: &Step| RequestOp { request: Some(step.request.clone()) };
    let (compare, success) = steps.iter().map(|step| (guard(step), write(step))).unzip();
    TxnRequest { compare, success, failure: Vec::new() }
}
