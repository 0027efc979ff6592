//! Lookups, counts and range scans in the B-tree of the key index.
//!
//! A *place* is a position among the keys of a leaf or the children of a branch. `main` is the
//! revision to read at, and a key is *live* if it exists at that revision.

use core::ops::ControlFlow;

use super::history::{History, Version};
use super::tree::{Leaf, Node};
use crate::history::KeyRange;
use crate::schema::RevisionKey;
use crate::storage::RecordsKey;

/// The range to read, from `from` to before `until`. `None`: not limited in this part of the tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds<'b> {
    pub(super) from: Option<&'b [u8]>,
    pub(super) until: Option<&'b [u8]>,
}

impl<'b> Bounds<'b> {
    pub(super) fn of(range: &'b KeyRange) -> Self {
        match range {
            // A single key is looked up instead; this range is empty.
            KeyRange::One(key) => Self { from: Some(key), until: Some(key) },
            KeyRange::Between(from, until) => Self { from: Some(from), until: Some(until) },
            KeyRange::From(from) => Self { from: Some(from), until: None },
        }
    }

    const fn is_open(&self) -> bool {
        self.from.is_none() && self.until.is_none()
    }

    /// The bounds for the child at `place`. Only the first and the last child of `span` can have
    /// keys outside the range, so the others need no bounds.
    pub(super) fn inside(self, place: usize, span: (usize, usize)) -> Self {
        Self {
            from: self.from.filter(|_| place == span.0),
            until: self.until.filter(|_| place == span.1),
        }
    }
}

impl Node {
    /// The places to visit: `start..end` in a leaf, `start..=end` in a branch.
    pub(super) fn span(&self, bounds: Bounds<'_>) -> (usize, usize) {
        match self {
            Self::Leaf(leaf) => {
                let start = bounds.from.map_or(0, |from| leaf.keys.count_below(from));
                let end = bounds.until.map_or(leaf.keys.len(), |key| leaf.keys.count_below(key));
                (start, end)
            }
            Self::Branch(branch) => {
                let keys = &branch.separators;
                let first = bounds.from.map_or(0, |from| keys.count_up_to(from));
                (first, bounds.until.map_or(keys.len(), |until| keys.count_below(until)))
            }
        }
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<&History> {
        self.entry(key).map(|(leaf, place)| &leaf.histories[place])
    }

    /// The leaf with that key, and its place there.
    pub(super) fn entry(&self, key: &[u8]) -> Option<(&Leaf, usize)> {
        let mut node = self;
        loop {
            match node {
                Self::Leaf(leaf) => return Some((leaf, leaf.keys.search(key).ok()?)),
                Self::Branch(branch) => {
                    node = &branch.children[branch.separators.count_up_to(key)].node;
                }
            }
        }
    }

    pub(super) fn count(&self, bounds: Bounds<'_>, main: i64) -> u64 {
        let (start, end) = self.span(bounds);
        match self {
            Self::Leaf(leaf) => {
                let live = (start..end).filter(|place| {
                    let version = leaf.histories[*place].as_of(main);
                    version.is_some_and(|version| version.is_live())
                });
                live.count() as u64
            }
            Self::Branch(branch) => (start..=end)
                .map(|place| {
                    let child = &branch.children[place];
                    let inside = bounds.inside(place, (start, end));
                    if inside.is_open() && child.summary.newest <= main {
                        child.summary.live
                    } else {
                        child.node.count(inside, main)
                    }
                })
                .sum(),
        }
    }

    /// Skips keys from `from` on, and subtracts them from `count`. Returns the key at which `count`
    /// is used up. In the first and the last leaf, deleted keys count too.
    pub(super) fn skip(&self, from: Option<&[u8]>, count: &mut u64) -> Option<&[u8]> {
        let (start, end) = self.span(Bounds { from, until: None });
        match self {
            Self::Leaf(leaf) if *count < (end - start) as u64 => {
                Some(leaf.keys.get(start + *count as usize))
            }
            Self::Leaf(_) => {
                *count -= (end - start) as u64;
                None
            }
            Self::Branch(branch) => (start..=end).find_map(|place| {
                let child = &branch.children[place];
                let from = from.filter(|_| place == start);
                if from.is_some() || *count < child.summary.live {
                    return child.node.skip(from, count);
                }
                *count -= child.summary.live;
                None
            }),
        }
    }

    pub(super) fn visit<'a>(
        &'a self,
        bounds: Bounds<'_>,
        main: i64,
        visit: &mut dyn FnMut(Live<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let (start, end) = self.span(bounds);
        match self {
            Self::Leaf(leaf) => visit(Live { leaf, places: (start, end), main })?,
            Self::Branch(branch) => {
                for (place, child) in branch.children.iter().enumerate().take(end + 1).skip(start) {
                    if child.summary.live == 0 && child.summary.newest <= main {
                        continue;
                    }
                    child.node.visit(bounds.inside(place, (start, end)), main, visit)?;
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// The keys at some places of one leaf that exist as of a main revision.
#[derive(Clone, Copy)]
pub struct Live<'a> {
    pub(super) leaf: &'a Leaf,
    /// The first place, and the one after the last.
    pub(super) places: (usize, usize),
    pub(super) main: i64,
}

impl<'a> Live<'a> {
    /// Keys and their versions, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], Version)> + use<'a> {
        let Self { leaf, places: (start, end), main } = *self;
        (start..end).filter_map(move |place| {
            let version = leaf.histories[place].as_of(main)?;
            version.is_live().then(|| (leaf.keys.get(place), version))
        })
    }

    /// Identifies the records, if they are those of a whole leaf that has not changed since `main`.
    ///
    /// The result is a cache key: no other set of records has the same one. The keys between the
    /// first and the last change only by a put, which is then the newest, or by a deletion, which
    /// leaves fewer keys; neither is undone while the records concerned exist.
    pub fn name(&self) -> Option<RecordSpan> {
        let Self { leaf, places, main } = *self;
        if places != (0, leaf.histories.len()) {
            return None;
        }
        let mut first = None;
        let mut last = RevisionKey::default();
        let mut newest = RevisionKey::default();
        let mut keys = 0;
        for history in leaf.histories.iter() {
            let version = history.newest();
            if version.at.main > main {
                return None;
            }
            if version.is_live() {
                first.get_or_insert(version.at);
                last = version.at;
                newest = newest.max(version.at);
                keys += 1;
            }
        }
        Some(RecordSpan { keys, first: first?, last, newest })
    }
}

/// Identifies records. See [`Live::name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSpan {
    /// Number of records, at least one.
    pub keys: usize,
    /// Revision of the first key's record.
    pub first: RevisionKey,
    /// Revision of the last key's record.
    pub last: RevisionKey,
    /// Revision of the newest record.
    pub newest: RevisionKey,
}

impl RecordSpan {
    /// The span as a cache key.
    pub fn name(&self) -> RecordsKey {
        let Self { keys, first, last, newest } = *self;
        let keys = i64::try_from(keys).unwrap_or(i64::MAX);
        [keys, first.main, first.sub, last.main, last.sub, newest.main, newest.sub]
    }
}
