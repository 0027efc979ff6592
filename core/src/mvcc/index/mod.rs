//! The key index: which keys exist, and when each of them changed.
//!
//! A copy-on-write B-tree in which each child has a summary of its subtree. A key's *history* is
//! the list of its versions, and a key is *live* if its newest version is no deletion. A clone of
//! the tree is one reference; changing a tree whose nodes a clone still holds copies the nodes on
//! one path, and nothing else is ever copied or locked. Nodes are packed: a leaf is one buffer with
//! its keys and a few arrays with their histories, so that a key costs about 75 bytes beyond itself
//! and scans run over plain memory. Keys, separators and each of those arrays are shared
//! separately, so that a new revision of a known key copies one of the arrays and nothing else.
//!
//! ```text
//!            [ g | p ]          separators: the shortest that tell neighbours apart
//!           /    |    \         each child's summary: live keys, newest revision, compactable
//!   [a c f]   [g h k]  [q z]    keys, packed
//!    . . .     . . .    . .     histories: newest version in place, older ones in a run
//! ```
//!
//! The summaries make three things cheap: counting (a child wholly inside the range and unchanged
//! since the requested revision adds its live keys), skipping deleted keys (a child without live
//! keys is not visited), and compaction (a child that is not compactable is skipped).
//!
//! Invariants
//! - Keys ascend; a child's keys are at or above the separator before it, below the one after it.
//! - Versions of one key ascend by revision.
//! - A child's summary is that of its node; but after a compaction `newest` may be too high, and
//!   `is_compactable` true without need.
//! - No node but the root is empty.
//!
//! Deliberately absent: values (they are records in the store), and removal of a key other than
//! by compaction (a deletion is a version like any other).
//!
//! See etcd v3.7.1 server/storage/mvcc/index.go, key_index.go

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_mvcc_index::*;

mod compact;
mod histories;
mod history;
mod keys;
mod since;
mod tree;
mod versions;
mod walk;

#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use core::ops::ControlFlow;

pub use compact::Swept;
pub use history::Version;
pub(crate) use keys::shared;
pub use walk::{Live, RecordSpan};

use crate::history::KeyRange;
use crate::schema::RevisionKey;
use tree::{Change, Node, Summary};
use walk::Bounds;

/// Maps each key to the revisions that changed it.
#[derive(Clone, Debug, Default)]
pub struct Index {
    root: Arc<Node>,
    summary: Summary,
}

impl Index {
    /// An index without keys.
    pub fn new() -> Self {
        Self::default()
    }

    /// Keys that exist at the newest revision. O(1).
    pub fn live(&self) -> u64 {
        self.summary.live
    }

    /// The newest version of `key` as of main revision `main`, possibly a tombstone. O(log n).
    pub fn as_of(&self, key: &[u8], main: i64) -> Option<Version> {
        self.root.find(key)?.as_of(main)
    }

    /// Whether `key` has a version at `at`. O(log n).
    pub fn has(&self, key: &[u8], at: RevisionKey) -> bool {
        self.root.find(key).is_some_and(|history| history.has(at))
    }

    /// Like [`as_of`](Self::as_of), by the rules of etcd's hash of history up to `main`.
    pub fn hashed_as_of(&self, key: &[u8], main: i64) -> Option<Version> {
        self.root.find(key)?.hashed_as_of(main)
    }

    /// Keys of `range` that exist as of `main`. O(log n) where nothing changed after `main`.
    pub fn count(&self, range: &KeyRange, main: i64) -> u64 {
        match range {
            KeyRange::One(key) => {
                self.as_of(key, main).map_or(0, |version| u64::from(version.is_live()))
            }
            _ => self.root.count(Bounds::of(range), main),
        }
    }

    /// The key that comes about `count` existing keys after `key`, if there are so many. O(log n).
    pub(super) fn key_after(&self, key: &[u8], mut count: u64) -> Option<&[u8]> {
        self.root.skip(Some(key), &mut count)
    }

    /// Visits the keys of `range` that exist as of `main`, in order, until `visit` breaks.
    pub fn visit<'a>(
        &'a self,
        range: &KeyRange,
        main: i64,
        visit: &mut dyn FnMut(&'a [u8], Version) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.visit_neighbours(range, main, &mut |live| {
            live.iter().try_for_each(|(key, version)| visit(key, version))
        })
    }

    /// Like [`visit`](Self::visit), leaf by leaf.
    pub fn visit_neighbours<'a>(
        &'a self,
        range: &KeyRange,
        main: i64,
        visit: &mut dyn FnMut(Live<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if let KeyRange::One(key) = range {
            let found = self.root.entry(key);
            let alone = |(leaf, place)| visit(Live { leaf, places: (place, place + 1), main });
            return found.map_or(ControlFlow::Continue(()), alone);
        }
        self.root.visit(Bounds::of(range), main, visit)
    }

    /// Appends a version to the key's history; it must be newer than all versions before.
    pub fn push(&mut self, key: &[u8], version: Version) {
        self.push_sorted(core::iter::once((key, version)));
    }

    /// Puts the key at `at`, which must be newer than all its versions, and returns the new
    /// version. Searches for the key only once.
    pub fn put(&mut self, key: &[u8], at: RevisionKey) -> Version {
        let last = self.push_all(core::iter::once((key, Change::Put(at))));
        last.expect("one change was pushed")
    }

    /// Appends many versions, sorted by key and then by revision; neighbours share a search.
    pub fn push_sorted<'k>(&mut self, versions: impl Iterator<Item = (&'k [u8], Version)>) {
        self.push_all(versions.map(|(key, version)| (key, Change::To(version))));
    }

    /// Returns the last version pushed.
    fn push_all<'k>(
        &mut self,
        changes: impl Iterator<Item = (&'k [u8], Change)>,
    ) -> Option<Version> {
        let mut changes = changes.peekable();
        let mut last = None;
        while changes.peek().is_some() {
            let pushed = Arc::make_mut(&mut self.root).push(&mut changes, None);
            self.summary.absorb(&pushed);
            last = pushed.last;
            if let Some(split) = pushed.split {
                let left = core::mem::take(&mut self.root);
                self.root = Arc::new(Node::join(left, split));
                self.summary = self.root.summary();
            }
        }
        last
    }

    /// No compaction up to `swept` has anything left to remove. `visit` gets each version.
    pub(super) fn check_invariants(&self, swept: i64, visit: &mut dyn FnMut(&Version)) {
        let mut check = |history: &history::History| history.check_invariants(swept, visit);
        let height = self.root.check_invariants(self.summary, &[], None, &mut check);
        assert!(height == 0 || self.root.width() > 1, "the key index's root has a single child");
    }
}
