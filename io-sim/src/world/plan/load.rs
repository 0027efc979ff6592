//! Draws the calls of workers.

use quorate_core::member::Config;
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::ClientCall::{self, *};
use super::generate::draw_times;
use super::numbers::*;
use super::{Shape, TimedCall};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::Rng;

/// Number of keys that [`key`](crate::world::client::request::key) names in order.
const KEYS_MAX: u64 = 10_000;
/// Number of different forms of a transaction, or of an extreme request.
const DICE: u64 = 1 << 32;
const RANGE_FLAGS: [u64; 3] = [SERIALIZABLE, COUNT_ONLY, KEYS_ONLY];

/// The calls of a plan, as they are added.
struct Load<'a> {
    shape: &'a Shape,
    rng: &'a mut Rng,
    calls: Vec<TimedCall>,
}

pub(super) fn draw(shape: &Shape, is_unusual: bool, rng: &mut Rng) -> Vec<TimedCall> {
    let mut load = Load { shape, rng, calls: Vec::new() };
    load.add_every(SECOND / shape.rate.max(1), |rng| draw_call(shape, rng));
    for at in every(shape.compact_every_ms, shape) {
        load.add_compactions(at);
    }
    for at in every(shape.burst_every_ms, shape) {
        let count = load.rng.between(5, 30);
        let ttl = load.rng.between(1, shape.lease_ttl.min(4));
        load.add_leases(at, count, ttl, 3);
    }
    if is_unusual {
        load.add_unusual_calls();
    }
    load.calls.sort_by_key(|it| it.at);
    load.calls
}

fn every(ms: u64, shape: &Shape) -> impl Iterator<Item = u64> {
    let step = ms * MILLISECOND;
    let end = shape.seconds * SECOND;
    (1..).map(move |n| n * step).take_while(move |at| step > 0 && *at < end)
}

impl Load<'_> {
    /// Adds calls that one worker makes in a row.
    fn add(&mut self, at: u64, calls: impl IntoIterator<Item = ClientCall>) {
        let worker = self.rng.below(self.shape.workers);
        self.calls.extend(calls.into_iter().map(|it| TimedCall { at, worker, client_call: it }));
    }

    /// Adds a call about every `mean` nanoseconds.
    fn add_every(&mut self, mean: u64, draw: impl Fn(&mut Rng) -> ClientCall) {
        for at in draw_times(mean, self.shape, self.rng) {
            let call = draw(self.rng);
            self.add(at, [call]);
        }
    }

    /// One compaction at this time. Before it come several in a row, each at the newest revision,
    /// which a deletion or a put has just created.
    fn add_compactions(&mut self, at: u64) {
        let rng = &mut *self.rng;
        let back = if rng.one_in(10) { FUTURE } else { rng.below(100) };
        let compact = Compact { back, physical: rng.flag() };
        let mut row = Vec::new();
        for _ in 0..rng.below(4) {
            let key = rng.below(self.shape.keys);
            row.push(match rng.one_in(3) {
                true => Put { key, lease: NO_LEASE, flags: 0 },
                false => Delete { key, span: 1, prev: NO },
            });
            row.push(Compact { back: NEWEST, physical: rng.flag() });
        }
        let earlier = at - rng.below(self.shape.compact_every_ms * MILLISECOND);
        self.add(earlier, row);
        self.add(at, [compact]);
    }

    /// Leases that are granted together, and so end together. Each has up to `keys_max` keys.
    fn add_leases(&mut self, at: u64, count: u64, ttl: u64, keys_max: u64) {
        let lease = Lease::Own.number(self.shape.keepers);
        for _ in 0..count {
            let mut calls = vec![Grant { ttl, id: NEW_ID }];
            for _ in 0..self.rng.between(1, keys_max) {
                calls.push(Put { key: self.rng.below(self.shape.keys), lease, flags: 0 });
            }
            self.add(at, calls);
        }
    }

    fn add_unusual_calls(&mut self) {
        let Shape { nodes, seconds, keys, lease_ttl, .. } = *self.shape;
        if self.rng.one_in(2) {
            let width = *self.rng.pick(&[2, 4, 16, 60]);
            let depth = *self.rng.pick(&[0, 1, 3, 12]);
            self.add_every(SECOND / 10, |rng| Compose { dice: rng.below(DICE), width, depth });
        }
        if self.rng.one_in(2) {
            self.add_every(SECOND / 5, |rng| Extreme { dice: rng.below(DICE) });
        }
        if self.rng.one_in(6) {
            self.add_many_keys();
        }
        if self.rng.one_in(8) {
            let bytes_max = Config::default().request_bytes_max;
            self.add_every(10 * SECOND, |rng| Large {
                key: rng.below(keys),
                bytes: (1 << rng.between(10, 20)) + rng.below(bytes_max / 2),
            });
        }
        if self.rng.one_in(8) {
            let at = self.rng.below(seconds * SECOND);
            let ttl = self.rng.between(1, lease_ttl);
            let count = *self.rng.pick(&[100, 300, 700]);
            self.add_leases(at, count, ttl, 1);
        }
        if self.rng.one_in(6) {
            let actions = [AlarmAction::Get, AlarmAction::Activate, AlarmAction::Deactivate];
            self.add_every(15 * SECOND, |rng| Alarm {
                action: *rng.pick(&actions) as u64,
                member: rng.between(0, nodes),
                kind: *rng.pick(&[AlarmType::None, AlarmType::Nospace, AlarmType::Corrupt]) as u64,
            });
        }
        if self.rng.one_in(6) {
            use DowngradeAction::{Cancel, Enable, Validate};
            self.add_every(10 * SECOND, |rng| Downgrade {
                action: *rng.pick(&[Validate, Enable, Cancel]) as u64,
                // One minor below the cluster's version is the only possible target.
                minor: *rng.pick(&[6, 6, 6, 5, 7, 8]),
            });
        }
    }

    /// Thousands of keys behind the usual ones, and calls on many of them at once.
    fn add_many_keys(&mut self) {
        let ops_max = Config::default().txn_ops_max as u64;
        let first = self.shape.keys;
        let last = *self.rng.pick(&[256, 256, 512, 1_024, 8_192]);
        let bytes = *self.rng.pick(&[0, 0, 100, 1_000]);
        // Enough to put each of them four times.
        self.add_every(self.shape.seconds * SECOND / (4 * last / ops_max), |rng| {
            let key = rng.between(first, last.min(KEYS_MAX - ops_max));
            Fill { key, count: rng.between(1, ops_max), bytes }
        });
        self.add_every(2 * SECOND, |rng| Delete {
            key: rng.between(first, last),
            span: 1 << rng.below(9),
            prev: rng.flag(),
        });
        let by_key = sort(SortOrder::Ascend, SortTarget::Key);
        let newest_first = sort(SortOrder::Descend, SortTarget::Mod);
        self.add_every(SECOND, |rng| Range {
            key: rng.between(first, last),
            span: *rng.pick(&[10, 100, 900, SPAN_ALL]),
            limit: *rng.pick(&[0, 1, 70, 1_000]),
            back: *rng.pick(&[NEWEST, NEWEST, 1, 100]),
            flags: draw_bits(2, &RANGE_FLAGS, rng),
            sort: *rng.pick(&[UNSORTED, UNSORTED, UNSORTED, by_key, newest_first]),
            bounds: 0,
        });
    }
}

/// Sets each of these bits in one of `n` cases.
fn draw_bits(n: u64, bits: &[u64], rng: &mut Rng) -> u64 {
    bits.iter().filter(|_| rng.one_in(n)).sum()
}

fn draw_span(rng: &mut Rng) -> u64 {
    match rng.below(24) {
        0..12 => 1,
        12..22 => rng.between(2, 10),
        22 => SPAN_NONE,
        _ => SPAN_ALL,
    }
}

/// Mostly no lease, otherwise mostly one that is renewed.
fn draw_lease(shape: &Shape, rng: &mut Rng) -> u64 {
    let lease = match rng.below(40) {
        0..28 => Lease::None,
        28..34 => Lease::Renewed(rng.below(shape.keepers)),
        34..39 => Lease::Own,
        _ => Lease::Missing,
    };
    lease.number(shape.keepers)
}

/// Mostly the newest revision, sometimes an old one, rarely a future one.
fn draw_back(rng: &mut Rng) -> u64 {
    match rng.below(40) {
        0..28 => NEWEST,
        28..36 => rng.below(50),
        36..39 => rng.below(400),
        _ => FUTURE,
    }
}

fn draw_put_flags(rng: &mut Rng) -> u64 {
    let kept = *rng.pick(&[0, 0, 0, 0, 0, KEEP_VALUE, KEEP_LEASE, KEEP_VALUE | KEEP_LEASE]);
    kept | draw_bits(2, &[PREV_KV], rng) | draw_bits(30, &[SEND_IGNORED], rng)
}

fn draw_txn(key: u64, shape: &Shape, rng: &mut Rng) -> ClientCall {
    let guard = *rng.pick(Guard::ALL) as u64;
    let other = rng.below(shape.keys);
    if rng.one_in(4) {
        let flags = draw_bits(2, &[SERIALIZABLE], rng);
        return Read { key, guard, other, back: draw_back(rng), flags };
    }
    let flags = draw_bits(2, &[PUT_OTHER, ELSE_DELETE, NESTED, NESTED_TWICE], rng)
        | draw_bits(20, &[KEY_TWICE], rng)
        | draw_bits(8, &[OLD_READ], rng);
    let put_flags = if rng.one_in(4) { draw_put_flags(rng) } else { 0 };
    Txn { key, guard, other, flags, lease: draw_lease(shape, rng), put_flags }
}

fn draw_range(key: u64, rng: &mut Rng) -> ClientCall {
    let bounds = [MIN_MOD, MAX_MOD, MIN_CREATE, MAX_CREATE];
    Range {
        key,
        span: draw_span(rng),
        limit: if rng.one_in(3) { rng.between(1, 5) } else { 0 },
        back: draw_back(rng),
        flags: if rng.one_in(2) { draw_bits(2, &RANGE_FLAGS, rng) } else { 0 },
        sort: if rng.one_in(2) { rng.between(UNSORTED, INVALID_SORT) } else { UNSORTED },
        bounds: if rng.one_in(5) { draw_bits(2, &bounds, rng) } else { 0 },
    }
}

fn draw_call(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let key = rng.below(shape.keys);
    if rng.below(1_000) < shape.txn_per_mille {
        return draw_txn(key, shape, rng);
    }
    let number = |lease: Lease| lease.number(shape.keepers);
    let any_lease = rng.between(number(Lease::Renewed(0)), number(Lease::Missing));
    match rng.below(100) {
        0..43 => Put { key, lease: draw_lease(shape, rng), flags: draw_put_flags(rng) },
        43..53 => {
            let span = match draw_span(rng) {
                // Deletes all keys only rarely: too few would be left to test with.
                SPAN_ALL if !rng.one_in(4) => 1,
                span @ (SPAN_ALL | SPAN_NONE) => span,
                most => rng.between(1, most),
            };
            Delete { key, span, prev: rng.flag() }
        }
        53..91 => draw_range(key, rng),
        91 | 92 => {
            let ids = [NEW_ID, NEW_ID, NEW_ID, CHOSEN_ID, CHOSEN_ID, CHOSEN_ID + any_lease];
            Grant { ttl: rng.between(0, shape.lease_ttl), id: *rng.pick(&ids) }
        }
        93 => Revoke { lease: number(Lease::Own) },
        94 => Revoke { lease: any_lease },
        95..99 => TimeToLive { lease: any_lease, keys: rng.flag() },
        _ => Leases {},
    }
}
