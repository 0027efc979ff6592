//! The server's defaults are those from which the simulators start.

use quorate_core::member::Config;
use quorate_core::memory_budget::MemoryBudget;

use crate::cli::settings::Settings;
use crate::cli::{Called, Outcome, parse};

#[test]
fn default_flags_give_the_shipped_configuration() {
    let words = vec!["--name=a".to_owned()];
    let Ok(Outcome::Run { flags, .. }) = parse(&words, []) else { panic!("invalid flags") };
    let settings = Settings::of(&flags, Called::Etcd).map_err(|error| error.text).unwrap();
    let shipped = Config::shipped();
    assert_eq!(settings.consensus.has_fast_failover, shipped.has_fast_failover);
    assert_eq!(settings.consensus.sends_clients_away, shipped.sends_clients_away);
    assert_eq!(Some(settings.consensus.leader_priority), shipped.leader_priority);
    assert_eq!(settings.consensus.append_delay, shipped.append_delay);
    assert_eq!(settings.heartbeat_interval, shipped.heartbeat_interval);
    assert_eq!(settings.election_timeout, shipped.election_timeout);
    assert_eq!(settings.snapshot_count, shipped.snapshot_count);
    assert_eq!(settings.snapshot_catchup_entries, shipped.snapshot_catchup_entries);
    assert_eq!(settings.request_bytes_max, shipped.request_bytes_max);
    assert_eq!(settings.txn_ops_max, shipped.txn_ops_max);
    assert_eq!(settings.quota_backend_bytes, shipped.quota_backend_bytes);
    assert_eq!(settings.auto_compaction, shipped.auto_compaction);
    assert_eq!(settings.watch_progress_interval, shipped.watch_progress_interval);
    assert_eq!(settings.learners_max, shipped.learners_max);
    assert_eq!(settings.token_ttl, shipped.token_ttl);
    assert_eq!(settings.is_reconfig_strict, shipped.is_reconfig_strict);
    assert_eq!(settings.learner_serves_watches, shipped.learner_serves_watches);
    assert_eq!(MemoryBudget::new(None, 0).log, shipped.log_bytes_max);
}
