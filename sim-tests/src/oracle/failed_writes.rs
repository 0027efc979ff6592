//! A put whose call has failed at its member never takes effect after a put that began later.
//!
//! A call fails when its member answers with an error, or ends it at its deadline. The check ends
//! for the rest of a run once etcd or an older release takes part, or a clock has stood still. That
//! exempts more than `docs/guarantees.md` does. Runs whose clocks differ by more than an eighth are
//! not checked.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Request;
use quorate_core::ids::{LogIndex, MemberId, Token};
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::storage::Entry;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::liveness::Pace;
use super::wrong;

/// With this drift in both directions, one clock runs at just over seven eighths of another.
const DRIFT_PPM_MAX: u64 = 62_500;
/// The longest that a member's turn takes. An input has a time from within its turn.
const TURN_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Call {
    deadline: Option<Time>,
    began_at: Time,
    failed_at: Option<Time>,
}

/// The oracle `failed-write`. It knows a put by its value.
#[derive(Debug, Default)]
pub(super) struct FailedWrites {
    pace: Pace,
    /// Whether the run has left the conditions of the promise.
    is_exempt: bool,
    /// The last time at which each member read its clock, and that reading.
    clocks: BTreeMap<MemberId, (Time, Time)>,
    calls: BTreeMap<Token, Call>,
    /// `None` for an extreme value, such as the empty one, which names no single call.
    by_value: BTreeMap<Bytes, Option<Token>>,
    committed: LogIndex,
    /// Among the committed puts, the one that began last.
    youngest: Option<(Time, Token)>,
}

impl FailedWrites {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, is_exempt: pace.drift_ppm > DRIFT_PPM_MAX, ..Self::default() }
    }

    fn follow_clock(&mut self, now: Time, member: MemberId, clock: Time) {
        let Some((then, before)) = self.clocks.insert(member, (now, clock)) else { return };
        self.is_exempt |= self.pace.longest(clock.since(before)) + TURN_MAX < now.since(then);
    }

    fn follow_input(&mut self, now: Time, clock: Time, input: &StateInput) {
        match input {
            StateInput::Deadline { token, at } => {
                self.calls.entry(*token).or_default().deadline = Some(*at);
            }
            StateInput::Request { token, request: Request::Put(put), .. } => {
                self.calls.entry(*token).or_default().began_at = now;
                let call = self.by_value.entry(put.value.clone());
                call.and_modify(|it| *it = None).or_insert(Some(*token));
            }
            StateInput::CallEnded { token } => {
                let deadline = self.calls.get(token).and_then(|call| call.deadline);
                if deadline.is_some_and(|deadline| deadline <= clock) {
                    self.note_failed(now, *token);
                }
            }
            _ => {}
        }
    }

    fn note_failed(&mut self, now: Time, token: Token) {
        if let Some(call) = self.calls.get_mut(&token) {
            call.failed_at.get_or_insert(now);
        }
    }

    fn call_in(&self, entry: &Entry) -> Option<Token> {
        let put = InternalRaftRequest::decode(entry.data.clone()).ok()?.put?;
        *self.by_value.get(&put.value)?
    }

    fn check_entry(&mut self, entry: &Entry) -> Result<(), Violation> {
        if entry.index <= self.committed {
            return Ok(());
        }
        self.committed = entry.index;
        let Some(token) = self.call_in(entry) else { return Ok(()) };
        let Call { began_at, failed_at, .. } = self.calls[&token];
        if let Some((later_began_at, later)) = self.youngest
            && failed_at.is_some_and(|failed_at| failed_at < later_began_at)
        {
            let what = format!(
                "call {} takes effect after call {}, although it had failed before that one began",
                token.0, later.0
            );
            return Err(wrong("failed-write", what));
        }
        self.youngest = self.youngest.max(Some((began_at, token)));
        Ok(())
    }
}

impl Observer for FailedWrites {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Committed { entries, .. } if !self.is_exempt => {
                entries.iter().try_for_each(|entry| self.check_entry(entry))
            }
            _ => Ok(()),
        }
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Configured(config) | ShellObservation::Opened(config) => {
                self.is_exempt |= !config.expires_proposals;
                // The member may run on another machine now.
                self.clocks.remove(&config.member);
            }
            ShellObservation::EtcdKnown { has_etcd_members, .. } => {
                self.is_exempt |= has_etcd_members;
            }
            ShellObservation::Heard { member, clock, .. } => self.follow_clock(at, member, clock),
            ShellObservation::Fed { clock, input, .. } => self.follow_input(at, clock, input),
            ShellObservation::Emitted {
                output: StateOutput::Respond { token, result: Err(_) },
                ..
            } => self.note_failed(at, *token),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::auth::AuthInfo;
    use quorate_core::ids::Term;
    use quorate_core::storage::EntryKind;
    use quorate_proto::etcdserverpb::PutRequest;

    use super::*;
    use crate::oracle::tests::described;

    fn put(call: u64) -> PutRequest {
        PutRequest { value: call.to_string().into(), ..PutRequest::default() }
    }

    /// Call 1 begins at time 1 and fails at `failed_at`, and call 2 begins at time 3.
    fn said(failed_at: u64, order: [u64; 2]) -> String {
        let mut oracle = FailedWrites::default();
        for (call, at) in [(1, Time(1)), (2, Time(3))] {
            let (who, request) = (Ok(AuthInfo::default()), Request::Put(put(call)));
            oracle.follow_input(at, at, &StateInput::Request { token: Token(call), who, request });
        }
        oracle.note_failed(Time(failed_at), Token(1));
        described((1..).zip(order).try_for_each(|(index, call)| {
            let request = InternalRaftRequest { put: Some(put(call)), ..<_>::default() };
            let (index, data) = (LogIndex(index), request.encode_to_vec().into());
            oracle.check_entry(&Entry { index, term: Term(1), kind: EntryKind::Normal, data })
        }))
    }

    #[test]
    fn failed_put_may_only_precede_later_ones() {
        assert_eq!([said(2, [1, 2]), said(4, [2, 1])], ["fine", "fine"]);
        assert!(said(2, [2, 1]).starts_with("call 1 takes effect after call 2"));
    }
}
