use std::fmt::Debug;
use std::sync::Arc;

use quorate_core::config::AutoCompaction;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, Replica, State};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_proto::raftpb::ConfState;

use crate::world::factory::Factory;
use crate::world::{Plan, Schedule, Shape, Wanted};

/// Members that run with other settings than they were given.
struct Misconfigured(fn(&mut Config));

impl Factory for Misconfigured {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<State, StorageFault> {
        let mut config = config.clone();
        self.0(&mut config);
        State::open(&config, snapshot, now)
    }

    fn snapshot_metadata(&self, state: &State) -> SnapshotMetadata {
        state.snapshot_metadata()
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Replica, StorageFault> {
        Replica::open(config, stored, log, now)
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }

    fn memory<'a>(&self, replica: &'a Replica, state: &'a State) -> Option<[&'a dyn Debug; 2]> {
        Some([replica, state])
    }
}

/// Runs one member that gets twenty puts. Returns the objection, or the number of comparisons.
fn run(mistake: fn(&mut Config)) -> Result<u64, String> {
    let load = Shape { nodes: 1, seconds: 3, keys: 20, keepers: 0, ..Shape::R3 };
    let shape = Shape { snapshot_count: 5, catchup_entries: 2, auto_compact_ms: 1_000, ..load };
    let plan = Plan { client_calls: Vec::new(), ..Plan::calm(1, shape) };
    let report = Schedule::new(plan, Vec::new()).run(Misconfigured(mistake), (), Wanted::default());
    report.violation.map_or_else(|| Ok(report.fired["rest-compared"]), |found| Err(found.what))
}

#[test]
fn sound_cluster_equals_its_copy() {
    assert_eq!(run(|_| {}), Ok(1));
}

#[test]
fn history_that_only_the_operator_would_compact_is_found() {
    let what = run(|config| config.auto_compaction = AutoCompaction::Off).unwrap_err();
    assert_eq!(what, "nobody calls, but member 1 keeps 21 old revisions instead of 0");
}

#[test]
fn log_that_is_never_cut_is_found() {
    let what = run(|config| config.snapshot_count = 1_000).unwrap_err();
    assert!(what.ends_with("entries in its log, and may keep 7"), "{what}");
}

#[test]
fn work_that_waits_for_a_restart_is_found() {
    let hides_urls_at_first = |config: &mut Config| {
        if config.boot < 3_000 {
            config.client_urls = vec!["http://outdated:2379".into()];
        }
    };
    let expected = "a cluster at rest and its fresh copy differ in the new entries of the log: \
                    nothing, but cluster_member_attr_set after a restart";
    assert_eq!(run(hides_urls_at_first).unwrap_err(), expected);
}
