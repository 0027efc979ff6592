//! Once faults end within a quorum, the cluster works again.
//!
//! ```text
//!   Healed ---- 10 election timeouts ----> one leader, known to all of the quorum
//!                                     ...  every client is served at least once
//!   Finished: all of the quorum at the same entry with the same digest
//! ```
//!
//! `io-sim/src/world/checks/liveness_checks.rs` checks that open watches caught up, because it
//! knows which clients still read. A call that is still open when the run ends proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Role;
use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{
    CallId, ClientId, Observation, Observer, Outcome, Stop, Verdict, Violation,
};

const NAME: &str = "liveness";
/// A client that was never served is a violation only if it gave up at least this many calls, and
/// waited more than five election timeouts for them in total. Less can happen by chance: some
/// clients wait for only one second, and a round trip to the leader may take that long several
/// times in a row while one link is slow.
const GIVEN_UP_MIN: u32 = 3;

/// Timeouts and clock drift of the cluster under test.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Election timeout.
    pub election_timeout: Duration,
    /// Maximum clock drift, in parts per million.
    pub drift_ppm: u64,
    /// Time that an unused auth token lives.
    pub token_ttl: Duration,
}

/// The whole, in parts per million.
const MILLION: u64 = 1_000_000;

impl Pace {
    /// Real time for a member's time span, if its clock runs as fast as allowed.
    pub fn shortest(&self, span: Duration) -> Duration {
        scale(span, MILLION, MILLION + self.drift_ppm)
    }

    /// Real time for a member's time span, if its clock runs as slowly as allowed.
    pub fn longest(&self, span: Duration) -> Duration {
        scale(span, MILLION, MILLION.saturating_sub(self.drift_ppm).max(1))
    }

    /// Minimum TTL of a lease, in seconds: one and a half election timeouts, rounded up.
    pub fn lease_ttl_min(&self) -> u64 {
        let least = (self.election_timeout.as_millis() * 3).div_ceil(2_000);
        u64::try_from(least).unwrap_or(u64::MAX)
    }
}

impl Default for Pace {
    fn default() -> Self {
        let token_ttl = Duration::from_secs(300);
        Self { election_timeout: Duration::from_secs(1), drift_ppm: 0, token_ttl }
    }
}

fn scale(span: Duration, times: u64, by: u64) -> Duration {
    let nanos = span.as_nanos() * u128::from(times) / u128::from(by);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Checks that the cluster works again after the faults end.
#[derive(Debug, Default)]
pub struct Liveness {
    pace: Pace,
    roles: BTreeMap<MemberId, Role>,
    /// Applied index of each member, and its digest if it reported one at that index.
    applied: BTreeMap<MemberId, (u64, Option<u64>)>,
    /// The index of the newest member list.
    listed: u64,
    healed: Option<Healed>,
    /// For each client, its unanswered calls to members of the quorum after the deadline in
    /// `healed`.
    given_up: BTreeMap<ClientId, UnansweredCalls>,
    /// The clients that any member has answered in a call after that deadline.
    served: BTreeSet<ClientId>,
    /// The open calls made after that deadline: the time of each, and whether it went to the
    /// quorum.
    late_calls: BTreeMap<CallId, (Time, bool)>,
}

/// Unanswered calls of one client.
#[derive(Debug)]
struct UnansweredCalls {
    /// Time at which the first was given up.
    since: Time,
    calls: u32,
    /// Total waiting time.
    waited: Duration,
}

/// The end of the faults.
#[derive(Debug)]
struct Healed {
    quorum: Vec<MemberId>,
    deadline: Time,
    /// Whether the whole quorum has followed one leader since then.
    is_led: bool,
}

impl Liveness {
    /// Creates the oracle for a cluster with these timeouts and clocks.
    pub fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    fn note(&mut self, at: Time, seen: &Observation) {
        match seen {
            Observation::Role { member, role } => {
                self.roles.insert(*member, *role);
            }
            Observation::Stopped { member, why } => {
                self.roles.remove(member);
                if let (Some(healed), Stop::Removed) = (&mut self.healed, why) {
                    healed.quorum.retain(|other| other != member);
                }
            }
            Observation::Applied { member, index, digest } => {
                self.applied.insert(*member, (index.0, Some(*digest)));
            }
            Observation::Installed { member, metadata } => {
                self.applied.insert(*member, (metadata.index.0, None));
            }
            // A member may be removed before its first start.
            Observation::Members { index, list, .. } if index.0 >= self.listed => {
                self.listed = index.0;
                if let Some(healed) = &mut self.healed {
                    healed.quorum.retain(|member| list.iter().any(|(id, _)| id == member));
                }
            }
            Observation::Healed { quorum } => {
                let deadline = at + self.pace.election_timeout * 10;
                self.healed = Some(Healed { quorum: quorum.clone(), deadline, is_led: false });
            }
            Observation::Called { call, member, .. } => {
                let Some(healed) = self.healed.as_ref().filter(|it| at > it.deadline) else {
                    return;
                };
                // Members outside the quorum may be lost for good.
                self.late_calls.insert(*call, (at, healed.quorum.contains(member)));
            }
            Observation::Returned { client, call, outcome } => {
                let Some((called, went_to_quorum)) = self.late_calls.remove(call) else { return };
                if *outcome != Outcome::Unknown {
                    self.served.insert(*client);
                }
                if *outcome != Outcome::Unknown || !went_to_quorum {
                    return;
                }
                let first = UnansweredCalls { since: at, calls: 0, waited: Duration::ZERO };
                let given_up = self.given_up.entry(*client).or_insert(first);
                given_up.calls += 1;
                given_up.waited += at.since(called);
            }
            _ => {}
        }
    }

    /// The leader that the whole quorum follows in one term, if there is one.
    fn leader(&self, quorum: &[MemberId]) -> Option<MemberId> {
        let first = self.roles.get(quorum.first()?)?;
        let leader = first.leader?;
        let follows = |member: &MemberId| {
            let role = self.roles.get(member);
            role.is_some_and(|role| role.leader == Some(leader) && role.term == first.term)
        };
        quorum.iter().all(follows).then_some(leader)
    }

    /// Notes when a common leader is first seen. Returns an error if there is none at the deadline.
    fn check_leader(&mut self, at: Time) -> Result<(), String> {
        let Some(healed) = &self.healed else { return Ok(()) };
        if healed.is_led {
            return Ok(());
        }
        let is_led = self.leader(&healed.quorum).is_some();
        if !is_led && at > healed.deadline {
            let views: Vec<String> =
                healed.quorum.iter().map(|id| self.describe_role(*id)).collect();
            return Err(format!(
                "no leader 10 election timeouts after healing: {}",
                views.join(", ")
            ));
        }
        if let Some(healed) = &mut self.healed {
            healed.is_led = is_led;
        }
        Ok(())
    }

    fn describe_role(&self, member: MemberId) -> String {
        match self.roles.get(&member) {
            Some(Role { term, leader: Some(leader), .. }) => {
                format!("{member} follows {leader} in term {term}")
            }
            Some(Role { term, leader: None, .. }) => format!("{member} has none in term {term}"),
            None => format!("{member} reported none"),
        }
    }

    fn check_end(&self, at: Time, quorum: &[MemberId]) -> Result<(), String> {
        let unserved = |client: &ClientId| !self.served.contains(client);
        // After a timeout a client calls another member, which may be lost for good. Only the call
        // after that must be served.
        let election = self.pace.election_timeout;
        let has_waited = |it: &UnansweredCalls| {
            it.since + election * 10 < at && it.calls >= GIVEN_UP_MIN && it.waited > election * 5
        };
        let waited = self.given_up.iter().filter(|(_, given_up)| has_waited(given_up));
        if let Some(client) = waited.map(|(client, _)| client).find(|it| unserved(it)) {
            return Err(format!("client {} was never served after healing", client.0));
        }
        let states: Vec<_> = quorum.iter().map(|id| (id, self.applied.get(id))).collect();
        let differ = |a: Option<&(u64, Option<u64>)>, b: Option<&(u64, Option<u64>)>| {
            let (Some((a, a_digest)), Some((b, b_digest))) = (a, b) else { return false };
            let has_both_digests = a_digest.is_some() && b_digest.is_some();
            a != b || (has_both_digests && a_digest != b_digest)
        };
        match states.windows(2).find(|pair| differ(pair[0].1, pair[1].1)) {
            Some(pair) => {
                let told = |(id, state): (&MemberId, Option<&(u64, Option<u64>)>)| {
                    let (index, digest) = state.copied().unwrap_or_default();
                    format!("{id} at {index} with {:016x}", digest.unwrap_or_default())
                };
                Err(format!("members differ at the end: {}, {}", told(pair[0]), told(pair[1])))
            }
            None => Ok(()),
        }
    }
}

impl Observer for Liveness {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        self.note(at, seen);
        let checked = match seen {
            Observation::Finished { quorum } => self.check_end(at, quorum),
            _ => self.check_leader(at),
        };
        checked.map_err(|what| Violation { verdict: Verdict::Liveness, oracle: NAME, what })
    }
}

#[cfg(test)]
mod tests;
