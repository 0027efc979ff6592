//! The contents of each member's log, as far as the simulator saw them written. The oracles `raft`
//! and `durability` use it.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::ids::{MemberId, Term};
use quorate_core::storage::{Entry, HardState, LogContents, SnapshotMetadata};
use quorate_io_sim::world::observe::Observation;

/// The terms of a log's entries, without gaps, after its snapshot metadata.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    snapshot_index: u64,
    snapshot_term: u64,
    terms: VecDeque<u64>,
}

impl Terms {
    fn starting(metadata: &SnapshotMetadata) -> Self {
        Self {
            snapshot_index: metadata.index.0,
            snapshot_term: metadata.term.0,
            terms: VecDeque::new(),
        }
    }

    /// Whether the log has the entry, or had it before a compaction.
    pub(super) fn has(&self, index: u64, term: u64) -> bool {
        self.snapshot_index > index || self.term(index) == Some(term)
    }

    /// The term of the last entry.
    pub(super) fn last_term(&self) -> u64 {
        self.terms.back().copied().unwrap_or(self.snapshot_term)
    }

    /// The last index.
    pub(super) fn last(&self) -> u64 {
        self.snapshot_index + self.terms.len() as u64
    }

    /// The index up to which the log was compacted.
    pub(super) const fn snapshot_index(&self) -> u64 {
        self.snapshot_index
    }

    /// The term at `index`; `None` if the index is after the end or was compacted.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index == self.snapshot_index {
            return Some(self.snapshot_term);
        }
        let offset = index.checked_sub(self.snapshot_index + 1)?;
        self.terms.get(usize::try_from(offset).ok()?).copied()
    }

    /// An entry replaces the one at its index and all after it.
    fn append(&mut self, (index, term): (u64, u64)) {
        let Some(offset) = index.checked_sub(self.snapshot_index + 1) else { return };
        self.terms.truncate(usize::try_from(offset).unwrap_or(usize::MAX));
        self.terms.push_back(term);
    }

    /// Compacts the log up to this snapshot metadata.
    fn cut(&mut self, metadata: &SnapshotMetadata) {
        while self.snapshot_index < metadata.index.0
            && let Some(term) = self.terms.pop_front()
        {
            self.snapshot_index += 1;
            self.snapshot_term = term;
        }
    }
}

/// A batch on its way to the disk.
#[derive(Clone, Debug)]
struct Batch {
    number: u64,
    hard_state: Option<HardState>,
    /// Index and term of each entry.
    entries: Vec<(u64, u64)>,
    snapshot: Option<SnapshotMetadata>,
}

fn index_and_term(entry: &Entry) -> (u64, u64) {
    (entry.index.0, entry.term.0)
}

/// One member's log.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    /// Entries that would survive a crash.
    pub(super) durable: Terms,
    /// The durable entries, and those that are being written.
    pub(super) accepted: Terms,
    /// Term and vote that would survive a crash.
    pub(super) hard_state: HardState,
    /// For each term of the disk's hard state: the greatest index of the durable log.
    reached: BTreeMap<Term, u64>,
    pending: VecDeque<Batch>,
    /// Contents of a replaced disk. Other members rely on them until the new log has caught up.
    pub(super) forgotten: Option<Terms>,
}

impl Log {
    /// The member's disk was replaced.
    fn forget(&mut self) {
        let Self { durable, forgotten, .. } = std::mem::take(self);
        self.forgotten = forgotten.or(Some(durable));
    }

    /// The log that a member has found on its disk at a start.
    fn found(contents: &LogContents) -> Self {
        let mut durable = Terms::starting(&contents.metadata);
        contents.entries.iter().map(index_and_term).for_each(|entry| durable.append(entry));
        let accepted = durable.clone();
        let hard_state = contents.hard_state;
        let reached = BTreeMap::from([(hard_state.term, durable.last())]);
        Self { durable, accepted, hard_state, reached, ..Self::default() }
    }

    /// The greatest index of the durable log while the hard state on disk had this term. Several
    /// batches may be written together, so an entry counts even if the next batch replaced it.
    pub(super) fn reached(&self, term: Term) -> u64 {
        self.reached.get(&term).copied().unwrap_or(0)
    }

    /// Whether this entry is being written: a newer leader's log may contain older entries than
    /// those it replaces.
    pub(super) fn is_writing(&self, entry: &Entry) -> bool {
        self.pending.iter().any(|batch| batch.entries.contains(&index_and_term(entry)))
    }

    /// Whether this snapshot is being written, and the durable log has another entry at its index.
    /// The entries after that one were never committed.
    pub(super) fn is_writing_conflicting(&self, snapshot: &SnapshotMetadata) -> bool {
        let mut written = self.pending.iter().filter_map(|batch| batch.snapshot.as_ref());
        written.any(|it| (it.index, it.term) == (snapshot.index, snapshot.term))
            && !self.durable.has(snapshot.index.0, snapshot.term.0)
    }

    fn persisted(&mut self, number: u64) {
        while let Some(batch) = self.pending.pop_front_if(|batch| batch.number <= number) {
            self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
            if let Some(metadata) = &batch.snapshot {
                self.durable = Terms::starting(metadata);
            }
            batch.entries.iter().for_each(|entry| self.durable.append(*entry));
            let reached = self.reached.entry(self.hard_state.term).or_default();
            *reached = self.durable.last().max(*reached);
        }
        let end = |log: &Terms| (log.last_term(), log.last());
        let reached = end(&self.durable);
        self.forgotten.take_if(|had| end(had) <= reached);
    }
}

/// The logs of all members.
#[derive(Clone, Debug, Default)]
pub(super) struct Logs {
    members: BTreeMap<MemberId, Log>,
}

impl Logs {
    /// A member's log; empty if the member was never seen.
    pub(super) fn of(&mut self, member: MemberId) -> &mut Log {
        self.members.entry(member).or_default()
    }

    /// A member's log, if the member was ever seen.
    pub(super) fn get(&self, member: MemberId) -> Option<&Log> {
        self.members.get(&member)
    }

    /// IDs of all members ever seen.
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.keys().copied()
    }

    /// Updates the logs.
    pub(super) fn follow(&mut self, seen: &Observation) {
        match seen {
            Observation::Started { member, log, .. } => {
                let known = self.of(*member);
                let forgotten = known.forgotten.take();
                *known = Log { forgotten, ..Log::found(log) };
            }
            Observation::DiskReplaced { member } => self.of(*member).forget(),
            Observation::Persisting { member, number, hard_state, entries, snapshot } => {
                let log = self.of(*member);
                if let Some(metadata) = snapshot {
                    log.accepted = Terms::starting(metadata);
                }
                entries.iter().map(index_and_term).for_each(|entry| log.accepted.append(entry));
                log.pending.push_back(Batch {
                    number: *number,
                    hard_state: *hard_state,
                    entries: entries.iter().map(index_and_term).collect(),
                    snapshot: snapshot.clone(),
                });
            }
            Observation::Persisted { member, number } => self.of(*member).persisted(*number),
            Observation::Cut { member, metadata } => {
                let log = self.of(*member);
                log.durable.cut(metadata);
                log.accepted.cut(metadata);
            }
            _ => {}
        }
    }
}
