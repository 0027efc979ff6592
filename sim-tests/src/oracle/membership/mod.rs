//! Raft's configuration and the stored members are equal.
//!
//! ```text
//!   log:   add 4 @17      promote 4 @30      remove 1 @42
//!   list:  1 2 3 (4)      1 2 3 4            2 3 4            replayed here
//!          = what raft counts = what is stored = what members show, at every entry, everywhere
//! ```
//!
//! - `ConfState` in Raft, stores, log metadata and snapshots, and the member list that members
//!   show, are equal to the replayed list at their index;
//! - an answered change was made, and the answer shows the resulting members; a change that was
//!   finally refused is never made; none is made twice;
//! - a member stops as removed only if it was removed, and another member has applied the removal:
//!   otherwise the others may need its vote to learn of the removal;
//! - a member that uses a new configuration from an entry on knows after every crash that the entry
//!   is committed: a removed member may not exist any more to tell it.
//!
//! The liveness phase of the simulator checks that removed members stop and that the cluster works.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{MemberId, RequestId, Term};
use quorate_core::storage::{Entry, LogContents, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, Stop, Violation,
};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfState};

use super::member_list::{MemberList, change_of, parse_change};
use super::wrong;
use crate::history;

const NAME: &str = "membership";

/// Checks that Raft's configuration equals the stored members.
#[derive(Debug, Default)]
pub struct Membership {
    /// The initial members, if they were set before the first entry seen.
    first: MemberList,
    /// For each entry with a change: the change, and the members after it.
    member_lists: BTreeMap<u64, (ConfChange, MemberList)>,
    committed: u64,
    /// The last committed entry that each running member received.
    last_delivered: BTreeMap<MemberId, u64>,
    /// For each member, over all its restarts: the newest entry whose configuration it used. The
    /// configuration of a snapshot counts on arrival, before the snapshot is durable, because it
    /// removes no member.
    used_configuration: BTreeMap<MemberId, u64>,
    /// The newest snapshot that each member received since its start. The member may have committed
    /// the same entries before.
    received: BTreeMap<MemberId, u64>,
    /// For each member, over all its restarts: the highest index that it has applied.
    reached: BTreeMap<MemberId, u64>,
    asked: BTreeMap<CallId, Request>,
    /// The change of each call, from the time at which it is proposed or forwarded.
    requests: BTreeMap<CallId, RequestId>,
    /// Changes that were finally refused.
    refused: BTreeSet<RequestId>,
    /// IDs whose addition was refused, even if it was never proposed: each addition has its own ID.
    never_added: BTreeSet<u64>,
}

impl Observer for Membership {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Applied { member, index, .. }
        | Observation::Installed { member, metadata: SnapshotMetadata { index, .. } }
        | Observation::Started { member, stored: SnapshotMetadata { index, .. }, .. } = seen
        {
            let reached = self.reached.entry(*member).or_default();
            *reached = index.0.max(*reached);
        }
        let checked = match seen {
            Observation::Committed { member, entries } => {
                self.last_delivered.extend(entries.last().map(|entry| (*member, entry.index.0)));
                entries.iter().try_for_each(|it| self.commit(it))
            }
            Observation::Persisting { member, snapshot: Some(metadata), .. } => {
                self.received.insert(*member, metadata.index.0);
                Ok(())
            }
            Observation::ConfState { member, index, conf_state } => {
                let is_received = self.received.get(member) == Some(&index.0);
                if !is_received
                    && self.last_delivered.get(member).is_some_and(|last| index.0 <= *last)
                {
                    self.used_configuration.insert(*member, index.0);
                }
                self.check_group(index.0, conf_state, || format!("member {member} counts"))
            }
            Observation::Members { member, index, list } => self.check_list(*member, index.0, list),
            Observation::Started { member, log, stored, .. } => {
                if self.committed == 0 && self.first == MemberList::default() {
                    self.first = MemberList::of(&stored.conf_state);
                }
                self.check_metadata(stored, || format!("the store of member {member} has"))
                    .and_then(|()| {
                        self.check_metadata(&log.metadata, || format!("the log of {member} has"))
                    })
                    .and_then(|()| self.check_start(*member, log, stored))
            }
            Observation::Installed { member, metadata } => {
                self.check_metadata(metadata, || format!("the snapshot for member {member} has"))
            }
            Observation::Cut { member, metadata } => {
                self.check_metadata(metadata, || format!("member {member} cuts its log with"))
            }
            Observation::Called { call, operation: Operation::Request(request), .. } => {
                if change_of(request).is_some() {
                    self.asked.insert(*call, request.clone());
                }
                Ok(())
            }
            Observation::Proposed { id, call: Some(call), .. } => {
                if self.asked.contains_key(call) {
                    self.requests.insert(*call, *id);
                }
                Ok(())
            }
            Observation::Returned { call, outcome, .. } => self.check_answer(*call, outcome),
            Observation::Stopped { member, why: Stop::Removed } => self.check_stop(*member),
            Observation::DiskReplaced { member } => {
                self.used_configuration.remove(member);
                Ok(())
            }
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }
}

impl Membership {
    /// Processes each entry once; another oracle checks that all members agree.
    fn commit(&mut self, entry: &Entry) -> Result<(), String> {
        if entry.index.0 <= self.committed {
            return Ok(());
        }
        self.committed = entry.index.0;
        let Some(change) = parse_change(entry) else { return Ok(()) };
        let mut member_list = self.at(self.committed);
        let is_made = member_list.apply(&change);
        if is_made {
            if self.refused.contains(&RequestId(change.id))
                || self.never_added.contains(&change.node_id)
            {
                return Err(format!("{change:?} was made although it was refused"));
            }
            if self.is_made(RequestId(change.id)) {
                return Err(format!("{change:?} was made twice"));
            }
            self.member_lists.insert(self.committed, (change, member_list));
        }
        Ok(())
    }

    /// Whether the change with this request ID took effect. The initial members' changes have ID 0.
    fn is_made(&self, id: RequestId) -> bool {
        id != RequestId(0) && self.member_lists.values().any(|(change, _)| change.id == id.get())
    }

    /// The members at an entry.
    fn at(&self, index: u64) -> MemberList {
        let newest = self.member_lists.range(..=index).next_back();
        newest.map_or_else(|| self.first.clone(), |(_, (_, member_list))| member_list.clone())
    }

    fn check_group(
        &self,
        index: u64,
        conf_state: &ConfState,
        who: impl FnOnce() -> String,
    ) -> Result<(), String> {
        match self.at(index).difference(conf_state) {
            Some(difference) => Err(format!("at entry {index} {} {difference}", who())),
            None => Ok(()),
        }
    }

    /// Checks the configuration in snapshot metadata. Metadata with term 0 was never written.
    fn check_metadata(
        &self,
        metadata: &SnapshotMetadata,
        who: impl FnOnce() -> String,
    ) -> Result<(), String> {
        if metadata.term == Term(0) {
            return Ok(());
        }
        self.check_group(metadata.index.0, &metadata.conf_state, who)
    }

    fn check_start(
        &mut self,
        member: MemberId,
        log: &LogContents,
        stored: &SnapshotMetadata,
    ) -> Result<(), String> {
        self.last_delivered.remove(&member);
        self.received.remove(&member);
        let known = log.hard_state.commit.max(log.metadata.index).max(stored.index).0;
        match self.used_configuration.get(&member) {
            Some(used) if *used > known => Err(format!(
                "member {member} used the configuration of entry {used}, but after its start \
                 knows only that entry {known} is committed"
            )),
            _ => Ok(()),
        }
    }

    fn check_list(
        &self,
        member: MemberId,
        index: u64,
        list: &[(MemberId, bool)],
    ) -> Result<(), String> {
        let member_list = self.at(index);
        let shown = list.iter().map(|(id, is_learner)| (id.0, *is_learner));
        if member_list.list().eq(shown) {
            return Ok(());
        }
        let expected: Vec<_> = member_list.list().collect();
        Err(format!("at entry {index} member {member} shows {list:?}, should be {expected:?}"))
    }

    fn check_answer(&mut self, call: CallId, outcome: &Outcome) -> Result<(), String> {
        let Some(request) = self.asked.remove(&call) else { return Ok(()) };
        let request_id = self.requests.remove(&call);
        if let Outcome::Refused(refusal) = outcome
            && history::Outcome::from_refusal(*refusal) != history::Outcome::Unknown
        {
            let added = match &request {
                Request::MemberAdd(addition) => Some(addition.id.0),
                _ => None,
            };
            let is_added = |id| self.member_lists.values().any(|(change, _)| change.node_id == id);
            if request_id.is_some_and(|request_id| self.is_made(request_id))
                || added.is_some_and(is_added)
            {
                return Err(format!("{request:?} was refused as {refusal:?}, but was made"));
            }
            self.refused.extend(request_id);
            self.never_added.extend(added);
        }
        let shown = match (&request, outcome) {
            (Request::MemberAdd(_), Outcome::Response(Response::MemberAdd(it))) => &it.members,
            (Request::MemberRemove(_), Outcome::Response(Response::MemberRemove(it))) => {
                &it.members
            }
            (Request::MemberUpdate(_), Outcome::Response(Response::MemberUpdate(it))) => {
                &it.members
            }
            (Request::MemberPromote(_), Outcome::Response(Response::MemberPromote(it))) => {
                &it.members
            }
            (_, Outcome::Response(other)) => {
                return Err(format!("{request:?} was answered as {other:?}"));
            }
            _ => return Ok(()),
        };
        let wanted = change_of(&request).map(|(kind, id, _)| (kind, id));
        let is_requested_change = |(change, member_list): &(ConfChange, MemberList)| {
            wanted == Some((change.r#type(), change.node_id)) && shows(shown, member_list)
        };
        let is_true = self.member_lists.values().any(is_requested_change);
        is_true.then_some(()).ok_or_else(|| {
            format!("{request:?} was answered with {shown:?}, which no such change produced")
        })
    }

    fn check_stop(&self, member: MemberId) -> Result<(), String> {
        let is_removed_at = |index| self.at(index).has_removed(member.0);
        if !is_removed_at(u64::MAX) {
            return Err(format!("member {member} stops as removed, but was not removed"));
        }
        let mut others = self.reached.iter().filter(|(other, _)| **other != member);
        if !others.any(|(_, index)| is_removed_at(*index)) {
            return Err(format!("member {member} stops before another one knows of its removal"));
        }
        Ok(())
    }
}

fn shows(members: &[pb::Member], member_list: &MemberList) -> bool {
    member_list.list().eq(members.iter().map(|member| (member.id, member.is_learner)))
}

#[cfg(test)]
mod tests;
