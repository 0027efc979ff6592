//! Reports a step of a run that never ends, or that fills the memory.
//!
//! The run has a thread of its own, which the calling thread watches. Only the processor time and
//! the memory of that thread count, so a loaded machine raises no alarm. Both come from `/proc`;
//! without it, nothing is reported.
//!
//! A thread cannot be stopped, so the process ends after the report. The thread has the name of its
//! seed, which the message about a stack overflow then shows.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Barrier, Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use quorate_io_sim::world::steps::{Step, Steps};
use quorate_sim_tests::failure::{Failure, Found};

use super::parallel::lock;
use super::say;

/// The oracle's name in a [`Failure`]. Such a run must not be repeated to describe it.
pub(super) const ORACLE: &str = "watchdog";
/// An ordinary step takes microseconds, and a whole run about a second and 100 MB.
const LIMITS: Limits = Limits { step_time: Duration::from_secs(10), bytes: 3 << 30 };
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The stack of a main thread.
const STACK_BYTES: usize = 8 << 20;
/// The smallest page of any processor.
const PAGE_BYTES: u64 = 4 << 10;

#[derive(Clone, Copy)]
struct Limits {
    /// Processor time of one step.
    step_time: Duration,
    bytes: u64,
}

/// Does `work` on a thread with this name. If a run in it gets stuck, `report` gets the failure and
/// its simulated time, and the process exits with the code of [`Found::Stuck`].
///
/// The watching thread allocates nothing meanwhile, so `work` can measure its own memory.
pub(super) fn watch<T: Send>(
    name: String,
    work: impl FnOnce() -> T + Send,
    report: impl FnOnce(Failure, u64),
) -> T {
    watch_with(LIMITS, name, work, |failure, at| {
        static REPORTING: Mutex<()> = Mutex::new(());
        let _only_one = lock(&REPORTING);
        report(failure, at);
        std::process::exit(Found::Stuck as i32);
    })
}

/// The report of a command that has nothing else to say.
pub(super) fn say_failure(failure: Failure, _: u64) {
    say(&format!("seed {}: {}", failure.seed, failure.text));
}

fn watch_with<T: Send>(
    limits: Limits,
    name: String,
    work: impl FnOnce() -> T + Send,
    report: impl FnOnce(Failure, u64),
) -> T {
    let steps = Steps::default();
    let stat = OnceLock::new();
    let watcher = thread::current();
    let begun = Barrier::new(2);
    let is_done = AtomicBool::new(false);
    let run = || {
        steps.follow_this_thread();
        stat.get_or_init(|| File::open("/proc/thread-self/stat").ok());
        begun.wait();
        let result = work();
        is_done.store(true, Ordering::Release);
        watcher.unpark();
        result
    };
    thread::scope(|scope| {
        let builder = thread::Builder::new().name(name).stack_size(STACK_BYTES);
        let worker = builder.spawn_scoped(scope, run).expect("the system has room for a thread");
        begun.wait();
        let mut first_seen = None;
        while !is_done.load(Ordering::Acquire) && !worker.is_finished() {
            thread::park_timeout(CHECK_EVERY);
            let usage = stat.get().and_then(|stat| Usage::read(stat.as_ref()?));
            let (Some(usage), Some(step)) = (usage, steps.present()) else { continue };
            first_seen = first_seen.filter(|(number, _)| *number == step.number);
            let (_, since) = *first_seen.get_or_insert((step.number, usage.time));
            let is_endless = usage.time - since >= limits.step_time;
            if is_endless || usage.bytes >= limits.bytes {
                report(describe(step, is_endless), step.at);
                break;
            }
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn describe(Step { seed, at, member, .. }: Step, is_endless: bool) -> Failure {
    let of = member.map_or_else(String::new, |member| format!(" of member {member}"));
    let what = if is_endless { "never ends" } else { "fills the memory" };
    let seconds = at / 1_000_000_000;
    let nanos = at % 1_000_000_000;
    let text = format!("Liveness, {ORACLE}, at {seconds}.{nanos:09}s: a step{of} {what}");
    Failure { seed, found: Found::Stuck, oracle: ORACLE, text }
}

/// The resources that a thread or a process has used.
pub(super) struct Usage {
    /// Processor time.
    pub(super) time: Duration,
    /// The most memory that it can hold: it has touched so much, and the process has so much.
    bytes: u64,
}

impl Usage {
    /// Reads a file `stat` of `/proc`, which counts time in ticks of 10 ms.
    pub(super) fn read(stat: &File) -> Option<Self> {
        let mut buffer = [0; 1_024];
        let length = stat.read_at(&mut buffer, 0).ok()?;
        let after_name = buffer[..length].rsplit(|byte| *byte == b')').next()?;
        let fields = str::from_utf8(after_name).ok()?.split_whitespace();
        let [page_faults, user, system, resident] =
            [7, 11, 12, 21].map(|place| fields.clone().nth(place)?.parse::<u64>().ok());
        let time = Duration::from_millis(10 * (user? + system?));
        Some(Self { time, bytes: PAGE_BYTES * page_faults?.min(resident?) })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::time::Time;
    use quorate_io_sim::world::factory::Core;
    use quorate_io_sim::world::observe::{Observation, Observer, Violation};
    use quorate_io_sim::world::{Plan, Schedule, Wanted};
    use quorate_sim_tests::scenario::shape;

    use super::*;

    const NO_LIMITS: Limits = Limits { step_time: Duration::MAX, bytes: u64::MAX };

    /// Calls a function at the start of a member.
    struct AtStart<F>(F);

    impl<F: FnMut()> Observer for AtStart<F> {
        fn observe(&mut self, _: Time, seen: &Observation) -> Result<(), Violation> {
            if matches!(seen, Observation::Started { .. }) {
                self.0();
            }
            Ok(())
        }
    }

    /// The failure of a run whose first step repeats `work` for as long as that returns true.
    fn failure(limits: Limits, mut work: impl FnMut() -> bool + Send) -> Option<String> {
        let reported = OnceLock::new();
        let run = || {
            let observer = AtStart(|| while reported.get().is_none() && work() {});
            let schedule = Schedule::new(Plan::calm(17, shape(1, 1)), Vec::new());
            schedule.run(Core::default(), observer, Wanted::default());
        };
        watch_with(limits, "seed 17".into(), run, |failure, _| _ = reported.set(failure));
        reported.get().map(|it| format!("{} {:?} {}", it.seed, it.found, it.objection()))
    }

    #[test]
    fn endless_step_is_reported_with_its_seed() {
        let limits = Limits { step_time: Duration::from_millis(100), ..NO_LIMITS };
        assert_eq!(failure(limits, || true).unwrap(), "17 Stuck a step of member 1 never ends");
    }

    #[test]
    fn endless_allocation_is_reported_with_its_seed() {
        let mut kept = Vec::new();
        let allocate = || {
            kept.push(vec![1_u8; 1 << 20]);
            thread::sleep(Duration::from_millis(1));
            kept.len() < 1_000
        };
        let failure = failure(Limits { bytes: 64 << 20, ..NO_LIMITS }, allocate);
        assert_eq!(failure.unwrap(), "17 Stuck a step of member 1 fills the memory");
    }

    #[test]
    fn thread_that_waits_for_the_processor_is_not_stuck() {
        let wait = || {
            thread::sleep(Duration::from_millis(600));
            false
        };
        let limits = Limits { step_time: Duration::from_millis(200), ..NO_LIMITS };
        assert_eq!(failure(limits, wait), None);
    }
}
