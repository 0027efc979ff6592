//! Checks that each call which waits or is refused has a cause, such as a fault.
//!
//! A cause excuses an outcome for a limited time: until then, the outcome is no violation.
//! `Time::FAR` means excused indefinitely, and `Time::ZERO` means not excused.

use std::collections::BTreeMap;

use quorate_core::error::Refusal;
use quorate_core::ids::{MemberId, Token};
use quorate_core::member::{Note, StateInput, StateOutput, ToReplica};
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::Time;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{Observation, Operation, Outcome};
use quorate_io_sim::world::shell_observation::{ShellObservation, Trouble};
use quorate_proto::etcdserverpb::{self as pb, request_op};

use super::CheckResult;
use super::table::{Cause, DETOUR_MAX, Effect, RECOVERY_MAX, REPORT_MAX, Reason, reason_for};
use super::truth::GroundTruth;
use super::waits::{Elapsed, batch_delay};

/// etcd's estimates of the bytes that a key and a lease need, besides key and value.
const KEY_BYTES: u64 = 256;
const LEASE_BYTES: u64 = 64;

/// The path that a call takes through a cluster, which decides what can delay it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallPath {
    Write,
    PhysicalCompaction,
    Read,
    LeaseQuery,
    Renewal,
    /// It changes the members or the leader.
    Admin,
}

#[derive(Debug)]
struct Call {
    member: MemberId,
    called_at: Time,
    path: CallPath,
    needs_space: bool,
    /// Since when the member's state machine has had the call without answering it.
    waits_since: Option<Time>,
    /// Whether the call's proposal may be lost. The member notices such a loss only when there is a
    /// new leader.
    may_be_lost: bool,
    /// Whether a snapshot may have covered its entry, which then has no answer.
    may_be_skipped: bool,
    /// The violation to report if this renewal, which has waited too long, succeeds in the end. The
    /// wait is correct if the lease had expired and was about to be revoked. An election or a grant
    /// can revive such a lease, so both clear this field.
    pending_violation: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Calls {
    open: BTreeMap<Token, Call>,
    /// For each member, an upper bound of the number of its unanswered proposals.
    pending: BTreeMap<MemberId, usize>,
}

fn path_of(operation: &Operation) -> CallPath {
    let Operation::Request(request) = operation else { return CallPath::Read };
    match request {
        Request::Compact(compaction) if compaction.physical => CallPath::PhysicalCompaction,
        Request::LeaseKeepAlive(_) => CallPath::Renewal,
        Request::LeaseTimeToLive(_) => CallPath::LeaseQuery,
        Request::MemberAdd(_) | Request::MemberRemove(_) | Request::MemberUpdate(_) => {
            CallPath::Admin
        }
        Request::MemberPromote(_) | Request::MoveLeader(_) | Request::Downgrade(_) => {
            CallPath::Admin
        }
        _ => CallPath::Write,
    }
}

fn bytes_needed(request: &Request) -> u64 {
    fn of_put(put: &pb::PutRequest) -> u64 {
        KEY_BYTES + (put.key.len() + put.value.len()) as u64
    }
    fn of_txn(txn: &pb::TxnRequest) -> u64 {
        let of_op = |op: &pb::RequestOp| match &op.request {
            Some(request_op::Request::RequestPut(put)) => of_put(put),
            Some(request_op::Request::RequestTxn(nested)) => of_txn(nested),
            _ => 0,
        };
        u64::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
    }
    match request {
        Request::Put(put) => of_put(put),
        Request::Txn(txn) => of_txn(txn),
        Request::LeaseGrant(_) => LEASE_BYTES,
        _ => 0,
    }
}

impl Call {
    fn new(member: MemberId, called_at: Time, path: CallPath) -> Self {
        let (needs_space, waits_since, may_be_lost, may_be_skipped, pending_violation) =
            Default::default();
        Self {
            member,
            called_at,
            path,
            needs_space,
            waits_since,
            may_be_lost,
            may_be_skipped,
            pending_violation,
        }
    }

    /// The time until which faults excuse that this call waits.
    fn hindered_until(&self, truth: &GroundTruth) -> Time {
        let effects: &[Effect] = match self.path {
            CallPath::Read | CallPath::LeaseQuery => &[Effect::Delay, Effect::Retry],
            CallPath::Renewal => &[Effect::Delay, Effect::Retry, Effect::LateExpiry],
            _ if self.may_be_lost || self.may_be_skipped => return Time::FAR,
            CallPath::Admin if truth.anywhere(Effect::Delay) >= self.called_at => return Time::FAR,
            CallPath::Admin => &[Effect::Delay, Effect::Retry],
            CallPath::PhysicalCompaction => &[Effect::Delay, Effect::Flush, Effect::Backlog],
            CallPath::Write => &[Effect::Delay],
        };
        truth.serving(self.member, effects)
    }

    /// The time until which faults excuse a refusal of this call for this reason.
    fn excused_until(&self, truth: &GroundTruth, reason: Reason) -> Time {
        let at_leader = |effect| truth.leader.map_or(Time::FAR, |leader| truth.at(leader, effect));
        let any_member = || {
            let hindered = truth.anywhere(Effect::Delay).max(truth.anywhere(Effect::Backlog));
            hindered + truth.timers.longest(RECOVERY_MAX)
        };
        let effect = match reason {
            Reason::Request => return Time::FAR,
            Reason::AnyMember => return any_member(),
            Reason::World(effect) => effect,
        };
        let elsewhere = match effect {
            Effect::NoSpace if !self.needs_space => return Time::ZERO,
            Effect::NoSpace if truth.has_had_full_disk => {
                truth.short_of_space() + truth.timers.longest(REPORT_MAX)
            }
            Effect::Delay => self.hindered_until(truth).max(truth.at(self.member, Effect::Backlog)),
            Effect::Unhealthy if self.path == CallPath::Admin => any_member(),
            Effect::TooManyRequests if matches!(self.path, CallPath::Admin | CallPath::Renewal) => {
                at_leader(effect).max(truth.leadership.1)
            }
            // The refusal may be that of an earlier leader.
            Effect::Corrupt if matches!(self.path, CallPath::LeaseQuery | CallPath::Renewal) => {
                truth.anywhere(effect)
            }
            Effect::NoLeader if matches!(self.path, CallPath::LeaseQuery | CallPath::Renewal) => {
                truth.members.keys().map(|id| truth.at(*id, effect)).fold(Time::ZERO, Time::max)
            }
            _ => Time::ZERO,
        };
        elsewhere.max(truth.at(self.member, effect))
    }

    fn check_refusal(&self, truth: &GroundTruth, token: Token, refusal: Refusal) -> CheckResult {
        let what = || format!("member {} refuses call {}: {refusal:?}", self.member, token.0);
        match reason_for(refusal) {
            None => Err(format!("{}, which has no row in the table", what())),
            Some(reason) if self.excused_until(truth, reason) < self.called_at => Err(what()),
            Some(_) => Ok(()),
        }
    }
}

impl Calls {
    fn calls_at(&mut self, member: MemberId) -> impl Iterator<Item = &mut Call> {
        self.open.values_mut().filter(move |call| call.member == member)
    }

    pub(super) fn observe(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        seen: &Observation,
    ) -> CheckResult {
        match seen {
            Observation::Called { call, member, operation, .. } => {
                self.open.insert(Token(call.0), Call::new(*member, now, path_of(operation)));
            }
            Observation::Returned { call, outcome, .. } => {
                let Some(open) = self.open.remove(&Token(call.0)) else { return Ok(()) };
                return match outcome {
                    Outcome::Refused(refusal) => open.check_refusal(truth, Token(call.0), *refusal),
                    Outcome::Response(Response::LeaseKeepAlive(renewed)) if renewed.ttl > 0 => {
                        open.pending_violation.map_or(Ok(()), Err)
                    }
                    _ => Ok(()),
                };
            }
            Observation::Stopped { member, .. } => {
                self.calls_at(*member).for_each(|call| call.waits_since = None);
            }
            Observation::Role { member, role } if role.term > truth.term_of(*member) => {
                self.calls_at(*member)
                    .for_each(|call| (call.may_be_lost, call.pending_violation) = (false, None));
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn follow_shell(
        &mut self,
        truth: &mut GroundTruth,
        now: Time,
        seen: &ShellObservation<'_>,
    ) {
        match *seen {
            ShellObservation::Emitted {
                output: StateOutput::Respond { token, .. } | StateOutput::ReadReady { token, .. },
                ..
            } => _ = self.open.entry(*token).and_modify(|call| call.waits_since = None),
            ShellObservation::Troubled { member, trouble: Trouble::LostProposal, .. } => {
                self.calls_at(member).for_each(|call| call.may_be_lost = true);
            }
            ShellObservation::Noted { note: Note::ProposalsExpired { from, .. }, .. } => {
                // Only a write that was held up may expire.
                for call in self.calls_at(*from) {
                    call.may_be_lost |= call.hindered_until(truth) >= call.called_at;
                }
            }
            ShellObservation::Fed { input: StateInput::Deadline { token, at }, clock, .. } => {
                let Some(call) = self.open.get_mut(token) else { return };
                call.may_be_lost |= at.since(clock) <= truth.timing.response_max;
            }
            ShellObservation::Fed { member, input, .. } => {
                self.follow_input(truth, now, member, input)
            }
            ShellObservation::Published(view) => {
                self.note_pending(truth, now, view.facts().member, view.facts().pending);
            }
            ShellObservation::Emitted {
                member,
                output: StateOutput::ToReplica(ToReplica::Propose { .. }),
            } => {
                let pending = self.pending.get(&member).map_or(1, |before| before + 1);
                self.note_pending(truth, now, member, pending);
            }
            _ => {}
        }
    }

    fn note_pending(&mut self, truth: &mut GroundTruth, now: Time, id: MemberId, pending: usize) {
        self.pending.insert(id, pending);
        let room = truth.config.tight_limits.bound(TightLimit::PendingRequests, usize::MAX);
        // Half of the limit is enough, because one pass of the event loop may add as many requests
        // as it answers.
        truth.set(now, id, Cause::Overload, pending >= room / 2);
    }

    fn follow_input(
        &mut self,
        truth: &mut GroundTruth,
        now: Time,
        id: MemberId,
        input: &StateInput,
    ) {
        match input {
            StateInput::Read { token } => {
                let Some(call) = self.open.get_mut(token) else { return };
                call.path = CallPath::Read;
                call.waits_since = Some(now);
            }
            StateInput::Request { token, request, .. } => {
                if matches!(request, Request::LeaseGrant(grant) if grant.id != 0) {
                    self.open.values_mut().for_each(|call| call.pending_violation = None);
                }
                let needed = bytes_needed(request);
                let used = truth.members.get(&id).map_or(0, |member| member.store_bytes);
                if needed > 0 && used + needed >= truth.quota {
                    truth.note(id, Cause::Quota, now);
                }
                let Some(call) = self.open.get_mut(token) else { return };
                call.needs_space = needed > 0;
                call.waits_since = Some(now);
            }
            StateInput::CallEnded { token } => _ = self.open.remove(token),
            StateInput::Installed { .. } => {
                self.calls_at(id).for_each(|call| call.may_be_skipped = true)
            }
            _ => {}
        }
    }

    pub(super) fn check(&mut self, truth: &GroundTruth, elapsed: Elapsed) -> CheckResult {
        for (token, call) in &mut self.open {
            let Some(since) = call.waits_since else { continue };
            let member = call.member;
            let path = call.path;
            if truth.at(member, Effect::Delay) >= elapsed.now {
                continue;
            }
            let mut deadline = since.max(call.hindered_until(truth));
            // The leader asks its fastest followers first, and one of them may have failed.
            let may_detour = deadline < elapsed.now && truth.anywhere(Effect::Delay) >= since;
            if may_detour {
                deadline += batch_delay(truth).max(truth.timers.longest(DETOUR_MAX));
            }
            // Batches may fill a tiny window of appends, again and again. On a detour, the entries
            // that did not fit into a tiny append likewise wait for the next batch.
            let may_leave_entries = may_detour && truth.is_tiny(TightLimit::AppendBytes);
            if truth.is_tiny(TightLimit::AppendsInFlight) || may_leave_entries {
                deadline = deadline.max(elapsed.idle_since) + batch_delay(truth);
            }
            if path == CallPath::PhysicalCompaction && truth.is_tiny(TightLimit::CompactedKeys) {
                deadline = deadline.max(elapsed.idle_since);
            }
            if !elapsed.is_late(truth, member, deadline) {
                continue;
            }
            let ms = elapsed.ms_since(since);
            let what =
                format!("call {} ({path:?}) has waited at member {member} for {ms} ms", token.0);
            if path != CallPath::Renewal {
                return Err(what);
            }
            call.pending_violation.get_or_insert(what);
        }
        Ok(())
    }
}
