//! Proposals on their way into the log: this member's own, and those forwarded by others.
//!
//! The raft crate takes no proposals while leadership is being handed over, so they wait until that
//! ends. Forwarded ones wait as well: their members would propose them again to a new leader, but
//! not if the transfer fails and this leader stays.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::raftpb;

use super::Replica;
use crate::ids::{MemberId, RequestId, Term};
use crate::limits::PENDING_BYTES_MAX;
use crate::member::{ReplicaOutput, ToState};
use crate::raft::silences::SILENCE_MIN;
use crate::storage::EntryKind;
use crate::time::Time;

/// A proposal that waits until the caller next takes the outputs, when all are proposed together.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) id: RequestId,
    pub(super) data: Bytes,
    pub(super) kind: EntryKind,
    pub(super) in_term: Term,
    pub(super) may_forward: bool,
    /// When the client's call may time out. The proposal must not enter the log from then on.
    pub(super) deadline: Option<Time>,
    /// Whether its caller has gone.
    pub(super) is_withdrawn: bool,
}

/// Forwarded messages with proposals of other members. What exceeds the limit is dropped, and times
/// out at its sender.
#[derive(Debug, Default)]
pub(super) struct ForwardedProposals {
    messages: Vec<(MemberId, raftpb::Message)>,
    bytes: u64,
}

impl ForwardedProposals {
    /// Keeps a message, if there is room.
    pub(super) fn push(&mut self, from: MemberId, message: raftpb::Message) {
        let entry = |entry: &raftpb::Entry| size_of::<raftpb::Entry>() + entry.data.len();
        let bytes = size_of::<raftpb::Message>() + message.entries.iter().map(entry).sum::<usize>();
        if self.bytes + bytes as u64 <= PENDING_BYTES_MAX {
            self.bytes += bytes as u64;
            self.messages.push((from, message));
        }
    }

    /// Takes out all messages, in order of arrival.
    fn take(&mut self) -> Vec<(MemberId, raftpb::Message)> {
        self.bytes = 0;
        core::mem::take(&mut self.messages)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn check_invariants(&self) {
        let count = self.messages.len();
        let bytes = self.bytes;
        assert!(
            (count == 0) == (bytes == 0) && bytes <= PENDING_BYTES_MAX,
            "{count} forwarded messages count as {bytes} bytes"
        );
    }
}

/// A pause of this fraction (1/2) of the election timeout is long enough for clients to have given
/// up. So is one of [`SILENCE_MIN`], because a gateway does not know the cluster's timers.
const PAUSE_PART: u32 = 2;
/// A sync of the log that takes this fraction (1/10) of the heartbeat interval may be hanging.
const SYNC_PART: u32 = 10;

impl Replica {
    /// Advances the clock, never backwards. After a pause of the process, holds proposals for one
    /// tick.
    pub(super) fn advance(&mut self, now: Time) {
        self.now = self.now.max(now);
        let pause_min = SILENCE_MIN.min(self.election_timeout / PAUSE_PART);
        let has_paused = self.now.since(self.next_tick) >= pause_min;
        // During a pause of this process, callers may have given up, repeated their writes
        // elsewhere, and gone on. So proposals wait for a tick, in which the state can withdraw
        // those writes.
        if has_paused && self.leader_clock.is_some() {
            self.proposes_from = self.now + self.tick;
        }
    }

    /// Whether this member's own proposals must wait.
    pub(super) fn holds_proposals(&self) -> bool {
        self.node.is_handing_over() || self.now < self.proposes_from || self.waits_for_sync()
    }

    /// Whether a sync of the log may be hanging, so that proposals must wait. A member answers a
    /// write only when its own disk has it. If that disk hangs, the write would take effect and yet
    /// time out, and a client that repeats it would write twice.
    fn waits_for_sync(&self) -> bool {
        let since = self.unsynced.waits_since().filter(|_| self.leader_clock.is_some());
        since
            .is_some_and(|since| self.now.since(since.max(self.synced_at)) >= self.tick / SYNC_PART)
    }

    pub(super) fn withdraw(&mut self, id: RequestId) {
        if let Some(proposal) = self.proposals.iter_mut().rfind(|it| it.id == id) {
            proposal.is_withdrawn = true;
        }
    }

    /// Drops the proposals whose deadline has passed. They need no report, because their calls time
    /// out anyway.
    pub(super) fn expire_proposals(&mut self) {
        self.proposals.retain(|p| p.deadline.is_none_or(|deadline| self.now < deadline));
    }

    /// Proposes everything that need not wait, as one message.
    pub(super) fn flush_proposals(&mut self) {
        if self.node.is_handing_over() {
            return;
        }
        for (from, message) in self.forwarded.take() {
            self.step_message(from, message);
        }
        if self.proposals.is_empty() || self.holds_proposals() {
            return;
        }
        self.expire_proposals();
        let role = self.node.role();
        // `State` repeats a proposal once its term has ended without it. If the first copy could
        // enter the log in another term, the proposal might be applied twice.
        let may_go = |p: &Proposal| {
            p.in_term == role.term && (p.may_forward || role.is_leader) && !p.is_withdrawn
        };
        let (wanted, mut refused): (Vec<_>, Vec<_>) = self.proposals.drain(..).partition(may_go);
        let is_change = |p: &Proposal| p.kind != EntryKind::Normal;
        let (changes, wanted): (Vec<_>, Vec<_>) = wanted.into_iter().partition(is_change);
        let is_refused = |p: &Proposal| !self.node.propose_change(p.data.clone());
        refused.extend(changes.into_iter().filter(is_refused));
        let clock = self.leader_clock.as_ref();
        let expiry = |p: &Proposal| Some(clock?.lower_bound_at(role.term, p.deadline?));
        let entries = wanted.iter().map(|p| (p.data.clone(), expiry(p).unwrap_or(0)));
        if !wanted.is_empty() && !self.node.propose(entries) {
            refused.extend(wanted);
        }
        let drop = |p: Proposal| {
            ReplicaOutput::ToState(ToState::ProposalDropped { id: p.id, in_term: p.in_term })
        };
        self.outputs.extend(refused.into_iter().map(drop));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_proposals_are_bounded_and_keep_their_order() {
        let mut forwarded = ForwardedProposals::default();
        let part = PENDING_BYTES_MAX as usize / 4;
        for from in 1..=5 {
            let entry = raftpb::Entry { data: alloc::vec![0; part].into(), ..Default::default() };
            let entries = alloc::vec![entry];
            forwarded.push(MemberId(from), raftpb::Message { entries, ..Default::default() });
        }
        let kept: Vec<u64> = forwarded.take().iter().map(|(from, _)| from.get()).collect();
        assert_eq!(kept, [1, 2, 3], "a message is more than its data");
        forwarded.push(MemberId(6), raftpb::Message::default());
        assert_eq!(forwarded.take().len(), 1, "there is room again");
    }
}
