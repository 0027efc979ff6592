//! The rules that each batch of writes to the Raft log must keep. They are checked in production
//! too.
//!
//! A batch is compared only with what the same process has read or written before. Messages that
//! contradict the rules are refused in `message/mod.rs`, so only a defect of this member breaks
//! one.

use super::node::ReadyWork;
use crate::error::StorageFault;
use crate::ids::{LogIndex, Term};
use crate::invariants::require;
use crate::storage::{Entry, HardState};

/// The state of the log on disk once all earlier batches are written.
#[derive(Clone, Copy)]
pub(crate) struct WrittenLog {
    pub(crate) hard_state: HardState,
    pub(crate) last: LogIndex,
    /// The last entry that was handed out as committed. The commit index on disk may be older.
    pub(crate) emitted: LogIndex,
}

impl WrittenLog {
    /// Checks the batch that is to be written next.
    pub(crate) fn check_batch(self, work: &ReadyWork) -> Result<(), StorageFault> {
        let hard_state = work.hard_state.unwrap_or(self.hard_state);
        check_hard_state(self.hard_state, hard_state)?;
        let mut committed = self.hard_state.commit.max(self.emitted);
        let mut last = self.last;
        if let Some(snapshot) = &work.snapshot {
            let index = snapshot.index;
            require!(index >= committed, "a snapshot at {index} lacks committed entry {committed}");
            committed = index;
            last = index;
        }
        if let Some(&Entry { index, .. }) = work.entries.first() {
            require!(index > committed, "committed entry {index} is replaced");
            last = last.min(LogIndex(index.get() - 1));
        }
        let mut last_term = Term(0);
        let HardState { term: own_term, commit, .. } = hard_state;
        for &Entry { index, term, .. } in &work.entries {
            require!(index == last.next(), "entry {index} follows entry {last}");
            require!(term >= last_term, "entry {index} has term {term} after term {last_term}");
            require!(term <= own_term, "entry {index} has term {term} in term {own_term}");
            last = index;
            last_term = term;
        }
        require!(commit <= last, "entry {commit} is committed, but the log ends at {last}");
        Ok(())
    }
}

fn check_hard_state(before: HardState, after: HardState) -> Result<(), StorageFault> {
    let HardState { term, vote, commit } = before;
    require!(after.term >= term, "the term falls from {term} to {}", after.term);
    let may_vote = vote == 0 || after.term > term;
    require!(may_vote || after.vote == vote, "the vote for member {vote:x} changes in term {term}");
    require!(after.commit >= commit, "the commit index falls from {commit} to {}", after.commit);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::broken;
    use crate::storage::SnapshotMetadata;

    const LOG: WrittenLog = WrittenLog {
        hard_state: HardState { term: Term(3), vote: 2, commit: LogIndex(5) },
        last: LogIndex(8),
        emitted: LogIndex(6),
    };

    fn hard_state(term: u64, vote: u64, commit: u64) -> ReadyWork {
        let hard_state = Some(HardState { term: Term(term), vote, commit: LogIndex(commit) });
        ReadyWork { hard_state, ..ReadyWork::default() }
    }

    fn entries(positions: &[(u64, u64)]) -> ReadyWork {
        let entry =
            |&(index, term)| Entry { index: LogIndex(index), term: Term(term), ..Entry::default() };
        ReadyWork { entries: positions.iter().map(entry).collect(), ..ReadyWork::default() }
    }

    fn snapshot(index: u64, positions: &[(u64, u64)]) -> ReadyWork {
        let snapshot = SnapshotMetadata { index: LogIndex(index), ..SnapshotMetadata::default() };
        ReadyWork { snapshot: Some(snapshot), ..entries(positions) }
    }

    #[test]
    fn new_terms_replaced_tails_and_snapshots_are_accepted() {
        for work in [
            hard_state(4, 1, 8),
            entries(&[(9, 2), (10, 3)]),
            entries(&[(7, 3)]),
            snapshot(6, &[]),
            snapshot(20, &[(21, 3)]),
        ] {
            assert_eq!(LOG.check_batch(&work), Ok(()));
        }
    }

    #[test]
    fn each_broken_rule_of_the_log_is_named() {
        for (work, what) in [
            (hard_state(2, 2, 5), "the term falls from 3 to 2"),
            (hard_state(3, 0, 5), "the vote for member 2 changes in term 3"),
            (hard_state(3, 2, 4), "the commit index falls from 5 to 4"),
            (hard_state(3, 2, 9), "entry 9 is committed, but the log ends at 8"),
            (snapshot(5, &[]), "a snapshot at 5 lacks committed entry 6"),
            (snapshot(7, &[(9, 3)]), "entry 9 follows entry 7"),
            (entries(&[(6, 3)]), "committed entry 6 is replaced"),
            (entries(&[(10, 3)]), "entry 10 follows entry 8"),
            (entries(&[(9, 3), (10, 2)]), "entry 10 has term 2 after term 3"),
            (entries(&[(9, 4)]), "entry 9 has term 4 in term 3"),
        ] {
            assert_eq!(LOG.check_batch(&work), Err(broken(what)));
        }
    }
}
