//! Limits of the queues between threads and tasks, and what happens when they are full. Queues to
//! other members have theirs in [`crate::transport::capacity`].
//!
//! | Queue | Bound | When full |
//! |---|---|---|
//! | clients -> state | [`CLIENT_INPUTS_MAX`] | refused: too many requests |
//! | peers -> replica | [`PEER_MESSAGES_MAX`] | dropped; raft sends again |
//! | peers -> state | [`PEER_QUESTIONS_MAX`] | dropped; the asker times out |
//! | I/O threads <-> state, in batches | as clients -> state; frames by the core | as there |
//! | state -> a watch stream | [`STREAM_FRAMES_MAX`] | closed; the client resumes it |
//! | between the four loops | by the state machines | never full |
//! | ranges that wait for memory | [`RANGES_WAITING_MAX`] | refused: too many requests |
//! | reads that may take long | [`HEAVY_READS_WAITING_MAX`] | refused: too many requests |
//! | large answers -> clients | [`REPLY_BYTES_MAX`] | further ones wait |
//! | incomplete messages from clients | [`ARRIVING_BYTES_MAX`] | the longest idle one is refused |
//!
//! The queues between the loops have no capacity of their own: sending never waits, so full queues
//! cannot deadlock the loops. The state machines bound their content: committed entries on their
//! way to `State` by `APPLY_BYTES_MAX`, proposals and ReadIndex requests by `PENDING_REQUESTS_MAX`
//! and `PENDING_READS_MAX`, batches for the log by `UNCOMMITTED_BYTES_MAX`, batches for the store
//! by `Config::store_lag_bytes_max`. Each loop takes all waiting messages in one iteration, a
//! *turn*.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Calls, reads and stream messages of clients that wait for the state's loop.
pub const CLIENT_INPUTS_MAX: usize = 65_536;
/// Raft messages that wait for the replica's loop.
pub const PEER_MESSAGES_MAX: usize = 4_096;
/// Requests and answers of other members that wait for the state's loop.
pub const PEER_QUESTIONS_MAX: usize = 8_192;
/// Frames that wait in a watch stream. The state machine's limit for frames with events is lower,
/// which leaves room for answers to create and cancel requests.
pub const STREAM_FRAMES_MAX: usize = 1_024;
/// Frames (watch responses) sent to the client before the state machine is told that it may send as
/// many more. Far below the state machine's limit, so that it never stalls on frames that are
/// already sent.
pub const STREAM_CREDIT_FRAMES: usize = 32;
/// Bytes sent to the client before the state machine gets credit for them.
pub const STREAM_CREDIT_BYTES: usize = quorate_core::limits::STREAM_BYTES_MAX / 4;
/// Ranges and transactions that wait for memory for their answers. One connection may have a
/// quarter of them.
pub const RANGES_WAITING_MAX: usize = 16_384;
/// Expensive reads that wait for their turn. One connection may have a quarter of them.
pub const HEAVY_READS_WAITING_MAX: usize = 4_096;
/// Bytes of large answers that clients have not yet received.
pub const REPLY_BYTES_MAX: usize = 256 << 20;
/// Bytes of messages that clients have sent only in part.
pub const ARRIVING_BYTES_MAX: usize = 256 << 20;
/// Maximum number of messages that a loop takes in one turn.
pub const TURN_MESSAGES_MAX: usize = 1_024;

/// Limits how many messages of one kind wait in a queue.
#[derive(Debug)]
pub(crate) struct QueueLimit {
    used: AtomicUsize,
    capacity: usize,
}

impl QueueLimit {
    pub(crate) const fn new(capacity: usize) -> Self {
        Self { used: AtomicUsize::new(0), capacity }
    }

    /// Takes a slot. Returns false if none is free.
    pub(crate) fn take(&self) -> bool {
        let is_free = self.used.fetch_add(1, Ordering::Relaxed) < self.capacity;
        if !is_free {
            self.give_back(1);
        }
        is_free
    }

    pub(crate) fn give_back(&self, places: usize) {
        if places > 0 {
            self.used.fetch_sub(places, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_exactly_as_large_as_it_says() {
        let queue_limit = QueueLimit::new(2);
        assert_eq!(
            [queue_limit.take(), queue_limit.take(), queue_limit.take()],
            [true, true, false]
        );
        queue_limit.give_back(1);
        assert_eq!([queue_limit.take(), queue_limit.take()], [true, false]);
    }
}
