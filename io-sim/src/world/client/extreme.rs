//! Requests with numbers from the whole range of their type, and with unusual keys.

use bytes::Bytes;
use quorate_core::Request as Core;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareTarget, TargetUnion as Union};
use quorate_proto::etcdserverpb::request_op;

use super::compose::{KEYS, PLACE};
use super::request::{RequestContext, op};
use crate::world::observe::Operation;
use crate::world::plan::numbers::{Guard, NO_LEASE, PREV_KV, SPAN_ALL};
use crate::world::rng::{Purpose, Rng};

/// Longest TTL that etcd grants, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// A numeric target of a comparison, and the function that wraps its number.
type Target = (CompareTarget, fn(i64) -> Union);
const TARGETS: [Target; 4] = [
    (CompareTarget::Version, Union::Version),
    (CompareTarget::Create, Union::CreateRevision),
    (CompareTarget::Mod, Union::ModRevision),
    (CompareTarget::Lease, Union::Lease),
];

/// Any number, often one at which a comparison or an addition goes wrong.
pub(super) fn number(rng: &mut Rng, known: i64) -> i64 {
    let near = [known, known.wrapping_add(1), known.wrapping_sub(1), known.wrapping_neg()];
    let edges = [0, 1, -1, 2, i64::MIN, i64::MIN + 1, i64::MAX, i64::MAX - 1, 1 << 32, -(1 << 31)];
    match rng.below(8) {
        0 | 1 => *rng.pick(&near),
        2 => (rng.bits() >> rng.below(64)).cast_signed(),
        _ => *rng.pick(&edges),
    }
}

fn unusual_key(rng: &mut Rng) -> Bytes {
    match rng.below(6) {
        0 => Bytes::new(),
        1 => Bytes::from_static(&[0]),
        2 => Bytes::from_static(&[0xff, 0xff]),
        3 => Bytes::from(vec![b'k'; 3_000]),
        4 => Bytes::from_static(b"k000"),
        _ => Bytes::from_static(b"k000/0\0"),
    }
}

impl RequestContext<'_> {
    /// A request of any method.
    pub(super) fn extreme(&self, dice: u64) -> Operation {
        let mut rng = Rng::new(dice, Purpose::Client, PLACE + 1);
        let id = number(&mut rng, self.lease);
        let request = match rng.below(12) {
            0..3 => return Operation::Range(self.extreme_range(&mut rng)),
            3 | 4 => {
                let mut put = self.put(rng.below(KEYS), NO_LEASE, *rng.pick(&[0, PREV_KV]));
                put.lease = id;
                if rng.one_in(2) {
                    put.key = unusual_key(&mut rng);
                    put.lease = 0;
                }
                Core::Put(put)
            }
            5 => Core::Txn(self.extreme_txn(&mut rng)),
            6 | 7 => Core::LeaseGrant(extreme_grant(&mut rng, id, self.ttl_max)),
            8 => Core::LeaseRevoke(pb::LeaseRevokeRequest { id }),
            9 => Core::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id }),
            10 => Core::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id, keys: true }),
            _ => {
                let revision = number(&mut rng, self.revision);
                let physical = rng.one_in(2);
                Core::Compact(pb::CompactionRequest { revision, physical })
            }
        };
        Operation::Request(request)
    }

    fn extreme_range(&self, rng: &mut Rng) -> pb::RangeRequest {
        let mut range = self.read(rng.below(KEYS), *rng.pick(&[1, 10, SPAN_ALL]));
        for _ in 0..rng.between(1, 2) {
            let number = number(rng, self.revision);
            match rng.below(8) {
                0 => range.limit = number,
                1 | 2 => range.revision = number,
                3 => range.min_mod_revision = number,
                4 => range.max_mod_revision = number,
                5 => range.min_create_revision = number,
                6 => range.max_create_revision = number,
                _ => range.key = unusual_key(rng),
            }
        }
        range
    }

    /// Compares with an extreme number, then reads at one.
    fn extreme_txn(&self, rng: &mut Rng) -> pb::TxnRequest {
        let wanted = number(rng, self.revision);
        let (target, union) = *rng.pick(&TARGETS);
        let compare = pb::Compare {
            result: rng.below(4) as i32,
            target: target.into(),
            target_union: Some(union(wanted)),
            ..self.guard(Guard::Exists, rng.below(KEYS))
        };
        let put = op(request_op::Request::RequestPut(self.put(rng.below(KEYS), NO_LEASE, PREV_KV)));
        let read = op(request_op::Request::RequestRange(self.extreme_range(rng)));
        pb::TxnRequest {
            compare: vec![compare],
            success: vec![put.clone(), read],
            failure: vec![put],
        }
    }
}

/// An operator revokes leases that outlive the run, and must know their ids.
fn extreme_grant(rng: &mut Rng, id: i64, ttl_max: i64) -> pb::LeaseGrantRequest {
    let ttl = match rng.below(4) {
        0 => *rng.pick(&[TTL_MAX, TTL_MAX + 1, 3_600]),
        _ => number(rng, ttl_max),
    };
    let outlives = (ttl_max + 1..=TTL_MAX).contains(&ttl);
    pb::LeaseGrantRequest { ttl: if id == 0 && outlives { ttl_max } else { ttl }, id }
}
