//! Finds the moment at which the state of a failed run became wrong.
//!
//! A run compares few twins, samples its costly invariants, and compares the members only at its
//! end. Replays make the same checks earlier:
//!
//! ```text
//!   start ---- sound ---- sound | wrong ---- wrong ---- stop or failure
//!                             onset
//! ```
//!
//! The check of a member uses up its state machines, so each one needs a replay, and the search
//! bisects. A restart hides a difference from the twin, so each process of a member is searched by
//! itself.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::Machine as _;
use quorate_core::ids::MemberId;
use quorate_core::time::Duration;

use crate::world::driver::{MILLISECOND, SECOND, World};
use crate::world::engine::erased::{AnyFactory, AnyObserver, CoreFactory};
use crate::world::factory::Factory;
use crate::world::node::StateMachines;
use crate::world::observe::Verdict;
use crate::world::plan::Schedule;
use crate::world::rng::{Purpose, Rng};
use crate::world::run::message_of;
use crate::world::trace::Wanted;

/// No further process is searched once the replays have had so many events.
const EVENTS_MAX: u64 = 2_000_000;
/// Invariants are sampled by the clock. So many instants reach those of a few thousand items.
const INSTANTS: u64 = 4_096;
/// A comparison with a twin makes random choices, and a difference may need certain ones.
const TWIN_DRAWS: u64 = 8;
/// The least time between two comparisons of all members.
const COMPARE_EVERY: u64 = 5 * MILLISECOND;

/// The last moment at which a check passes, and the first at which it fails.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FirstError {
    /// The times of both moments, in nanoseconds.
    pub times: RangeInclusive<u64>,
    /// The entries that were applied between them.
    pub entries: RangeInclusive<u64>,
    /// The member that is wrong; `None` if the check is about the cluster.
    pub member: Option<MemberId>,
    /// The objection of the check.
    pub what: String,
}

/// The moment after an event of the queue.
#[derive(Clone, Copy, Default)]
struct Moment {
    event: u64,
    at: u64,
    applied: u64,
}

impl FirstError {
    fn between(sound: Moment, wrong: Moment, member: Option<MemberId>, what: String) -> Self {
        let entries = sound.applied + 1..=wrong.applied;
        Self { times: sound.at..=wrong.at, entries, member, what }
    }
}

/// A member from one start to its stop.
#[derive(Clone, Copy)]
struct Process {
    node: usize,
    member: MemberId,
    start: Moment,
    last_event: u64,
    /// The last event after which it could meet a twin.
    last_quiet_event: Option<u64>,
}

#[derive(Clone, Copy)]
enum Check {
    Invariants,
    Twin { draw: u64 },
}

/// The type of world that every run uses, with an observer that ignores all events.
type Unobserved<F> = World<F, AnyObserver<'static>>;

type ClusterCheck<F> = fn(&mut Unobserved<F>) -> Result<(), String>;

struct Search<'a, F> {
    schedule: &'a Schedule,
    factory: &'a dyn Fn() -> F,
    failed_at: u64,
    events: u64,
}

/// Replays a run that fails at this time, to find since when its state was wrong. The search
/// begins with `suspect`, and returns `None` if no check of the state fails earlier.
pub fn find_first_error<F: Factory>(
    schedule: &Schedule,
    factory: &dyn Fn() -> F,
    failed_at: u64,
    suspect: Option<MemberId>,
) -> Option<FirstError> {
    search(schedule, &|| AnyFactory::new(factory()), failed_at, suspect)
}

/// Makes this crate compile the search for the state machines of `core`, which other crates then
/// share.
#[expect(dead_code, reason = "only its compilation matters")]
static SEARCH_CORE: SearchFunction<CoreFactory> = search;

type SearchFunction<F> = fn(&Schedule, &dyn Fn() -> F, u64, Option<MemberId>) -> Option<FirstError>;

#[inline(never)]
fn search<F: Factory>(
    schedule: &Schedule,
    factory: &dyn Fn() -> F,
    failed_at: u64,
    suspect: Option<MemberId>,
) -> Option<FirstError> {
    let mut search = Search { schedule, factory, failed_at, events: 0 };
    let mut processes = BTreeMap::new();
    let ended = search.replay(&mut |world| {
        world.note_processes(&mut processes);
        true
    });
    let mut processes = Vec::from_iter(processes.into_values());
    processes.sort_by_key(|process| (Some(process.member) != suspect, process.start.event));
    let is_about_twin = ended.violation.as_ref().is_some_and(|found| found.oracle == "twin");
    let twins = (0..if is_about_twin { TWIN_DRAWS } else { 1 }).map(|draw| Check::Twin { draw });
    let mut checks = std::iter::once(Check::Invariants).chain(twins);
    checks
        .find_map(|check| processes.iter().find_map(|process| search.bisect(process, check)))
        .or_else(|| search.follow_cluster(ended))
}

impl<F: Factory> Search<'_, F> {
    /// Runs up to the failure, or until `goes_on` returns false after an event.
    fn replay(&mut self, goes_on: &mut dyn FnMut(&mut Unobserved<F>) -> bool) -> Unobserved<F> {
        // `()` has no size, so no memory leaks.
        let nobody = AnyObserver(Box::leak(Box::new(())));
        let mut world =
            World::of(self.schedule.clone(), (self.factory)(), nobody, Wanted::default());
        let run = || world.run_while(self.failed_at, goes_on);
        world.violation = catch_unwind(AssertUnwindSafe(run)).ok().and_then(Result::err);
        self.events += world.counts().0;
        world
    }

    fn bisect(&mut self, process: &Process, check: Check) -> Option<FirstError> {
        if self.events > EVENTS_MAX {
            return None;
        }
        let mut high = match check {
            Check::Invariants => process.last_event,
            Check::Twin { .. } => process.last_quiet_event?,
        };
        let (mut wrong, result) = self.check_after(high, process, check)?;
        let mut what = result.err()?;
        let mut low = process.start.event;
        let mut sound = process.start;
        while low < high {
            let middle = low.midpoint(high);
            match self.check_after(middle, process, check)? {
                (moment, Ok(())) => (low, sound) = (moment.event + 1, moment),
                (moment, Err(objection)) => (high, wrong, what) = (middle, moment, objection),
            }
        }
        Some(FirstError::between(sound, wrong, Some(process.member), what))
    }

    /// Checks a process at the first moment from this event on that allows the check.
    fn check_after(
        &mut self,
        event: u64,
        process: &Process,
        check: Check,
    ) -> Option<(Moment, Result<(), String>)> {
        let Process { node, member, last_event, .. } = *process;
        let mut checked = None;
        self.replay(&mut |world| {
            if world.counts().0 < event {
                return true;
            }
            let moment = world.moment_of(node);
            let result = catch_unwind(AssertUnwindSafe(|| world.check_member(node, check)));
            let result = result.unwrap_or_else(|panic| {
                Some(Err(format!("member {member}: {}", message_of(panic.as_ref()))))
            });
            checked = result.map(|result| (moment, result));
            checked.is_none() && moment.event < last_event
        });
        checked
    }

    /// Makes the check of the cluster that this run has waited for all the time. Finds the first
    /// objection of the same kind after which that check never passes again.
    fn follow_cluster(&mut self, mut ended: Unobserved<F>) -> Option<FirstError> {
        let check = ended.awaited_check()?;
        let last = check(&mut ended).err()?;
        let lost = ended.lost;
        let mut sound = Moment::default();
        let mut first_error = None;
        let mut due = 0;
        self.replay(&mut |world| {
            if world.now() < due {
                return true;
            }
            due = world.now() + COMPARE_EVERY;
            let moments = (0..world.nodes.len()).map(|node| world.moment_of(node));
            let moment = moments.max_by_key(|moment| moment.applied).unwrap_or_default();
            match world.check_cluster(check, lost) {
                Ok(()) => (sound, first_error) = (moment, None),
                Err(what) if first_error.is_none() && words(&what).eq(words(&last)) => {
                    first_error = Some(FirstError::between(sound, moment, None, what));
                }
                Err(_) => {}
            }
            true
        });
        // While the check has another objection, it does not show when this one begins.
        let first_error = first_error
            .filter(|first_error| first_error.times.end() - first_error.times.start() <= SECOND);
        // Members that clients still call are unequal for a moment at any time.
        first_error.filter(|first_error| first_error.times.end() + SECOND < self.failed_at)
    }
}

/// The first words of an objection that are no numbers. Lists may follow them.
fn words(objection: &str) -> impl Iterator<Item = &str> {
    objection.split(' ').filter(|word| !word.contains(char::is_numeric)).take(4)
}

impl<F: Factory> Unobserved<F> {
    fn moment_of(&self, node: usize) -> Moment {
        let applied = self.nodes[node].view.as_ref().map_or(0, |view| view.facts().applied.get());
        Moment { event: self.counts().0, at: self.now(), applied }
    }

    /// Extends the running processes, which are listed by machine, member and start, to now.
    fn note_processes(&self, processes: &mut BTreeMap<(usize, MemberId, u64), Process>) {
        for (node, machine) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_up()) {
            let member = machine.id();
            let now = self.moment_of(node);
            let new = Process { node, member, start: now, last_event: 0, last_quiet_event: None };
            let process = processes.entry((node, member, machine.boot)).or_insert(new);
            process.last_event = now.event;
            if machine.is_quiet() && now.applied == machine.disk.log.last().get() {
                process.last_quiet_event = Some(now.event);
            }
        }
    }

    /// Returns `None` if the check is not possible now. A broken invariant panics.
    fn check_member(&mut self, node: usize, check: Check) -> Option<Result<(), String>> {
        match check {
            Check::Invariants => self.check_all_invariants(node),
            Check::Twin { draw } => {
                self.compare_with_twin(node, &mut Rng::new(draw, Purpose::Step, 0));
            }
        }
        let result = self.violation.take().map_or(Ok(()), |violation| Err(violation.what));
        self.nodes[node].state_machines.is_none().then_some(result)
    }

    fn check_all_invariants(&mut self, node: usize) {
        let Some(StateMachines { mut replica, mut state, .. }) =
            self.nodes[node].state_machines.take()
        else {
            return;
        };
        let first = self.nodes[node].clock.local(self.now());
        for now in (0..INSTANTS).map(|nanos| first + Duration::from_nanos(nanos)) {
            replica.handle_timeout(now);
            while replica.poll_output().is_some() {}
            self.factory.check_replica(&replica);
            state.handle_timeout(now);
            while self.factory.poll_state(&mut state).is_some() {}
            self.factory.check_state(&state);
        }
    }

    /// The check whose objection has ended the run. Any other wait in vain, such as that for a
    /// response, may come from a member that is left behind.
    fn awaited_check(&mut self) -> Option<ClusterCheck<F>> {
        let found = self.violation.take().filter(|found| found.verdict == Verdict::Liveness)?;
        let checks: [ClusterCheck<F>; 3] =
            [|world| world.check_settled(), Self::check_at_rest, Self::check_duties];
        let has_objected =
            |check: &ClusterCheck<F>| check(self).is_err_and(|what| found.what.ends_with(&what));
        Some(checks.into_iter().find(has_objected).unwrap_or(|world| world.check_equal()))
    }

    /// Checks the cluster without the machines that will be `lost`, and leaves the run as it is.
    fn check_cluster(&mut self, check: ClusterCheck<F>, lost: u64) -> Result<(), String> {
        let lost = std::mem::replace(&mut self.lost, lost);
        let grace = std::mem::take(&mut self.compaction_grace);
        let result = check(self);
        self.lost = lost;
        self.compaction_grace = grace;
        result
    }
}
