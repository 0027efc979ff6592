//! Leases with IDs chosen by the client or the server, and with long and short TTLs.

use quorate_proto::etcdserverpb as pb;

use super::super::call::{Call, Method};
use super::super::side::PICKED;
use super::{Script, Step};

/// IDs that scripts choose.
const IDS: [i64; 9] = [1, 2, 3, 4, 5, 777, -1, i64::MAX, i64::MIN];

/// ID of leases that expire.
const RUNNING_OUT: i64 = 424_242;

impl Script {
    /// An ID that may be attached to keys: never one chosen by the server, because it would change
    /// the hash of the keys.
    pub(super) fn lease_id(&mut self) -> i64 {
        *self.rng.pick(&IDS)
    }

    /// Any ID, including 0 and IDs chosen by the server.
    fn any_lease_id(&mut self) -> i64 {
        match self.rng.below(8) {
            0 => 0,
            1 | 2 if self.picked > 0 => PICKED + self.rng.between(0, self.picked - 1),
            3 => 999_999,
            _ => self.lease_id(),
        }
    }

    pub(super) fn lease_step(&mut self) -> Step {
        match self.rng.below(20) {
            0..=5 => self.grant_step(),
            6 | 7 => {
                let id = self.any_lease_id();
                Step::Call(Call::new(Method::Revoke, &pb::LeaseRevokeRequest { id }))
            }
            8..=12 => {
                let id = self.any_lease_id();
                let keys = self.rng.one_in(2);
                let request = pb::LeaseTimeToLiveRequest { id, keys };
                Step::Call(Call::new(Method::TimeToLive, &request))
            }
            13..=15 => Step::Call(Call::new(Method::Leases, &pb::LeaseLeasesRequest {})),
            _ => {
                let size = self.rng.below(4);
                Step::KeepAlive((0..size).map(|_| self.any_lease_id()).collect())
            }
        }
    }

    fn grant_step(&mut self) -> Step {
        let long = [6_000, 7_000, 36_000, 1_000_000, 9_000_000_000, 9_000_000_001, i64::MAX];
        let short = [0, 1, -1, i64::MIN, 3];
        let id = self.lease_id();
        match self.rng.below(10) {
            0 if self.rng.one_in(12) => {
                Step::LostLease(pb::LeaseGrantRequest { ttl: 6, id: RUNNING_OUT })
            }
            0 => Step::ShortLease(pb::LeaseGrantRequest { ttl: *self.rng.pick(&short), id }),
            1 | 2 => {
                self.picked += 1;
                Step::PickedLease(pb::LeaseGrantRequest { ttl: 9_000, id: 0 })
            }
            _ => {
                let request = pb::LeaseGrantRequest { ttl: *self.rng.pick(&long), id };
                Step::Call(Call::new(Method::Grant, &request))
            }
        }
    }
}
