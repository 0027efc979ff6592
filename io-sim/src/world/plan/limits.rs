//! Adds limits for clients to a schedule: an operator sets and removes them, and some members run a
//! release that does not support them.
//!
//! A schedule is everything that a seed decides before a run. `healing()` is the time at which
//! faults end.

use super::generate::{Stream, UPKEEP_MS, draw_auth_changes, draw_times, sometimes};
use super::numbers::{BEING_DELETED, Bound, Guard, NEWEST, NO_LEASE, UNSORTED, UPDATE_OBJECT, YES};
use super::{ClientCall, Plan, Schedule, Setup, TimedCall};
use crate::world::driver::SECOND;
use crate::world::rng::Rng;

/// Number of different names of limits. It is small, so that a limit often replaces another.
const NAMES: u64 = 4;
/// Number of users besides root in most seeds with limits, so that one user could harm another.
const USERS: u64 = 3;
/// Number of keys that are updated as objects. It is small, so that each is updated several times.
const UPDATED_KEYS: u64 = 12;

/// Whether a seed has limits. The divisor is prime, so that such seeds are spread evenly over the
/// test shards and over the seeds with `--join`.
pub(super) const fn has_limits(seed: u64) -> bool {
    seed % 7 == 5
}

impl Schedule {
    /// Adds an operator who sets and removes limits for clients, unless there is one.
    pub fn add_limits(&mut self) {
        if self.setup.iter().any(Setup::changes_limits) {
            return;
        }
        let rng = &mut Stream::Limits.rng(self.plan.seed);
        if self.plan.shape.users < USERS && !rng.one_in(4) {
            self.plan.shape.users = USERS;
            self.plan.auth_changes = draw_auth_changes(&self.plan.shape, rng);
        }
        let shape = self.plan.shape;
        let end = self.plan.healing();
        let mut times = draw_times(*rng.pick(&[1, 2, 5]) * SECOND, &shape, rng);
        times.push(rng.below(end / 2));
        for at in times {
            let name = rng.below(NAMES);
            let until = at + rng.between(SECOND, 15 * SECOND);
            self.setup.push(draw_limit(at, name, shape.users, rng));
            self.setup.extend((until < end).then_some(Setup::RemoveLimit { at: until, name }));
        }
        if rng.one_in(3) {
            // Members must learn the size of their stores, and somebody must clear the alarm.
            self.plan.shape.upkeep_ms = UPKEEP_MS;
            for at in draw_times(5 * SECOND, &shape, rng) {
                let bytes = *rng.pick(&[0, 4, 16, 4_096]) << 10;
                self.setup.push(Setup::SetQuota { at, bytes });
            }
        }
        for _ in 0..*rng.pick(&[0, 0, 1, 2]) {
            self.add_release_without_limits(rng);
        }
        self.add_updates(&mut Stream::Updates.rng(self.plan.seed));
    }

    /// Lets workers read and update objects as Kubernetes does. A few such updates may pass a limit
    /// of stored bytes.
    fn add_updates(&mut self, rng: &mut Rng) {
        let Plan { shape, client_calls, .. } = &mut self.plan;
        for at in draw_times(SECOND, shape, rng) {
            let worker = rng.below(shape.workers);
            let key = rng.below(shape.keys.min(UPDATED_KEYS));
            let read = ClientCall::Range {
                key,
                span: 1,
                limit: 0,
                back: NEWEST,
                flags: 0,
                sort: UNSORTED,
                bounds: 0,
            };
            let update = ClientCall::Txn {
                key,
                guard: Guard::Unchanged as u64,
                other: key,
                flags: UPDATE_OBJECT | (rng.flag() * BEING_DELETED),
                lease: NO_LEASE,
                put_flags: 0,
            };
            let calls = [read, update].map(|client_call| TimedCall { at, worker, client_call });
            client_calls.extend(calls);
        }
        client_calls.sort_by_key(|it| it.at);
    }

    /// Lets a machine start with a release without limits, or be downgraded to one, and be upgraded
    /// later.
    fn add_release_without_limits(&mut self, rng: &mut Rng) {
        let node = rng.below(self.plan.shape.nodes);
        let end = self.plan.healing();
        let from = rng.flag() * rng.below(end);
        let until = from + rng.below(end / 2);
        self.setup.push(Setup::WithoutLimits { node, from, until });
        for at in [from, until].into_iter().filter(|at| (1..end).contains(at)) {
            self.setup.push(Setup::Stop { node, at, rest: rng.below(3 * SECOND) });
        }
    }
}

/// Draws a limit that is so low that even a light load on one member reaches it.
fn draw_limit(at: u64, name: u64, users: u64, rng: &mut Rng) -> Setup {
    let bound = *rng.pick(Bound::ALL);
    let most = *rng.pick(match bound {
        Bound::StoredBytes => &[100, 500, 2_000, 8_000],
        Bound::CallsPerSecond => &[0, 1, 3, 10],
        Bound::BytesPerSecond => &[30, 100, 1_000, 5_000],
        Bound::Watches | Bound::Leases => &[0, 1, 2, 4],
    });
    let mut user = 0;
    let mut network_bits = 0;
    let mut prefix_bytes = 0;
    if bound != Bound::StoredBytes {
        user = if users > 0 { sometimes(2, &[1, 2], rng) } else { 0 };
        network_bits = sometimes(2, &[24, 31, 32], rng);
    }
    if user + network_bits == 0 || rng.one_in(4) {
        prefix_bytes = *rng.pick(&[1, 1, 5, 6]);
    }
    let bound = bound as u64;
    let is_report_only = sometimes(5, &[YES], rng);
    Setup::SetLimit { at, name, user, network_bits, prefix_bytes, bound, most, is_report_only }
}
