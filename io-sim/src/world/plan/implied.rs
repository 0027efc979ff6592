//! The setup that a seed implies.
//!
//! A plan has a run's faults and calls. The setup has further settings, such as the members'
//! releases and the backup. A schedule is both together.
//!
//! A schedule of format 1 has no `setup` lines, and neither has a bare [`Plan`]. Their setup is
//! what these functions return. So every number here, and the order of the draws, is part of that
//! file format and must not change.

use super::numbers::Release;
use super::{Plan, Setup};
use crate::world::driver::SECOND;
use crate::world::rng::{Purpose, Rng, per_mille};

const HOUR_MS: i64 = 3_600_000;

/// The whole setup of a plan.
pub(super) fn setup(plan: &Plan) -> Vec<Setup> {
    let mut setup = releases(plan);
    setup.extend(locks(plan));
    setup.extend(backup(plan).0);
    setup
}

/// The programs that members run. A cluster from etcd cannot begin with an older release.
pub(super) fn releases(plan: &Plan) -> Vec<Setup> {
    // Numbers of the random number streams. Those of `Purpose::Release` from 1 on belong to the
    // members.
    const IS_FROM_ETCD: u64 = 0;
    const ETCD_LEAVES: u64 = 1;
    const HAS_OLDER: u64 = 0;
    const IS_FIRST_RELEASE: u64 = u64::MAX - 1;
    const HAS_OLDER_REPORTS: u64 = u64::MAX;
    let hits = |stream, n| Rng::new(plan.seed, Purpose::Release, stream).hits(per_mille(n));
    let mut setup = Vec::new();
    if Rng::new(plan.seed, Purpose::Etcd, IS_FROM_ETCD).hits(per_mille(120)) {
        let until = Rng::new(plan.seed, Purpose::Etcd, ETCD_LEAVES).between(SECOND, 40 * SECOND);
        setup.push(Setup::FromEtcd { until });
    } else if hits(HAS_OLDER, 250) {
        let release = if hits(IS_FIRST_RELEASE, 500) { Release::First } else { Release::EtcdRules };
        let older = (0..plan.shape.nodes).filter(|node| hits(node + 1, 600));
        setup.extend(older.map(|node| Setup::OlderRelease { node, release: release as u64 }));
    }
    if hits(HAS_OLDER_REPORTS, 120) {
        setup.push(Setup::OlderReports { chance: per_mille(300).into() });
    }
    setup
}

pub(super) fn locks(plan: &Plan) -> Option<Setup> {
    Rng::new(plan.seed, Purpose::Lock, 0).hits(per_mille(250)).then_some(Setup::Locks {})
}

/// The setup of a backup with its faults, and the random number generator that the bucket continues
/// to use.
pub(crate) fn backup(plan: &Plan) -> (Vec<Setup>, Rng) {
    /// The bucket counts as one more disk.
    const BUCKET: u64 = 1 << 32;
    let mut rng = Rng::new(plan.seed, Purpose::Disk, BUCKET);
    let retention = *rng.pick(&[4, 12, 7_200]);
    let segment_bytes = *rng.pick(&[1 << 10, 8 << 10, 256 << 10]);
    let mut setup = vec![Setup::Backup { retention, segment_bytes }];
    for node in 0..plan.machines() as u64 {
        let error = match rng.one_in(20) {
            true => *rng.pick(&[-HOUR_MS, HOUR_MS]),
            false => rng.below(6_000).cast_signed() - 3_000,
        };
        let error_ms = error.unsigned_abs();
        let behind = u64::from(error < 0);
        setup.push(Setup::TimeOfDay { node, error_ms, behind });
    }
    for _ in 0..rng.below(3) {
        let from = rng.below(plan.healing());
        setup.push(Setup::BucketOutage { from, rest: rng.below(20 * SECOND) });
    }
    let [fail, lose, slow] = [(); 3].map(|()| per_mille(*rng.pick(&[0, 0, 10, 200])).into());
    setup.extend((fail + lose + slow > 0).then_some(Setup::BucketFaults { fail, lose, slow }));
    (setup, rng)
}
