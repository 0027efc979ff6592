//! Load and faults beyond the usual ones, in half of all seeds: sizes over orders of magnitude,
//! extreme numbers, short lifetimes, alarms, and shortages.
//!
//! They have their own random numbers, so that the other calls and faults of a seed stay the same.

use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::calls::{SPAN_ALL, sort};
use super::choices::Choice;
use super::{ClientCall, Fault, Plan, Shape, TimedCall, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// Largest request that a member accepts, in bytes.
const REQUEST_BYTES_MAX: u64 = 1_572_864;
/// Most operations of a transaction.
const TXN_OPS_MAX: u64 = 128;
/// Number of keys that [`key`](crate::world::client::request::key) names in order.
const KEYS_MAX: u64 = 10_000;

/// The faults that only occur here, each from its member and its duration.
const SHORTAGES: [fn(u64, u64, &mut Rng) -> Fault; 4] = [
    |node, rest, _| Fault::FillDisk { node, rest },
    |node, rest, rng| Fault::Starve { node, level: rng.below(2), rest },
    |node, _, _| Fault::RewriteFiles { node },
    |node, _, _| Fault::Damage { node },
];

/// Whether only these seeds draw this kind of fault.
pub(super) const fn is_shortage(fault: &Fault) -> bool {
    use Fault::{Damage, FillDisk, RewriteFiles, Starve};
    matches!(fault, FillDisk { .. } | Starve { .. } | RewriteFiles { .. } | Damage { .. })
}

/// The plan of a seed, as it grows.
struct Varied {
    plan: Plan,
    rng: Rng,
}

impl Plan {
    /// In half of all seeds, adds some of the above. The shape's numbers of users and machines must
    /// be final.
    pub(super) fn with_variety(self) -> Self {
        let mut rng = Choice::Variety.rng(self.seed);
        if rng.below(2) > 0 {
            return self;
        }
        let mut varied = Varied { plan: self, rng };
        varied.shorten_lifetimes();
        varied.add_calls();
        varied.add_shortages();
        let mut plan = varied.plan;
        plan.client_calls.sort_by_key(|planned_call| planned_call.at);
        plan.faults.sort_by_key(|timed_fault| timed_fault.at);
        plan
    }
}

impl Varied {
    /// Whether this seed has a feature: one in `n` has it.
    fn has(&mut self, n: u64) -> bool {
        self.rng.below(n) == 0
    }

    fn shorten_lifetimes(&mut self) {
        let token_ms = if self.has(2) { *self.rng.pick(&[1_000, 4_000, 15_000]) } else { 0 };
        let auto_compact_ms = if self.has(3) { *self.rng.pick(&[1_000, 5_000, 20_000]) } else { 0 };
        let quota_bytes = if self.has(6) { 1 << self.rng.between(18, 22) } else { 0 };
        let extremes = u64::from(self.has(2));
        let upkeep_ms = 2_000;
        let shape = &mut self.plan.shape;
        *shape = Shape { token_ms, auto_compact_ms, quota_bytes, extremes, upkeep_ms, ..*shape };
    }

    /// Adds a call about every `mean` milliseconds.
    fn add(&mut self, mean: u64, mut draw: impl FnMut(&mut Rng) -> ClientCall) {
        let Shape { seconds, workers, .. } = self.plan.shape;
        let mut at = self.rng.below(2 * mean * MILLISECOND);
        while at < seconds * SECOND {
            let (worker, client_call) = (self.rng.below(workers), draw(&mut self.rng));
            self.plan.client_calls.push(TimedCall { at, worker, client_call });
            at += 1 + self.rng.below(2 * mean * MILLISECOND);
        }
    }

    fn add_calls(&mut self) {
        if self.has(2) {
            let (width, depth) = (*self.rng.pick(&[2, 4, 16, 60]), *self.rng.pick(&[0, 1, 3, 12]));
            self.add(100, |rng| ClientCall::Compose { dice: rng.below(1 << 32), width, depth });
        }
        if self.has(2) {
            self.add(200, |rng| ClientCall::Extreme { dice: rng.below(1 << 32) });
        }
        if self.has(6) {
            self.add_many_keys();
        }
        if self.has(8) {
            let keys = self.plan.shape.keys;
            self.plan.shape.quota_bytes = 0;
            self.add(10_000, |rng| ClientCall::Large {
                key: rng.below(keys),
                bytes: (1 << rng.between(10, 20)) + rng.below(REQUEST_BYTES_MAX / 2),
            });
        }
        if self.has(8) {
            self.add_many_leases();
        }
        if self.has(6) {
            let nodes = self.plan.shape.nodes;
            self.add(15_000, |rng| ClientCall::Alarm {
                action: rng.below(3),
                member: rng.below(nodes + 1),
                kind: rng.below(3),
            });
        }
        if self.has(6) {
            self.add(10_000, |rng| ClientCall::Downgrade {
                action: rng.below(3),
                // One minor below the cluster's version is the only possible target.
                minor: *rng.pick(&[6, 6, 6, 5, 7, 8]),
            });
        }
    }

    /// Thousands of keys behind the usual ones, and calls on many of them at once.
    fn add_many_keys(&mut self) {
        // So many keys may be more than a small quota allows for good.
        self.plan.shape.quota_bytes = 0;
        let first = self.plan.shape.keys;
        let last = 1 << *self.rng.pick(&[8, 8, 9, 10, 13]);
        let bytes = *self.rng.pick(&[0, 0, 100, 1_000]);
        // Enough to put each of them four times.
        let mean = self.plan.shape.seconds * 1_000 / (4 * last / TXN_OPS_MAX).max(1);
        self.add(mean, |rng| {
            let key = rng.between(first, last.min(KEYS_MAX - TXN_OPS_MAX));
            ClientCall::Fill { key, count: rng.between(1, TXN_OPS_MAX), bytes }
        });
        self.add(2_000, |rng| {
            let key = rng.between(first, last);
            let span = 1 << rng.below(9);
            ClientCall::Delete { key, span, prev: rng.below(2) }
        });
        let by_key = sort(SortOrder::Ascend, SortTarget::Key);
        let newest_first = sort(SortOrder::Descend, SortTarget::Mod);
        self.add(1_000, |rng| ClientCall::Range {
            key: rng.between(first, last),
            span: *rng.pick(&[10, 100, 900, SPAN_ALL]),
            limit: *rng.pick(&[0, 1, 70, 1_000]),
            back: *rng.pick(&[0, 0, 1, 100]),
            flags: rng.below(8),
            sort: *rng.pick(&[0, 0, 0, by_key, newest_first]),
            bounds: 0,
        });
    }

    /// Hundreds of leases that end together, each with a key.
    fn add_many_leases(&mut self) {
        let Shape { seconds, workers, lease_ttl, keys, .. } = self.plan.shape;
        let lease = self.plan.shape.own_lease();
        let count = *self.rng.pick(&[100, 300, 700]);
        let at = self.rng.below(seconds * SECOND);
        let ttl = self.rng.between(1, lease_ttl);
        for _ in 0..count {
            let (worker, key) = (self.rng.below(workers), self.rng.below(keys));
            let grant = ClientCall::Grant { ttl, id: 0 };
            let put = ClientCall::Put { key, lease, flags: 0 };
            let calls = [grant, put].map(|client_call| TimedCall { at, worker, client_call });
            self.plan.client_calls.extend(calls);
        }
    }

    fn add_shortages(&mut self) {
        let seconds = self.plan.shape.seconds;
        for draw in SHORTAGES {
            if !self.has(3) {
                continue;
            }
            let mean = *self.rng.pick(&[5, 10, 25]) * SECOND;
            let mut at = self.rng.below(2 * mean);
            while at < seconds * SECOND {
                let node = self.rng.below(self.plan.machines_at(at));
                let rest = self.rng.between(10, 8_000) * MILLISECOND;
                let fault = draw(node, rest, &mut self.rng);
                self.plan.faults.push(TimedFault { at, fault });
                at += 1 + self.rng.below(2 * mean);
            }
        }
    }
}
