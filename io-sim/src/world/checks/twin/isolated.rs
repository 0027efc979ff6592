//! A member outside its cluster: its state runs on a store that is written at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::in_memory::{Executor, Outbox};
use quorate_core::member::{ReplicaInput, StateInput, StateOutput, ToReplica};
use quorate_core::peer::Message;
use quorate_core::time::Time;
use quorate_core::{Machine as _, View};

use crate::world::factory::Factory;
use crate::world::observe::Outcome;
use crate::world::table::Content;

/// One side of a comparison.
pub(super) struct IsolatedMember<'a, F: Factory> {
    pub(super) factory: &'a F,
    pub(super) replica: F::Replica,
    pub(super) state: F::State,
    store: Content,
    pub(super) view: Option<View>,
    /// Proposals and barriers that wait for an answer.
    pub(super) asked: Vec<ToReplica>,
    pub(super) effects: Effects,
    /// The number of batches that it has written.
    pub(super) batches: u64,
}

/// The effects of a state outside itself.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) answers: Vec<Outcome>,
    pub(super) reads: Vec<Result<i64, Refusal>>,
    /// Receiver and kind of its messages.
    pub(super) sent: BTreeSet<(MemberId, String)>,
    pub(super) has_halted: bool,
}

impl<'a, F: Factory> IsolatedMember<'a, F> {
    pub(super) fn new(
        factory: &'a F,
        replica: F::Replica,
        state: F::State,
        store: Content,
        view: Option<View>,
    ) -> Self {
        Self {
            factory,
            replica,
            state,
            store,
            view,
            asked: Vec::new(),
            effects: Effects::default(),
            batches: 0,
        }
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.facts().is_fenced)
    }

    pub(super) fn give(&mut self, now: Time, input: StateInput) {
        self.state.handle(now, input);
        self.drain(now);
    }

    /// Installs its own store as the leader's snapshot.
    pub(super) fn repair(&mut self, now: Time) {
        self.give(now, StateInput::Installed { snapshot: Arc::new(self.store.clone()) });
    }

    /// Fires the timers that are due.
    pub(super) fn wake(&mut self, now: Time) {
        if self.state.poll_timeout().is_some_and(|wake| wake.at <= now) {
            self.state.handle_timeout(now);
            self.drain(now);
        }
    }

    pub(super) fn drain(&mut self, now: Time) {
        while let Some(output) = self.state.poll_output() {
            self.execute(now, output);
        }
    }

    fn execute(&mut self, now: Time, output: StateOutput) {
        self.batches += u64::from(matches!(output, StateOutput::Store(_)));
        let Self { state, store, .. } = self;
        let mut outbox = Outbox::default();
        // Nobody receives its messages, so they need no sender.
        let executor = Executor { id: MemberId(0), now, state, store, outbox: &mut outbox };
        if let Some(message) = executor.execute(output) {
            self.relay(now, message);
        }
        self.view = outbox.view.take().or(self.view.take());
        self.effects.add(outbox);
    }

    fn relay(&mut self, now: Time, message: ToReplica) {
        match message {
            ToReplica::Propose { .. } | ToReplica::Barrier { .. } => self.asked.push(message),
            ToReplica::Published { .. }
            | ToReplica::Watched { .. }
            | ToReplica::Paused { .. }
            | ToReplica::WantSnapshot => self.replica.handle(now, ReplicaInput::FromState(message)),
            // The replica stays at the entry at which the twin was opened.
            _ => {}
        }
    }
}

impl Effects {
    fn add(&mut self, outbox: Outbox) {
        for response in outbox.responses.into_values() {
            self.answers.push(Outcome::of(response).unwrap_or(Outcome::Unknown));
        }
        for read in outbox.reads.into_values() {
            self.reads.push(read.map(|view| view.kv().revision().get()));
        }
        for packet in outbox.packets {
            self.sent.insert((packet.to, kind_of(&packet.message)));
        }
        self.has_halted |= outbox.fault.is_some();
    }
}

/// The name of a message's variant.
fn kind_of(message: &Message) -> String {
    /// Takes the first piece of a text, and refuses the others, which saves formatting them.
    struct First(String);
    impl std::fmt::Write for First {
        fn write_str(&mut self, piece: &str) -> std::fmt::Result {
            self.0 = piece.to_owned();
            Err(std::fmt::Error)
        }
    }
    let mut first = First(String::new());
    _ = std::fmt::write(&mut first, format_args!("{message:?}"));
    first.0
}
