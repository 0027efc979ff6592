//! The plan of a run, drawn from a seed: latencies, TLS, and the faults with their times.

use std::fmt;

use crate::world::rng::{Purpose, Rng};

/// Number of members.
pub const MEMBERS: u64 = 3;
/// Number of clients that write and read, with a normal timeout.
pub(super) const WRITERS: u32 = 2;
/// Number of clients that leave in the middle of a call.
pub(super) const IMPATIENT_WRITERS: u32 = 1;
/// Number of clients that watch. One that does not read must not disturb the others.
pub(super) const WATCHERS: u32 = 3;
/// Number of clients that renew leases.
pub(super) const LEASE_CLIENTS: u32 = 2;
/// Number of all clients, including the auditor.
pub(super) const CLIENTS: u32 = WRITERS + IMPATIENT_WRITERS + WATCHERS + LEASE_CLIENTS + 1;

/// Time from which faults strike.
const FAULTS_FROM_MS: u64 = 3_000;
/// Time at which all faults end.
pub(super) const HEALS_AT_MS: u64 = 18_000;
/// Minimum and maximum latency of links. Each row is equally likely.
const LATENCIES_MS: [(u64, u64); 4] = [(0, 2), (1, 10), (2, 40), (1, 120)];
/// Size of values in bytes. Each is equally likely.
const VALUE_BYTES: [usize; 4] = [16, 16, 1_000, 40_000];

/// A host of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// The member at that place.
    Member(u64),
    /// The client with this number.
    Client(u32),
}

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A member loses power, and possibly unsynced data.
    Crash(u64),
    /// A member is stopped, as by a signal, and started again.
    Restart(u64),
    /// Messages between two hosts are lost.
    Cut(Endpoint, Endpoint),
    /// Messages from one host to another are lost.
    CutOneWay(Endpoint, Endpoint),
    /// Messages between two hosts are delayed until the fault ends.
    Hold(Endpoint, Endpoint),
    /// Messages between a member and the other members are lost.
    Isolate(u64),
}

/// A fault with its begin and end, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedFault {
    /// The fault.
    pub fault: Fault,
    /// Time at which it begins.
    pub from_ms: u64,
    /// Time at which it ends.
    pub until_ms: u64,
}

/// The latencies, TLS settings and timed faults of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Seed of all random numbers.
    pub seed: u64,
    /// Minimum and maximum latency of links, in milliseconds.
    pub latency_ms: (u64, u64),
    /// Whether all connections use TLS.
    pub is_secure: bool,
    /// Size of values.
    pub value_bytes: usize,
    /// Faults, by time.
    pub faults: Vec<TimedFault>,
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut swarm = Rng::new(seed, Purpose::Swarm, 0);
        let latency_ms = *swarm.pick(&LATENCIES_MS);
        let is_secure = swarm.below(3) == 0;
        let value_bytes = *swarm.pick(&VALUE_BYTES);
        // Some seeds have no faults, to test the shell in normal operation.
        let count = swarm.between(0, 12);
        let families: Vec<u64> = (0..6).filter(|_| swarm.below(2) == 0).collect();
        let mut rng = Rng::new(seed, Purpose::Fault, 0);
        let count = if families.is_empty() { 0 } else { count };
        let mut faults: Vec<TimedFault> =
            (0..count).map(|_| random_fault(*rng.pick(&families), &mut rng)).collect();
        faults.sort_by_key(|timed_fault| timed_fault.from_ms);
        Self { seed, latency_ms, is_secure, value_bytes, faults }
    }
}

fn random_fault(family: u64, rng: &mut Rng) -> TimedFault {
    let member = rng.below(MEMBERS);
    let (one, other) = draw_pair(rng);
    let fault = match family {
        0 => Fault::Crash(member),
        1 => Fault::Restart(member),
        2 => Fault::Cut(one, other),
        3 => Fault::CutOneWay(one, other),
        4 => Fault::Hold(one, other),
        _ => Fault::Isolate(member),
    };
    let from_ms = rng.between(FAULTS_FROM_MS, HEALS_AT_MS - 1_000);
    let lasts_ms = rng.between(100, 5_000);
    TimedFault { fault, from_ms, until_ms: (from_ms + lasts_ms).min(HEALS_AT_MS) }
}

/// A random member, and another member or a client, in random order.
fn draw_pair(rng: &mut Rng) -> (Endpoint, Endpoint) {
    let member = rng.below(MEMBERS);
    let other = match rng.below(2) {
        0 => Endpoint::Member((member + rng.between(1, MEMBERS - 1)) % MEMBERS),
        _ => Endpoint::Client(rng.below(CLIENTS.into()) as u32),
    };
    match rng.below(2) {
        0 => (Endpoint::Member(member), other),
        _ => (other, Endpoint::Member(member)),
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, latency_ms: (least, most), value_bytes, .. } = self;
        let tls = if self.is_secure { "TLS" } else { "plain" };
        write!(f, "seed {seed}: {tls}, links of {least} to {most} ms, values of {value_bytes} B")?;
        for TimedFault { fault, from_ms, until_ms } in &self.faults {
            write!(f, "\n  {from_ms} to {until_ms} ms: {fault:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_drawn_and_ends_with_the_healing() {
        let faults: Vec<TimedFault> = (0..300).flat_map(|seed| Plan::draw(seed).faults).collect();
        let times = |timed_fault: &TimedFault| timed_fault.from_ms < timed_fault.until_ms;
        assert!(faults.iter().all(|it| times(it) && it.until_ms <= HEALS_AT_MS));
        let is_drawn =
            |is: fn(&Fault) -> bool| faults.iter().any(|timed_fault| is(&timed_fault.fault));
        assert!(is_drawn(|fault| matches!(fault, Fault::Crash(_))));
        assert!(is_drawn(|fault| matches!(fault, Fault::Restart(_))));
        assert!(is_drawn(|fault| matches!(fault, Fault::Cut(..))));
        assert!(is_drawn(|fault| matches!(fault, Fault::CutOneWay(..))));
        assert!(is_drawn(|fault| matches!(fault, Fault::Hold(..))));
        assert!(is_drawn(|fault| matches!(fault, Fault::Isolate(_))));
        assert!((0..30).any(|seed| Plan::draw(seed).is_secure));
    }
}
