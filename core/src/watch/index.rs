//! Finds the watchers of a changed key. Only *synced* watchers are indexed: those that have been
//! sent all earlier events.

use alloc::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::interval_tree::{End, Intervals};
use super::watcher::Slot;
use crate::history::KeyRange;

/// Watchers of a single key are in a map, and watchers of a range are in an interval tree.
#[derive(Debug, Default)]
pub(super) struct Index {
    keys: BTreeMap<Bytes, BTreeSet<Slot>>,
    ranges: Intervals,
}

impl Index {
    /// Adds a watcher.
    pub(super) fn insert(&mut self, keys: &KeyRange, slot: Slot) {
        match keys {
            KeyRange::One(key) => {
                self.keys.entry(key.clone()).or_default().insert(slot);
            }
            KeyRange::Between(start, end) => {
                self.ranges.insert(start.clone(), End::Before(end.clone()), slot);
            }
            KeyRange::From(start) => self.ranges.insert(start.clone(), End::Never, slot),
        }
    }

    /// Removes a watcher.
    pub(super) fn remove(&mut self, keys: &KeyRange, slot: Slot) {
        match keys {
            KeyRange::One(key) => {
                let Some(slots) = self.keys.get_mut(key) else { return };
                slots.remove(&slot);
                if slots.is_empty() {
                    self.keys.remove(key);
                }
            }
            KeyRange::Between(start, end) => {
                self.ranges.remove(start, &End::Before(end.clone()), slot);
            }
            KeyRange::From(start) => self.ranges.remove(start, &End::Never, slot),
        }
    }

    /// Visits the watchers of `key`, each once.
    pub(super) fn visit(&self, key: &[u8], mut visit: impl FnMut(Slot)) {
        if let Some(slots) = self.keys.get(key) {
            slots.iter().copied().for_each(&mut visit);
        }
        self.ranges.visit(key, &mut visit);
    }

    /// `visit` gets each watcher, with the keys under which it is found.
    pub(super) fn check_invariants(&self, visit: &mut dyn FnMut(&KeyRange, Slot)) {
        for (key, slots) in &self.keys {
            assert!(!slots.is_empty(), "the index of watchers keeps {key:?} without a watcher");
            let keys = KeyRange::One(key.clone());
            slots.iter().for_each(|slot| visit(&keys, *slot));
        }
        self.ranges.check_invariants(&mut |start, end, slot| match end {
            End::Before(end) => visit(&KeyRange::Between(start.clone(), end.clone()), slot),
            End::Never => visit(&KeyRange::From(start.clone()), slot),
        });
    }
}
