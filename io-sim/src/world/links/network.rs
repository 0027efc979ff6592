//! The network: loses, delays, duplicates and misdelivers messages.
//!
//! To "cut" a link is to lose all its messages for a time, and to "clog" it is to hold them back.
//! Times are in nanoseconds.
//!
//! Links are one-way. Each pair of members has one in each direction, and so has each client with
//! each member: a request may arrive and its answer be lost.
//!
//! Invariants:
//! - messages of one class keep their order on a link, unless a fault reorders them;
//! - when a connection breaks, messages on the way are lost, and later ones are not;
//! - a link holds a limited number of messages; more are lost.

use crate::world::plan::FaultProfile;
use crate::world::rng::{Purpose, Rng};

const MICROSECOND: u64 = 1_000;
/// Maximum number of messages on the way on one link; more are lost.
const UNDER_WAY_MAX: u32 = 4_096;
/// Additional latency in percent of the base latency. Each row is equally likely.
const JITTER_PERCENT: [u64; 16] = [0, 0, 0, 1, 2, 3, 5, 8, 12, 20, 30, 45, 60, 100, 200, 500];

/// The longest that a message takes without faults, in nanoseconds. A link has at most twice the
/// plan's latency.
pub(crate) const fn latency_max(base_us: u64) -> u64 {
    (2 * base_us + 1) * MICROSECOND * (100 + JITTER_PERCENT[JITTER_PERCENT.len() - 1]) / 100
}

/// Sender or receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A member, by number.
    Member(usize),
    /// A client, by number.
    Client(usize),
}

struct Link {
    rng: Rng,
    base_ns: u64,
    /// Latest arrival time of each class.
    last: [u64; 3],
    cut_until: u64,
    clogged_until: u64,
    /// The member at which everything arrives instead, and until when.
    misrouted: Option<(usize, u64)>,
    under_way: u32,
    connection: u32,
}

/// The result of sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It never arrives.
    Lost,
    /// It arrives.
    Arrives {
        /// Time of arrival.
        at: u64,
        /// Time at which a duplicate arrives.
        again: Option<u64>,
        /// The connection: see [`Network::arrive`].
        connection: u32,
        /// The member at which it arrives instead of its receiver.
        astray: Option<usize>,
    },
}

/// Counters of the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages sent.
    pub sent: u64,
    /// Messages lost.
    pub lost: u64,
    /// Messages that arrived twice.
    pub duplicated: u64,
    /// Messages that overtook others.
    pub reordered: u64,
    /// Messages that took a hundred times as long.
    pub slowed: u64,
    /// Messages that arrived at another member.
    pub astray: u64,
    /// Connections that broke.
    pub resets: u64,
}

/// The links between members and clients, with their faults.
pub struct Network {
    members: usize,
    links: Vec<Link>,
    fault_profile: FaultProfile,
    /// Counters so far.
    pub counts: Counts,
}

impl Network {
    /// A network between `members` and `clients`.
    pub fn new(seed: u64, members: usize, clients: usize, fault_profile: FaultProfile) -> Self {
        let total = members * members + 2 * members * clients;
        let mut topology = Rng::new(seed, Purpose::Topology, 0);
        let link = |link_index: usize| {
            let base = if link_index < members * members {
                fault_profile.peer_us
            } else {
                fault_profile.client_us
            };
            Link {
                rng: Rng::new(seed, Purpose::Link, link_index as u64),
                base_ns: base * MICROSECOND * topology.between(50, 200) / 100 + MICROSECOND,
                last: [0; 3],
                cut_until: 0,
                clogged_until: 0,
                misrouted: None,
                under_way: 0,
                connection: 0,
            }
        };
        let links = (0..total).map(link).collect();
        Self { members, links, fault_profile, counts: Counts::default() }
    }

    fn link_index(&self, from: Place, to: Place) -> usize {
        let m = self.members;
        match (from, to) {
            (Place::Member(a), Place::Member(b)) => a * m + b,
            (Place::Client(c), Place::Member(b)) => m * m + 2 * c * m + b,
            (Place::Member(a), Place::Client(c)) => m * m + (2 * c + 1) * m + a,
            (Place::Client(_), Place::Client(_)) => 0,
        }
    }

    /// Sends a message of a class (0, 1 or 2).
    pub fn send(&mut self, now: u64, from: Place, to: Place, class: usize) -> Fate {
        let fault_profile = self.fault_profile;
        let link_index = self.link_index(from, to);
        let link = &mut self.links[link_index];
        let counts = &mut self.counts;
        counts.sent += 1;
        let (neighbour, drop) = match (from, to) {
            (Place::Client(_), _) => (None, fault_profile.request_lost),
            (_, Place::Client(_)) => (None, fault_profile.reply_lost),
            (_, Place::Member(to)) => (Some((to + 1) % self.members), fault_profile.drop),
        };
        let is_between_members = neighbour.is_some();
        if link.rng.hits(fault_profile.reset as u32) {
            counts.resets += 1;
            link.reset();
        }
        let is_full = link.under_way >= UNDER_WAY_MAX;
        if link.cut_until > now || is_full || link.rng.hits(drop as u32) {
            counts.lost += 1;
            return Fate::Lost;
        }
        let mut delay = link.base_ns + link.base_ns * link.rng.pick(&JITTER_PERCENT) / 100;
        if link.rng.hits(fault_profile.slow as u32) {
            counts.slowed += 1;
            delay *= 100;
        }
        let mut at = now.max(link.clogged_until) + delay;
        if is_between_members && link.rng.hits(fault_profile.reorder as u32) {
            counts.reordered += 1;
        } else {
            at = at.max(link.last[class] + 1);
            link.last[class] = at;
        }
        let again =
            (is_between_members && link.rng.hits(fault_profile.duplicate as u32)).then(|| {
                counts.duplicated += 1;
                at + link.rng.below(100 * link.base_ns)
            });
        let is_misdelivered = is_between_members && link.rng.hits(fault_profile.misdeliver as u32);
        let misrouted = link.misrouted.filter(|(_, until)| now < *until).map(|(at, _)| at);
        let astray = misrouted.or(neighbour.filter(|_| is_misdelivered));
        counts.astray += u64::from(astray.is_some());
        link.under_way += 1 + u32::from(again.is_some());
        Fate::Arrives { at, again, connection: link.connection, astray }
    }

    /// A message sent over `connection` arrives. Returns false if that connection broke in the
    /// meantime.
    pub fn arrive(&mut self, from: Place, to: Place, connection: u32) -> bool {
        let link_index = self.link_index(from, to);
        let link = &mut self.links[link_index];
        if link.connection != connection {
            self.counts.lost += 1;
            return false;
        }
        link.under_way -= 1;
        true
    }

    /// The usual time that a message takes on a link.
    pub(crate) fn latency(&self, from: Place, to: Place) -> u64 {
        self.links[self.link_index(from, to)].base_ns
    }

    /// Whether a message sent now would be lost.
    pub fn is_cut(&self, now: u64, from: Place, to: Place) -> bool {
        self.links[self.link_index(from, to)].cut_until > now
    }

    /// Loses every message sent before `until`.
    pub fn cut(&mut self, from: Place, to: Place, until: u64) {
        let link_index = self.link_index(from, to);
        let link = &mut self.links[link_index];
        link.cut_until = link.cut_until.max(until);
    }

    /// Delivers every message sent before `until` to the member `at`.
    pub fn misroute(&mut self, from: Place, to: Place, at: usize, until: u64) {
        let link_index = self.link_index(from, to);
        self.links[link_index].misrouted = Some((at, until));
    }

    /// Delays all messages sent from now on until `until`.
    pub fn clog(&mut self, from: Place, to: Place, until: u64) {
        let link_index = self.link_index(from, to);
        let link = &mut self.links[link_index];
        link.clogged_until = link.clogged_until.max(until);
    }

    /// Breaks the connection: loses all messages on the way.
    pub fn reset(&mut self, from: Place, to: Place) {
        let link_index = self.link_index(from, to);
        self.counts.resets += 1;
        self.links[link_index].reset();
    }

    /// Ends all faults of a link and opens a new connection, so that delayed messages block
    /// nothing.
    pub fn heal(&mut self, from: Place, to: Place) {
        let link_index = self.link_index(from, to);
        let link = &mut self.links[link_index];
        link.cut_until = 0;
        link.clogged_until = 0;
        link.misrouted = None;
        link.reset();
    }

    /// Ends all random losses, duplicates and delays, and keeps only the base latencies.
    pub fn calm_down(&mut self) {
        let FaultProfile { peer_us, client_us, .. } = self.fault_profile;
        self.fault_profile = FaultProfile { peer_us, client_us, ..FaultProfile::default() };
    }
}

impl Link {
    fn reset(&mut self) {
        self.connection += 1;
        self.under_way = 0;
        self.last = [0; 3];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::rng::per_mille;

    const A: Place = Place::Member(0);
    const B: Place = Place::Member(1);
    const C: Place = Place::Client(0);

    fn network(fault_profile: FaultProfile) -> Network {
        Network::new(1, 3, 2, FaultProfile { peer_us: 100, client_us: 100, ..fault_profile })
    }

    fn arrival(fate: Fate) -> u64 {
        match fate {
            Fate::Arrives { at, .. } => at,
            Fate::Lost => panic!("lost"),
        }
    }

    #[test]
    fn order_holds_within_a_class_and_reordering_breaks_it() {
        let mut calm = network(FaultProfile::default());
        let at: Vec<_> = (0..500).map(|n| arrival(calm.send(n, A, B, 1))).collect();
        assert!(at.is_sorted());
        let mut wild =
            network(FaultProfile { reorder: per_mille(300).into(), ..FaultProfile::default() });
        let at: Vec<_> = (0..500).map(|n| arrival(wild.send(n, A, B, 1))).collect();
        assert!(!at.is_sorted());
        assert!(wild.counts.reordered > 100);
    }

    #[test]
    fn a_cut_is_one_way_and_ends() {
        let mut network = network(FaultProfile::default());
        network.cut(A, B, 1_000);
        assert_eq!(network.send(999, A, B, 0), Fate::Lost);
        arrival(network.send(999, B, A, 0));
        arrival(network.send(1_000, A, B, 0));
        network.cut(C, B, 5_000);
        network.heal(C, B);
        arrival(network.send(1_000, C, B, 0));
    }

    #[test]
    fn misrouting_ends_after_its_duration() {
        let mut network = network(FaultProfile::default());
        network.misroute(A, B, 2, 1_000);
        let Fate::Arrives { astray, .. } = network.send(999, A, B, 0) else { panic!() };
        assert_eq!(astray, Some(2));
        let Fate::Arrives { astray, .. } = network.send(1_000, A, B, 0) else { panic!() };
        assert_eq!(astray, None);
    }

    #[test]
    fn reset_loses_only_messages_in_flight() {
        let mut network = network(FaultProfile::default());
        let Fate::Arrives { connection: old, .. } = network.send(0, A, B, 0) else { panic!() };
        network.reset(A, B);
        let Fate::Arrives { connection: new, .. } = network.send(1, A, B, 0) else { panic!() };
        assert!(!network.arrive(A, B, old));
        assert!(network.arrive(A, B, new));
    }

    #[test]
    fn each_kind_of_fault_occurs() {
        let often = u64::from(per_mille(200));
        let mut network = network(FaultProfile {
            drop: often,
            duplicate: often,
            slow: often,
            misdeliver: often,
            reset: often,
            reply_lost: often,
            ..FaultProfile::default()
        });
        for n in 0..1_000 {
            network.send(n, A, B, 1);
        }
        let Counts { lost, duplicated, slowed, astray, resets, .. } = network.counts;
        for count in [lost, duplicated, slowed, astray, resets] {
            assert!((100..300).contains(&count), "{:?}", network.counts);
        }
        let lost = (0..1_000).filter(|&n| network.send(n, B, C, 0) == Fate::Lost).count();
        assert!((100..300).contains(&lost));
        assert_ne!(network.send(0, C, B, 0), Fate::Lost);
    }

    #[test]
    fn a_clogged_link_fills_up() {
        let mut network = network(FaultProfile::default());
        network.clog(A, B, 1_000_000_000);
        for n in 0..u64::from(UNDER_WAY_MAX) {
            assert!(arrival(network.send(n, A, B, 1)) > 1_000_000_000);
        }
        assert_eq!(network.send(9_999, A, B, 1), Fate::Lost);
    }
}
