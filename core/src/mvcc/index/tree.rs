//! The nodes of the key index, a copy-on-write B+ tree, and how they split and merge.
//!
//! A leaf holds keys, each with its *history*: the list of its versions. To *push* is to append
//! versions, and to *cut* is to remove the oldest ones. Views (immutable snapshots for readers)
//! share nodes, so a change copies the path to its leaf (`Arc::make_mut`). Each child has a
//! [`Summary`], by which a walk skips it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::iter::Peekable;

use bytes::Bytes;

use super::histories::Histories;
use super::history::{History, Version};
use super::keys::{Keys, separator};
use crate::schema::RevisionKey;

/// Maximum number of keys in a leaf.
const LEAF_KEYS_MAX: usize = 64;
/// Bytes of a leaf's keys above which it splits, if it has several.
const LEAF_BYTES_MAX: usize = 8 << 10;
/// Maximum number of children of a branch: more make fewer levels, but longer copies of a path.
const BRANCH_MAX: usize = 32;

#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

#[derive(Clone, Default)]
pub(super) struct Leaf {
    pub(super) keys: Arc<Keys>,
    pub(super) histories: Histories,
}

#[derive(Clone)]
pub(super) struct Branch {
    /// The keys that separate neighbouring children: one fewer than there are children.
    pub(super) separators: Arc<Keys>,
    pub(super) children: Vec<Child>,
}

#[derive(Clone)]
pub(super) struct Child {
    pub(super) node: Arc<Node>,
    pub(super) summary: Summary,
}

/// Totals of the subtree below a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// Keys that exist at the newest revision.
    pub(super) live: u64,
    /// No version is newer than this main revision.
    pub(super) newest: i64,
    /// Whether there may be something to compact.
    pub(super) is_compactable: bool,
}

/// A change of one key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    /// Appends this version.
    To(Version),
    /// Puts the key, whatever its last version is.
    Put(RevisionKey),
}

impl Change {
    fn after(self, before: Option<Version>) -> Version {
        match self {
            Self::To(version) => version,
            Self::Put(at) => Version::put(at, before),
        }
    }
}

/// Changes in order of keys; those of one key by revision.
pub(super) type SortedChanges<I> = Peekable<I>;

/// How pushing changed a node.
#[derive(Default)]
pub(super) struct PushOutcome {
    live: i64,
    newest: i64,
    is_compactable: bool,
    /// The newest version of the last key.
    pub(super) last: Option<Version>,
    pub(super) split: Option<Split>,
}

/// The upper part of a node that became too large, and what separates it from the lower part.
pub(super) struct Split {
    separator: Vec<u8>,
    right: Node,
}

/// Shows keys and histories without the nodes, so that equal trees have the same text.
impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        let mut nodes = alloc::vec![self];
        while let Some(node) = nodes.pop() {
            match node {
                Self::Branch(it) => nodes.extend(it.children.iter().rev().map(|it| &*it.node)),
                Self::Leaf(Leaf { keys, histories }) => {
                    let keys = (0..keys.len()).map(|place| Bytes::copy_from_slice(keys.get(place)));
                    map.entries(keys.zip(histories.iter()));
                }
            }
        }
        map.finish()
    }
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Leaf::default())
    }
}

impl Summary {
    pub(super) fn absorb(&mut self, pushed: &PushOutcome) {
        self.live = self.live.saturating_add_signed(pushed.live);
        self.newest = self.newest.max(pushed.newest);
        self.is_compactable |= pushed.is_compactable;
    }

    fn sum(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            newest: self.newest.max(other.newest),
            is_compactable: self.is_compactable || other.is_compactable,
        }
    }
}

impl Child {
    pub(super) fn new(node: Arc<Node>) -> Self {
        let summary = node.summary();
        Self { node, summary }
    }
}

impl Node {
    /// A root above two nodes.
    pub(super) fn join(left: Arc<Self>, split: Split) -> Self {
        let mut separators = Keys::default();
        separators.push(&split.separator);
        let children = alloc::vec![Child::new(left), Child::new(Arc::new(split.right))];
        Self::Branch(Branch { separators: Arc::new(separators), children })
    }

    pub(super) fn summary(&self) -> Summary {
        match self {
            Self::Leaf(leaf) => {
                leaf.histories.iter().fold(Summary::default(), |summary, history| {
                    summary.sum(Summary {
                        live: u64::from(history.newest().is_live()),
                        newest: history.newest().at.main,
                        is_compactable: history.is_compactable(),
                    })
                })
            }
            Self::Branch(branch) => branch
                .children
                .iter()
                .fold(Summary::default(), |summary, child| summary.sum(child.summary)),
        }
    }

    /// Entries of a leaf, children of a branch.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.histories.len(),
            Self::Branch(branch) => branch.children.len(),
        }
    }

    /// Applies changes of keys before `until`, stopping after a split.
    pub(super) fn push<'k>(
        &mut self,
        changes: &mut SortedChanges<impl Iterator<Item = (&'k [u8], Change)>>,
        until: Option<&[u8]>,
    ) -> PushOutcome {
        match self {
            Self::Leaf(leaf) => leaf.push(changes, until),
            Self::Branch(branch) => branch.push(changes, until),
        }
    }

    /// Forgets the key's versions before `keep`, or all of them. The key must be there.
    pub(super) fn cut(&mut self, key: &[u8], keep: Option<RevisionKey>) {
        match self {
            Self::Leaf(leaf) => leaf.cut(key, keep),
            Self::Branch(branch) => branch.cut(key, keep),
        }
    }

    /// Whether two neighbours of one height fit into one node with room to grow.
    fn fits_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Leaf(a), Self::Leaf(b)) => {
                a.histories.len() + b.histories.len() <= LEAF_KEYS_MAX * 3 / 4
                    && a.keys.bytes_len() + b.keys.bytes_len() <= LEAF_BYTES_MAX / 2
            }
            (Self::Branch(a), Self::Branch(b)) => {
                a.children.len() + b.children.len() <= BRANCH_MAX * 3 / 4
            }
            _ => false,
        }
    }

    /// Merges the next node into this one; `between` separated them.
    fn merge(&mut self, other: &Self, between: &[u8]) {
        match (self, other) {
            (Self::Leaf(a), Self::Leaf(b)) => {
                Arc::make_mut(&mut a.keys).append(&b.keys);
                a.histories.append(&b.histories);
            }
            (Self::Branch(a), Self::Branch(b)) => {
                let separators = Arc::make_mut(&mut a.separators);
                separators.push(between);
                separators.append(&b.separators);
                a.children.extend_from_slice(&b.children);
            }
            _ => {}
        }
    }

    /// Checks that the node has this summary, and only keys from `from` up to `until`. `visit` gets
    /// each history. Returns the node's height.
    pub(super) fn check_invariants(
        &self,
        summary: Summary,
        from: &[u8],
        until: Option<&[u8]>,
        visit: &mut dyn FnMut(&History),
    ) -> usize {
        let own = self.summary();
        let width = self.width();
        let covers = summary.live == own.live
            && summary.newest >= own.newest
            && summary.is_compactable >= own.is_compactable;
        assert!(covers, "a node of the key index has {own:?}, but its parent says {summary:?}");
        let Branch { separators, children } = match self {
            Self::Branch(branch) => branch,
            Self::Leaf(Leaf { keys, histories }) => {
                let fits = keys.len() == width && width <= LEAF_KEYS_MAX;
                assert!(fits, "a leaf has {} keys and {width} histories", keys.len());
                keys.check_invariants(from, until);
                histories.check_invariants();
                histories.iter().for_each(visit);
                return 0;
            }
        };
        let fits = separators.len() + 1 == width && width <= BRANCH_MAX;
        assert!(fits, "a branch has {} separators and {width} children", separators.len());
        separators.check_invariants(from, until);
        let mut height = None;
        for (place, Child { node, summary }) in children.iter().enumerate() {
            assert!(node.width() > 0, "the key index has an empty node");
            let from = if place == 0 { from } else { separators.get(place - 1) };
            let until = if place + 1 == width { until } else { Some(separators.get(place)) };
            let below = node.check_invariants(*summary, from, until, visit);
            assert_eq!(*height.get_or_insert(below), below, "the key index has an uneven height");
        }
        height.map_or(0, |below| below + 1)
    }
}

impl PushOutcome {
    fn absorb(&mut self, other: &Self) {
        self.live += other.live;
        self.newest = self.newest.max(other.newest);
        self.is_compactable |= other.is_compactable;
        self.last = other.last;
    }
}

/// Whether a key is before the end, if there is one.
fn is_before(key: &[u8], until: Option<&[u8]>) -> bool {
    until.is_none_or(|until| key < until)
}

impl Leaf {
    fn push<'k>(
        &mut self,
        changes: &mut SortedChanges<impl Iterator<Item = (&'k [u8], Change)>>,
        until: Option<&[u8]>,
    ) -> PushOutcome {
        let mut pushed = PushOutcome::default();
        let mut from = None;
        while pushed.split.is_none()
            && let Some((key, change)) = changes.next_if(|(key, _)| is_before(key, until))
        {
            from = Some(self.push_one(key, change, from, &mut pushed));
        }
        pushed
    }

    /// Applies a change to a key at `from` or after it, if that is given. Returns the key's place.
    fn push_one(
        &mut self,
        key: &[u8],
        change: Change,
        from: Option<usize>,
        pushed: &mut PushOutcome,
    ) -> usize {
        let found = match from {
            Some(from) => self.keys.search_from(from, key),
            None => self.keys.search(key),
        };
        let before = found.ok().map(|place| *self.histories[place].newest());
        let version = change.after(before);
        pushed.live += i64::from(version.is_live());
        pushed.live -= i64::from(before.is_some_and(|before| before.is_live()));
        pushed.newest = pushed.newest.max(version.at.main);
        // Compaction can remove only tombstones and versions that were replaced.
        pushed.is_compactable |= !version.is_live() || before.is_some();
        pushed.last = Some(version);
        match found {
            Ok(place) => {
                self.histories.get_mut(place).push(version);
                place
            }
            Err(place) => {
                Arc::make_mut(&mut self.keys).insert(place, key);
                self.histories.insert(place, History::new(version));
                pushed.split = self.split(place);
                place
            }
        }
    }

    /// Splits a leaf that became too large with the insertion at `place`: in the middle, but near
    /// the end if that is where it grows, so that ascending keys fill their leaves.
    fn split(&mut self, place: usize) -> Option<Split> {
        let len = self.histories.len();
        let is_large = self.keys.bytes_len() > LEAF_BYTES_MAX && len > 1;
        if len <= LEAF_KEYS_MAX && !is_large {
            return None;
        }
        let middle = if place + 1 == len { len - len.div_ceil(16) } else { len / 2 };
        let separator = separator(self.keys.get(middle - 1), self.keys.get(middle)).to_vec();
        let right = Self {
            keys: Arc::new(self.keys.slice(middle..len)),
            histories: self.histories.slice(middle..len),
        };
        self.keys = Arc::new(self.keys.slice(0..middle));
        self.histories = self.histories.slice(0..middle);
        Some(Split { separator, right: Node::Leaf(right) })
    }

    fn cut(&mut self, key: &[u8], keep: Option<RevisionKey>) {
        let Ok(place) = self.keys.search(key) else { return };
        match keep {
            Some(keep) => self.histories.get_mut(place).cut(keep),
            None => {
                Arc::make_mut(&mut self.keys).remove(place);
                self.histories.remove(place);
            }
        }
    }
}

impl Branch {
    fn push<'k>(
        &mut self,
        changes: &mut SortedChanges<impl Iterator<Item = (&'k [u8], Change)>>,
        until: Option<&[u8]>,
    ) -> PushOutcome {
        let mut pushed = PushOutcome::default();
        while pushed.split.is_none()
            && let Some((key, _)) = changes.peek()
            && is_before(key, until)
        {
            let place = self.separators.count_up_to(key);
            let is_last = place == self.separators.len();
            let end = if is_last { until } else { Some(self.separators.get(place)) };
            let child = &mut self.children[place];
            let mut below = Arc::make_mut(&mut child.node).push(changes, end);
            child.summary.absorb(&below);
            pushed.absorb(&below);
            if let Some(split) = below.split.take() {
                // The summary still counts the keys that have moved to the new sibling.
                child.summary = child.node.summary();
                self.children.insert(place + 1, Child::new(Arc::new(split.right)));
                Arc::make_mut(&mut self.separators).insert(place, &split.separator);
                pushed.split = self.split(place + 1);
            }
        }
        pushed
    }

    fn split(&mut self, place: usize) -> Option<Split> {
        let len = self.children.len();
        if len <= BRANCH_MAX {
            return None;
        }
        let middle = if place + 1 == len { len - len.div_ceil(8) } else { len / 2 };
        let separator = self.separators.get(middle - 1).to_vec();
        let right = Self {
            separators: Arc::new(self.separators.slice(middle..len - 1)),
            children: self.children.drain(middle..).collect(),
        };
        self.separators = Arc::new(self.separators.slice(0..middle - 1));
        self.children.shrink_to_fit();
        Some(Split { separator, right: Node::Branch(right) })
    }

    fn cut(&mut self, key: &[u8], keep: Option<RevisionKey>) {
        let place = self.separators.count_up_to(key);
        let child = &mut self.children[place];
        Arc::make_mut(&mut child.node).cut(key, keep);
        child.summary = child.node.summary();
        if child.node.width() == 0 {
            self.children.remove(place);
            if self.separators.len() > 0 {
                Arc::make_mut(&mut self.separators).remove(place.saturating_sub(1));
            }
        } else if keep.is_none() {
            self.merge_around(place);
        }
    }

    /// Merges the child with a neighbour if the two fit into one.
    fn merge_around(&mut self, place: usize) {
        let fits = |left: usize| {
            let pair = self.children.get(left..left + 2);
            pair.is_some_and(|pair| pair[0].node.fits_with(&pair[1].node))
        };
        let left = match place.checked_sub(1) {
            Some(before) if fits(before) => before,
            _ if fits(place) => place,
            _ => return,
        };
        let right = self.children.remove(left + 1);
        let child = &mut self.children[left];
        Arc::make_mut(&mut child.node).merge(&right.node, self.separators.get(left));
        child.summary = child.summary.sum(right.summary);
        Arc::make_mut(&mut self.separators).remove(left);
    }
}
