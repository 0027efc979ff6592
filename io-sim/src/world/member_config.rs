//! The configuration of members, as the plan defines it.

use quorate_core::Config;
use quorate_core::config::{AutoCompaction, Peer};
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::tight_limits::TightLimits;
use quorate_core::time::Duration;

use super::clock::Clock;
use super::disk::Pace;
use super::driver::SECOND;
use super::node::{Build, Node};
use super::plan::Plan;
use super::rng::{Purpose, Rng};

/// Member number `number` with its disk and clock, never started.
pub(super) fn new_node<B: Build>(plan: &Plan, number: usize) -> Node<B> {
    let mut rng = Rng::new(plan.seed, Purpose::Clock, number as u64);
    let most = plan.fault_profile.drift_ppm;
    let drift = rng.below(2 * most + 1) as i64 - most as i64;
    let clock = Clock::new(rng.below(3_600 * SECOND), drift as i32);
    let pace = Pace::new(plan.seed, number as u64);
    let rng = Rng::new(plan.seed, Purpose::Step, number as u64);
    Node::new(new_config(plan, number), clock, pace, rng)
}

/// The configuration of member number `number`.
pub fn new_config(plan: &Plan, number: usize) -> Config {
    let (shape, fault_profile) = (&plan.shape, &plan.fault_profile);
    let snapshot_count = match fault_profile.snapshot_count {
        0 => shape.snapshot_count,
        count => count,
    };
    let catchup_entries =
        fault_profile.catchup_entries.checked_sub(1).unwrap_or(shape.catchup_entries);
    let peer = |n: u64| Peer {
        id: MemberId(n + 1),
        name: format!("m{}", n + 1),
        peer_urls: vec![format!("http://m{}:2380", n + 1)],
    };
    let own = peer(number as u64);
    let defaults = Config::default();
    let is_spare = number as u64 >= shape.nodes;
    Config {
        member: if is_spare { MemberId(0) } else { own.id },
        cluster: ClusterId(0xc1),
        client_urls: vec![format!("http://{}:2379", own.name)],
        name: own.name,
        bootstrap: (0..shape.nodes).map(peer).collect(),
        seed: plan.seed,
        heartbeat_interval: Duration::from_millis(shape.heartbeat_ms),
        election_timeout: Duration::from_millis(shape.election_ms),
        snapshot_count,
        snapshot_catchup_entries: catchup_entries,
        lease_checkpoint_interval: Duration::from_millis(fault_profile.checkpoint_ms.max(1)),
        watch_progress_interval: Duration::from_millis(fault_profile.progress_ms),
        token_ttl: match shape.token_ms {
            0 => defaults.token_ttl,
            ms => Duration::from_millis(ms),
        },
        auto_compaction: match shape.auto_compact_ms {
            0 => AutoCompaction::Off,
            ms => AutoCompaction::Periodic(Duration::from_millis(ms)),
        },
        quota_backend_bytes: match shape.quota_bytes {
            0 => defaults.quota_backend_bytes,
            bytes => bytes,
        },
        // Until `Start` or other members say that it has never served.
        has_served: true,
        tight_limits: TightLimits(fault_profile.pinch),
        ..defaults
    }
}
