//! Recovers a cluster from one surviving member: makes it the only member, by appending entries to
//! its log while it is stopped.
//!
//! ```text
//! log     ... committed | uncommitted entries | new entries
//!                         kept, now committed   each removes another member; the last one begins a
//!                                               timeline of the backup, and raises the revision
//! ```
//!
//! The lost quorum may have acknowledged entries that the survivor does not know to be committed.
//! They are therefore kept; etcd discards them. The quorum may also have served revisions that the
//! survivor has never seen, so the survivor raises its revision above all of those. It finds that
//! bound from the time that has passed, and a rate of revisions that no cluster reaches.
//!
//! A cluster may have a continuous backup. As in PostgreSQL, a *timeline* is one branch of history
//! in it. A recovery may lose writes that the backup has, so it begins a new timeline.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go` (bootstrapConfigFromWAL)

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use crate::backup::{Cause, Origin, revision_after_loss};
use crate::evidence::LogPosition;
use crate::ids::{LogIndex, Term};
use crate::machine::Machine as _;
use crate::member::{Config, State, StateInput, StateOutput, ToState};
use crate::membership::force_new_cluster;
use crate::storage::{Entry, HardState, LogContents, StateRead, Write};
use crate::time::Time;
use crate::view::View;

/// Entries applied in one step.
const ENTRIES_AT_ONCE: usize = 1_000;

/// The revision with which a recovered member continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revisions {
    /// Above all that its cluster can have served. Older revisions count as compacted.
    Raised,
    /// Like `Raised`, but at least this revision, which is above every one in the backup.
    RaisedTo(i64),
    /// Like `Raised` if another member is removed, else like `Kept`. So `--force-new-cluster` drops
    /// no history if it stays set by mistake.
    RaisedUnlessAlone,
    /// The member's own revision.
    Kept,
}

/// The state after the last entry of a log.
pub struct Replay {
    /// Index and term of that entry.
    pub last: (LogIndex, Term),
    /// An immutable snapshot of that state.
    pub view: View,
    /// The rows that must be written to bring the store to that state.
    pub writes: Vec<Write>,
    /// Where and when the state's timeline began.
    origin: Origin,
}

/// The additions to the log of a recovered member.
#[derive(Debug)]
pub struct Additions {
    /// The new entries.
    pub entries: Vec<Entry>,
    /// The new hard state, which commits the whole log.
    pub hard_state: HardState,
    /// The members that they remove.
    pub removed: Vec<pb::Member>,
    /// The revision after them.
    pub revision: i64,
}

impl Replay {
    /// Applies a whole log to a store, in memory.
    ///
    /// # Errors
    /// The store or an entry cannot be used.
    pub fn of(
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        log: &LogContents,
    ) -> Result<Self, String> {
        let mut state = State::open(config, snapshot, Time::ZERO).map_err(|fault| fault.what)?;
        let stored = state.snapshot_metadata().index;
        let missing = &log.entries[log.entries.partition_point(|entry| entry.index <= stored)..];
        let mut view = None;
        let mut writes = Vec::new();
        let mut chunks = missing.chunks(ENTRIES_AT_ONCE);
        loop {
            while let Some(output) = state.poll_output() {
                match output {
                    StateOutput::Publish(newer) => view = Some(newer),
                    StateOutput::Store(batch) => writes.extend(batch.writes),
                    StateOutput::Halt(fault) => return Err(fault.what),
                    _ => {}
                }
            }
            let Some(entries) = chunks.next() else { break };
            let committed = ToState::Committed { entries: entries.to_vec() };
            state.handle(Time::ZERO, StateInput::FromReplica(committed));
        }
        let LogPosition { term, index } = LogPosition::end_of(log);
        let view = view.ok_or("the store cannot be read")?;
        Ok(Self { last: (LogIndex(index), Term(term)), view, writes, origin: state.origin() })
    }

    /// Plans the recovery. `now_ms` is the wall-clock time, and `random` distinguishes this
    /// recovery from those of other members.
    ///
    /// # Errors
    /// The member was removed from its cluster.
    pub fn plan_recovery(
        &self,
        hard_state: HardState,
        revisions: Revisions,
        now_ms: u64,
        random: u64,
    ) -> Result<Additions, String> {
        let facts = self.view.facts();
        let (last, last_term) = self.last;
        let term = last_term.max(hard_state.term);
        let own = facts.members.iter().find(|member| member.id == facts.member.get());
        let entries = force_new_cluster(facts.member, &facts.members, (last, term));
        let (own, mut entries) = own.zip(entries).ok_or_else(|| {
            format!(
                "the log of member {} does not list it as a member: it was removed, or never \
                 joined its cluster; use a member that `member list` showed last. If none is left, \
                 run `quorate utl snapshot save --data-dir` on this one, and restore the snapshot",
                facts.member
            )
        })?;
        let others = facts.members.iter().filter(|member| member.id != own.id);
        let removed: Vec<pb::Member> = others.cloned().collect();
        let own_revision = self.view.kv().revision().get();
        let raised = revision_after_loss(own_revision, self.origin, now_ms);
        let revision = match revisions {
            Revisions::Kept => own_revision,
            Revisions::RaisedUnlessAlone if removed.is_empty() => own_revision,
            Revisions::RaisedTo(least) => raised.max(least),
            Revisions::Raised | Revisions::RaisedUnlessAlone => raised,
        };
        let origin = Origin {
            first_revision: revision,
            ..Origin::branch(Cause::Recovery, facts.timeline, own_revision, now_ms, random)
        };
        let entry = origin.entry(own, (entries.last().map_or(last, |entry| entry.index), term));
        // The old vote only counts in its own term.
        let vote = if hard_state.term == term { hard_state.vote } else { 0 };
        let hard_state = HardState { term, vote, commit: entry.index };
        entries.push(entry);
        Ok(Additions { entries, hard_state, removed, revision })
    }
}
