//! Requests that go through the log: checked, proposed, and given up when they get lost.
//! `committed.rs` answers those that are applied.
//!
//! An *envelope* is etcd's `InternalRaftRequest`. Each proposal has a [`Waiter`], which says who
//! gets its result: a client, or a task of this member.

use bytes::Bytes;
use quorate_proto::etcdserverpb::{self as pb, InternalRaftRequest};

use super::State;
use crate::auth::AuthInfo;
use crate::error::Refusal;
use crate::ids::{LeaseId, RequestId, Term, Token};
use crate::input::Request;
use crate::member::{StateOutput, ToReplica};
use crate::output::Response;
use crate::requests::admit::{self, Conditions};
use crate::requests::pending::{Sending, Waiter};
use crate::schema::grant_indexes;
use crate::schema::own_fields::OwnFields;
use crate::storage::EntryKind;

impl State {
    pub(super) fn handle_request(
        &mut self,
        token: Token,
        who: Result<AuthInfo, Refusal>,
        request: Request,
    ) {
        if let Err(refusal) = self.admit(token, who, request) {
            self.respond(token, Err(refusal));
        }
        self.pending.next_deadline = None;
    }

    /// Checks a request, then answers or proposes it.
    fn admit(
        &mut self,
        token: Token,
        who: Result<AuthInfo, Refusal>,
        request: Request,
    ) -> Result<(), Refusal> {
        if self.integrity.is_fenced() {
            return Err(Refusal::Corrupt);
        }
        admit::check_shape(&request, &self.config)?;
        let who = who?;
        self.check_rights(&who, &request)?;
        self.check_not_paused(&request)?;
        let conditions = Conditions {
            quota: self.replicated.limits.quota_bytes().unwrap_or(self.config.quota_backend_bytes),
            apply_gap: self.committed.get().saturating_sub(self.published_facts.applied.get()),
            db_size: self.db_size.in_use,
            memory: self.memory,
            is_busy: self.pending.len() > 0,
        };
        admit::check_backlog(&conditions)?;
        admit::check_memory(&request, &conditions)?;
        if admit::exceeds_quota(&request, &conditions) {
            self.raise_no_space();
            return Err(Refusal::NoSpace);
        }
        if let Some(admitted) = self.admit_change(token, &request) {
            return admitted;
        }
        match request {
            Request::MoveLeader(request) => return self.move_leader(token, request),
            Request::Downgrade(request) => return self.admit_downgrade(token, &request),
            Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) => {
                if matches!(request, Request::LeaseTimeToLive(ask) if ask.keys) {
                    self.lease_query_users.insert(token, who);
                }
                return self.admit_lease_query(token, request);
            }
            Request::LeaseLeases(_) => {
                let leases = self.replicated.leases.list().into_iter();
                let leases = leases.map(|id| pb::LeaseStatus { id: id.get() });
                let response = pb::LeaseLeasesResponse {
                    header: Some(self.header()),
                    leases: leases.collect(),
                };
                self.respond(token, Ok(Response::LeaseLeases(response)));
                return Ok(());
            }
            _ => {}
        }
        let waiter = match &request {
            Request::Compact(compaction) if compaction.physical => Waiter::Physical(token),
            _ => Waiter::Client(token),
        };
        let is_refusing_writes = self.disks.is_refusing_writes;
        let space_check = admit::check_space(&request, &self.replicated.alarms, is_refusing_writes);
        let Some(mut envelope) = admit::envelope(request) else { return Ok(()) };
        if let Some(grant) = &mut envelope.lease_grant
            && grant.id == 0
        {
            // The ID is chosen before the proposal, so that all members grant the same one.
            grant.id = self.pick_lease_id();
        }
        self.check_reads(&who, &envelope)?;
        self.replicated.auth.auth_store.check_proposal(&who, &envelope, self.replicated.rules)?;
        self.check_safe_for_etcd(&envelope, &waiter)?;
        let (id, data) = self.encode_entry(&who, envelope)?;
        // etcd finds a lack of space only when it applies the entry. So that clients get the same
        // error as there, all other checks come first.
        space_check?;
        self.submit(id, data, waiter)
    }

    /// Returns a positive lease id that is not in use.
    fn pick_lease_id(&mut self) -> i64 {
        loop {
            let id = (self.pending.next_id().get() & i64::MAX as u64) as i64;
            if id != 0 && !self.replicated.leases.exists(LeaseId(id)) {
                return id;
            }
        }
    }

    /// Proposes an entry of the core's own, and registers its waiter.
    pub(super) fn propose(
        &mut self,
        envelope: InternalRaftRequest,
        waiter: Waiter,
    ) -> Result<(), Refusal> {
        self.check_safe_for_etcd(&envelope, &waiter)?;
        let mut grants = self.replicated.grant_indexes_for(&envelope);
        if self.has_etcd_members() {
            // etcd ignores the grant indexes, and would apply an entry that other members skip.
            // That holds even before the cluster has gone back to etcd's rules.
            grants.clear();
        }
        let has_begun_beside_etcd = self.replicated.announces_etcd_rules(&envelope);
        let repeated_limits = envelope.cluster_member_attr_set.as_ref().and(self.limits_due());
        let repeated_limits = repeated_limits.cloned();
        let (id, data) = self.encode_entry(&self.own_identity(), envelope)?;
        let fields = OwnFields { has_begun_beside_etcd, repeated_limits, ..OwnFields::default() };
        let data = fields.append_to(&data);
        self.submit(id, grant_indexes::append(&data, grants), waiter)
    }

    fn encode_entry(
        &mut self,
        who: &AuthInfo,
        envelope: InternalRaftRequest,
    ) -> Result<(RequestId, Bytes), Refusal> {
        let id = self.pending.next_id();
        Ok((id, admit::encode(id, who, envelope, &self.config)?))
    }

    pub(super) fn submit(
        &mut self,
        id: RequestId,
        data: Bytes,
        waiter: Waiter,
    ) -> Result<(), Refusal> {
        self.enter_log(id, data, EntryKind::Normal, waiter)
    }

    /// Registers an entry's waiter, and sends the entry to the leader as soon as there is one.
    pub(super) fn enter_log(
        &mut self,
        id: RequestId,
        data: Bytes,
        kind: EntryKind,
        waiter: Waiter,
    ) -> Result<(), Refusal> {
        let sending =
            self.pending.insert(self.now, id, data, kind, waiter, self.term_with_known_leader())?;
        self.send_to_leader(sending);
        Ok(())
    }

    /// Returns the current term, if its leader is known.
    fn term_with_known_leader(&self) -> Option<Term> {
        self.role.leader.map(|_| self.role.term)
    }

    fn send_to_leader(&mut self, proposals: impl IntoIterator<Item = Sending>) {
        let Some(leader) = self.role.leader else { return };
        let in_term = self.role.term;
        for sending in proposals {
            if sending.kind != EntryKind::Normal {
                self.send_change(leader, sending);
                continue;
            }
            let Sending { id, data, kind, may_forward, fails_at } = sending;
            if self.config.expires_proposals {
                self.tell_replica(ToReplica::Deadline { id, at: fails_at });
            }
            let propose =
                StateOutput::ToReplica(ToReplica::Propose { id, data, kind, in_term, may_forward });
            self.outputs.push_back(propose);
        }
    }

    /// Sends proposals that waited for a leader, if one is known.
    pub(super) fn send_unsent(&mut self) {
        if let Some(term) = self.term_with_known_leader() {
            let unsent = self.pending.send(term);
            self.send_to_leader(unsent);
        }
    }

    /// Handles the first applied entry of a term: proposals of earlier terms that are not applied
    /// yet never will be.
    pub(super) fn on_term_applied(&mut self, term: Term) {
        for id in self.pending.on_term_applied(term) {
            if let Some(waiter) = self.pending.remove(id) {
                self.give_up(waiter, Refusal::TimeoutDueToLeaderFail);
            }
        }
        self.send_unsent();
    }

    pub(super) fn handle_dropped(&mut self, id: RequestId, in_term: Term) {
        self.on_change_dropped(id, in_term);
        // The proposal may have been sent again in a later term. That attempt can still commit.
        if !self.pending.is_sent_in(id, in_term) {
            return;
        }
        // If the leader is still the same and refuses the proposal, it is overloaded.
        let is_refused = self.term_with_known_leader() == Some(in_term);
        if !is_refused && self.pending.take_back(id) {
            return self.send_unsent();
        }
        let refusal = if is_refused { Refusal::RequestTooManyRequests } else { Refusal::NoLeader };
        if let Some(waiter) = self.pending.remove(id) {
            self.give_up(waiter, refusal);
        }
    }

    /// Proposes again what the leader has [returned](crate::raft::silences), unless its caller has
    /// gone.
    pub(super) fn handle_returned(&mut self, id: RequestId, in_term: Term) {
        if !self.pending.is_sent_in(id, in_term) {
            return;
        }
        if self.pending.take_back(id) {
            return self.send_unsent();
        }
        if let Some(waiter) = self.pending.remove(id) {
            self.give_up(waiter, Refusal::Timeout);
        }
    }

    /// Withdraws the write of a caller that has gone. If it were proposed later, it could overwrite
    /// what that caller has written since.
    pub(super) fn handle_call_ended(&mut self, token: Token) {
        let Some(id) = self.pending.id_of(token) else { return };
        match self.pending.abandon(id) {
            Some(waiter) => self.give_up(waiter, Refusal::Timeout),
            None => self.tell_replica(ToReplica::Withdraw { id }),
        }
    }

    pub(super) fn on_late_requests(&mut self) {
        while let Some(waiter) = self.pending.poll_late(self.now) {
            self.give_up(waiter, Refusal::Timeout);
        }
    }

    pub(super) fn give_up(&mut self, waiter: Waiter, refusal: Refusal) {
        // The view has the number of pending proposals.
        self.applied_batch.has_new_view |= self.published_facts.pending > self.pending.len();
        match waiter {
            Waiter::Client(token) | Waiter::Physical(token) => self.respond(token, Err(refusal)),
            Waiter::Expiry(lease) => self.replicated.leases.on_revoke_failed(lease, self.now),
            Waiter::Renewal(lease) if refusal == Refusal::RequestTooManyRequests => {
                self.refuse_renewals(lease, refusal);
            }
            Waiter::Renewal(_) | Waiter::Checkpoint | Waiter::Decision | Waiter::Upkeep => {}
        }
    }
}
