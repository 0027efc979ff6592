//! Compaction of the key index, in *sweeps*: each does a bounded amount of work, and returns the
//! key at which the next one continues.
//!
//! A sweep first scans the tree for obsolete versions, and then removes them. The tree is
//! copy-on-write: its nodes are shared with *views*, the immutable snapshots that readers hold. A
//! *row* is the stored record of one version.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use super::Index;
use super::history::{History, RetainedVersions};
use super::tree::Node;
use super::walk::Bounds;
use crate::schema::{RevisionKey, RowKey};

/// The result of one sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// Rows to remove, key by key.
    pub removed: Vec<RowKey>,
    /// The key to continue from; `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// A key with versions to remove, and the first one to keep (`None`: all are removed).
pub(in crate::mvcc) struct KeyCompaction {
    pub(in crate::mvcc) key: Vec<u8>,
    /// The number of this key's rows that are removed.
    pub(in crate::mvcc) rows: usize,
    keep: Option<RevisionKey>,
}

/// The read-only first phase of a sweep, which collects the versions to remove.
struct CompactionScan {
    compacted: i64,
    work_left: usize,
    rows: Vec<RowKey>,
    compactions: Vec<KeyCompaction>,
    next: Option<Vec<u8>>,
}

impl Index {
    /// Removes the versions that reads at `compacted` and later do not need, from key `from` on.
    /// Each key visited and each row removed costs one unit of `work_max`. Keys that no compaction
    /// can shorten are skipped at no cost.
    pub fn sweep(&mut self, from: &[u8], compacted: i64, work_max: usize) -> Swept {
        self.sweep_keys(from, compacted, work_max).0
    }

    /// Like `sweep`, and returns the keys of the rows, too.
    pub(in crate::mvcc) fn sweep_keys(
        &mut self,
        from: &[u8],
        compacted: i64,
        work_max: usize,
    ) -> (Swept, Vec<KeyCompaction>) {
        let rows = Vec::new();
        let compactions = Vec::new();
        // One key and one of its rows are the least with which a sweep makes progress.
        let work_left = work_max.max(2);
        let mut search = CompactionScan { compacted, work_left, rows, compactions, next: None };
        if self.summary.is_compactable {
            let bounds = Bounds { from: Some(from), until: None };
            let _ = self.root.search(bounds, &mut search);
        }
        // The scan only reads, so that nodes which views share are copied only if they change.
        for compaction in &search.compactions {
            Arc::make_mut(&mut self.root).cut(&compaction.key, compaction.keep);
        }
        if !search.compactions.is_empty() {
            self.shrink_root();
        }
        (Swept { removed: search.rows, next: search.next }, search.compactions)
    }

    /// Removes roots with a single child, and recomputes the summary.
    fn shrink_root(&mut self) {
        while let Node::Branch(branch) = &*self.root {
            let below = match &branch.children[..] {
                [] => Arc::default(),
                [only] => only.node.clone(),
                _ => break,
            };
            self.root = below;
        }
        self.summary = self.root.summary();
    }
}

impl Node {
    fn search(&self, bounds: Bounds<'_>, search: &mut CompactionScan) -> ControlFlow<()> {
        let (start, end) = self.span(bounds);
        match self {
            Self::Leaf(leaf) => {
                for place in start..end {
                    search.visit_key(leaf.keys.get(place), &leaf.histories[place])?;
                }
            }
            Self::Branch(branch) => {
                for (place, child) in branch.children.iter().enumerate().take(end + 1).skip(start) {
                    if child.summary.is_compactable {
                        child.node.search(bounds.inside(place, (start, end)), search)?;
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }
}

impl CompactionScan {
    fn visit_key(&mut self, key: &[u8], history: &History) -> ControlFlow<()> {
        if !history.is_compactable() {
            return ControlFlow::Continue(());
        }
        // Visiting the key costs one unit, and removing its first row costs another.
        if self.work_left < 2 {
            self.next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        self.work_left -= 1;
        let keep = match history.retained_by(self.compacted) {
            RetainedVersions::All => return ControlFlow::Continue(()),
            RetainedVersions::From(keep) => keep,
            RetainedVersions::None => RevisionKey::last_of(i64::MAX),
        };
        let rows_before = self.rows.len();
        let first_remaining = history.rows_before(keep, self.work_left, &mut self.rows);
        let rows = self.rows.len() - rows_before;
        self.work_left -= rows;
        self.compactions.push(KeyCompaction { key: key.to_vec(), rows, keep: first_remaining });
        // The budget ended within this key's history, so the next sweep begins with the same key.
        if first_remaining.is_some_and(|first_remaining| first_remaining < keep) {
            self.next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}
