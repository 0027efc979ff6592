//! Durable data stays, and members promise nothing before it is durable.
//!
//! - a started member finds every entry, the term and the vote that it had made durable, and a
//!   store no older than the last synced one;
//! - a vote never changes within a term, and the term never decreases;
//! - a member sends a granted vote or an acknowledged append only when it is durable;
//! - a member applies a membership change only when the commit of that change is durable;
//! - the store never contains uncommitted entries;
//! - a member with a replaced disk does not vote or stand for election until it again has every
//!   committed entry that the old disk had. In a cluster of two voters it may vote for the other
//!   one, which has every committed entry. It does not acknowledge entries to a leader whose term
//!   is lower than that of the old disk's last entry. A member that starts from an old copy of its
//!   disk is exempt, because nothing on the copy shows that it is old.
//!
//! [`linear`](super::linear) checks that an answered write is in the committed log;
//! [`raft`](super::raft) checks that a committed entry is durable on a quorum.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{MemberId, Term};
use quorate_core::storage::{Entry, EntryKind, HardState, LogContents, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Sent, Violation};
use quorate_proto::raftpb::MessageType;

use super::logs::{Log, Logs};
use super::wrong;

const NAME: &str = "durability";

/// Checks that members acknowledge only durable data, and never lose it.
#[derive(Debug, Default)]
pub struct Durability {
    logs: Logs,
    /// The last term and vote that each member wrote, durable or not.
    written: BTreeMap<MemberId, HardState>,
    /// The index up to which each member has synced its store.
    synced: BTreeMap<MemberId, u64>,
    committed: u64,
    /// The term of each committed entry.
    terms: BTreeMap<u64, u64>,
    /// The number of voters that each member knows.
    voters: BTreeMap<MemberId, usize>,
    /// Members that have not started since their disk was replaced.
    replaced: BTreeSet<MemberId>,
    /// Members whose disk was replaced by an old copy.
    copies: BTreeSet<MemberId>,
    /// The members that have sent their vote to each candidate of a term.
    votes: BTreeMap<(Term, MemberId), BTreeSet<MemberId>>,
    /// For each term with a leader: the members that had voted for it when it was elected.
    elected_by: BTreeMap<Term, BTreeSet<MemberId>>,
}

impl Observer for Durability {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::Started { member, log, stored, .. } => {
                if self.replaced.remove(member) && log.has_data() {
                    self.copies.insert(*member);
                }
                self.check_start(*member, log, stored)
            }
            Observation::Persisting { member, hard_state: Some(state), .. } => {
                self.check_vote(*member, *state)
            }
            Observation::Sent(sent) if !sent.reject => self.check_sent(*sent),
            Observation::Role { member, role } if role.is_leader => {
                let mut voters = self.votes.remove(&(role.term, *member)).unwrap_or_default();
                voters.insert(*member);
                self.elected_by.entry(role.term).or_insert(voters);
                Ok(())
            }
            Observation::Synced { member, index } => self.check_synced(*member, index.0),
            Observation::Committed { member, entries } => {
                let last = entries.last().map_or(0, |entry| entry.index.0);
                self.committed = self.committed.max(last);
                let known = self.terms.last_key_value().map_or(0, |(index, _)| *index);
                let new_entries = entries.iter().filter(|entry| entry.index.0 > known);
                self.terms.extend(new_entries.map(|entry| (entry.index.0, entry.term.0)));
                self.check_changes(*member, entries)
            }
            Observation::Members { member, list, .. } => {
                let voters = list.iter().filter(|(_, is_learner)| !is_learner).count();
                self.voters.insert(*member, voters);
                Ok(())
            }
            Observation::DiskReplaced { member } => {
                self.replaced.insert(*member);
                self.copies.remove(member);
                self.written.remove(member);
                self.synced.remove(member);
                Ok(())
            }
            Observation::RowsLost { member } => {
                self.synced.remove(member);
                Ok(())
            }
            _ => Ok(()),
        };
        self.logs.follow(seen);
        checked.map_err(|what| wrong(NAME, what))
    }
}

impl Durability {
    fn check_start(
        &mut self,
        member: MemberId,
        found: &LogContents,
        stored: &SnapshotMetadata,
    ) -> Result<(), String> {
        let synced = self.synced.get(&member).copied().unwrap_or(0);
        self.committed = self.committed.max(found.hard_state.commit.0).max(stored.index.0);
        self.written.insert(member, found.hard_state);
        let kept = &*self.logs.of(member);
        let Log { durable: log, hard_state: had, .. } = kept;
        if stored.index.0 < synced {
            let index = stored.index;
            return Err(format!(
                "member {member} had synced its store at entry {synced}, found it at {index}"
            ));
        }
        let has = found.hard_state;
        let has_lost_vote = has.term == had.term && had.vote != 0 && has.vote != had.vote;
        if has.term < had.term || has_lost_vote {
            let had = describe(*had);
            let has = describe(has);
            return Err(format!("member {member} had {had} on disk, found {has}"));
        }
        let end = found.entries.last().map_or(found.metadata.index.0, |entry| entry.index.0);
        // A log may be shorter than before if the crash came while it was being overwritten.
        let is_overwritten = match found.entries.last() {
            Some(entry) => kept.is_writing(entry),
            None => kept.is_writing_conflicting(&found.metadata),
        };
        if end < log.last() && !is_overwritten {
            let had = log.last();
            return Err(format!("member {member} had entries up to {had} on disk, found {end}"));
        }
        let is_older = |entry: &&Entry| {
            log.term(entry.index.0).is_some_and(|term| term > entry.term.0)
                && !kept.is_writing(entry)
        };
        let older = found.entries.iter().find(is_older);
        match older {
            Some(entry) => {
                let index = entry.index;
                Err(format!("member {member} found an older entry {index} than it had on disk"))
            }
            None => Ok(()),
        }
    }

    fn check_changes(&mut self, member: MemberId, entries: &[Entry]) -> Result<(), String> {
        let commit = self.logs.of(member).hard_state.commit;
        let early = entries.iter().find(|it| it.kind != EntryKind::Normal && it.index > commit);
        early.map_or(Ok(()), |Entry { index, .. }| {
            Err(format!(
                "member {member} applies the membership change {index}, but its disk has only \
                 {commit} as committed"
            ))
        })
    }

    fn check_vote(&mut self, member: MemberId, next: HardState) -> Result<(), String> {
        let last = self.written.insert(member, next).unwrap_or_default();
        let is_changed = next.term == last.term && last.vote != 0 && next.vote != last.vote;
        if next.term < last.term || is_changed {
            let last = describe(last);
            let next = describe(next);
            return Err(format!("member {member} goes from {last} to {next}"));
        }
        Ok(())
    }

    /// Checks a message of a member whose disk was replaced. The others still rely on the entries
    /// and the term that the lost disk had.
    fn check_sent_after_disk_loss(&mut self, sent: Sent) -> Result<(), String> {
        let log = self.logs.of(sent.from);
        let forgotten = log.forgotten.as_ref().filter(|_| !self.copies.contains(&sent.from));
        let Some(disk) = forgotten else { return Ok(()) };
        let Sent { from, term, index, .. } = sent;
        let is_needed = |candidate| self.voters.get(&candidate).is_some_and(|voters| *voters <= 2);
        match sent.kind {
            MessageType::MsgVoteResp if is_needed(sent.to) => Ok(()),
            MessageType::MsgVoteResp | MessageType::MsgVote => {
                let mut since = self.terms.range(log.durable.last() + 1..);
                match since.find(|(index, term)| disk.has(**index, **term)) {
                    Some((index, _)) => Err(format!(
                        "member {from} votes in term {term}, and lacks entry {index}, which was on \
                         the disk it lost"
                    )),
                    None => Ok(()),
                }
            }
            MessageType::MsgAppResp if index.0 > 0 && term.0 < disk.last_term() => Err(format!(
                "member {from} acknowledges entries in term {term}, and had some of term {} on the \
                 disk it lost",
                disk.last_term()
            )),
            _ => Ok(()),
        }
    }

    fn check_sent(&mut self, sent: Sent) -> Result<(), String> {
        self.check_sent_after_disk_loss(sent)?;
        let committed = self.committed;
        let log = self.logs.of(sent.from);
        let Sent { from, to, term, index, .. } = sent;
        let state = log.hard_state;
        let kept = describe(state);
        if sent.kind == MessageType::MsgVoteResp {
            self.votes.entry((term, to)).or_default().insert(from);
        }
        // Whether the acknowledged entry was truncated, and a later leader was elected without this
        // member's vote. The member's votes for candidates that lost do not matter.
        let is_truncated_by_later_leader = || {
            let is_truncated = log.accepted.term(index.0).is_none_or(|now| now > term.0);
            let mut elections = self.elected_by.range(..=state.term);
            is_truncated
                && elections.any(|(later, voters)| *later > term && !voters.contains(&from))
        };
        match sent.kind {
            MessageType::MsgVoteResp
                if state.term < term || (state.term == term && state.vote != to.0) =>
            {
                Err(format!("member {from} votes for {to} in term {term}, but its disk has {kept}"))
            }
            MessageType::MsgVote if state.term < term => {
                Err(format!("member {from} is a candidate in term {term}, but its disk has {kept}"))
            }
            // Allowed if these entries were written together with a later leader's entries, which
            // truncated them.
            MessageType::MsgAppResp if term < state.term && index.0 <= log.reached(term) => Ok(()),
            // Allowed if a later leader's entries truncated the log before these were written at
            // all, and that leader was elected without this member. The older leader then lacks the
            // acknowledgement of one of the later leader's voters, and cannot commit these entries.
            MessageType::MsgAppResp if term < state.term && state.vote == 0 => Ok(()),
            MessageType::MsgAppResp if term < state.term && is_truncated_by_later_leader() => {
                Ok(())
            }
            MessageType::MsgAppResp if index.0 > log.durable.last().max(committed) => {
                let last = log.durable.last();
                Err(format!("member {from} acknowledges entry {index}, its disk ends at {last}"))
            }
            _ => Ok(()),
        }
    }

    fn check_synced(&mut self, member: MemberId, index: u64) -> Result<(), String> {
        self.synced.insert(member, index);
        if index > self.committed {
            let committed = self.committed;
            return Err(format!(
                "member {member} has entry {index} in its store, but only {committed} is committed"
            ));
        }
        Ok(())
    }
}

fn describe(state: HardState) -> String {
    format!("term {} with a vote for {:x}", state.term, state.vote)
}

#[cfg(test)]
mod tests;
