//! Finds the prefixes that sorted keys share, in one pass.
//!
//! ```text
//!   /pods/a/x          /pods/a/     shared up to a slash
//!   /pods/a/y          /pods/
//!   /pods/b/job-10     /pods/b/
//!   /pods/b/job-27     /pods/b/job- a shared word, so keys need no slashes
//!   /pods/b/web
//! ```
//!
//! Each key comes with *sums*, such as its calls and bytes. A prefix is *open* while more keys may
//! begin with it, and is then *closed*: reported with the sums of exactly those keys.

use alloc::vec::Vec;

use crate::mvcc::index::shared;

/// The shortest run of shared bytes without a slash that counts as a prefix. Keys share shorter
/// runs by chance.
const WORD_BYTES_MIN: usize = 3;

/// Figures that are added up.
pub(super) type Sums<const N: usize> = [u64; N];

pub(super) fn add<const N: usize>(sums: &mut Sums<N>, more: Sums<N>) {
    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum = sum.saturating_add(more));
}

/// `close` is called with each prefix, whether that prefix is a single key, and its sums. Whatever
/// `close` leaves in the sums is added to the next shorter prefix.
pub(super) struct PrefixTree<const N: usize, F> {
    last: Vec<u8>,
    root: OpenPrefix<N>,
    /// Prefixes of the last key, the shortest first.
    open: Vec<OpenPrefix<N>>,
    close: F,
}

struct OpenPrefix<const N: usize> {
    length: usize,
    sums: Sums<N>,
    /// The sums of the key that equals this prefix, if there is one.
    own: Sums<N>,
    is_leaf: bool,
}

impl<const N: usize, F: FnMut(&[u8], bool, &mut Sums<N>)> PrefixTree<N, F> {
    /// All keys must begin with `root`.
    pub(super) fn new(root: &[u8], close: F) -> Self {
        let last = root.to_vec();
        let root = OpenPrefix { length: root.len(), sums: [0; N], own: [0; N], is_leaf: false };
        Self { last, root, open: Vec::new(), close }
    }

    /// Adds a key that is not less than the last one.
    pub(super) fn push(&mut self, key: &[u8], sums: Sums<N>) {
        let common = shared(&self.last, key);
        self.close_beyond(common);
        self.last.truncate(common);
        self.last.extend_from_slice(&key[common..]);
        self.add_at(OpenPrefix { length: key.len(), sums, own: sums, is_leaf: true });
    }

    /// Returns the sums of the root.
    pub(super) fn finish(mut self) -> Sums<N> {
        self.close_beyond(self.root.length);
        self.root.sums
    }

    fn add_at(&mut self, new: OpenPrefix<N>) {
        let longest = self.open.last_mut().unwrap_or(&mut self.root);
        if longest.length < new.length {
            return self.open.push(new);
        }
        add(&mut longest.sums, new.sums);
        add(&mut longest.own, new.own);
        longest.is_leaf &= new.is_leaf;
    }

    fn close_beyond(&mut self, common: usize) {
        while let Some(mut node) = self.open.pop_if(|node| node.length > common) {
            let parent = self.open.last().unwrap_or(&self.root).length.max(common);
            let edge = if node.is_leaf { &[] } else { &self.last[parent..node.length] };
            let named = named_length(edge).map(|length| parent + length);
            // A large key must not vanish because others begin with it.
            let is_mostly_key = node.own.iter().zip(node.sums).any(|(own, all)| *own > all / 2);
            let whole = Some(node.length).filter(|it| is_mostly_key && named != Some(*it));
            for length in whole.into_iter().chain(named) {
                (self.close)(&self.last[..length], node.is_leaf, &mut node.sums);
            }
            self.add_at(OpenPrefix { length: parent, own: [0; N], is_leaf: false, ..node });
        }
    }
}

/// Takes the bytes that a group of keys shares beyond its parent prefix. Any leading part of them
/// selects the same group, so this returns the length that a person would write: up to the last
/// slash, or else without trailing digits.
fn named_length(own: &[u8]) -> Option<usize> {
    let after_last = |is_end: fn(&u8) -> bool| own.iter().rposition(is_end).map(|place| place + 1);
    let word = || after_last(|it| !it.is_ascii_digit()).filter(|_| own.len() >= WORD_BYTES_MIN);
    after_last(|it| *it == b'/').or_else(word)
}
