//! Members that become wrong with one entry, which a check notices only later.

use std::cell::Cell;
use std::fmt::Debug;
use std::sync::Arc;

use quorate_core::error::StorageFault;
use quorate_core::member::{Config, Replica, State, StateOutput};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead, Table, Write};
use quorate_core::time::Time;
use quorate_proto::raftpb::ConfState;

use super::*;
use crate::world::{Plan, Shape};

const WRONG_ENTRY: u64 = 12;

/// Members with a mistake for the check of this name.
struct Faulty {
    check: &'static str,
    steps: Cell<u64>,
}

impl Factory for Faulty {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<State, StorageFault> {
        State::open(config, snapshot, now)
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

    fn check_state(&self, state: &State) {
        let is_wrong = state.snapshot_metadata().index.get() >= WRONG_ENTRY;
        self.steps.set(self.steps.get() + u64::from(is_wrong));
        let is_noticed = self.check == "panic" && is_wrong && self.steps.get() > 50;
        assert!(!is_noticed, "an invariant is broken");
    }

    fn poll_state(&self, state: &mut State) -> Option<StateOutput> {
        let mut output = state.poll_output()?;
        if let StateOutput::Store(batch) = &mut output
            && batch.index.get() >= WRONG_ENTRY
        {
            // Only a start reads `meta`, while the other tables are compared between members.
            let table = if self.check == "settled" { Table::Cluster } else { Table::Meta };
            let value = Some(self.steps.get().to_string().into());
            batch.writes.push(Write { table, key: "stray".into(), value });
        }
        Some(output)
    }

    fn memory<'a>(&self, replica: &'a Replica, state: &'a State) -> Option<[&'a dyn Debug; 2]> {
        (self.check == "twin").then_some([replica, state])
    }
}

fn schedule() -> Schedule {
    let shape = Shape { seconds: 4, rate: 5, keys: 4, keepers: 0, lease_ttl: 2, ..Shape::R3 };
    Schedule::new(Plan::calm(1, shape), Vec::new())
}

#[test]
fn onset_is_the_entry_that_made_the_state_wrong() {
    for (check, objection) in
        [("panic", "an invariant"), ("twin", "its twin"), ("settled", "different rows")]
    {
        let factory = || Faulty { check, steps: Cell::new(0) };
        let report = schedule().run(factory(), (), Wanted::default());
        let first_error = find_first_error(&schedule(), &factory, report.ended_at, None).unwrap();
        assert_eq!(first_error.entries, WRONG_ENTRY..=WRONG_ENTRY, "{check}: {first_error:?}");
        assert!(first_error.what.contains(objection), "{check}: {first_error:?}");
        assert!(*first_error.times.end() < report.ended_at, "{check}: {first_error:?}");
    }
}

#[test]
fn no_onset_is_named_if_another_objection_has_hidden_it() {
    let text = schedule().write() + "fault 500000000 cut 4 3 1 3400000000\n";
    let schedule = Schedule::read(&text).unwrap();
    let factory = || Faulty { check: "settled", steps: Cell::new(0) };
    let report = schedule.clone().run(factory(), (), Wanted::default());
    assert!(report.violation.is_some());
    let first_error = find_first_error(&schedule, &factory, report.ended_at, None);
    assert!(first_error.is_none(), "{first_error:?}");
}

#[test]
fn sound_run_has_no_onset() {
    let first_error =
        find_first_error(&schedule(), &crate::world::factory::Core::default, u64::MAX, None);
    assert!(first_error.is_none(), "{first_error:?}");
}
