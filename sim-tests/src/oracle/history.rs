//! All serving members with one cluster ID have one history: their logs have the same origin.
//!
//! A history begins with the entries that add the first members, or with a restored snapshot. The
//! beginning of the first leader's log is the reference. A member whose log begins differently
//! never leads, commits or answers, and no snapshot replaces its data. The oracles `raft` and
//! `agreement` check all later entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};

use super::wrong;

const NAME: &str = "history";
/// Term of the entries and snapshots with which clusters begin.
const FIRST_TERM: Term = Term(1);

/// The entries of the first term.
type Beginning = BTreeMap<LogIndex, Bytes>;

/// Checks that all serving members of one cluster ID have one history.
#[derive(Debug, Default)]
pub(super) struct OneHistory {
    reference: Option<Beginning>,
    /// What each member has written of the first term, since its last snapshot or empty disk.
    written: BTreeMap<MemberId, Beginning>,
    /// Members that have not started since their disk was replaced.
    replaced: BTreeSet<MemberId>,
    /// Members that have started from a restored snapshot on a replaced disk.
    restored: BTreeSet<MemberId>,
}

impl OneHistory {
    fn check_leader(&mut self, member: MemberId) -> Result<(), String> {
        let Some(own) = self.written.get(&member) else { return Ok(()) };
        let reference = self.reference.get_or_insert_with(|| own.clone());
        if own == reference {
            return Ok(());
        }
        Err(format!(
            "member {member} leads a second cluster with the same ID: that one began with {} \
             members, the first with {}",
            own.len(),
            reference.len()
        ))
    }

    fn check_restored(&self, member: MemberId, what: &str) -> Result<(), String> {
        match self.restored.contains(&member) {
            true => {
                Err(format!("only member {member} was restored from a snapshot, but it {what}"))
            }
            false => Ok(()),
        }
    }

    fn check(&mut self, seen: &Observation) -> Result<(), String> {
        match seen {
            Observation::DiskReplaced { member } => {
                self.written.remove(member);
                self.restored.remove(member);
                self.replaced.insert(*member);
            }
            Observation::Started { member, log, .. } => {
                // An old copy of a disk may also have its log compacted in the first term. But
                // unlike a restored disk, it has no vote in that term.
                let has_first_vote = log.hard_state.term == FIRST_TERM && log.hard_state.vote != 0;
                let is_restored = log.metadata.term == FIRST_TERM && has_first_vote;
                if self.replaced.remove(member) && is_restored {
                    self.restored.insert(*member);
                }
            }
            Observation::Persisting { member, snapshot: Some(_), .. } => {
                self.written.remove(member);
                return self.check_restored(*member, "replaces that data");
            }
            Observation::Persisting { member, entries, .. } => {
                for entry in entries.iter().take_while(|entry| entry.term == FIRST_TERM) {
                    let written = self.written.entry(*member).or_default();
                    written.insert(entry.index, entry.data.clone());
                }
            }
            Observation::Role { member, role } if role.is_leader => {
                self.check_restored(*member, "leads")?;
                return self.check_leader(*member);
            }
            Observation::Committed { member, .. } => {
                return self.check_restored(*member, "applies the others' entries to it");
            }
            Observation::Acknowledged { member, .. } => {
                return self.check_restored(*member, "answers a call");
            }
            _ => {}
        }
        Ok(())
    }
}

impl Observer for OneHistory {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        self.check(seen).map_err(|what| wrong(NAME, what))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::storage::HardState;

    use super::*;
    use crate::oracle::tests::{entry, leads, metadata, persisting, started_at};

    const A: MemberId = MemberId(1);

    fn founds(members: u64) -> [Observation; 2] {
        [persisting(A, 1, (1..=members).map(|index| entry(index, 1)).collect()), leads(A, 2)]
    }

    /// Checks these events after a cluster of three has begun, and a member has lost its disk.
    fn after_loss(later: impl IntoIterator<Item = Observation>) -> Result<(), String> {
        let mut oracle = OneHistory::default();
        let before = founds(3).into_iter().chain([Observation::DiskReplaced { member: A }]);
        before.chain(later).try_for_each(|seen| oracle.check(&seen))
    }

    #[test]
    fn leader_with_another_beginning_is_found() {
        assert_eq!(after_loss(founds(3)), Ok(()));
        let what = "member 1 leads a second cluster with the same ID: that one began with 1 \
                    members, the first with 3";
        assert_eq!(after_loss(founds(1)), Err(what.to_owned()));
    }

    #[test]
    fn restored_member_must_not_continue_the_others_log() {
        let commits_after = |term, vote| {
            let hard_state = HardState { term: Term(term), vote, ..HardState::default() };
            let started = started_at(A, metadata(0, term, &[]), hard_state);
            after_loss([started, Observation::Committed { member: A, entries: Vec::new() }])
        };
        assert_eq!(commits_after(0, 0), Ok(()));
        assert_eq!(commits_after(1, 0), Ok(()));
        assert!(commits_after(1, 1).unwrap_err().contains("applies the others' entries"));
    }
}
