//! Raft's invariants, checked at every event.
//!
//! - *election safety*: at most one leader per term;
//! - *log matching*: entries of equal index and term are equal, and so are those before them;
//! - *leader completeness*: a new leader has every entry committed in an earlier term;
//! - *proposals*: a request proposed for a term enters the log in that term or never;
//! - *one change at a time*: a membership change is written only after all earlier ones are
//!   committed;
//! - *commit*: a committed entry is durable on a quorum of the voters. No two members commit
//!   different entries at one index, and no member commits an entry twice.
//!
//! Each event costs time for its entries only, not for the whole log: log matching is checked by
//! induction, with an entry and the term of the one before it.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_core::ids::{MemberId, RequestId, Term};
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{self, ConfChangeType as Kind};

use super::logs::Logs;
use super::wrong;

const NAME: &str = "raft";

/// Term of the entries with which every member of a new cluster starts. No leader was elected in
/// it, and all members have them committed from the start.
const BOOTSTRAP_TERM: u64 = 1;

/// Checks Raft's safety properties at every event.
#[derive(Debug, Default)]
pub struct Raft {
    logs: Logs,
    leaders: BTreeMap<Term, MemberId>,
    /// The first entry that any member has written with each index and term.
    entries: BTreeMap<(u64, u64), WrittenEntry>,
    /// For each request: the terms for which it was proposed.
    proposed: BTreeMap<RequestId, BTreeSet<u64>>,
    /// The committed entry at each index.
    committed: BTreeMap<u64, Entry>,
    /// For each index: the term of the newest membership change written there.
    changes: BTreeMap<u64, u64>,
    /// For each term: the last index committed in it, entries of earlier terms included.
    last_of_term: BTreeMap<u64, u64>,
    /// The last reported term of each member.
    terms: BTreeMap<MemberId, u64>,
    /// The last committed entry that each running member received.
    last_delivered: BTreeMap<MemberId, u64>,
    configurations: Configurations,
}

#[derive(Debug)]
struct WrittenEntry {
    entry: Entry,
    /// The term of the previous entry in that log, if it is known.
    term_before: Option<u64>,
}

/// The voters: the newest configuration and the previous one, which may still decide.
#[derive(Debug, Default)]
struct Configurations {
    newest: ConfState,
    before: ConfState,
    /// The entry of the newest configuration.
    index: u64,
}

/// Voters, and those of the outgoing half of a joint configuration.
#[derive(Clone, Debug, Default)]
struct ConfState {
    voters: BTreeSet<u64>,
    outgoing: BTreeSet<u64>,
}

impl ConfState {
    fn has_quorum(&self, has: impl Fn(u64) -> bool) -> bool {
        let majority = |voters: &BTreeSet<u64>| {
            voters.is_empty() || 2 * voters.iter().filter(|id| has(**id)).count() > voters.len()
        };
        !self.voters.is_empty() && majority(&self.voters) && majority(&self.outgoing)
    }

    fn change(&mut self, kind: Kind, node: u64) {
        match kind {
            Kind::ConfChangeAddNode => {
                self.voters.insert(node);
            }
            Kind::ConfChangeRemoveNode | Kind::ConfChangeAddLearnerNode => {
                self.voters.remove(&node);
            }
            Kind::ConfChangeUpdateNode => {}
        }
    }
}

impl Configurations {
    /// Adopts the configuration of a starting member, but only if none is known yet: other members
    /// may still use the configuration from before the newest change.
    fn start(&mut self, state: &raftpb::ConfState, index: u64) {
        if self.newest.voters.is_empty() {
            self.newest.voters = state.voters.iter().copied().collect();
            self.newest.outgoing = state.voters_outgoing.iter().copied().collect();
            self.before = self.newest.clone();
            self.index = index;
        }
    }

    fn apply_entry(&mut self, entry: &Entry) {
        if entry.index.0 <= self.index || entry.kind == EntryKind::Normal {
            return;
        }
        let mut next = self.newest.clone();
        if entry.kind == EntryKind::ConfChange {
            let Ok(change) = raftpb::ConfChange::decode(entry.data.clone()) else { return };
            next.change(change.r#type(), change.node_id);
        } else {
            let Ok(change) = raftpb::ConfChangeV2::decode(entry.data.clone()) else { return };
            next.outgoing =
                if change.changes.len() > 1 { next.voters.clone() } else { BTreeSet::new() };
            for single in &change.changes {
                next.change(single.r#type(), single.node_id);
            }
        }
        let before = std::mem::replace(&mut self.newest, next);
        // The bootstrap entries add the first members one by one, but these partial configurations
        // never decide anything.
        self.before = if entry.term.0 > BOOTSTRAP_TERM { before } else { self.newest.clone() };
        self.index = entry.index.0;
    }
}

impl Observer for Raft {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Role { member, role } = seen {
            self.terms.insert(*member, role.term.0);
        }
        let checked = match seen {
            Observation::Role { member, role } if role.is_leader => {
                self.check_leader(*member, role.term)
            }
            Observation::Proposed { member, id, term, .. } if id.is_of(*member) => {
                self.proposed.entry(*id).or_default().insert(term.0);
                Ok(())
            }
            Observation::Persisting { member, entries, snapshot, .. } => {
                self.check_entries(*member, snapshot.as_ref().map(|it| it.term), entries)
            }
            Observation::Committed { member, entries } => self.check_committed(*member, entries),
            _ => Ok(()),
        };
        self.logs.follow(seen);
        match seen {
            Observation::Started { member, log, stored, .. } => {
                self.last_delivered.insert(*member, stored.index.0);
                self.configurations.start(&log.metadata.conf_state, log.metadata.index.0);
                self.configurations.start(&stored.conf_state, stored.index.0);
                self.forget_unsent_entries(*member, log.hard_state.term);
            }
            Observation::Installed { member, metadata } => {
                self.last_delivered.insert(*member, metadata.index.0);
            }
            _ => {}
        }
        checked.map_err(|what| wrong(NAME, what))
    }
}

impl Raft {
    fn check_leader(&mut self, member: MemberId, term: Term) -> Result<(), String> {
        let leader = *self.leaders.entry(term).or_insert(member);
        if leader != member {
            return Err(format!("term {term} has two leaders: {leader} and {member}"));
        }
        // By log matching, a log with the last entry committed before this term has all earlier
        // ones.
        let Some((_, index)) = self.last_of_term.range(..term.0).next_back() else {
            return Ok(());
        };
        let log = &self.logs.of(member).accepted;
        let committed = self.committed.get(index).map(|entry| entry.term.0);
        if *index > log.snapshot_index() && log.term(*index) != committed {
            return Err(format!("leader {member} of term {term} lacks committed entry {index}"));
        }
        Ok(())
    }

    /// A sole voter leads before its term is on disk, and sends nothing until it is. If a crash
    /// loses the term, no other member has seen its entries, and the term may begin again.
    fn forget_unsent_entries(&mut self, member: MemberId, kept: Term) {
        if self.configurations.newest.voters.iter().ne([&member.get()]) {
            return;
        }
        let leaders = &self.leaders;
        self.entries.retain(|(_, term), _| {
            *term <= kept.0 || leaders.get(&Term(*term)).is_none_or(|leader| *leader != member)
        });
    }

    /// `snapshot` is the term of a snapshot that replaces the log before these entries.
    fn check_entries(
        &mut self,
        member: MemberId,
        snapshot: Option<Term>,
        entries: &[Entry],
    ) -> Result<(), String> {
        let mut before: Option<&Entry> = None;
        for entry in entries {
            let index = entry.index.0;
            let term = entry.term.0;
            let term_before = match before {
                Some(before) if before.index.next() == entry.index => Some(before.term.0),
                Some(before) => {
                    let before = before.index;
                    return Err(format!("member {member} writes entry {index} after {before}"));
                }
                None => {
                    snapshot.map(|term| term.0).or(self.logs.of(member).accepted.term(index - 1))
                }
            };
            self.check_committed_not_replaced(member, entry)?;
            self.check_change(member, entry, entries)?;
            if !self.entries.contains_key(&(index, term)) {
                self.check_proposed(entry)?;
            }
            let known = self.entries.entry((index, term));
            let known = known.or_insert_with(|| WrittenEntry { entry: entry.clone(), term_before });
            let is_same_before = known.term_before.is_none()
                || term_before.is_none()
                || known.term_before == term_before;
            if known.entry != *entry || !is_same_before {
                return Err(format!(
                    "entry {index} of term {term} on member {member} differs from another's"
                ));
            }
            before = Some(entry);
        }
        Ok(())
    }

    /// Checked where an entry is first written: its proposer may propose it again, for the same
    /// term, before it learns of the entry.
    fn check_proposed(&self, entry: &Entry) -> Result<(), String> {
        let Some(id) = request_of(entry) else { return Ok(()) };
        let terms = self.proposed.get(&id);
        if terms.is_some_and(|terms| terms.contains(&entry.term.0)) {
            return Ok(());
        }
        let index = entry.index;
        let term = entry.term;
        let terms = terms.into_iter().flatten();
        let terms: Vec<_> = terms.collect();
        Err(format!("entry {index} of term {term} was proposed for terms {terms:?}"))
    }

    /// A membership change is written only when the previous one is committed. A change that the
    /// same batch replaces does not count.
    fn check_change(
        &mut self,
        member: MemberId,
        entry: &Entry,
        batch: &[Entry],
    ) -> Result<(), String> {
        if entry.kind == EntryKind::Normal || entry.term.0 <= BOOTSTRAP_TERM {
            return Ok(());
        }
        let index = entry.index.0;
        let last_committed = self.committed.last_key_value().map_or(0, |(last, _)| *last);
        let log = &self.logs.of(member).accepted;
        let first = batch.first().map_or(index, |entry| entry.index.0);
        let term_at = |at: u64| match at.checked_sub(first) {
            Some(place) => batch.get(place as usize).map(|entry| entry.term.0),
            None => log.term(at),
        };
        let mut before = self.changes.range(last_committed + 1..index.max(last_committed + 1));
        if let Some((open, _)) = before.find(|(at, term)| term_at(**at) == Some(**term)) {
            return Err(format!(
                "member {member} writes membership change {index} while change {open} is not \
                 committed"
            ));
        }
        self.changes.insert(index, entry.term.0);
        Ok(())
    }

    /// A committed entry is never replaced by an entry of the term in which it was committed, or of
    /// a later term. Entries of earlier terms may arrive late: a paused leader writes its own
    /// entries before it learns that it was deposed, and a slow follower writes what it has
    /// received. Such an entry may replace the committed one only on a member that does not know of
    /// the commit, and that cannot have been in the commit's quorum.
    fn check_committed_not_replaced(
        &mut self,
        member: MemberId,
        entry: &Entry,
    ) -> Result<(), String> {
        let Some(committed) = self.committed.get(&entry.index.0) else { return Ok(()) };
        let index = entry.index;
        let old = committed.term;
        let new = entry.term;
        let log = &self.logs.of(member).accepted;
        let committed_in = self.last_of_term.iter().find(|(_, last)| **last >= index.0);
        let is_earlier = |term: u64| committed_in.is_some_and(|(it, _)| term < *it);
        let last_delivered = self.last_delivered.get(&member).copied().unwrap_or(0);
        let is_known = log.snapshot_index().max(last_delivered) >= index.0;
        let may_be_in_quorum = log.term(index.0) == Some(old.0) && !is_earlier(log.last_term());
        if committed == entry || (is_earlier(new.0) && !is_known && !may_be_in_quorum) {
            return Ok(());
        }
        Err(format!("member {member} replaces committed entry {index} of term {old} by term {new}"))
    }

    fn check_committed(&mut self, member: MemberId, entries: &[Entry]) -> Result<(), String> {
        for entry in entries {
            let index = entry.index.0;
            let last = self.last_delivered.entry(member).or_insert(index - 1);
            if index != *last + 1 {
                return Err(format!("member {member} commits entry {index} after {last}"));
            }
            *last = index;
            if let Some(known) = self.committed.get(&index)
                && known != entry
            {
                let a = known.term;
                let b = entry.term;
                return Err(format!("entry {index} is committed twice: of term {a} and of {b}"));
            }
        }
        let Some(last) = entries.last().filter(|last| !self.committed.contains_key(&last.index.0))
        else {
            return Ok(());
        };
        self.check_quorum(member, last)?;
        let committed_in = self.terms.get(&member).copied().unwrap_or(0).max(last.term.0);
        self.last_of_term.insert(committed_in, last.index.0);
        for entry in entries {
            self.configurations.apply_entry(entry);
            self.committed.insert(entry.index.0, entry.clone());
        }
        Ok(())
    }

    fn check_quorum(&self, member: MemberId, entry: &Entry) -> Result<(), String> {
        let index = entry.index.0;
        let term = entry.term.0;
        if term <= BOOTSTRAP_TERM {
            return Ok(());
        }
        let has = |id: u64| {
            self.logs.get(MemberId(id)).is_some_and(|log| {
                // A member that lost its disk still counts with the entries that it had
                // acknowledged, because it must not vote until it has them again.
                log.durable.has(index, term)
                    || log.forgotten.as_ref().is_some_and(|disk| disk.has(index, term))
            })
        };
        // A change takes effect when a member applies it, so a leader may still count by the
        // previous configuration.
        if self.configurations.newest.has_quorum(has) || self.configurations.before.has_quorum(has)
        {
            return Ok(());
        }
        let durable: Vec<u64> = self.logs.ids().map(|id| id.0).filter(|id| has(*id)).collect();
        let voters = &self.configurations.newest.voters;
        Err(format!(
            "member {member} has entry {index} of term {term} committed, durable on {durable:x?} \
             of voters {voters:x?}"
        ))
    }
}

/// The request ID of an entry, if it has one.
fn request_of(entry: &Entry) -> Option<RequestId> {
    let id = match entry.kind {
        EntryKind::Normal => {
            let request = pb::InternalRaftRequest::decode(entry.data.clone()).ok()?;
            request.header.map(|header| header.id)?
        }
        EntryKind::ConfChange => raftpb::ConfChange::decode(entry.data.clone()).ok()?.id,
        EntryKind::ConfChangeV2 => return None,
    };
    (id != 0).then_some(RequestId(id))
}

#[cfg(test)]
mod tests;
