//! Tells the oracles what the world does to the members, and when it does nothing.
//!
//! ```text
//!   message ====      ====                        sound work
//!   sync        ======                            |
//!   idle                  '-------------------'   whoever waits here, waits for a timer
//! ```
//!
//! Trouble is reported where it has its effect, such as a lost message or a late sync. So most new
//! kinds of faults need no new report.

use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};

use super::observe::Observer;
use super::shell_observation::ShellObservation;
use crate::world::disk::{DiskOperation, SYNC_MAX};
use crate::world::driver::{MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::members::order::SHORT_DELAY;
use crate::world::network::latency_max;
use crate::world::node::Part;

/// The longest turn or delay of an input in a sound shell.
const STEP_MAX: u64 = 3 * MILLISECOND;
/// The interval at which lasting conditions are reported.
const SURVEY_INTERVAL: u64 = 100 * MILLISECOND;

/// Something that the world does to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// A message to this peer is lost, or overtakes others.
    LostMessage(MemberId),
    /// A message to this peer takes longer than a sound link needs, or than a heartbeat interval.
    LateMessage(MemberId),
    /// A write that the member has forwarded is lost, or the leader's refusal of it.
    LostProposal,
    /// A snapshot is on its way to the member.
    Snapshot,
    /// Its replica does not run, or gets inputs late.
    Pause,
    /// Its state runs slowly, or gets inputs late.
    SlowApply,
    /// Its log syncs late, or not at all.
    SlowLog,
    /// Its store writes or syncs late, or not at all.
    SlowStore,
    /// It lacks data that it had.
    MissingData,
    /// Its replica refuses a proposal, as under load.
    Overload,
    /// It is told that this peer refuses connections.
    RefusedConnection(MemberId),
    /// It is asked to hand leadership over.
    HandoverRequest,
    /// It answers as a release without `--join` does.
    OldRelease,
    /// A copy of it, or a member of another cluster, runs.
    Stray,
}

/// The times of a sound world.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Timing {
    /// The longest that a message between members takes, unless it is reported as late.
    pub message_max: Duration,
    /// The longest that the messages, syncs and turns of one call take.
    pub response_max: Duration,
    /// The value of `--replace-after`, in a cluster with `--join`.
    pub replace_after: Option<Duration>,
}

/// The sound work that is under way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    busy_until: u64,
    next_survey_at: u64,
}

impl<F: Factory, O: Observer> World<F, O> {
    fn message_max(&self) -> u64 {
        latency_max(self.plan.fault_profile.peer_us).min(self.plan.shape.heartbeat_ms * MILLISECOND)
    }

    pub(crate) fn tell_timing(&mut self) {
        self.tell_shell(&ShellObservation::Timed(Timing {
            message_max: Duration::from_nanos(self.message_max()),
            response_max: Duration::from_nanos(self.response_time_max()),
            replace_after: self.join.as_ref().map(|_| self.join_settings(0).replace_after),
        }));
    }

    pub(crate) fn tell_opened(&mut self, node: usize) {
        if self.nodes[node].is_member() {
            self.tell_shell(&ShellObservation::Opened(&self.nodes[node].config.clone()));
        }
        self.survey(node);
    }

    /// Reports trouble that lasts until this time, or only for this instant.
    pub(crate) fn trouble(&mut self, node: usize, trouble: Trouble, until: u64) {
        let member = self.nodes[node].id();
        let until = Time(until.max(self.now()));
        self.tell_shell(&ShellObservation::Troubled { member, trouble, until });
    }

    /// Reports a fault of the plan, which ends with all others at the latest.
    pub(crate) fn trouble_for(&mut self, node: usize, trouble: Trouble, rest: u64) {
        self.trouble(node, trouble, self.now().saturating_add(rest).min(self.plan.healing()));
    }

    /// Notes work that ends at `until`. It is trouble if it takes longer than `usual`.
    fn note_work(&mut self, node: usize, until: u64, usual: u64, trouble: Trouble) {
        if until > self.now() + usual {
            return self.trouble(node, trouble, until);
        }
        self.activity.busy_until = self.activity.busy_until.max(until);
    }

    pub(crate) fn note_message(&mut self, from: usize, to: usize, until: u64) {
        let late = Trouble::LateMessage(self.nodes[to].config.member);
        self.note_work(from, until, self.message_max(), late);
    }

    pub(crate) fn note_disk_work(&mut self, node: usize, operation: DiskOperation, until: u64) {
        let late = match operation {
            DiskOperation::LogSync => Trouble::SlowLog,
            DiskOperation::StoreWrite | DiskOperation::StoreSync => Trouble::SlowStore,
        };
        self.note_work(node, until, SYNC_MAX + SHORT_DELAY, late);
    }

    /// Notes a turn of a machine, or a delay of its inputs.
    pub(crate) fn note_step(&mut self, node: usize, part: Part, until: u64) {
        let late = if part == Part::Replica { Trouble::Pause } else { Trouble::SlowApply };
        self.note_work(node, until, STEP_MAX, late);
    }

    /// Reports the time that has passed before an event, if the world was idle or a survey is due.
    pub(crate) fn tell_elapsed(&mut self) {
        let now = self.now();
        let idle_since = now.min(self.activity.busy_until + STEP_MAX);
        if now >= self.activity.next_survey_at {
            self.activity.next_survey_at = now + SURVEY_INTERVAL;
            (0..self.nodes.len()).for_each(|node| self.survey(node));
        } else if idle_since == now {
            return;
        }
        self.tell_shell(&ShellObservation::Elapsed { idle_since: Time(idle_since) });
    }

    /// Reports the conditions of a machine whose end is not known at their beginning.
    pub(crate) fn survey(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let until = self.activity.next_survey_at;
        let conditions = [
            (machine.disk.pace.is_hung(), Trouble::SlowLog),
            (machine.disk.pace.is_hung(), Trouble::SlowStore),
            (machine.is_lost && machine.paused_until > self.now(), Trouble::Pause),
            (self.lacks_data(node) || machine.read_fault.is_some(), Trouble::MissingData),
            (machine.host.impostor.is_some() && machine.is_up(), Trouble::Stray),
            (!self.knows_profiles(node), Trouble::OldRelease),
        ];
        for (_, trouble) in conditions.into_iter().filter(|(holds, _)| *holds) {
            self.trouble(node, trouble, until);
        }
        // Questions and greetings do not pass a cut link either.
        for other in 0..node {
            if !self.is_linked(node, other) {
                self.trouble(node, Trouble::LostMessage(self.nodes[other].id()), until);
            }
        }
    }
}
