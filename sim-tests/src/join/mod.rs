//! Simulates clusters with `--join`, whose machines come, go, move and lose their disks.
//!
//! Each machine runs the real `Join`, `Autopilot`, `HistoryCheck`, address book, `Replica` and
//! `State`, on the core's in-memory disk. Unlike in the main simulator, nobody but the members
//! chooses who they are. A run has two minutes of faults; then the network heals, machines are
//! supplied, and the cluster must reach its wanted size.

mod faults;
mod host;
mod network;
mod oracle;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::rng::{Purpose, Rng};

use crate::failure::{Failure, Found};
use host::Host;
use network::Event;
use oracle::Oracle;

/// The name under which failures are reported, and which planted bugs expect.
pub const ORACLE: &str = "join";

const TICK: Duration = Duration::from_millis(500);
const FAULT_TICKS: u32 = 240;
/// Ticks after the faults in which the cluster must reach its size.
const HEALING_TICKS: u32 = 360;

/// The result of one seed.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Outcome {
    /// The first violation.
    pub failure: Option<Failure>,
    /// Faults, and the log lines of all machines.
    pub lines: Vec<String>,
    /// How often each kind of fault and step has happened, and how the run has ended.
    pub counts: BTreeMap<&'static str, u64>,
    /// The names of the inputs that autopilots gave to states.
    pub(crate) inputs: BTreeSet<&'static str>,
}

struct World {
    seed: u64,
    now: Time,
    rng: Rng,
    queue: BTreeMap<(Time, u64), Event>,
    events: u64,
    hosts: Vec<Host>,
    /// The hosts to which each name of `--join` resolves.
    names: Vec<Vec<usize>>,
    initial_voters: usize,
    replace_after: Duration,
    /// The size that the operator wants, until a member shows it.
    resize: Option<u32>,
    oracle: Oracle,
    is_over: bool,
    outcome: Outcome,
}

/// Runs one seed.
pub fn run(seed: u64) -> Outcome {
    let mut world = World::new(seed);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| world.run())) {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        world.fail(Found::Crash, text.unwrap_or("a panic"));
    }
    world.outcome
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed, Purpose::Operator, 0);
        let initial_voters = *rng.pick(&[1, 3, 3, 3, 3, 5, 5]);
        let names = match rng.below(4) {
            0 => vec![(0..initial_voters + rng.below(2) as usize).collect()],
            _ => (0..initial_voters).map(|host| vec![host]).collect(),
        };
        Self {
            seed,
            now: Time::ZERO,
            replace_after: Duration::from_secs(*rng.pick(&[3, 10, 30])),
            rng,
            queue: BTreeMap::new(),
            events: 0,
            hosts: Vec::new(),
            names,
            initial_voters,
            resize: None,
            oracle: Oracle::default(),
            is_over: false,
            outcome: Outcome::default(),
        }
    }

    fn run(&mut self) {
        for _ in 0..self.names.concat().len() + self.rng.below(2) as usize {
            let host = self.add_host();
            self.after(0, 5_000, Event::Start(host));
        }
        let (kinds, rarity) = (self.rng.bits() | self.rng.bits(), *self.rng.pick(&[6, 12, 24]));
        for tick in 0..FAULT_TICKS + HEALING_TICKS {
            self.pass(TICK);
            self.connect_all();
            self.act_as_client();
            if tick < FAULT_TICKS && self.rng.below(rarity) == 0 {
                self.inject(kinds);
            } else if tick == FAULT_TICKS {
                self.heal();
            } else if tick > FAULT_TICKS {
                self.supply_machines();
                self.check_healed();
            }
            if self.is_over {
                return;
            }
        }
        self.check_beyond_help();
    }

    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while !self.is_over
            && let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= end)
        {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.handle(event);
        }
        self.now = end;
    }

    fn at(&mut self, time: Time, event: Event) {
        self.events += 1;
        self.queue.insert((time.max(self.now), self.events), event);
    }

    /// A time that is between so many milliseconds away.
    fn draw_time(&mut self, least: u64, most: u64) -> Time {
        self.now + Duration::from_millis(self.rng.between(least, most))
    }

    fn after(&mut self, least: u64, most: u64, event: Event) {
        let time = self.draw_time(least, most);
        self.at(time, event);
    }

    fn log(&mut self, host: usize, text: &str) {
        self.outcome.lines.push(format!("{} {}: {text}", self.now, self.hosts[host].name));
    }

    fn count(&mut self, what: &'static str) {
        *self.outcome.counts.entry(what).or_default() += 1;
    }

    fn end(&mut self, how: &'static str) {
        if !std::mem::replace(&mut self.is_over, true) {
            self.count(how);
        }
    }

    fn fail(&mut self, found: Found, what: &str) {
        if !self.is_over {
            let text = format!("{found:?}, {ORACLE}, at {}: {what}", self.now);
            self.outcome.failure = Some(Failure { seed: self.seed, found, oracle: ORACLE, text });
        }
        self.end("end: failed");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn seed_decides_the_whole_run() {
        let [first, again, other] = [1, 1, 2].map(|seed| super::run(seed).lines);
        assert!(first == again && first != other && first.len() > 10);
    }
}
