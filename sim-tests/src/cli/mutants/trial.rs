//! `quorate-sim trial`, in a build with mutants: runs one seed, and hashes what the mutants may
//! change. Log messages and the messages between a member's own state machines are left out.

use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::sync::Arc;

use clap::Args;
use quorate_core::Machine;
use quorate_core::canonical::Canonical;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, Replica, State, StateOutput};
use quorate_core::mutants::{MUTANTS_MAX, is_hit, is_reached, turn_on};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::Time;
use quorate_io_sim::world::Plan;
use quorate_io_sim::world::bucket::BucketObservation;
use quorate_io_sim::world::factory::{Core, Factory};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_proto::raftpb::ConfState;
use quorate_sim_tests::failure::{Failure, Found, check_schedule};
use quorate_sim_tests::oracle::Oracles;
use quorate_sim_tests::scenario::{CoreMembers, Scenario};

use super::score::Trial;
use crate::cli::chosen::Sizes;
use crate::cli::say;
use crate::cli::watchdog::watch;

/// Counts the bytes in use, and ends a mutant that fills the memory.
#[global_allocator]
static ALLOCATOR: cap::Cap<mimalloc::MiMalloc> = cap::Cap::new(mimalloc::MiMalloc, usize::MAX);
const BYTES_MAX: usize = 6 << 30;
/// The facts of every so many views are hashed.
const VIEWS_FOR_FACTS: u64 = 16;

thread_local! {
    static SEEN: RefCell<Seen> = RefCell::default();
}

#[derive(Debug, Args)]
pub(crate) struct TrialArgs {
    /// Seed to run.
    seed: u64,
    /// Numbers of the mutants to turn on.
    #[arg(value_parser = clap::value_parser!(u16).range(..MUTANTS_MAX as i64))]
    mutants: Vec<u16>,
}

/// Runs the seed, and prints the [`Trial`] as JSON.
pub(crate) fn run(args: &TrialArgs) -> io::Result<Found> {
    ALLOCATOR.set_limit(BYTES_MAX).map_err(|()| io::Error::other("too much memory is in use"))?;
    args.mutants.iter().for_each(|mutant| turn_on(usize::from(*mutant)));
    let work = || {
        SEEN.with_borrow_mut(|seen| seen.bytes_before = ALLOCATOR.allocated());
        let schedule = Sizes::default().draw::<Hashed>(args.seed);
        say_result(check_schedule::<Hashed>(&schedule, true, 0).1)
    };
    watch(format!("seed {}", args.seed), work, |failure, _| _ = say_result(Some(failure)))
}

fn say_result(failure: Option<Failure>) -> io::Result<Found> {
    let trial = Trial {
        failure: failure.as_ref().map(|it| (it.oracle.to_owned(), it.text.clone())),
        seen: SEEN.with_borrow(|seen| seen.hasher.finish()),
        reached: (0..MUTANTS_MAX).filter(|mutant| is_reached(*mutant)).collect(),
        hit: (0..MUTANTS_MAX).filter(|mutant| is_hit(*mutant)).collect(),
    };
    say(&serde_json::to_string(&trial)?);
    Ok(failure.map_or(Found::Nothing, |it| it.found))
}

#[derive(Default)]
struct Seen {
    hasher: DefaultHasher,
    views: u64,
    /// The memory in use before the run, which depends on the arguments.
    bytes_before: usize,
}

impl fmt::Write for Seen {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.hasher.write(text.as_bytes());
        Ok(())
    }
}

fn hash(what: &dyn fmt::Debug) {
    SEEN.with_borrow_mut(|seen| write!(seen, "{what:?}")).expect("a hasher takes any text");
}

/// The core under all oracles. It is also their factory, and their first observer.
struct Hashed;

impl Scenario for Hashed {
    type Factory = Self;
    type Oracles = (Self, Oracles);

    fn factory() -> Self {
        Self
    }

    fn oracles(plan: &Plan) -> Self::Oracles {
        (Self, CoreMembers::oracles(plan))
    }
}

impl Observer for Hashed {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        use Observation::{Cut, Finished, Hashed, Locked, Persisted, Returned, Sent, Stopped};
        match seen {
            Returned { .. } | Locked { .. } | Hashed { .. } | Cut { .. } => hash(&(at, seen)),
            Sent(it) => SEEN.with_borrow_mut(|Seen { hasher, .. }| {
                let numbers = [at.0, it.to.0, it.kind as u64, it.term.0, it.index.0, it.commit.0];
                numbers.into_iter().for_each(|number| hasher.write_u64(number));
            }),
            Persisted { .. } => SEEN.with_borrow_mut(|seen| seen.hasher.write_u64(at.0)),
            // If all else is the same, only a member can hold another amount of memory.
            Stopped { .. } | Finished { .. } => SEEN.with_borrow_mut(|seen| {
                seen.hasher.write_usize(ALLOCATOR.allocated().wrapping_sub(seen.bytes_before));
            }),
            _ => {}
        }
        Ok(())
    }

    fn observe_bucket(&mut self, _: Time, seen: &BucketObservation) -> Result<(), Violation> {
        use BucketObservation::{Final, Forked, Recovered};
        if let Final { objects, .. } | Recovered { objects, .. } | Forked { objects, .. } = seen {
            hash(objects);
        }
        Ok(())
    }
}

impl Factory for Hashed {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<State, StorageFault> {
        Core::default().open_state(config, snapshot, now)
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

    fn check_replica(&self, replica: &Replica) {
        replica.check_invariants();
    }

    fn check_state(&self, state: &State) {
        state.check_invariants();
    }

    fn memory<'a>(
        &self,
        replica: &'a Replica,
        state: &'a State,
    ) -> Option<[&'a dyn fmt::Debug; 2]> {
        Core::default().memory(replica, state)
    }

    fn poll_state(&self, state: &mut State) -> Option<StateOutput> {
        let output = state.poll_output()?;
        match &output {
            StateOutput::Note(_) | StateOutput::ToReplica(_) => {}
            StateOutput::Publish(view) => {
                let views = SEEN.with_borrow_mut(|seen| {
                    seen.views += 1;
                    seen.views
                });
                if views.is_multiple_of(VIEWS_FOR_FACTS) {
                    hash(view.facts());
                }
            }
            _ => {
                let mut form = Vec::new();
                output.encode(&mut form);
                SEEN.with_borrow_mut(|seen| seen.hasher.write(&form));
            }
        }
        Some(output)
    }
}
