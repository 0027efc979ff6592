//! Tracks the read barriers that this member has requested and that Raft has not yet answered.
//!
//! A *read barrier* is a ReadIndex request: the leader answers with the index that a member must
//! apply before it serves a linearizable read. The answer repeats the request's opaque *context*,
//! by which this module finds the barrier again.
//!
//! A context consists of the member's ID, its *boot* number, which differs for each start of the
//! process, and a counter. No two requests ever share a context, so a late answer to an abandoned
//! request cannot be taken for the answer to another.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::ids::{BarrierId, MemberId};
use crate::limits::PENDING_READS_MAX;

/// The unanswered read barriers, by the counter in their context.
#[derive(Debug)]
pub(crate) struct Barriers {
    member: MemberId,
    boot: u64,
    /// The number of barriers requested so far, which is the counter of the newest one.
    asked: u64,
    waiting: BTreeMap<u64, BarrierId>,
}

impl Barriers {
    pub(crate) fn new(member: MemberId, boot: u64) -> Self {
        Self { member, boot, asked: 0, waiting: BTreeMap::new() }
    }

    /// Returns the number of unanswered barriers.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Registers a barrier, and returns the context for its ReadIndex request.
    pub(crate) fn ask(&mut self, barrier: BarrierId) -> Bytes {
        self.asked += 1;
        self.waiting.insert(self.asked, barrier);
        let words = [self.member.get(), self.boot, self.asked];
        Bytes::from_iter(words.into_iter().flat_map(u64::to_be_bytes))
    }

    /// Removes and returns the barriers that an answer with this context covers: its own barrier
    /// and all earlier ones, for which a later read index is also safe. "Reached" only means
    /// answered: a read must still wait until the read index is applied.
    pub(crate) fn take_reached(&mut self, context: &[u8]) -> Vec<BarrierId> {
        let Some(counter) = self.parse_own_counter(context) else { return Vec::new() };
        if !self.waiting.contains_key(&counter) {
            return Vec::new();
        }
        let later = self.waiting.split_off(&(counter + 1));
        core::mem::replace(&mut self.waiting, later).into_values().collect()
    }

    /// Removes and returns all barriers. Call it when none of them will be answered.
    pub(crate) fn take_lost(&mut self) -> Vec<BarrierId> {
        core::mem::take(&mut self.waiting).into_values().collect()
    }

    pub(crate) fn check_invariants(&self) {
        let Some((&oldest, _)) = self.waiting.first_key_value() else { return };
        let count = self.waiting.len();
        let asked = self.asked;
        assert!(
            oldest > 0 && oldest + count as u64 == asked + 1 && count <= PENDING_READS_MAX,
            "{count} barriers wait from number {oldest} on, and {asked} were asked for"
        );
    }

    fn parse_own_counter(&self, context: &[u8]) -> Option<u64> {
        let words = context.as_chunks::<8>();
        let ([member, boot, counter], []) = words else { return None };
        let is_own = u64::from_be_bytes(*member) == self.member.get()
            && u64::from_be_bytes(*boot) == self.boot;
        is_own.then(|| u64::from_be_bytes(*counter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn response_completes_its_barrier_and_all_earlier_ones_once() {
        let mut barriers = Barriers::new(MemberId(1), 7);
        let contexts: Vec<_> = (10..14).map(|id| barriers.ask(BarrierId(id))).collect();
        assert_eq!(barriers.take_reached(&contexts[2]), [10, 11, 12].map(BarrierId));
        assert_eq!(barriers.take_reached(&contexts[1]), vec![]);
        assert_eq!(barriers.take_reached(b"short"), vec![]);
        assert_eq!(barriers.take_lost(), [BarrierId(13)]);
        assert_eq!(barriers.take_reached(&contexts[3]), vec![]);
    }

    #[test]
    fn contexts_differ_between_boots() {
        let context = Barriers::new(MemberId(1), 7).ask(BarrierId(1));
        let mut later = Barriers::new(MemberId(1), 8);
        later.ask(BarrierId(2));
        assert_eq!(later.take_reached(&context), vec![]);
        assert_eq!(later.waiting(), 1);
    }
}
