//! Replays every schedule that once failed, under all oracles. The release tier replays each
//! twice and compares the traces; the gate does that with the optimized simulator.
//!
//! These schedules must also need every difference that twins excuse. Unlike seeds, they stay the
//! same when the generator changes.

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;

use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_io_sim::world::{Plan, Schedule};
use quorate_sim_tests::failure::check_schedule;
use quorate_sim_tests::scenario::{CoreMembers, Scenario};

/// The lines of `twin/meant.rs` that a run has not needed; `None` if it had no twin.
struct Unneeded(Option<Vec<&'static str>>);

impl Observer for Unneeded {
    fn observe(&mut self, _at: Time, _seen: &Observation) -> Result<(), Violation> {
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::TwinCompared { unneeded, .. } = seen {
            self.0 = Some(unneeded.to_vec());
        }
        Ok(())
    }
}

struct Regression;

impl Scenario for Regression {
    type Factory = <CoreMembers as Scenario>::Factory;
    type Oracles = (<CoreMembers as Scenario>::Oracles, Unneeded);

    fn factory() -> Self::Factory {
        CoreMembers::factory()
    }

    fn oracles(plan: &Plan) -> Self::Oracles {
        (CoreMembers::oracles(plan), Unneeded(None))
    }
}

fn replay(path: &Path) -> Unneeded {
    let text = std::fs::read_to_string(path).expect("a schedule can be read");
    let schedule = Schedule::read(&text).unwrap_or_else(|error| panic!("{error}"));
    let is_once = !quorate_test_harness::is_release_tier();
    let (report, failure) = check_schedule::<Regression>(&schedule, is_once, 0);
    assert_eq!(failure.map(|failure| failure.text), None);
    report.observer.1
}

/// The lines that no run has needed.
fn needed_by_none(runs: impl IntoIterator<Item = Unneeded>) -> Vec<&'static str> {
    let mut runs = runs.into_iter().filter_map(|run| run.0);
    let mut lines = runs.next().expect("some run has a twin");
    runs.for_each(|unneeded| lines.retain(|line| unneeded.contains(line)));
    lines
}

fn schedules(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the folder of regressions can be read");
    let paths = entries.map(|entry| entry.expect("the entries of the folder can be read").path());
    let (folders, files): (Vec<_>, Vec<_>) = paths.partition(|path| path.is_dir());
    let mut found: Vec<_> = folders.iter().flat_map(|folder| schedules(folder)).collect();
    let is_schedule = |path: &PathBuf| path.extension().is_some_and(|it| it == "schedule");
    found.extend(files.into_iter().filter(is_schedule));
    found.sort();
    found
}

#[test]
fn saved_schedules_pass() {
    let found = schedules(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions")));
    assert!(!found.is_empty(), "there are regressions");
    let next = AtomicUsize::new(0);
    let (sender, runs) = mpsc::channel();
    let work = || {
        while let Some(path) = found.get(next.fetch_add(1, Ordering::Relaxed)) {
            let Ok(run) = catch_unwind(|| replay(path)) else { panic!("{} fails", path.display()) };
            sender.send(run).unwrap();
        }
    };
    let processors = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..processors).for_each(|_| _ = scope.spawn(work)));
    let unneeded = needed_by_none(runs.try_iter());
    assert!(
        unneeded.is_empty(),
        "no saved schedule needs these lines of world/checks/twin/meant.rs: {unneeded:?}. \
         Remove them. If a seed fails then, save it with `quorate-sim shrink` and restore its line"
    );
}

#[test]
fn a_line_that_no_run_needs_is_reported() {
    let runs = [Some(vec!["a", "b"]), None, Some(vec!["b", "c"])];
    assert_eq!(needed_by_none(runs.map(Unneeded)), ["b"]);
}
