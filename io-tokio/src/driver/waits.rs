//! Finds out what a call has waited for, from times that the loops read anyway.
//!
//! ```text
//!   state:    takes the call                                        applies -- answers
//!   replica:                 log is written -- synced -- peer answers -- hands over
//!                            '------ disk ------'-------- peer -------'  '- store -'
//! ```
//!
//! The log is synced while the peers are asked, so the time in which both are awaited counts for
//! the disk. The replica does not know calls: it reports its last sync and its last message.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::time::Time;

use crate::metrics::Waits;

/// The replica's times, as of a message to the state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaTimes {
    /// The beginning of the turn that sent the message.
    at: Time,
    /// When a peer's message last arrived.
    heard_at: Time,
    /// For how long the oldest batch of the last sync had waited.
    last_sync: Duration,
}

impl ReplicaTimes {
    /// The waits of a call that left for the replica at `sent_at`, and is answered after this
    /// message. `applying` is the time for which its turn has applied entries, if it has.
    pub(super) fn waits(self, sent_at: Time, applying: Option<Duration>) -> Waits {
        // Only entries wait for the log.
        let disk = applying.map_or(Duration::ZERO, |_| self.last_sync.min(self.at.since(sent_at)));
        let peer = self.heard_at.since(sent_at).saturating_sub(disk);
        Waits { disk, peer, store: applying.unwrap_or_default() }
    }
}

/// Keeps the replica's times.
#[derive(Debug, Default)]
pub(super) struct ReplicaTimer {
    times: ReplicaTimes,
    /// The numbers of the batches that are not synced yet, and when they left for the log.
    unsynced: VecDeque<(u64, Time)>,
}

impl ReplicaTimer {
    pub(super) const fn times(&self) -> ReplicaTimes {
        self.times
    }

    pub(super) const fn begin_turn(&mut self, now: Time) {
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
        if let Some((_, sent_at)) = self.unsynced.drain(..count).next() {
            self.times.last_sync = self.times.at.since(sent_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Time {
        Time(count * 1_000_000)
    }

    /// Returns the milliseconds for disk and peer of a write that is sent at 100 ms.
    fn waits_of_write(synced_at: u64, heard_at: Option<u64>) -> [u128; 2] {
        let mut timer = ReplicaTimer::default();
        timer.begin_turn(ms(100));
        timer.note_unsynced(1);
        let mut turns = [Some(synced_at), heard_at];
        turns.sort_unstable();
        for at in turns.into_iter().flatten() {
            timer.begin_turn(ms(at));
            match at == synced_at {
                true => timer.note_synced(1),
                false => timer.note_heard(),
            }
        }
        assert!(timer.unsynced.is_empty());
        let Waits { disk, peer, .. } = timer.times().waits(ms(100), Some(Duration::ZERO));
        [disk.as_millis(), peer.as_millis()]
    }

    #[test]
    fn write_waits_for_a_peer_only_beyond_its_disk() {
        assert_eq!(waits_of_write(102, Some(150)), [2, 48]);
        assert_eq!(waits_of_write(150, Some(102)), [50, 0]);
        assert_eq!(waits_of_write(150, None), [50, 0]);
    }

    #[test]
    fn call_is_not_charged_for_the_part_of_a_sync_before_it() {
        let times = ReplicaTimes { at: ms(90), heard_at: ms(5), last_sync: ms(90).since(ms(0)) };
        assert_eq!(times.waits(ms(80), Some(Duration::ZERO)).disk.as_millis(), 10);
    }

    #[test]
    fn read_without_entries_does_not_wait_for_the_disk() {
        let times = ReplicaTimes { at: ms(90), heard_at: ms(90), last_sync: ms(90).since(ms(0)) };
        let peer = Duration::from_millis(10);
        assert_eq!(times.waits(ms(80), None), Waits { peer, ..Waits::default() });
    }
}
