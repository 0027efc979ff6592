//! Estimates how long a call waited for the disk, for peers and for the store, from times that the
//! event loops read anyway. A *turn* is one iteration of a loop, and the *replica* runs Raft.
//!
//! ```text
//!   state:    takes the call                                        applies -- answers
//!   replica:                 log is written -- synced -- peer answers -- hands over
//!                            '------ disk ------'-------- peer -------'  '- store -'
//! ```
//!
//! The log is synced while the peers are asked, so the time in which both are awaited counts for
//! the disk. Neither loop follows single calls. Each remembers its latest long spans of time, and
//! a call is charged with the parts of them that overlap with the call.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::time::Time;

use crate::metrics::Waits;

/// Syncs that take longer than this are slow. Slow syncs at most this far apart form one span.
const SYNC_SLOW: Duration = Duration::from_millis(10);
/// A timer that fires later than this shows that the replica's thread was not scheduled.
const TIMER_LATE: Duration = Duration::from_millis(5);
/// Turns of the state's loop that take longer are remembered, at most `LONG_TURNS_MAX` of them.
const TURN_LONG: Duration = Duration::from_millis(1);
const LONG_TURNS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Span {
    from: Time,
    until: Time,
}

impl Span {
    fn duration(self) -> Duration {
        self.until.since(self.from)
    }

    fn overlap(self, other: Self) -> Duration {
        self.until.min(other.until).since(self.from.max(other.from))
    }
}

/// The replica's times, as of a message to the state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaTimes {
    /// The beginning of the turn that sent the message.
    at: Time,
    /// When a peer's message last arrived.
    heard_at: Time,
    /// How long the oldest batch of the last sync waited to become durable.
    last_sync: Span,
    /// The last span in which slow syncs followed each other. Peers hold back their entries
    /// meanwhile, which is not their fault.
    slow_syncs: Span,
    /// The last span in which the replica's thread did not run.
    pause: Span,
}

/// Keeps the replica's times.
#[derive(Debug, Default)]
pub(super) struct ReplicaTimer {
    times: ReplicaTimes,
    /// When the next turn must begin.
    pub(super) due_at: Option<Time>,
    /// The numbers of the batches that are not synced yet, and when they left for the log.
    unsynced: VecDeque<(u64, Time)>,
}

impl ReplicaTimer {
    pub(super) const fn times(&self) -> ReplicaTimes {
        self.times
    }

    pub(super) fn begin_turn(&mut self, now: Time) {
        if let Some(due_at) = self.due_at.filter(|due_at| now > *due_at + TIMER_LATE) {
            self.times.pause = Span { from: due_at.max(self.times.at), until: now };
        }
        self.times.at = now;
    }

    pub(super) const fn note_heard(&mut self) {
        self.times.heard_at = self.times.at;
    }

    pub(super) fn note_unsynced(&mut self, number: u64) {
        self.unsynced.push_back((number, self.times.at));
    }

    /// Notes that the log has all batches up to this one.
    pub(super) fn note_synced(&mut self, number: u64) {
        let count = self.unsynced.partition_point(|(unsynced, _)| *unsynced <= number);
        let Some((_, sent_at)) = self.unsynced.drain(..count).next() else { return };
        let ReplicaTimes { at, last_sync, slow_syncs, .. } = &mut self.times;
        *last_sync = Span { from: sent_at, until: *at };
        if last_sync.duration() <= SYNC_SLOW {
            return;
        }
        if sent_at > slow_syncs.until + SYNC_SLOW {
            slow_syncs.from = sent_at;
        }
        slow_syncs.until = *at;
    }
}

/// Keeps the state's times, and the newest ones of the replica.
#[derive(Debug, Default)]
pub(super) struct StateTimer {
    pub(super) replica: ReplicaTimes,
    /// The beginning of the turn, until it has ended.
    turn_began_at: Option<Time>,
    has_applied: bool,
    /// Recent long turns, oldest first, each with whether it applied entries.
    long_turns: VecDeque<(Span, bool)>,
}

impl StateTimer {
    pub(super) const fn begin_turn(&mut self, now: Time) {
        self.turn_began_at = Some(now);
        self.has_applied = false;
    }

    pub(super) const fn note_applying(&mut self) {
        self.has_applied = true;
    }

    pub(super) fn end_turn(&mut self, now: Time) {
        let Some(from) = self.turn_began_at.take().filter(|from| now > *from + TURN_LONG) else {
            return;
        };
        if self.long_turns.len() == LONG_TURNS_MAX {
            self.long_turns.pop_front();
        }
        self.long_turns.push_back((Span { from, until: now }, self.has_applied));
    }

    /// The waits of a call that is answered now. It was made at `called_at`, and taken in the turn
    /// of `taken_at`. `applying` is the time for which this turn has applied entries, if it has.
    pub(super) fn waits(
        &self,
        called_at: Time,
        taken_at: Time,
        applying: Option<Duration>,
    ) -> Waits {
        let mut store = applying.unwrap_or_default();
        let mut sent_at = taken_at;
        let is_since_call = |(turn, _): &&(Span, bool)| turn.until > called_at;
        for (turn, has_applied) in self.long_turns.iter().rev().take_while(is_since_call) {
            // A call leaves for the replica at the end of its turn.
            if turn.from == taken_at {
                sent_at = turn.until;
            }
            if *has_applied {
                store += turn.until.since(turn.from.max(called_at));
            }
        }
        let ReplicaTimes { at, heard_at, last_sync, slow_syncs, pause } = self.replica;
        let at_replica = Span { from: sent_at, until: at };
        let paused = pause.overlap(at_replica);
        let syncing = last_sync.overlap(at_replica).max(slow_syncs.overlap(at_replica));
        // Only entries wait for the log.
        let disk = applying.map_or(Duration::ZERO, |_| syncing.saturating_sub(paused));
        let peer = heard_at.since(sent_at).saturating_sub(disk + paused);
        Waits { disk, peer, store }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Time {
        Time(count * 1_000_000)
    }

    /// The things that happen in a turn of the replica.
    #[derive(Clone, Copy)]
    enum Turn {
        Write(u64),
        Synced(u64),
        Heard,
        DueAt(u64),
    }
    use Turn::{DueAt, Heard, Synced, Write};

    fn after(turns: &[(u64, Turn)]) -> StateTimer {
        let mut timer = ReplicaTimer::default();
        for (at, turn) in turns {
            timer.begin_turn(ms(*at));
            timer.due_at = None;
            match *turn {
                Write(number) => timer.note_unsynced(number),
                Synced(number) => timer.note_synced(number),
                Heard => timer.note_heard(),
                DueAt(at) => timer.due_at = Some(ms(at)),
            }
        }
        assert!(timer.unsynced.is_empty());
        StateTimer { replica: timer.times(), ..StateTimer::default() }
    }

    fn millis(Waits { disk, peer, store }: Waits) -> [u128; 3] {
        [disk, peer, store].map(|wait| wait.as_millis())
    }

    /// The milliseconds for disk, peer and store of a write that is made at 100 ms.
    fn of_write(turns: &[(u64, Turn)]) -> [u128; 3] {
        millis(after(turns).waits(ms(100), ms(100), Some(Duration::ZERO)))
    }

    #[test]
    fn write_waits_for_a_peer_only_beyond_its_disk() {
        assert_eq!(of_write(&[(100, Write(1)), (102, Synced(1)), (150, Heard)]), [2, 48, 0]);
        assert_eq!(of_write(&[(100, Write(1)), (102, Heard), (150, Synced(1))]), [50, 0, 0]);
        assert_eq!(of_write(&[(100, Write(1)), (150, Synced(1))]), [50, 0, 0]);
    }

    #[test]
    fn slow_syncs_in_a_row_count_from_the_call_on() {
        let first = [(0, Write(1)), (200, Synced(1)), (201, Write(2)), (400, Synced(2))];
        let quick_last = [(400, Write(3)), (401, Synced(3)), (401, Heard)];
        assert_eq!(of_write(&[&first[..], &quick_last].concat()), [300, 1, 0]);
    }

    #[test]
    fn own_pause_is_the_fault_of_neither_disk_nor_peer() {
        let paused = [(100, Write(1)), (100, DueAt(110)), (700, Synced(1)), (700, Heard)];
        assert_eq!(of_write(&paused), [10, 0, 0]);
    }

    #[test]
    fn read_without_entries_does_not_wait_for_the_disk() {
        let timer = after(&[(0, Write(1)), (105, Synced(1)), (110, Heard)]);
        assert_eq!(millis(timer.waits(ms(100), ms(100), None)), [0, 10, 0]);
    }

    #[test]
    fn long_turn_counts_for_the_store_if_it_applies_and_never_for_a_peer() {
        for (has_applied, store) in [(true, 80), (false, 0)] {
            let mut timer = after(&[(183, Heard)]);
            timer.begin_turn(ms(50));
            timer.has_applied = has_applied;
            timer.end_turn(ms(150));
            timer.begin_turn(ms(150));
            timer.has_applied = has_applied;
            timer.end_turn(ms(180));
            assert_eq!(millis(timer.waits(ms(100), ms(150), None)), [0, 3, store]);
        }
    }
}
