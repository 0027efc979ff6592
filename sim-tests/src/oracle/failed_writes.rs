//! A put whose call has failed at its member never takes effect after a put that began after that
//! failure.
//!
//! A call fails when its member answers with an error, or ends the call at its deadline. The
//! exceptions are those of `docs/guarantees.md`. A call is not checked if etcd or an older release
//! was in the cluster during it, or if it began before a stopped clock had run again for eight
//! times as long as it stood still. Runs whose clock rates differ by more than an eighth are not
//! checked.

use std::collections::{BTreeMap, BTreeSet};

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
/// After a clock has stood still, the guarantee is suspended for this multiple of the standstill.
const STANDSTILLS_MAX: u32 = 8;
/// The longest pass of a member's event loop. An input's clock reading may be from any time in it.
const TURN_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Call {
    deadline: Option<Time>,
    began_at: Time,
    failed_at: Option<Time>,
}

/// The oracle `failed-write`. It recognises a put in an entry by the put's value.
#[derive(Debug, Default)]
pub(super) struct FailedWrites {
    pace: Pace,
    /// Calls that began before this time are outside the conditions of the promise.
    exempt_until: Time,
    /// The members that now run etcd or an older release.
    older: BTreeSet<MemberId>,
    /// The members that know of a member that runs etcd.
    beside_etcd: BTreeSet<MemberId>,
    /// The last time at which each member read its clock, and that reading.
    clocks: BTreeMap<MemberId, (Time, Time)>,
    calls: BTreeMap<Token, Call>,
    /// The call that has put each value; `None` if several calls have, as with the empty value.
    by_value: BTreeMap<Bytes, Option<Token>>,
    committed: LogIndex,
    /// Among the committed puts, the one that began last.
    latest_begun: Option<(Time, Token)>,
}

impl FailedWrites {
    pub(super) fn new(pace: Pace) -> Self {
        let exempt_until = if pace.drift_ppm > DRIFT_PPM_MAX { Time::FAR } else { Time::ZERO };
        Self { pace, exempt_until, ..Self::default() }
    }

    fn is_mixed(&self) -> bool {
        !self.older.is_empty() || !self.beside_etcd.is_empty()
    }

    /// Applies a change to `older` or `beside_etcd`. If the cluster was mixed until now, all calls
    /// so far are exempt.
    fn follow_programs(&mut self, now: Time, change: impl FnOnce(&mut Self)) {
        if self.is_mixed() {
            self.exempt_until = self.exempt_until.max(now);
        }
        change(self);
    }

    fn follow_clock(&mut self, now: Time, member: MemberId, clock: Time) {
        let Some((then, before)) = self.clocks.insert(member, (now, clock)) else { return };
        if self.pace.longest(clock.since(before)) + TURN_MAX < now.since(then) {
            let stood = now.since(then).saturating_sub(self.pace.shortest(clock.since(before)));
            self.exempt_until = self.exempt_until.max(now + STANDSTILLS_MAX * stood);
        }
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
        if let Some((later_began_at, later)) = self.latest_begun
            && failed_at.is_some_and(|failed_at| failed_at < later_began_at)
            && began_at > self.exempt_until
            && !self.is_mixed()
        {
            let what = format!(
                "call {} takes effect after call {}, although it had failed before that one began",
                token.0, later.0
            );
            return Err(wrong("failed-write", what));
        }
        self.latest_begun = self.latest_begun.max(Some((began_at, token)));
        Ok(())
    }
}

fn include(members: &mut BTreeSet<MemberId>, member: MemberId, is_included: bool) {
    let _ = if is_included { members.insert(member) } else { members.remove(&member) };
}

impl Observer for FailedWrites {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Committed { entries, .. } => {
                entries.iter().try_for_each(|entry| self.check_entry(entry))
            }
            _ => Ok(()),
        }
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Opened(config) => {
                let member = config.member;
                let is_older = !config.expires_proposals;
                self.follow_programs(at, |it| include(&mut it.older, member, is_older));
                // The member may run on another machine now.
                self.clocks.remove(&member);
            }
            ShellObservation::EtcdKnown { member, has_etcd_members } => {
                self.follow_programs(at, |it| {
                    include(&mut it.beside_etcd, member, has_etcd_members)
                });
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
    fn said(mut oracle: FailedWrites, failed_at: u64, order: [u64; 2]) -> String {
        for (call, at) in [(1, Time(1)), (2, Time(3))] {
            let who = Ok(AuthInfo::default());
            let request = Request::Put(put(call));
            oracle.follow_input(at, at, &StateInput::Request { token: Token(call), who, request });
        }
        oracle.note_failed(Time(failed_at), Token(1));
        described((1..).zip(order).try_for_each(|(index, call)| {
            let request = InternalRaftRequest { put: Some(put(call)), ..<_>::default() };
            let index = LogIndex(index);
            let data = request.encode_to_vec().into();
            oracle.check_entry(&Entry { index, term: Term(1), kind: EntryKind::Normal, data })
        }))
    }

    #[test]
    fn failed_put_may_only_precede_later_ones() {
        let said = |failed_at, order| said(FailedWrites::default(), failed_at, order);
        assert_eq!([said(2, [1, 2]), said(4, [2, 1])], ["fine", "fine"]);
        assert!(said(2, [2, 1]).starts_with("call 1 takes effect after call 2"));
    }

    #[test]
    fn older_release_excuses_only_the_calls_of_its_time() {
        let upgraded_at = |time| {
            let mut oracle = FailedWrites { older: [MemberId(1)].into(), ..<_>::default() };
            oracle.follow_programs(Time(time), |it| it.older.clear());
            said(oracle, 2, [2, 1])
        };
        assert_eq!(upgraded_at(1), "fine");
        assert!(upgraded_at(0).starts_with("call 1 takes effect"));
    }
}
