//! The calls that wait for the rates of one limit. Their clients take turns.
//!
//! Each client has one call in each round, and a round keeps the order of arrival. So a client with
//! many calls delays its own, and another one waits behind one call of each.

use alloc::collections::{BTreeMap, VecDeque};

use super::{Client, Ticket};

/// The round of a call, and the number of its ticket.
pub(super) type Turn = (u64, u64);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// In order.
    turns: VecDeque<Turn>,
    /// The memory of the calls.
    pub(super) bytes: usize,
    /// The round of the last call that has waited and was admitted.
    round: u64,
    /// The last round in which each client has got a turn.
    last_rounds: BTreeMap<Client, u64>,
}

impl Queue {
    /// The turn of a call that begins to wait now.
    pub(super) fn next_turn(&self, ticket: &Ticket) -> Turn {
        let last = self.last_rounds.get(&ticket.client).copied().unwrap_or(0);
        (last.max(self.round) + 1, ticket.number)
    }

    pub(super) fn count_before(&self, turn: Turn) -> usize {
        self.turns.partition_point(|waiting| *waiting < turn)
    }

    pub(super) fn insert(&mut self, ticket: &Ticket, turn: Turn) {
        self.turns.insert(self.count_before(turn), turn);
        self.bytes += ticket.bytes;
        // Clients whose calls have all given up would otherwise stay for ever.
        if self.last_rounds.len() > 2 * self.turns.len() + 16 {
            self.last_rounds.clear();
        }
        let last = self.last_rounds.entry(ticket.client.clone()).or_default();
        *last = turn.0.max(*last);
    }

    pub(super) fn remove(&mut self, ticket: &Ticket, turn: Turn) {
        let place = self.turns.binary_search(&turn);
        debug_assert!(place.is_ok(), "{ticket:?} is not in its queue");
        place.ok().and_then(|place| self.turns.remove(place));
        self.bytes -= ticket.bytes;
    }

    pub(super) fn note_admitted(&mut self, (round, _): Turn) {
        self.round = self.round.max(round);
    }
}
