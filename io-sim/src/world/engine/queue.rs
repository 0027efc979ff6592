//! The event queue, which defines the order of all events.
//!
//! Events are ordered by `(time, class, sequence)`: at one time, faults come first, then disks,
//! messages, timers and clients. Within a class, the order is first in, first out.
//!
//! The heap moves only small keys; the events are in a slab beside it.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Order of events with equal time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A fault begins or ends.
    Fault,
    /// A disk operation completes.
    Disk,
    /// A message arrives.
    Network,
    /// A state machine's turn or timer.
    Machine,
    /// A client acts.
    Client,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    at: u64,
    class: Class,
    sequence: u64,
    slot: u32,
}

/// The queue.
pub struct Queue<E> {
    heap: BinaryHeap<Reverse<Key>>,
    /// Each event, with the depth at which it was scheduled.
    slab: Vec<Option<(E, u64)>>,
    free: Vec<u32>,
    sequence: u64,
    now: u64,
    /// Length of the chain of state machine turns that has caused the current event. New events
    /// inherit it. An ever longer chain reveals messages that cause each other without end.
    pub(crate) depth: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        let (heap, slab, free) = Default::default();
        Self { heap, slab, free, sequence: 0, now: 0, depth: 0 }
    }
}

impl<E> Queue<E> {
    /// Time of the last event taken, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Number of events in the queue.
    pub fn len(&self) -> usize {
        self.heap.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.heap.is_empty()
    }

    /// Schedules `event` at `at`, or now if `at` is in the past.
    pub fn push(&mut self, at: u64, class: Class, event: E) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slab[slot as usize] = Some((event, self.depth));
                slot
            }
            None => {
                self.slab.push(Some((event, self.depth)));
                self.slab.len() as u32 - 1
            }
        };
        self.sequence += 1;
        let key = Key { at: at.max(self.now), class, sequence: self.sequence, slot };
        self.heap.push(Reverse(key));
    }

    /// Takes the next event that is not after `until`, and advances the time to it.
    pub fn pop(&mut self, until: u64) -> Option<E> {
        if self.heap.peek()?.0.at > until {
            return None;
        }
        let Reverse(key) = self.heap.pop()?;
        self.now = key.at;
        self.free.push(key.slot);
        let (event, depth) = self.slab[key.slot as usize].take()?;
        self.depth = depth;
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_class_and_arrival() {
        let mut queue = Queue::default();
        queue.push(5, Class::Client, "client at 5");
        queue.push(5, Class::Disk, "disk at 5");
        queue.push(5, Class::Client, "second client at 5");
        queue.push(3, Class::Client, "client at 3");
        let all: Vec<_> = std::iter::from_fn(|| queue.pop(10)).collect();
        assert_eq!(all, ["client at 3", "disk at 5", "client at 5", "second client at 5"]);
    }

    #[test]
    fn stops_at_the_horizon_and_never_goes_back() {
        let mut queue = Queue::default();
        queue.push(5, Class::Fault, 'a');
        queue.push(9, Class::Fault, 'b');
        assert_eq!(queue.pop(8), Some('a'));
        assert_eq!(queue.pop(8), None);
        queue.push(1, Class::Fault, 'c');
        assert_eq!(queue.pop(8), Some('c'));
        assert_eq!(queue.now(), 5);
        assert_eq!(queue.pop(9), Some('b'));
        assert!(queue.is_empty());
    }
}
