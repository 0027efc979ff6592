//! Linearizable reads and lease queries, which wait until this member is known to be current.
//!
//! A *barrier* is Raft's ReadIndex: it is *reached* when a quorum has confirmed the leader, and its
//! readers are *released* when its index is applied here.
//!
//! A *lease query* (a [`Question`]) is a renewal or a `LeaseTimeToLive`. Only the *primary* has
//! deadlines and can answer it: that is the leader, once it has applied an entry of its own term.
//! Other members forward it in an [`Ask`]. A renewal is *parked* while it waits for an entry:
//! either the revoke of its expired lease, or the *clear* that removes the lease's checkpoint.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::leasepb;
use quorate_proto::peer::{
    Answer, Ask, PeerMessage, answer::Outcome, ask::Question, peer_message::Message,
};

use super::own_proposals::checkpoint_request;
use super::{Reader, State};
use crate::error::Refusal;
use crate::ids::{BarrierId, LeaseId, LogIndex, MemberId, Token};
use crate::input::Request;
use crate::lease::Renewal;
use crate::limits::PENDING_REQUESTS_MAX;
use crate::member::StateOutput;
use crate::output::Response;
use crate::requests::pending::Waiter;
use crate::time::Time;

impl Reader {
    fn renews(&self, lease: LeaseId) -> bool {
        let renewal = Question::KeepAlive(pb::LeaseKeepAliveRequest { id: lease.get() });
        matches!(self, Self::Local(_, it) | Self::Remote(_, _, it) if *it == renewal)
    }
}

impl State {
    /// Handles a reached barrier, which proves that the leader still led when it was requested.
    pub(super) fn handle_reached(&mut self, context: BarrierId, index: LogIndex) {
        let asked_at = self.read_queue.handle_reached(context, index);
        if self.role.is_leader {
            // The time of the request counts, not that of the response, which may have been delayed
            // beyond the next election.
            self.leadership_confirmed_at = self.leadership_confirmed_at.max(asked_at);
            self.single_member.handle_reached(context, index);
        }
    }

    pub(super) fn enter_read_queue(&mut self, reader: Reader) {
        let client = match &reader {
            Reader::Client(token) => Some(*token),
            _ => None,
        };
        let entered = if self.integrity.is_fenced() {
            Err(Refusal::Corrupt)
        } else if self.is_paused() {
            Err(Refusal::Unhealthy)
        } else {
            self.read_queue.enter(self.now, reader)
        };
        if let Err(refusal) = entered
            && let Some(token) = client
        {
            self.outputs.push_back(StateOutput::ReadReady { token, result: Err(refusal) });
        }
    }

    /// Answers every read whose barrier is reached and applied.
    pub(super) fn release_readers(&mut self) {
        while let Some(readers) =
            self.read_queue.poll_current(self.replicated.progress.metadata.index)
        {
            for reader in readers {
                self.release(reader);
            }
        }
    }

    fn release(&mut self, reader: Reader) {
        let question = match &reader {
            Reader::Client(token) => {
                let token = *token;
                let result = Ok(self.newest_view());
                return self.outputs.push_back(StateOutput::ReadReady { token, result });
            }
            Reader::Downgrade(token, command) => return self.consider_downgrade(*token, *command),
            Reader::Local(_, question) | Reader::Remote(_, _, question) => *question,
        };
        if !self.replicated.leases.is_primary() {
            return self.forward_to_leader(reader);
        }
        match self.answer_or_propose_clear(&question) {
            Some(outcome) => self.reply(reader, outcome),
            None => self.park(reader),
        }
    }

    /// Passes a client's lease query on to the new leader. Queries of other members are dropped,
    /// because those ask again by themselves.
    pub(super) fn forward_to_leader(&mut self, reader: Reader) {
        if let Reader::Local(token, question) = reader
            && let Err(refusal) = self.leader_queries.insert(self.now, token, question)
        {
            self.respond(token, Err(refusal));
        }
    }

    fn reply(&mut self, reader: Reader, outcome: Outcome) {
        match reader {
            Reader::Client(_) | Reader::Downgrade(..) => {}
            Reader::Local(token, _) => self.respond_to_question(token, outcome),
            Reader::Remote(from, id, _) => self.send_answer(from, id, outcome),
        }
    }

    /// Keeps a renewal until an entry is applied: the lease's revoke, or a cleared checkpoint.
    fn park(&mut self, reader: Reader) {
        if self.parked_renewals.len() >= PENDING_REQUESTS_MAX {
            return self.refuse_reader(reader, Refusal::RequestTooManyRequests);
        }
        self.parked_renewals.push((self.now + self.config.request_timeout(), reader));
    }

    /// Answers renewals for which the newly applied entries were enough.
    pub(super) fn retry_parked_renewals(&mut self) {
        for (deadline, reader) in core::mem::take(&mut self.parked_renewals) {
            let (Reader::Local(_, question) | Reader::Remote(_, _, question)) = &reader else {
                continue;
            };
            match self.answer_from_lessor(question) {
                Some(outcome) => self.reply(reader, outcome),
                None => self.parked_renewals.push((deadline, reader)),
            }
        }
    }

    /// Refuses the renewals whose entry will not come, so that their clients try again while the
    /// lease lasts.
    pub(super) fn refuse_renewals(&mut self, lease: LeaseId, refusal: Refusal) {
        let refused = self.parked_renewals.extract_if(.., |(_, reader)| reader.renews(lease));
        for (_, reader) in Vec::from_iter(refused) {
            self.refuse_reader(reader, refusal);
        }
    }

    /// Handles an applied clear, and proposes another one if renewals still wait. The lessor may
    /// have taken this clear for an earlier one that was dropped. It then still counts a checkpoint
    /// between the two as in flight, and the renewals would wait until they time out.
    pub(super) fn on_cleared(&mut self, lease: LeaseId) {
        if self.replicated.leases.has_checkpoint_in_flight(lease)
            && self.parked_renewals.iter().any(|(_, reader)| reader.renews(lease))
            && let Err(refusal) = self.clear_checkpoint(lease)
        {
            self.refuse_renewals(lease, refusal);
        }
    }

    /// Handles reads whose barrier went to a leader that is gone. With fast failover they wait for
    /// the next leader, if that is known or being elected. Otherwise they fail, as in etcd.
    pub(super) fn on_barriers_lost(&mut self) {
        if self.config.has_fast_failover && (self.role.leader.is_some() || self.facts.is_electing) {
            self.read_queue.ask_again();
        } else {
            self.refuse_unanswered_reads(Refusal::LeaderChanged);
        }
    }

    /// Refuses reads that wait for a barrier, which will not be asked for again.
    pub(super) fn refuse_unanswered_reads(&mut self, refusal: Refusal) {
        while let Some(readers) = self.read_queue.poll_unanswered() {
            self.counters.barriers_failed += readers.len() as u64;
            for reader in readers {
                self.refuse_reader(reader, refusal);
            }
        }
    }

    pub(super) fn on_late_reads(&mut self) {
        while let Some(readers) = self.read_queue.poll_late(self.now) {
            self.counters.barriers_failed += readers.len() as u64;
            for reader in readers {
                self.refuse_reader(reader, Refusal::Timeout);
            }
        }
        let late =
            self.parked_renewals.iter().take_while(|(deadline, _)| *deadline <= self.now).count();
        for (_, reader) in self.parked_renewals.drain(..late).collect::<Vec<_>>() {
            self.refuse_reader(reader, Refusal::Timeout);
        }
        while let Some(token) = self.leader_queries.poll_late(self.now) {
            let refusal =
                if self.role.leader.is_none() { Refusal::NoLeader } else { Refusal::Timeout };
            self.respond(token, Err(refusal));
        }
    }

    fn refuse_reader(&mut self, reader: Reader, refusal: Refusal) {
        match reader {
            Reader::Client(token) => {
                let result = Err(refusal);
                self.outputs.push_back(StateOutput::ReadReady { token, result });
            }
            Reader::Local(..) if refusal == Refusal::LeaderChanged => {
                self.forward_to_leader(reader)
            }
            Reader::Local(token, _) | Reader::Downgrade(token, _) => {
                self.respond(token, Err(refusal));
            }
            Reader::Remote(from, id, _) => {
                self.send_answer(from, id, Outcome::Refused(refusal.name().into()));
            }
        }
    }

    /// Admits a client's lease query: the leader answers it, other members forward it.
    pub(super) fn admit_lease_query(
        &mut self,
        token: Token,
        request: Request,
    ) -> Result<(), Refusal> {
        let question = match request {
            Request::LeaseKeepAlive(keep_alive) => Question::KeepAlive(keep_alive),
            Request::LeaseTimeToLive(ask) => Question::Lease(leasepb::LeaseInternalRequest {
                lease_time_to_live_request: Some(ask),
            }),
            _ => return Ok(()),
        };
        if !self.role.is_leader {
            return self.leader_queries.insert(self.now, token, question);
        }
        let reader = Reader::Local(token, question);
        if self.needs_barrier(&question) {
            return self.read_queue.enter(self.now, reader);
        }
        self.release(reader);
        Ok(())
    }

    /// Answers queries meant for another leader, because this member leads now.
    pub(super) fn take_over_forwarded_queries(&mut self) {
        for (token, question) in self.leader_queries.drain() {
            if self.read_queue.enter(self.now, Reader::Local(token, question)).is_err() {
                self.respond(token, Err(Refusal::RequestTooManyRequests));
            }
        }
    }

    pub(super) fn send_lease_queries(&mut self) {
        let Some(leader) = self.role.leader.filter(|_| !self.role.is_leader) else { return };
        for ask in self.leader_queries.poll_due(self.now) {
            let message = PeerMessage { message: Some(Message::Ask(ask)) };
            self.outputs.push_back(StateOutput::Send { to: leader, message });
        }
    }

    pub(super) fn handle_ask(&mut self, from: MemberId, ask: Ask) {
        let Some(question) = ask.question else { return };
        if !self.role.is_leader || self.integrity.is_fenced() {
            // No refusal is needed: the sender repeats its query to whoever leads then.
            return;
        }
        let reader = Reader::Remote(from, ask.id, question);
        if !self.needs_barrier(&question) {
            self.release(reader);
        } else if self.read_queue.enter(self.now, reader).is_err() {
            let refused = Refusal::RequestTooManyRequests.name().into();
            self.send_answer(from, ask.id, Outcome::Refused(refused));
        }
    }

    /// Whether a query needs a read barrier. Renewing a known lease needs none if this member
    /// certainly led a moment ago: if it is deposed by now, its successor has restarted every lease
    /// with its full TTL, plus an election timeout.
    fn needs_barrier(&self, question: &Question) -> bool {
        match question {
            Question::KeepAlive(renewal) => {
                let leases = &self.replicated.leases;
                let has_lease = leases.is_primary() && leases.exists(LeaseId(renewal.id));
                let can_renew_locally = has_lease && self.led_recently();
                if !can_renew_locally {
                    crate::probe!("lease renewal needed a read barrier");
                }
                !can_renew_locally
            }
            // A deposed leader would show a lease that its successor has renewed or revoked.
            Question::Lease(_) => true,
        }
    }

    /// Whether a quorum confirmed that this member led less than half an election timeout ago; the
    /// other half allows for clock drift. When followers were last *heard* proves nothing: their
    /// messages may have been in transit for longer than a successor's election took.
    fn led_recently(&self) -> bool {
        let is_recent = |at: Time| self.now.since(at) < self.config.election_timeout / 2;
        self.leadership_confirmed_at.is_some_and(is_recent)
    }

    /// Answers a query from the lease table, or proposes the entry that the answer depends on.
    fn answer_or_propose_clear(&mut self, question: &Question) -> Option<Outcome> {
        let Question::KeepAlive(renewal) = question else {
            return self.answer_from_lessor(question);
        };
        match self.clear_checkpoint(LeaseId(renewal.id)) {
            Ok(true) => None,
            Ok(false) => self.answer_from_lessor(question),
            Err(refusal) => Some(Outcome::Refused(refusal.name().into())),
        }
    }

    /// Proposes to clear a lease's checkpoint, if a renewal needs that. Returns whether it does.
    fn clear_checkpoint(&mut self, lease: LeaseId) -> Result<bool, Refusal> {
        if self.replicated.leases.renew(lease, self.now) != Ok(Renewal::ClearFirst) {
            return Ok(false);
        }
        let clear = self.replicated.leases.clear(lease);
        self.propose(checkpoint_request(&[clear]), Waiter::Renewal(lease)).map(|()| true)
    }

    /// Answers a query from the lease table; `None` if the answer has to wait for an entry.
    fn answer_from_lessor(&mut self, question: &Question) -> Option<Outcome> {
        let outcome = match question {
            Question::KeepAlive(renewal) => {
                let id = LeaseId(renewal.id);
                let ttl = match self.replicated.leases.renew(id, self.now) {
                    Ok(Renewal::Renewed { ttl }) => {
                        self.counters.leases_renewed += 1;
                        ttl
                    }
                    Ok(Renewal::ClearFirst | Renewal::Expired) => return None,
                    // As in etcd, a TTL of 0 tells the client that its lease is gone.
                    Err(Refusal::LeaseNotFound) => 0,
                    Err(refusal) => return Some(Outcome::Refused(refusal.name().into())),
                };
                let header = Some(self.header());
                Outcome::KeepAlive(pb::LeaseKeepAliveResponse { header, id: renewal.id, ttl })
            }
            Question::Lease(request) => {
                let ask = request.lease_time_to_live_request.unwrap_or_default();
                match self.replicated.leases.time_to_live(LeaseId(ask.id), self.now, ask.keys) {
                    Ok(found) => Outcome::Lease(leasepb::LeaseInternalResponse {
                        lease_time_to_live_response: Some(pb::LeaseTimeToLiveResponse {
                            header: Some(self.header()),
                            id: ask.id,
                            ttl: found.ttl,
                            granted_ttl: found.granted,
                            keys: found.keys,
                        }),
                    }),
                    Err(refusal) => Outcome::Refused(refusal.name().into()),
                }
            }
        };
        Some(outcome)
    }

    fn send_answer(&mut self, to: MemberId, id: u64, outcome: Outcome) {
        let answer = Answer { id, outcome: Some(outcome) };
        let message = PeerMessage { message: Some(Message::Answer(answer)) };
        self.outputs.push_back(StateOutput::Send { to, message });
    }

    pub(super) fn handle_answer(&mut self, answer: Answer) {
        let Some(outcome) = answer.outcome else { return };
        if let Some(token) = self.leader_queries.remove(answer.id) {
            self.respond_to_question(token, outcome);
        }
    }

    fn respond_to_question(&mut self, token: Token, outcome: Outcome) {
        let header = self.header();
        let result = match outcome {
            Outcome::KeepAlive(response) => {
                Ok(Response::LeaseKeepAlive(pb::LeaseKeepAliveResponse {
                    header: Some(header),
                    ..response
                }))
            }
            Outcome::Lease(response) => {
                let inner = response.lease_time_to_live_response.unwrap_or_default();
                Ok(Response::LeaseTimeToLive(pb::LeaseTimeToLiveResponse {
                    header: Some(header),
                    ..inner
                }))
            }
            Outcome::Refused(name) => Err(refusal_named(&name)),
        };
        self.respond(token, result);
    }
}

/// Finds a refusal by the name another member sent; unknown names become a time-out.
pub(super) fn refusal_named(name: &str) -> Refusal {
    Refusal::ALL.iter().copied().find(|r| r.name() == name).unwrap_or(Refusal::Timeout)
}
