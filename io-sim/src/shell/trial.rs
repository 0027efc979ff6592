//! Runs a plan: hosts, links, faults and clients.
//!
//! A plan is the list of faults and the settings that a seed has chosen, and a trial is one run of
//! it. A member's `place` is its position in the cluster, from 0.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::time::Time;
use quorate_io_tokio::logging;
use quorate_io_tokio::logging::LogLevel;
use quorate_io_tokio::tls::Keyring;
use quorate_io_tokio::transport::Dialer;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use turmoil::Sim;

use super::client_log::ClientLog;
use super::clients::{audit, follow, keep, write};
use super::host::{Host, serve};
use super::network::{TurmoilSockets, client_address, member_address};
use super::plan::{
    CLIENTS, Endpoint, Fault, HEALS_AT_MS, IMPATIENT_WRITERS, LEASE_CLIENTS, MEMBERS, Plan,
    TimedFault, WATCHERS, WRITERS,
};
use super::run_state::{Changes, RunState};
use crate::world::observe::{Observer, Verdict, Violation};

/// Maximum duration of a run. By then, every task has succeeded or failed.
const LASTS_MAX: Duration = Duration::from_secs(240);
/// Time that a host runs before the next one does; also the resolution of message times.
const TICK: Duration = Duration::from_millis(3);
/// Maximum number of segments on a connection that wait for a reader.
const SEGMENTS_MAX: usize = 64;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// One line per event, in order.
    pub lines: Vec<String>,
    /// All changes of keys.
    pub changes: Vec<Changes>,
    /// Counters of the clients.
    pub counts: BTreeMap<&'static str, u64>,
    /// Simulated duration.
    pub lasted: Duration,
}

/// Prints the members' log to stderr, warnings and above.
///
/// # Errors
/// If the log cannot be started.
pub fn show_logs() -> io::Result<()> {
    logging::start_plain(LogLevel::Warn)
}

/// Runs a plan. May be called once per process, because the simulated entropy cannot be reset.
///
/// # Errors
/// If the run cannot start.
pub fn run(plan: Plan, observer: Box<dyn Observer>) -> Result<Report, String> {
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(plan.seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let keyring = super::keys::keyring(plan.is_secure)?;
    let client_log = ClientLog::new(observer);
    client_log.note(Time::ZERO, &plan.to_string());
    let trial = Trial::new(plan, &keyring, client_log);
    let (violation, lasted) = trial.run();
    let RunState { client_log, changes, .. } = &*trial.run_state;
    Ok(Report {
        violation,
        lines: client_log.take_lines(),
        changes: changes.take(),
        counts: client_log.counts(),
        lasted,
    })
}

struct Trial {
    plan: Rc<Plan>,
    run_state: Rc<RunState>,
    hosts: Vec<Rc<Host>>,
}

impl Trial {
    fn new(plan: Plan, keyring: &Arc<Keyring>, client_log: ClientLog) -> Self {
        let plan = Rc::new(plan);
        let new_host = |place| Rc::new(Host::new(place, &plan, keyring));
        let hosts = (0..MEMBERS).map(new_host).collect();
        let run_state = Rc::new(RunState {
            plan: Rc::clone(&plan),
            client_log,
            dialer: Dialer::new(Arc::clone(keyring)).by(Arc::new(TurmoilSockets)),
            at_work: Cell::new(WRITERS + IMPATIENT_WRITERS + LEASE_CLIENTS),
            watching: Cell::new(WATCHERS),
            last_revision: Cell::new(None),
            changes: RefCell::default(),
        });
        Self { plan, run_state, hosts }
    }

    fn run(&self) -> (Option<Violation>, Duration) {
        let (least, most) = self.plan.latency_ms;
        let mut sim = turmoil::Builder::new()
            .rng_seed(self.plan.seed)
            .tick_duration(TICK)
            .min_message_latency(Duration::from_millis(least))
            .max_message_latency(Duration::from_millis(most))
            .tcp_capacity(SEGMENTS_MAX)
            .simulation_duration(LASTS_MAX)
            .build();
        for (place, host) in (0..).zip(&self.hosts) {
            let host = Rc::clone(host);
            sim.host(member_address(place), move || serve(Rc::clone(&host)));
        }
        self.add_clients(&mut sim);
        let mut faults = Faults::of(&self.plan);
        let violation = loop {
            faults.apply_due(&mut sim, self);
            match sim.step() {
                Ok(true) => break None,
                Ok(false) => {}
                Err(error) => break Some(crash(&error.to_string())),
            }
            if let Some(objection) = self.run_state.client_log.objection() {
                break Some(objection);
            }
        };
        (violation.or_else(|| self.run_state.client_log.objection()), sim.elapsed())
    }

    fn add_clients(&self, sim: &mut Sim<'_>) {
        let mut numbers = 0..CLIENTS;
        let mut next = |count| numbers.by_ref().take(count as usize).collect::<Vec<_>>();
        let run_state = || Rc::clone(&self.run_state);
        for number in next(WRITERS) {
            sim.client(client_address(number), write(run_state(), number, false));
        }
        for number in next(IMPATIENT_WRITERS) {
            sim.client(client_address(number), write(run_state(), number, true));
        }
        for (place, number) in next(WATCHERS).into_iter().enumerate() {
            sim.client(client_address(number), follow(run_state(), number, place == 0));
        }
        for number in next(LEASE_CLIENTS) {
            sim.client(client_address(number), keep(run_state(), number));
        }
        for number in next(1) {
            sim.client(client_address(number), audit(run_state(), number));
        }
    }
}

fn crash(what: &str) -> Violation {
    Violation { verdict: Verdict::Crash, oracle: "panic", what: what.to_owned() }
}

/// The remaining faults of the plan.
struct Faults {
    /// The pending starts and ends of faults, the latest first: the time in milliseconds, whether
    /// it is a start, and the fault.
    due: Vec<(u64, bool, Fault)>,
    /// For each member, the number of current faults that keep it down.
    down: [u32; MEMBERS as usize],
    is_healed: bool,
}

impl Faults {
    fn of(plan: &Plan) -> Self {
        let both = |timed_fault: &TimedFault| {
            let TimedFault { fault, from_ms, until_ms } = *timed_fault;
            [(from_ms, true, fault), (until_ms, false, fault)]
        };
        let mut due: Vec<_> = plan.faults.iter().flat_map(both).collect();
        // The sort is stable: faults with equal times keep their order.
        due.sort_by_key(|(at, is_begin, _)| (std::cmp::Reverse(*at), *is_begin));
        Self { due, down: [0; MEMBERS as usize], is_healed: false }
    }

    /// Begins and ends the faults that are due.
    fn apply_due(&mut self, sim: &mut Sim<'_>, trial: &Trial) {
        let now_ms = u64::try_from(sim.elapsed().as_millis()).unwrap_or(u64::MAX);
        while let Some((_, begins, fault)) = self.due.pop_if(|(at, ..)| *at <= now_ms) {
            let word = if begins { "begins" } else { "ends" };
            let at = Time::ZERO + sim.elapsed();
            trial.run_state.client_log.note(at, &format!("{fault:?} {word}"));
            if begins {
                trial.run_state.client_log.count(name(fault));
                begin(sim, trial, fault);
            } else {
                end(sim, fault);
            }
            if let Fault::Crash(place) | Fault::Restart(place) = fault {
                let down = &mut self.down[place as usize];
                *down = if begins { *down + 1 } else { down.saturating_sub(1) };
            }
        }
        // Restart the members that no fault keeps down. This is checked at every step, because a
        // member that was asked to stop may still be running when its fault ends.
        for (place, down) in (0..).zip(self.down) {
            if down == 0 && !sim.is_host_running(member_address(place)) {
                sim.bounce(member_address(place));
            }
        }
        if now_ms >= HEALS_AT_MS && !std::mem::replace(&mut self.is_healed, true) {
            trial.run_state.client_log.note(Time::ZERO + sim.elapsed(), "healed");
        }
    }
}

const fn name(fault: Fault) -> &'static str {
    match fault {
        Fault::Crash(_) => "crashes",
        Fault::Restart(_) => "restarts",
        Fault::Cut(..) => "cuts",
        Fault::CutOneWay(..) => "cuts one way",
        Fault::Hold(..) => "holds",
        Fault::Isolate(_) => "isolations",
    }
}

fn address(endpoint: Endpoint) -> IpAddr {
    match endpoint {
        Endpoint::Member(place) => member_address(place),
        Endpoint::Client(number) => client_address(number),
    }
}

fn others(place: u64) -> impl Iterator<Item = IpAddr> {
    (0..MEMBERS).filter(move |other| *other != place).map(member_address)
}

fn begin(sim: &mut Sim<'_>, trial: &Trial, fault: Fault) {
    match fault {
        Fault::Crash(place) => sim.crash(member_address(place)),
        Fault::Restart(place) => trial.hosts[place as usize].ask_to_end(),
        Fault::Cut(one, other) => sim.partition(address(one), address(other)),
        Fault::CutOneWay(one, other) => sim.partition_oneway(address(one), address(other)),
        Fault::Hold(one, other) => sim.hold(address(one), address(other)),
        Fault::Isolate(place) => {
            others(place).for_each(|other| sim.partition(member_address(place), other));
        }
    }
}

fn end(sim: &mut Sim<'_>, fault: Fault) {
    match fault {
        Fault::Crash(_) | Fault::Restart(_) => {}
        Fault::Cut(one, other) => sim.repair(address(one), address(other)),
        Fault::CutOneWay(one, other) => sim.repair_oneway(address(one), address(other)),
        Fault::Hold(one, other) => sim.release(address(one), address(other)),
        Fault::Isolate(place) => {
            others(place).for_each(|other| sim.repair(member_address(place), other));
        }
    }
}
