//! The released interface gives what the current one gives.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use prost::Message as _;

use super::recording::{Action, Event};
use super::{AsReplica, AsState, Config, Replica, State, StateInput};
use crate::backup::Change;
use crate::canonical::Canonical;
use crate::error::StorageFault;
use crate::ids::{MemberId, Token};
use crate::in_memory::{Cluster, Disk, Shell};
use crate::machine::Machine;
use crate::member::{self, Note};
use crate::recording::events;
use crate::storage::{Rows, StateRead};
use crate::time::{Duration, Time};

type Released = Shell<AsReplica<Replica>, AsState<State>>;

fn open(config: &member::Config, disk: Disk, now: Time) -> Result<Released, StorageFault> {
    let config = Config::from(config);
    let state = State::open(&config, disk.store.clone(), now)?;
    let replica = Replica::open(&config, state.snapshot_metadata(), disk.log.clone(), now)?;
    Ok(Shell::new(config.member, AsReplica::new(replica), AsState::new(state), disk, now))
}

/// Lets a crashed leader fall behind the log. Returns the notes and rows of all members.
fn crash_leader<R, S>(mut cluster: Cluster<R, S>) -> Vec<(Vec<Note>, Arc<Rows>)>
where
    R: Machine<Input = member::ReplicaInput, Output = member::ReplicaOutput>,
    S: Machine<Input = member::StateInput, Output = member::StateOutput>,
{
    cluster.put(MemberId(1), "count", "0").unwrap();
    let leader = cluster.leader().unwrap();
    cluster.crash(leader);
    for count in 1..=9 {
        cluster.put(MemberId(leader.get() % 3 + 1), "count", &count.to_string()).unwrap();
    }
    cluster.restart(leader).unwrap();
    assert_eq!(cluster.get(leader, "count"), Ok(Some("9".into())));
    let notes = &cluster.member(leader).outbox.notes;
    assert!(notes.iter().any(|note| matches!(note, Note::SnapshotApplied { .. })));
    cluster.members().map(|it| (it.outbox.notes.clone(), it.disk.store.clone())).collect()
}

#[test]
fn released_machines_elect_write_and_catch_up_like_current_ones() {
    let short_log = |config: &mut member::Config| {
        config.snapshot_count = 4;
        config.snapshot_catchup_entries = 2;
    };
    let released = crash_leader(Cluster::with_machines(3, short_log, open));
    for (released, current) in released.iter().zip(crash_leader(Cluster::new(3, short_log))) {
        assert_eq!((&released.0, &released.1.0), (&current.0, &current.1.0));
    }
}

#[test]
fn released_state_shows_the_changes_and_facts_of_the_current_one() {
    let id = MemberId(1);
    let mut cluster = Cluster::new(1, |config| config.has_backup = true);
    cluster.put(id, "k", "v").unwrap();
    cluster.advance(Duration::from_secs(1));
    let config = Config::from(&*cluster.config(id));
    let current = cluster.member(id);

    let mut state = State::open(&config, Arc::new(Rows::default()), Time(0)).unwrap();
    let entries = current.disk.log.entries.clone();
    let mut shown = Vec::new();
    state.handle_showing(Time(0), StateInput::Committed { entries }, 7, &mut shown);
    let changes = current.outbox.backup.iter().flat_map(|(changes, _)| changes.clone());
    assert_eq!(shown, Vec::from_iter(changes.map(|change| Change { time_ms: 7, ..change })));
    assert_eq!(shown.last().map(|change| change.revision), Some(2));

    let view = current.view();
    let facts = current.view().facts();
    assert_eq!((view.facts.role, view.facts.applied), (facts.role, facts.applied));
    assert_eq!((&view.facts.members, view.history()), (&facts.members, facts.history));
    assert_eq!(view.facts.apply_rules.number(), facts.apply_rules.number());
    assert_eq!(view.kv.get(b"k").unwrap().unwrap().value, "v");
}

#[test]
fn released_actions_are_stored_like_current_ones() {
    let snapshot: Arc<dyn StateRead> = Arc::new(Rows::default());
    let form = |input: &StateInput| {
        let mut bytes = Vec::new();
        input.encode(&mut bytes);
        bytes
    };
    let committed = StateInput::Committed { entries: [Default::default()].into() };
    for input in [committed, StateInput::TakeSnapshot, StateInput::Read { token: Token(7) }] {
        let action = Action::of(&input).unwrap();
        let current = events::Event { after: 1, action: events::Action::of(&input.clone().into()) };
        let stored = Event { after: 1, action: Some(action.clone()) }.encode_to_vec();
        assert_eq!(stored, current.encode_to_vec());
        assert_eq!(form(&action.input(&snapshot).unwrap().unwrap()), form(&input));
    }
}
