//! The calls that wait for the rates of one limit. Their clients take turns.
//!
//! Each client has one call in each round, and a round keeps the order of arrival. So a client with
//! many calls delays its own, and another one waits behind one call of each.

use alloc::collections::{BTreeMap, VecDeque};

use super::{Client, Ticket};

/// The place of a call in a queue. Calls are ordered by round, and then by arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePosition {
    round: u64,
    ticket_number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The positions (*turns*) of the waiting calls, sorted.
    turns: VecDeque<QueuePosition>,
    /// Bytes of memory that the waiting calls hold.
    pub(super) bytes: usize,
    /// The round of the last call that has waited and was admitted.
    round: u64,
    /// The last round in which each client has got a turn.
    last_rounds: BTreeMap<Client, u64>,
}

impl Queue {
    /// The turn of a call that begins to wait now.
    pub(super) fn next_turn(&self, ticket: &Ticket) -> QueuePosition {
        let last = self.last_rounds.get(&ticket.client).copied().unwrap_or(0);
        // Not before the current round, or a client that was idle could overtake all others for as
        // many rounds as it has missed.
        QueuePosition { round: last.max(self.round) + 1, ticket_number: ticket.number }
    }

    pub(super) fn count_before(&self, turn: QueuePosition) -> usize {
        self.turns.partition_point(|waiting| *waiting < turn)
    }

    pub(super) fn insert(&mut self, ticket: &Ticket, turn: QueuePosition) {
        self.turns.insert(self.count_before(turn), turn);
        self.bytes += ticket.bytes;
        // Without this, `last_rounds` would keep clients for ever that have no waiting calls.
        if self.last_rounds.len() > 2 * self.turns.len() + 16 {
            self.last_rounds.clear();
        }
        let last = self.last_rounds.entry(ticket.client.clone()).or_default();
        *last = turn.round.max(*last);
    }

    pub(super) fn remove(&mut self, ticket: &Ticket, turn: QueuePosition) {
        let place = self.turns.binary_search(&turn);
        debug_assert!(place.is_ok(), "{ticket:?} is not in its queue");
        if let Ok(place) = place {
            self.turns.remove(place);
        }
        self.bytes -= ticket.bytes;
    }

    pub(super) fn note_admitted(&mut self, turn: QueuePosition) {
        self.round = self.round.max(turn.round);
    }
}
