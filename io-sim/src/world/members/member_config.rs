//! The configuration of members, as the schedule defines it.

use quorate_core::backup;
use quorate_core::config::{AutoCompaction, Peer};
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::member::Config;
use quorate_core::tight_limits::TightLimits;
use quorate_core::time::Duration;

use super::clock::Clock;
use super::node::Node;
#[allow(deprecated)]
pub use crate::released::new_config;
use crate::world::disk::Disk;
use crate::world::driver::SECOND;
use crate::world::factory::Factory;
use crate::world::plan::{Plan, Setup};
use crate::world::rng::{Purpose, Rng};

/// With [`Setup::WideIds`], each ID is higher by this number. So it has all 64 bits, and still ends
/// with its machine's number.
pub(crate) const WIDE_IDS: u64 = 0xc0de_0000_0000_0000;

/// The ID before that of the first member.
pub(crate) fn id_base(setup: &[Setup]) -> u64 {
    if setup.contains(&Setup::WideIds {}) { WIDE_IDS } else { 0 }
}

/// The members with which a cluster of etcd's flags begins.
pub(crate) fn first_members(plan: &Plan, setup: &[Setup]) -> Vec<Peer> {
    let peer = |number: u64| Peer {
        id: MemberId(id_base(setup) + number),
        name: format!("m{number}"),
        peer_urls: vec![format!("http://m{number}:2380")],
    };
    (1..=plan.shape.nodes).map(peer).collect()
}

/// Member number `number` with its disk and clock, never started.
pub(crate) fn new_node<F: Factory>(plan: &Plan, setup: &[Setup], number: usize) -> Node<F> {
    let clock = draw_clock(plan.seed, number, plan.fault_profile.drift_ppm);
    let rng = Rng::new(plan.seed, Purpose::Step, number as u64);
    let mut config = base_config(plan, setup, number);
    setup.iter().for_each(|setup| apply_setting(*setup, number, &mut config));
    Node::new(config, clock, Disk::new(plan.seed, number), rng)
}

/// Applies a part of the setup, if it is a setting that this machine has at each start.
fn apply_setting(setup: Setup, number: usize, config: &mut Config) {
    match setup {
        Setup::KeptRevisions { revisions } => {
            config.auto_compaction =
                AutoCompaction::Revisions(revisions.try_into().unwrap_or(i64::MAX));
        }
        Setup::NoteInterval { ms } => {
            config.note_interval = Duration::from_millis(ms);
            config.notes_deletions = true;
        }
        Setup::LogBytes { bytes } => config.log_bytes_max = bytes,
        Setup::SharedLogBytes { bytes } => config.shared_log_bytes_max = bytes,
        Setup::StoreLagBytes { bytes } => config.store_lag_bytes_max = bytes,
        Setup::RequestBytes { bytes } => config.request_bytes_max = bytes,
        Setup::AnswerBytes { bytes } => config.answer_bytes_max = bytes as usize,
        Setup::TxnOps { ops } => config.txn_ops_max = config.txn_ops_max.min(ops as usize),
        Setup::Learners { count } => config.learners_max = count as usize,
        Setup::UncheckedReconfig {} => config.is_reconfig_strict = false,
        Setup::LearnersServeWatches {} => config.learner_serves_watches = true,
        Setup::Backup { .. } => config.has_backup = true,
        Setup::FastFailover { .. } => config.has_fast_failover = true,
        Setup::SlowFailover {} => config.has_fast_failover = false,
        Setup::KeepClients {} => config.sends_clients_away = false,
        Setup::RestartLeases {} => config.keeps_lease_time = false,
        Setup::Join { .. } => {
            config.cluster = ClusterId(0);
            config.member = MemberId(0);
            config.bootstrap.clear();
        }
        Setup::AppendDelay { ms } => config.append_delay = Duration::from_millis(ms),
        Setup::LeaderPriority { node, priority } => {
            let own = (node == number as u64).then(|| priority.try_into().unwrap_or(i32::MAX));
            config.leader_priority = own.or(config.leader_priority).or(Some(0));
        }
        _ => {}
    }
}

/// The settings of the backup, if there is one. Each start of a member draws their seed.
pub fn backup_settings(setup: &[Setup]) -> Option<backup::Settings> {
    let key = setup.iter().find_map(|it| match *it {
        Setup::BackupKey { key } => Some(key as u32),
        _ => None,
    });
    setup.iter().rev().find_map(|it| {
        let Setup::Backup { retention, segment_bytes } = *it else { return None };
        let retention = Duration::from_secs(retention);
        Some(backup::Settings { key: key.unwrap_or(0), retention, segment_bytes, seed: 0 })
    })
}

/// The clock of machine number `number`, which drifts by at most `drift_ppm`.
pub(crate) fn draw_clock(seed: u64, number: usize, drift_ppm: u64) -> Clock {
    let mut rng = Rng::new(seed, Purpose::Clock, number as u64);
    let drift = rng.below(2 * drift_ppm + 1) as i64 - drift_ppm as i64;
    Clock::new(rng.below(3_600 * SECOND), drift as i32)
}

/// The configuration of member number `number`, without the settings of a setup.
pub fn config_of(plan: &Plan, number: usize) -> Config {
    base_config(plan, &[], number)
}

/// The configuration that the settings of a setup vary.
fn base_config(plan: &Plan, setup: &[Setup], number: usize) -> Config {
    let shape = &plan.shape;
    let fault_profile = &plan.fault_profile;
    let snapshot_count = match fault_profile.snapshot_count {
        0 => shape.snapshot_count,
        count => count,
    };
    let catchup_entries =
        fault_profile.catchup_entries.checked_sub(1).unwrap_or(shape.catchup_entries);
    let is_shipped = setup.contains(&Setup::Shipped {});
    let mut config = if is_shipped { Config::shipped() } else { Config::default() };
    config.bootstrap = first_members(plan, setup);
    config.member = config.bootstrap.get(number).map_or(MemberId(0), |own| own.id);
    config.cluster = ClusterId(id_base(setup) + 0xc1);
    config.name = format!("m{}", number + 1);
    config.client_urls = vec![format!("http://{}:2379", config.name)];
    config.seed = plan.seed;
    config.heartbeat_interval = Duration::from_millis(shape.heartbeat_ms);
    config.election_timeout = Duration::from_millis(shape.election_ms);
    config.snapshot_count = snapshot_count;
    config.snapshot_catchup_entries = catchup_entries;
    config.lease_checkpoint_interval = Duration::from_millis(fault_profile.checkpoint_ms);
    config.watch_progress_interval = Duration::from_millis(fault_profile.progress_ms);
    if shape.token_ms > 0 {
        config.token_ttl = Duration::from_millis(shape.token_ms);
    }
    if shape.auto_compact_ms > 0 {
        config.auto_compaction =
            AutoCompaction::Periodic(Duration::from_millis(shape.auto_compact_ms));
    }
    if shape.quota_bytes > 0 {
        config.quota_backend_bytes = shape.quota_bytes;
    }
    // Until `Start` or other members say that it has never served.
    config.has_served = true;
    config.tight_limits = TightLimits(fault_profile.pinch);
    config
}
