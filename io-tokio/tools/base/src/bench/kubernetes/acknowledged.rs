//! Remembers acknowledged writes, so that later reads and events can be checked against them.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Marks an object that a client is writing.
const BUSY: i64 = i64::MIN;

/// An object's state, as far as answers have told it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ObjectState {
    /// The revision of its last acknowledged write; 0 if it does not exist.
    pub(super) revision: i64,
    /// False if a later write got no answer.
    pub(super) is_certain: bool,
}

impl ObjectState {
    pub(super) const fn certain(revision: i64) -> Self {
        Self { revision, is_certain: true }
    }

    /// Whether the object may have that revision now.
    pub(super) const fn allows(self, found: i64) -> bool {
        // A write without an answer may have deleted or changed the object, but no write takes it
        // back to an older revision.
        let is_deleted_or_newer = found == 0 || found > self.revision;
        found == self.revision || (!self.is_certain && is_deleted_or_newer)
    }
}

/// A set of revisions, in a bit for each.
#[derive(Debug, Default)]
pub(super) struct Revisions {
    /// No revision is less.
    first: i64,
    bits: Vec<u64>,
    pub(super) last: i64,
}

impl Revisions {
    pub(super) fn from(first: i64) -> Self {
        Self { first, ..Self::default() }
    }

    /// Returns false if the revision is before the first, or was added before.
    pub(super) fn add(&mut self, revision: i64) -> bool {
        let Ok(bit) = usize::try_from(revision - self.first) else { return false };
        self.bits.resize(self.bits.len().max(bit / 64 + 1), 0);
        self.last = self.last.max(revision);
        let before = self.bits[bit / 64];
        self.bits[bit / 64] |= 1 << (bit % 64);
        before != self.bits[bit / 64]
    }

    /// The number of these revisions that `other`, which has the same first one, lacks.
    pub(super) fn missing_in(&self, other: &Self) -> u64 {
        let others = other.bits.iter().chain(std::iter::repeat(&0));
        self.bits.iter().zip(others).map(|(own, its)| u64::from((own & !its).count_ones())).sum()
    }
}

/// Shared by all clients of a run.
pub(super) struct Acknowledged {
    /// For each object its revision. While that is uncertain, its bits are inverted, which makes
    /// it negative. So one atomic holds both facts.
    objects: Vec<AtomicI64>,
    revisions: Mutex<Revisions>,
}

impl Acknowledged {
    pub(super) fn new(revisions: Vec<i64>) -> Self {
        let objects = revisions.into_iter().map(AtomicI64::new).collect();
        Self { objects, revisions: Mutex::default() }
    }

    /// Reserves an object until the next [`put`](Self::put). `None` if another client has it.
    pub(super) fn take(&self, object: u64) -> Option<ObjectState> {
        let held = self.objects[object as usize].swap(BUSY, Ordering::AcqRel);
        (held != BUSY).then(|| ObjectState { revision: held.max(!held), is_certain: held >= 0 })
    }

    pub(super) fn put(&self, object: u64, ObjectState { revision, is_certain }: ObjectState) {
        let held = if is_certain { revision } else { !revision };
        self.objects[object as usize].store(held, Ordering::Release);
    }

    pub(super) fn revisions(&self) -> MutexGuard<'_, Revisions> {
        self.revisions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unanswered_write_excuses_a_change_and_never_a_step_back() {
        let acknowledged = Acknowledged::new(vec![7]);
        let known = acknowledged.take(0).unwrap();
        assert_eq!(acknowledged.take(0), None);
        assert_eq!([0, 6, 7, 8].map(|found| known.allows(found)), [false, false, true, false]);
        acknowledged.put(0, ObjectState { is_certain: false, ..known });
        let known = acknowledged.take(0).unwrap();
        assert_eq!([0, 6, 7, 8].map(|found| known.allows(found)), [true, false, true, true]);
    }

    #[test]
    fn missing_and_repeated_revisions_are_found() {
        let mut written = Revisions::from(10);
        let mut seen = Revisions::from(10);
        assert!([10, 11, 200].into_iter().all(|revision| written.add(revision)));
        assert_eq!([9, 11, 11, 12].map(|revision| seen.add(revision)), [false, true, false, true]);
        assert_eq!(written.missing_in(&seen), 2);
    }
}
