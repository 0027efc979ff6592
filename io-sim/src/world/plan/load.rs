//! Draws the calls of workers.

use super::calls::{
    KEEP_LEASE, KEEP_VALUE, KEY_TWICE, OLD_READ, SEND_IGNORED, SORTS, SPAN_ALL, SPAN_NONE,
    YET_TO_COME,
};
use super::{ClientCall, Shape, TimedCall};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::{Purpose, Rng};

/// Places of the random numbers for most calls, and for compactions in a row.
const USUAL_CALLS: u64 = 0;
const CLOSE_COMPACTIONS: u64 = 1;

pub(super) fn random_calls(seed: u64, shape: &Shape) -> Vec<TimedCall> {
    let mut rng = Rng::new(seed, Purpose::Client, USUAL_CALLS);
    let mut client_calls = Vec::new();
    let end = shape.seconds * SECOND;
    let gap = SECOND / shape.rate.max(1);
    let mut at = 0;
    while at < end {
        let worker = rng.below(shape.workers);
        client_calls.push(TimedCall {
            at,
            worker,
            client_call: random_client_call(shape, &mut rng),
        });
        at += 1 + rng.below(2 * gap);
    }
    for at in every(shape.compact_every_ms, end) {
        let back = if rng.below(10) == 0 { YET_TO_COME } else { rng.below(100) };
        let client_call = ClientCall::Compact { back, physical: rng.below(2) };
        client_calls.push(TimedCall { at, worker: rng.below(shape.workers), client_call });
    }
    for at in every(shape.burst_every_ms, end) {
        draw_burst(at, shape, &mut rng, &mut client_calls);
    }
    let mut rng = Rng::new(seed, Purpose::Client, CLOSE_COMPACTIONS);
    for at in every(shape.compact_every_ms, end) {
        draw_close_compactions(at, shape, &mut rng, &mut client_calls);
    }
    client_calls.sort_by_key(|planned_call| planned_call.at);
    client_calls
}

fn every(ms: u64, end: u64) -> impl Iterator<Item = u64> {
    let step = ms * MILLISECOND;
    (1..).map(move |n| n * step).take_while(move |at| step > 0 && *at < end)
}

/// Several compactions in a row, each at the newest revision, which a deletion or a put has just
/// created.
fn draw_close_compactions(
    at: u64,
    shape: &Shape,
    rng: &mut Rng,
    client_calls: &mut Vec<TimedCall>,
) {
    let at = at - rng.below(shape.compact_every_ms * MILLISECOND);
    let worker = rng.below(shape.workers);
    for _ in 0..rng.below(4) {
        let key = rng.below(shape.keys);
        let client_call = match rng.below(3) {
            0 => ClientCall::Put { key, lease: 0, flags: 0 },
            _ => ClientCall::Delete { key, span: 1, prev: 0 },
        };
        let compact = ClientCall::Compact { back: 0, physical: rng.below(2) };
        client_calls.extend([client_call, compact].map(|client_call| TimedCall {
            at,
            worker,
            client_call,
        }));
    }
}

/// Leases that are granted together, with one or two keys each, and so end together.
fn draw_burst(at: u64, shape: &Shape, rng: &mut Rng, client_calls: &mut Vec<TimedCall>) {
    let ttl = rng.between(1, shape.lease_ttl.min(4));
    for _ in 0..rng.between(5, 30) {
        let worker = rng.below(shape.workers);
        let mut add = |client_call| client_calls.push(TimedCall { at, worker, client_call });
        add(ClientCall::Grant { ttl, id: 0 });
        for _ in 0..rng.between(1, 3) {
            add(ClientCall::Put { key: rng.below(shape.keys), lease: shape.own_lease(), flags: 0 });
        }
    }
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
    match rng.below(40) {
        0..28 => 0,
        28..34 => rng.below(shape.keepers) + 1,
        34..39 => shape.own_lease(),
        _ => shape.missing_lease(),
    }
}

/// Mostly the newest revision, sometimes an old one, rarely a future one.
fn draw_back(rng: &mut Rng) -> u64 {
    match rng.below(40) {
        0..28 => 0,
        28..36 => rng.below(50),
        36..39 => rng.below(400),
        _ => YET_TO_COME,
    }
}

fn draw_put_flags(rng: &mut Rng) -> u64 {
    let ignored = [0, 0, 0, 0, 0, KEEP_VALUE, KEEP_LEASE, KEEP_VALUE | KEEP_LEASE];
    rng.below(2) + rng.pick(&ignored) + if rng.below(30) == 0 { SEND_IGNORED } else { 0 }
}

fn draw_txn(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let (key, other) = (rng.below(shape.keys), rng.below(shape.keys));
    let guard = rng.below(10);
    if rng.below(4) == 0 {
        return ClientCall::Read { key, guard, other, back: draw_back(rng), flags: rng.below(2) };
    }
    let flags = rng.below(16)
        + if rng.below(20) == 0 { KEY_TWICE } else { 0 }
        + if rng.below(8) == 0 { OLD_READ } else { 0 };
    let lease = draw_lease(shape, rng);
    let put_flags = if rng.below(4) == 0 { draw_put_flags(rng) } else { 0 };
    ClientCall::Txn { key, guard, other, flags, lease, put_flags }
}

fn draw_range(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let flags = if rng.below(2) == 0 { 0 } else { rng.below(8) };
    // One more than there are, so that some are invalid.
    let sort = if rng.below(2) == 0 { 0 } else { rng.below(SORTS + 1) };
    ClientCall::Range {
        key: rng.below(shape.keys),
        span: draw_span(rng),
        limit: if rng.below(3) == 0 { rng.between(1, 5) } else { 0 },
        back: draw_back(rng),
        flags,
        sort,
        bounds: if rng.below(5) == 0 { rng.below(16) } else { 0 },
    }
}

fn random_client_call(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let key = rng.below(shape.keys);
    if rng.below(1_000) < shape.txn_per_mille {
        return draw_txn(shape, rng);
    }
    match rng.below(100) {
        0..43 => {
            let lease = draw_lease(shape, rng);
            ClientCall::Put { key, lease, flags: draw_put_flags(rng) }
        }
        43..53 => {
            let most = draw_span(rng);
            let span = if most < SPAN_NONE { rng.between(1, most) } else { most };
            // Deletes all keys only rarely: too few would be left to test with.
            let span = if span == SPAN_ALL && rng.below(4) > 0 { 1 } else { span };
            ClientCall::Delete { key, span, prev: rng.below(2) }
        }
        53..91 => draw_range(shape, rng),
        91 | 92 => {
            let taken = 2 + rng.below(shape.missing_lease());
            let id = *rng.pick(&[0, 0, 0, 1, 1, taken]);
            ClientCall::Grant { ttl: rng.below(shape.lease_ttl + 1), id }
        }
        93 => ClientCall::Revoke { lease: shape.own_lease() },
        94 => ClientCall::Revoke { lease: rng.between(1, shape.missing_lease()) },
        95..99 => ClientCall::TimeToLive {
            lease: rng.between(1, shape.missing_lease()),
            keys: rng.below(2),
        },
        _ => ClientCall::Leases {},
    }
}
