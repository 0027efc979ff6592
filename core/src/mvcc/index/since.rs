//! Finds the changes to a range of keys since a revision, from the key index alone. Subtrees
//! without newer changes are skipped.

use alloc::collections::BTreeMap;
use core::ops::ControlFlow;

use super::Index;
use super::history::{History, Version};
use super::tree::Node;
use super::walk::Bounds;
use crate::history::KeyRange;
use crate::schema::RevisionKey;

/// A search is abandoned after it has visited this many keys and versions.
const WORK_MAX: usize = 4_096;

/// All changes of some keys in a span of revisions.
pub struct Since<'a> {
    /// The changes in order, with their keys.
    pub changes: BTreeMap<RevisionKey, (&'a [u8], Version)>,
    /// The last main revision of the span.
    pub until: i64,
    /// Number of keys and versions that were looked at.
    pub work: usize,
    from: i64,
    changes_max: usize,
}

impl Index {
    /// Returns the changes of main revisions `from..=until`, or of fewer revisions if there are
    /// more than `changes_max` changes. A revision is never split. `None` if too many of the keys
    /// have changed.
    pub fn since(
        &self,
        range: &KeyRange,
        (from, until): (i64, i64),
        changes_max: usize,
    ) -> Option<Since<'_>> {
        let mut since = Since { changes: BTreeMap::new(), until, work: 0, from, changes_max };
        let flow = match range {
            KeyRange::One(key) => {
                self.root.entry(key).map_or(ControlFlow::Continue(()), |(leaf, place)| {
                    since.collect_changes(leaf.keys.get(place), &leaf.histories[place])
                })
            }
            _ => since.walk(&self.root, Bounds::of(range)),
        };
        flow.is_continue().then_some(since)
    }
}

impl<'a> Since<'a> {
    fn walk(&mut self, node: &'a Node, bounds: Bounds<'_>) -> ControlFlow<()> {
        let (start, end) = node.span(bounds);
        match node {
            Node::Leaf(leaf) => (start..end).try_for_each(|place| {
                self.collect_changes(leaf.keys.get(place), &leaf.histories[place])
            }),
            Node::Branch(branch) => (start..=end).try_for_each(|place| {
                let child = &branch.children[place];
                match child.summary.newest < self.from {
                    true => ControlFlow::Continue(()),
                    false => self.walk(&child.node, bounds.inside(place, (start, end))),
                }
            }),
        }
    }

    fn collect_changes(&mut self, key: &'a [u8], history: &History) -> ControlFlow<()> {
        self.work += 1;
        let _ = history.visit(RevisionKey::first_of(self.from), &mut |version| {
            if version.at.main > self.until || self.work > WORK_MAX {
                return ControlFlow::Break(());
            }
            self.work += 1;
            self.changes.insert(version.at, (key, *version));
            self.shorten();
            ControlFlow::Continue(())
        });
        if self.work > WORK_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Drops the last revision if there are too many changes, unless it is the only one.
    fn shorten(&mut self) {
        let mut mains = self.changes.keys().map(|at| at.main);
        if self.changes.len() > self.changes_max
            && let (Some(first), Some(last)) = (mains.next(), mains.next_back())
            && first < last
        {
            self.changes.split_off(&RevisionKey::first_of(last));
            self.until = last - 1;
        }
    }
}
