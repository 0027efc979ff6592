//! The inputs that wait for a state machine's turn.
//!
//! ```text
//!   arrival --------------------------------------------> ready --> turns
//!      '--> held, with all later inputs of its source --'
//!               until its time is over, or beside an input of another source
//! ```
//!
//! The inputs whose order matters are seldom close to each other by chance. So a long hold begins
//! at an input of a rare kind, and often ends in the turn of another rare one.
//!
//! Invariants:
//! - the inputs of one source keep their order;
//! - no input overtakes `Installed` or `EtcdMembers`.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::ids::MemberId;
use quorate_core::member::{ReplicaInput, StateInput};
use quorate_proto::raftpb::MessageType;

use super::order::{SHORT_DELAY, ShellChoices};

/// A kind is rare if at most one of so many inputs has it, not counting its first two.
const RARE_ONE_IN: u64 = 200;

/// A sender whose inputs keep their order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    OtherMachine,
    /// The replica's log, or the state's store.
    Disk,
    Peer(MemberId),
    Calls,
    Streams,
    /// The thread that reads history for late watchers.
    History,
    /// The transport, the history check, or the watch on memory.
    Shell,
}

/// The delay that the contract allows for an input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delay {
    /// Any delay.
    Any,
    /// Production always lets it wait for the next input of its source.
    Usual,
    /// None; it may overtake the inputs of other sources.
    None,
    /// None, and it overtakes no input.
    Barrier,
}

/// An input of either state machine.
pub(crate) trait Input {
    fn route(&self) -> (Source, Delay);
    /// The name of its kind.
    fn kind(&self) -> &'static str;
}

impl Input for ReplicaInput {
    fn route(&self) -> (Source, Delay) {
        match self {
            Self::FromState(message) if message.can_wait() => (Source::OtherMachine, Delay::Usual),
            Self::FromState(_) => (Source::OtherMachine, Delay::Any),
            // The stand-in for etcd has removed the term that the receiver has at this moment.
            Self::Peer { from, message }
                if message.term == 0 && message.r#type() == MessageType::MsgProp =>
            {
                (Source::Peer(*from), Delay::Barrier)
            }
            Self::Peer { from, .. } => (Source::Peer(*from), Delay::Any),
            Self::Persisted { .. } => (Source::Disk, Delay::Any),
            Self::EtcdMembers { .. } => (Source::Shell, Delay::Barrier),
            _ => (Source::Shell, Delay::Any),
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::FromState(message) => message.name(),
            Self::Peer { message, .. } => message.r#type().as_str_name(),
            _ => self.name(),
        }
    }
}

impl Input for StateInput {
    fn route(&self) -> (Source, Delay) {
        let source = match self {
            Self::EtcdMembers { .. } => return (Source::Shell, Delay::Barrier),
            // The simulator counts a member's data as lost from the moment of the damage on.
            Self::Installed { .. } | Self::Damaged { .. } => return (Source::Disk, Delay::None),
            Self::FromReplica(_) => Source::OtherMachine,
            Self::Stored { .. }
            | Self::Synced { .. }
            | Self::FilesRewritten { .. }
            | Self::DbSize { .. } => Source::Disk,
            Self::Request { .. }
            | Self::Read { .. }
            | Self::TokenUsed { .. }
            | Self::Deadline { .. }
            | Self::CallEnded { .. } => Source::Calls,
            Self::StreamOpened { .. }
            | Self::StreamMessage { .. }
            | Self::StreamReady { .. }
            | Self::StreamSentAway { .. }
            | Self::StreamClosed { .. } => Source::Streams,
            Self::HistoryRead(_) => Source::History,
            Self::Ask { from, .. }
            | Self::Answer { from, .. }
            | Self::ChangeRequest { from, .. }
            | Self::ChangeRefusal { from, .. }
            | Self::Report { from, .. }
            | Self::Correction { from, .. } => Source::Peer(*from),
            _ => Source::Shell,
        };
        (source, Delay::Any)
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::FromReplica(message) => message.name(),
            _ => self.name(),
        }
    }
}

/// An input with its origin.
pub(crate) struct Arrival<I> {
    pub(crate) input: I,
    pub(crate) at: u64,
    /// Number of turns that have led to it: see
    /// [`MessageStormDetector`](crate::world::checks::spin::MessageStormDetector).
    pub(crate) depth: u64,
}

/// The late inputs of one source.
struct DelayedInputs<I> {
    source: Source,
    until: u64,
    /// Whether it has only inputs with [`Delay::Usual`].
    is_usual: bool,
    /// Whether it began at a rare input, and waits for another one.
    is_rare: bool,
    arrivals: Vec<Arrival<I>>,
}

/// The inputs of one state machine.
pub(crate) struct Inbox<I> {
    ready: VecDeque<Arrival<I>>,
    holds: Vec<DelayedInputs<I>>,
    /// Number of inputs of each kind, and of all, over all runs of the member.
    counts: BTreeMap<&'static str, u64>,
    total: u64,
}

impl<I> Default for Inbox<I> {
    fn default() -> Self {
        Self { ready: VecDeque::new(), holds: Vec::new(), counts: BTreeMap::new(), total: 0 }
    }
}

impl<I: Input> Inbox<I> {
    /// Adds an input. Returns the time at which [`release_due`](Self::release_due) must be called,
    /// if a hold begins.
    pub(crate) fn push(&mut self, arrival: Arrival<I>, order: &mut ShellChoices) -> Option<u64> {
        if order.is_fixed() {
            self.ready.push_back(arrival);
            return None;
        }
        let now = arrival.at;
        let (source, delay) = arrival.input.route();
        let count = self.counts.entry(arrival.input.kind()).or_default();
        let is_rare = *count < 2 + self.total / RARE_ONE_IN;
        *count += 1;
        self.total += 1;
        self.release(|hold| match delay {
            Delay::Any => hold.source == source && hold.is_usual,
            Delay::Usual => false,
            Delay::None => hold.source == source,
            Delay::Barrier => true,
        });
        if let Some(hold) = self.holds.iter_mut().find(|hold| hold.source == source) {
            hold.arrivals.push(arrival);
            return None;
        }
        let until = match delay {
            Delay::Any => order.hold(now, is_rare),
            Delay::Usual => Some(now + SHORT_DELAY),
            Delay::None | Delay::Barrier => None,
        };
        if let Some(until) = until {
            let is_usual = delay == Delay::Usual;
            let arrivals = vec![arrival];
            self.holds.push(DelayedInputs { source, until, is_usual, is_rare, arrivals });
            return Some(until);
        }
        let mut meets =
            |hold: &DelayedInputs<I>| (is_rare || !hold.is_rare) && order.rng.below(3) == 0;
        self.release(&mut meets);
        self.ready.push_back(arrival);
        self.release(&mut meets);
        None
    }

    /// Loses all inputs.
    pub(crate) fn clear(&mut self) {
        self.ready.clear();
        self.holds.clear();
    }

    /// Ends the holds whose time is over.
    pub(crate) fn release_due(&mut self, now: u64) {
        self.release(|hold| hold.until <= now);
    }

    fn release(&mut self, mut ends: impl FnMut(&DelayedInputs<I>) -> bool) {
        self.ready.extend(self.holds.extract_if(.., |it| ends(it)).flat_map(|it| it.arrivals));
    }

    /// Takes the next input that is not held.
    pub(crate) fn pop(&mut self) -> Option<Arrival<I>> {
        self.ready.pop_front()
    }

    /// Number of inputs that are not held.
    pub(crate) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// All inputs, held or not.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &I> {
        let held = self.holds.iter().flat_map(|hold| &hold.arrivals);
        self.ready.iter().chain(held).map(|arrival| &arrival.input)
    }

    /// Whether no input waits, held or not.
    pub(crate) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.holds.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::world::driver::SECOND;
    use crate::world::plan::Setup;
    use crate::world::{Plan, Shape};

    impl Input for (char, Source, Delay) {
        fn route(&self) -> (Source, Delay) {
            (self.1, self.2)
        }

        fn kind(&self) -> &'static str {
            "any"
        }
    }

    /// All orders in which these inputs leave an inbox.
    fn orders(inputs: &[(char, Source, Delay)]) -> Vec<String> {
        let plan = Plan::calm(1, Shape { rate: 1, ..Shape::R3 });
        let chance = u32::MAX.into();
        let mut order = ShellChoices::new(&plan, &[Setup::Reorder { chance, rest: SECOND }], 0);
        let run = |_| {
            let mut inbox = Inbox::default();
            // An input of a rare kind would always be held.
            inbox.counts.insert("any", 2);
            for (at, &input) in (0..).zip(inputs) {
                inbox.push(Arrival { input, at, depth: 0 }, &mut order);
            }
            inbox.release_due(SECOND);
            assert!(inbox.holds.is_empty());
            inbox.iter().map(|input| input.0).collect()
        };
        (0..1_000).map(run).collect::<BTreeSet<String>>().into_iter().collect()
    }

    #[test]
    fn sources_overtake_each_other_and_keep_their_own_order() {
        let a = ('a', Source::Disk, Delay::Any);
        let b = ('b', Source::Disk, Delay::Any);
        assert_eq!(orders(&[a, b, ('x', Source::Calls, Delay::Any)]), ["abx", "axb", "xab"]);
    }

    #[test]
    fn urgent_inputs_are_never_overtaken() {
        let a = ('a', Source::Calls, Delay::Any);
        let x = ('x', Source::Streams, Delay::Any);
        assert_eq!(orders(&[a, ('!', Source::Disk, Delay::None), x]), ["!ax", "!xa", "a!x"]);
        assert_eq!(orders(&[a, ('!', Source::Disk, Delay::Barrier), x]), ["a!x"]);
    }
}
