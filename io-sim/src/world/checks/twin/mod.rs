//! A restart changes nothing: a running member is compared with a twin that opens a copy of its
//! disk. The twin is thus what the member would be after a restart.
//!
//! ```text
//!   running member --.                        .--> what they believe and hold   (fields.rs)
//!                     >-- the same inputs ---<---> the duties that they ask for (pair.rs)
//!   disk --> twin ---'                        '--> what they serve and refuse
//! ```
//!
//! A member that has forgotten a duty or kept something, and a twin that has lost a fact, then
//! differ. The check knows no feature: it compares every field that `Debug` shows, and repeats the
//! newest input of every kind. `meant.rs` lists the expected differences. The replicas
//! are also compared by what they do among scripted peers (`scripts.rs`).
//!
//! State machines cannot be copied, so the check takes those that the run needs no longer: of a
//! member that is about to stop at a quiet moment, and at the end. It therefore changes no run.

mod fields;
mod isolated;
mod meant;
mod pair;
mod peers;
mod replicas;
mod scripts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use quorate_core::ids::{RequestId, StreamId, Term};
use quorate_core::member::{Note, ReplicaInput, StateInput, ToReplica, ToState};
use quorate_core::storage::{EntryKind, LogContents};
use quorate_core::time::Duration;

use super::liveness_checks::longest_lease_time;
use crate::world::driver::{MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::node::StateMachines;
use crate::world::observe::{Observer, Verdict};
use crate::world::plan::Setup;
use crate::world::rng::{Purpose, Rng};
use crate::world::shell_observation::ShellObservation;
use isolated::IsolatedMember;
use meant::ExpectedDifferences;
use pair::Pair;

/// Maximum number of twins before the end of a run, and at its end.
const TWINS_MAX: usize = 2;
/// A twin starts so many milliseconds after the running member, so that their IDs differ.
const BOOTS_LATER: u64 = 1 << 24;
/// A member repeats an announcement that is due within this time.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

/// The inputs that the twins of a run need, and the number of twins so far.
#[derive(Default)]
pub(crate) struct Twins {
    /// For each machine, in its present run.
    inputs: Vec<Inputs>,
    opened: usize,
    expected: ExpectedDifferences,
}

/// The inputs of a member that its twin gets, too.
#[derive(Default)]
struct Inputs {
    /// The newest input of the state of each kind, oldest first.
    newest: Vec<StateInput>,
    streams: BTreeSet<StreamId>,
    /// The replica's newest input of each kind, oldest first.
    of_replica: Vec<ReplicaInput>,
    /// The change of members that the replica has got and not answered, as during a handover.
    open_change: Option<(RequestId, Term)>,
    /// Whether the replica acts on something that a twin would first have to hear from a leader.
    knows_from_leader: bool,
}

impl Twins {
    fn inputs_of(&mut self, node: usize) -> &mut Inputs {
        if self.inputs.len() <= node {
            self.inputs.resize_with(node + 1, Inputs::default);
        }
        &mut self.inputs[node]
    }

    /// Notes an input of a member's replica, unless only the running member could get it.
    pub(crate) fn note_replica(&mut self, node: usize, input: &ReplicaInput) {
        use ReplicaInput::{FromState, Peer, Persisted, SnapshotSent, TransferLeader, Unreachable};
        let open_change = &mut self.inputs_of(node).open_change;
        match *input {
            FromState(ToReplica::Propose { id, in_term, kind: EntryKind::ConfChange, .. }) => {
                *open_change = Some((id, in_term));
            }
            FromState(ToReplica::Changed { .. }) => *open_change = None,
            _ => {}
        }
        if !matches!(
            input,
            FromState(_)
                | Peer { .. }
                | Persisted { .. }
                | SnapshotSent { .. }
                | Unreachable { .. }
                | ReplicaInput::ConnectionRefused { .. }
                | TransferLeader { .. }
        ) {
            let newest = &mut self.inputs_of(node).of_replica;
            newest.retain(|it| discriminant(it) != discriminant(input));
            newest.push(input.clone());
        }
    }

    /// Follows a note of a member's replica. Only within one history can the world tell when a
    /// member has all data again.
    pub(crate) fn follow(&mut self, node: usize, note: &Note, has_one_history: bool) {
        self.inputs_of(node).knows_from_leader |= match note {
            Note::OtherHistory { .. } => true,
            Note::DataLost { .. } => !has_one_history,
            _ => false,
        };
    }

    /// Notes an input of a member's state.
    pub(crate) fn note(&mut self, node: usize, input: &StateInput) {
        let Inputs { newest, streams, open_change, .. } = self.inputs_of(node);
        match input {
            StateInput::FromReplica(ToState::ProposalDropped { id, in_term }) => {
                open_change.take_if(|open| *open == (*id, *in_term));
            }
            StateInput::StreamOpened { stream, .. } => _ = streams.insert(*stream),
            StateInput::StreamClosed { stream } => _ = streams.remove(stream),
            StateInput::Installed { .. } => {
                newest.retain(|it| !matches!(it, StateInput::Damaged { .. }));
            }
            _ if is_about_one_run(input) => {}
            _ => {
                newest.retain(|it| !replaces(input, it));
                newest.push(input.clone());
            }
        }
    }
}

/// Whether an input continues something that only the running member has begun.
fn is_about_one_run(input: &StateInput) -> bool {
    use StateInput::*;
    use ToState::{BarrierLost, BarrierReached, Committed, ProposalReturned, TakeSnapshot};
    matches!(
        input,
        FromReplica(Committed { .. } | TakeSnapshot | ProposalReturned { .. })
            | FromReplica(BarrierReached { .. } | BarrierLost { .. })
            | Stored { .. }
            | Synced { .. }
            | FilesRewritten { .. }
            | Answer { .. }
            | ChangeRefusal { .. }
            | Correction { .. }
            | StreamMessage { .. }
            | StreamReady { .. }
            | TokenUsed { .. }
            | StreamSentAway { .. }
            | HistoryRead(_)
            | Deadline { .. }
            | CallEnded { .. }
    )
}

/// Whether two inputs are of one kind.
fn replaces(new: &StateInput, old: &StateInput) -> bool {
    use StateInput::{FromReplica, Report, Request};
    match (new, old) {
        (FromReplica(a), FromReplica(b)) => discriminant(a) == discriminant(b),
        (Request { request: a, .. }, Request { request: b, .. }) => {
            discriminant(a) == discriminant(b)
        }
        (Report { from: a, .. }, Report { from: b, .. }) => a == b,
        _ => discriminant(new) == discriminant(old),
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// A member is about to stop. Some of those that are quiet meet their twin first.
    pub(crate) fn twin_before_stop(&mut self, node: usize) {
        let mut rng = Rng::new(self.plan.seed, Purpose::Step, !self.now());
        // The first stops of a run would get all twins otherwise.
        let is_chosen = rng.below(self.plan.healing()) < self.now();
        if is_chosen && self.twins.opened < TWINS_MAX {
            self.compare_with_twin(node, &mut rng);
        }
        *self.twins.inputs_of(node) = Inputs::default();
    }

    /// The run is over: the leader and another member meet their twins.
    pub(crate) fn twins_at_end(&mut self) {
        let mut rng = Rng::new(self.plan.seed, Purpose::Step, !self.now());
        let mut nodes: Vec<usize> = (0..self.nodes.len()).collect();
        nodes.sort_by_cached_key(|node| (!self.nodes[*node].role.is_leader, rng.bits()));
        self.twins.opened = 0;
        for node in nodes {
            if self.twins.opened < TWINS_MAX {
                self.compare_with_twin(node, &mut rng);
            }
        }
    }

    pub(crate) fn compare_with_twin(&mut self, node: usize, rng: &mut Rng) {
        // Only its leader tells a member that it was rolled back, after each start.
        if self.is_old_copy(node) {
            return;
        }
        let member = &mut self.nodes[node];
        let is_settled = |it: &mut StateMachines<F>| {
            let applied = self.factory.snapshot_metadata(&it.state);
            // A member without an entry of a leader has its beliefs from peers, which a twin lacks.
            self.factory.memory(&it.replica, &it.state).is_some()
                && applied.index == member.disk.log.last()
                && applied.term > Term(1)
        };
        // A failed read may leave half an entry in memory, which the repair replaces.
        let has_failed = member.read_fault.as_ref().is_some_and(|it| it.has_struck());
        if self.violation.is_some() || !member.is_quiet() || has_failed {
            return;
        }
        let Some(state_machines) = member.state_machines.take_if(is_settled) else { return };
        self.twins.opened += 1;
        self.begin_step(node);
        self.count_fired("twin");
        if let Err(what) = self.try_twin(node, state_machines, rng) {
            let what = format!("member {} and its twin differ {what}", self.nodes[node].id());
            self.object(Verdict::Correctness, "twin", what);
        }
        let unneeded = self.twins.expected.unneeded();
        self.tell_shell(&ShellObservation::TwinCompared { unneeded: &unneeded });
    }

    fn try_twin(
        &mut self,
        node: usize,
        running: StateMachines<F>,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let factory = &*self.factory;
        let member = &self.nodes[node];
        let inputs = std::mem::take(self.twins.inputs_of(node));
        let now = member.clock.local(self.queue.now());
        let store = member.disk.store.snapshot();
        let mut config = member.config.clone();
        config.boot += BOOTS_LATER;
        let state = factory.open_state(&config, Arc::new(store.clone()), now);
        let state = state.map_err(|fault| failed_start(fault.what))?;
        let stored = factory.snapshot_metadata(&state);
        let log = member.disk.log.copy(&stored).map_err(failed_start)?;
        let metadata = stored.clone();
        let mut hard_state = log.hard_state;
        // The store may have kept a snapshot whose term the log has lost.
        hard_state.term = hard_state.term.max(stored.term);
        let log_end = LogContents { metadata, hard_state, entries: Vec::new() };
        // The replicas share the number of their start, because their messages must be equal.
        let replica = factory.open_replica(&member.config, stored.clone(), log, now);
        let replica = replica.map_err(|fault| failed_start(fault.what))?;

        // A member that finds damage does not store the entries that it has just applied.
        let is_fenced = member.view.as_ref().is_some_and(|view| view.facts().is_fenced);
        let is_behind = is_fenced && stored.index < factory.snapshot_metadata(&running.state).index;
        let isolated = |replica, state, view| {
            IsolatedMember::new(factory, replica, state, store.clone(), view)
        };
        let sides = [
            isolated(running.replica, running.state, member.view.clone()),
            isolated(replica, state, None),
        ];
        let shape = &self.plan.shape;
        let longest_wait = longest_lease_time(shape) + 2 * shape.auto_compact_ms * MILLISECOND;
        let mut pair = Pair::new(sides, config, now, stored, member.role);
        let expected = &mut self.twins.expected;
        pair.begin(&inputs)?;
        pair.repair(&inputs, expected)?;
        if rng.below(2) == 0 {
            pair.elect()?;
        }
        // Only the running member may have to repeat its limits: a twin would learn that from
        // later reports.
        if self.setup.iter().any(Setup::changes_limits) {
            pair.pass(ANNOUNCED_WITHIN)?;
        }
        pair.rest(rng.below(2) as usize, Duration::from_nanos(longest_wait))?;
        pair.compare_memory(expected)?;
        pair.compare_service(&inputs, expected)?;
        if is_behind || inputs.knows_from_leader {
            return Ok(());
        }
        replicas::compare(pair, &member.config, log_end, &inputs.of_replica, expected, rng)
    }
}

fn failed_start(what: String) -> String {
    format!("in their start: the twin fails with {what}")
}
