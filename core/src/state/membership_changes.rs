//! Membership changes and leadership transfer.
//!
//! ```text
//!   MemberAdd --> pending --leader here--> queue --checked-> Propose --committed--> apply
//!                    '--leader elsewhere--> ChangeRequest --> the leader's queue ...   |
//!        the answer <------------------- applied here as well <------------------------'
//! ```
//!
//! The leader checks changes one at a time, each against the membership that the previous one left:
//! two changes that are safe alone may together cost the quorum. It starts once all entries of
//! earlier terms are applied. A request is for one term; from the first entry of a later term its
//! sender knows whether the change is lost, and requests it again.
//!
//! See etcd v3.7.1 `server/etcdserver/server.go` (AddMember, RemoveMember, MoveLeader)

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{ChangeRefusal, ChangeRequest, PeerMessage, peer_message::Message};
use quorate_proto::raftpb::ConfChange;

use super::State;
use crate::error::Refusal;
use crate::ids::{MemberId, RequestId, Term, Token};
use crate::input::Request;
use crate::invariants::Timer;
use crate::limits::{CHANGES_WAITING_MAX, TRANSFERS_WAITING_MAX};
use crate::member::{StateOutput, ToReplica};
use crate::membership::{Change, MemberRecord, ReconfigConditions};
use crate::output::Response;
use crate::requests::pending::{Sending, Waiter};
use crate::storage::EntryKind;
use crate::time::{Time, Wake};

/// Membership changes queued at their leader.
#[derive(Debug, Default)]
pub(super) struct ChangeQueue {
    waiting: VecDeque<QueuedChange>,
    /// The change that is in the log and not applied yet.
    proposed: Option<RequestId>,
    /// The member that has forwarded that change.
    proposed_by: Option<MemberId>,
}

/// A requested change.
#[derive(Debug)]
struct QueuedChange {
    id: RequestId,
    /// The member that forwarded it, if the client is not this member's own.
    from: Option<MemberId>,
    data: Bytes,
}

/// A client that waits for a leadership transfer.
#[derive(Debug)]
pub(super) struct Transfer {
    token: Token,
    to: MemberId,
    deadline: Time,
}

impl Transfer {
    pub(super) fn check_invariants(&self, state: &State, timer: Timer) {
        assert_ne!(state.role.leader, Some(self.to), "a finished transfer is not answered");
        let span = 2 * state.config.election_timeout;
        timer.check_deadline("the timeout of a transfer", self.deadline, span);
    }
}

impl ChangeQueue {
    /// Queues a change, unless too many wait.
    fn insert(&mut self, change_request: QueuedChange) -> Result<(), QueuedChange> {
        if self.waiting.len() >= CHANGES_WAITING_MAX {
            return Err(change_request);
        }
        self.waiting.push_back(change_request);
        Ok(())
    }

    /// Whether no change waits or is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.proposed.is_none()
    }

    /// Ends the change under way: it is applied, or will never be.
    pub(super) fn on_settled(&mut self) {
        self.proposed = None;
        self.proposed_by = None;
    }

    /// Forgets all changes when leadership or term changes; the requesters find out themselves.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn check_invariants(&self, state: &State) {
        let waiting = self.waiting.len();
        let proposed = self.proposed;
        assert!(waiting <= CHANGES_WAITING_MAX, "{waiting} membership changes wait");
        assert!(
            self.is_idle() || state.role.is_leader,
            "a follower keeps membership changes: {self:?}"
        );
        let may_propose = state.replicated.leases.is_primary()
            && !state.integrity.is_fenced()
            && !state.followers.active.is_empty();
        let is_stalled = may_propose && waiting > 0 && proposed.is_none();
        assert!(!is_stalled, "{waiting} membership changes wait, but none is proposed");
    }
}

/// Returns the membership change that a request asks for, if any.
fn requested_change(request: &Request) -> Option<Change> {
    Some(match request {
        Request::MemberAdd(addition) => Change::Add(MemberRecord {
            id: addition.id.get(),
            peer_urls: addition.request.peer_ur_ls.clone(),
            is_learner: addition.request.is_learner,
            ..MemberRecord::default()
        }),
        Request::MemberRemove(remove) => Change::Remove(MemberId(remove.id)),
        Request::MemberUpdate(update) => Change::Update(MemberRecord {
            id: update.id,
            peer_urls: update.peer_ur_ls.clone(),
            ..MemberRecord::default()
        }),
        Request::MemberPromote(promote) => Change::Promote(MemberId(promote.id)),
        _ => return None,
    })
}

impl State {
    /// Admits the request if it is a membership change; returns `None` otherwise.
    pub(super) fn admit_change(
        &mut self,
        token: Token,
        request: &Request,
    ) -> Option<Result<(), Refusal>> {
        let change = requested_change(request)?;
        let id = self.pending.next_id();
        let data = Bytes::from(change.encode(id).encode_to_vec());
        Some(self.enter_log(id, data, EntryKind::ConfChange, Waiter::Client(token)))
    }

    /// Sends this member's own change to the leader.
    pub(super) fn send_change(&mut self, leader: MemberId, Sending { id, data, .. }: Sending) {
        if self.role.is_leader {
            return self.queue_change(QueuedChange { id, from: None, data });
        }
        let change_request =
            ChangeRequest { id: id.get(), term: self.role.term.get(), change: data };
        let message = PeerMessage { message: Some(Message::ChangeRequest(change_request)) };
        self.outputs.push_back(StateOutput::Send { to: leader, message });
    }

    pub(super) fn handle_change_request(&mut self, from: MemberId, change_request: ChangeRequest) {
        // The sender repeats a request of an earlier term. To accept both would make the change
        // twice.
        let is_current_term = change_request.term == self.role.term.get();
        let is_for_us = self.role.is_leader && is_current_term;
        if is_for_us && self.replicated.members.contains(from) {
            self.queue_change(QueuedChange {
                id: RequestId(change_request.id),
                from: Some(from),
                data: change_request.change,
            });
        } else if !is_current_term {
            crate::probe!("membership change request of another term refused");
        }
    }

    fn queue_change(&mut self, change_request: QueuedChange) {
        if let Err(change_request) = self.membership_changes.insert(change_request) {
            self.refuse_change(
                change_request.id,
                change_request.from,
                Refusal::RequestTooManyRequests,
            );
        }
    }

    pub(super) fn handle_refusal(&mut self, refusal: ChangeRefusal) {
        let id = RequestId(refusal.id);
        if self.pending.is_sent_in(id, Term(refusal.term))
            && let Some(waiter) = self.pending.remove(id)
        {
            self.give_up(waiter, super::reads::refusal_named(&refusal.refused));
        }
    }

    fn refuse_change(&mut self, id: RequestId, from: Option<MemberId>, refusal: Refusal) {
        let Some(to) = from else {
            if let Some(waiter) = self.pending.remove(id) {
                self.give_up(waiter, refusal);
            }
            return;
        };
        let refused = ChangeRefusal {
            id: id.get(),
            refused: refusal.name().into(),
            term: self.role.term.get(),
        };
        let message = PeerMessage { message: Some(Message::ChangeRefusal(refused)) };
        self.outputs.push_back(StateOutput::Send { to, message });
    }

    /// Proposes the next change, if none is under way, all entries of earlier terms are applied,
    /// and this leader has checked which members are active.
    pub(super) fn propose_change(&mut self) {
        while self.role.is_leader
            && self.replicated.leases.is_primary()
            && !self.followers.active.is_empty()
            && self.membership_changes.proposed.is_none()
            && let Some(QueuedChange { id, from, data }) =
                self.membership_changes.waiting.pop_front()
        {
            let change = ConfChange::decode(data).ok();
            let change = change.filter(|change| change.id == id.get());
            let change = change.as_ref().and_then(Change::load).ok_or(Refusal::MemberNotFound);
            match change.and_then(|change| self.check_change(&change).map(|()| change)) {
                Ok(change) => self.propose_checked(id, from, &change),
                Err(refusal) => self.refuse_change(id, from, refusal),
            }
        }
    }

    fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        let members = &self.replicated.members;
        members.check_change(change)?;
        let conditions = ReconfigConditions {
            leader: self.config.member,
            followers: &self.followers,
            learners_max: self.config.learners_max.saturating_add(self.count_spares()),
            is_strict: self.config.is_reconfig_strict,
        };
        members.check(change, &conditions)
    }

    /// Proposes a change that has passed all checks, unless it removes this leader.
    pub(super) fn propose_checked(
        &mut self,
        id: RequestId,
        from: Option<MemberId>,
        change: &Change,
    ) {
        let removes_self = *change == Change::Remove(self.config.member);
        let has_successor = self.config.is_reconfig_strict || self.followers.in_sync.len() > 1;
        // If this member left as leader, possibly no other would learn that its removal is
        // committed. So it hands over, and the requester asks the successor.
        if removes_self && has_successor {
            let why = "this member is being removed from the cluster";
            self.tell_replica(ToReplica::TransferLeader { to: None, why });
            return;
        }
        self.membership_changes.proposed = Some(id);
        self.membership_changes.proposed_by = from;
        self.tell_replica(ToReplica::Propose {
            id,
            data: change.encode_checked(id).encode_to_vec().into(),
            kind: EntryKind::ConfChange,
            in_term: self.role.term,
            may_forward: false,
        });
    }

    /// `Maintenance.MoveLeader`: answered once the other member leads.
    pub(super) fn move_leader(
        &mut self,
        token: Token,
        request: pb::MoveLeaderRequest,
    ) -> Result<(), Refusal> {
        let to = MemberId(request.target_id);
        if !self.role.is_leader {
            return Err(Refusal::NotLeader);
        }
        if !self.replicated.members.is_voter(to) {
            return Err(Refusal::BadLeaderTransferee);
        }
        if self.transfers.len() >= TRANSFERS_WAITING_MAX {
            return Err(Refusal::RequestTooManyRequests);
        }
        let deadline = self.now + 2 * self.config.election_timeout;
        self.transfers.push(Transfer { token, to, deadline });
        if to != self.config.member {
            let why = "a client asked for it";
            self.tell_replica(ToReplica::TransferLeader { to: Some(to), why });
        }
        self.settle_transfers();
        Ok(())
    }

    /// Answers clients whose transfer has succeeded or timed out.
    pub(super) fn settle_transfers(&mut self) {
        let leader = self.role.leader;
        let now = self.now;
        for transfer in core::mem::take(&mut self.transfers) {
            if leader == Some(transfer.to) {
                let response = Response::MoveLeader(pb::MoveLeaderResponse::default());
                self.respond(transfer.token, Ok(response));
            } else if transfer.deadline <= now {
                self.respond(transfer.token, Err(Refusal::TimeoutLeaderTransfer));
            } else {
                self.transfers.push(transfer);
            }
        }
    }

    pub(super) fn transfer_timeout(&self) -> Option<Wake> {
        let first = self.transfers.iter().map(|transfer| transfer.deadline).min()?;
        Some(Wake { at: first, timer: "leader transfer" })
    }

    /// Ends the change under way if the replica did not take it, so that the next can start. A
    /// change keeps its ID when it is requested again, so the term tells which attempt is meant.
    pub(super) fn on_change_dropped(&mut self, id: RequestId, in_term: Term) {
        if self.membership_changes.proposed == Some(id) && in_term == self.role.term {
            if let from @ Some(_) = self.membership_changes.proposed_by {
                self.refuse_change(id, from, Refusal::RequestTooManyRequests);
            }
            self.membership_changes.on_settled();
        }
    }
}

/// Clients that wait for a leadership transfer.
pub(super) type Transfers = Vec<Transfer>;
