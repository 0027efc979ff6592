//! The versions of one key.
//!
//! As in etcd, a *generation* is one life of the key: from the put that creates it to the
//! *tombstone* that deletes it. A *main revision* is what clients call a revision.

use alloc::vec::Vec;
use core::ops::ControlFlow;

use crate::mvcc::revision_list::{HasRevision, RevisionList};
use crate::schema::{RevisionKey, RowKey};

/// One change of one key. A tombstone ends a generation; the put after it begins the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Revision of the change.
    pub at: RevisionKey,
    /// Main revision of its generation's first put.
    pub created: i64,
    /// Puts in its generation so far; [`Version::TOMBSTONE`] for a deletion.
    pub number: i64,
}

impl Version {
    /// The value of `number` that marks a deletion.
    pub const TOMBSTONE: i64 = -1;

    /// A deletion.
    pub const fn tombstone(at: RevisionKey) -> Self {
        Self { at, created: 0, number: Self::TOMBSTONE }
    }

    /// The version that a put at revision `at` creates, given the key's previous version.
    pub const fn put(at: RevisionKey, before: Option<Self>) -> Self {
        match before {
            Some(before) if before.is_live() => {
                Self { at, created: before.created, number: before.number.saturating_add(1) }
            }
            _ => Self { at, created: at.main, number: 1 },
        }
    }

    /// Whether the key exists after it.
    pub const fn is_live(&self) -> bool {
        self.number != Self::TOMBSTONE
    }

    /// The key of its row.
    pub const fn row(&self) -> RowKey {
        RowKey { at: self.at, is_tombstone: !self.is_live() }
    }
}

impl HasRevision for Version {
    fn at(&self) -> RevisionKey {
        self.at
    }
}

/// All changes of one key since the compacted revision. The newest is stored inline, so that a key
/// that never changes costs no more than this.
#[derive(Clone, Debug)]
pub(super) struct History {
    newest: Version,
    older: RevisionList<Version>,
}

/// A placeholder for an unused slot.
impl Default for History {
    fn default() -> Self {
        Self::new(Version::tombstone(RevisionKey::default()))
    }
}

/// The part of a history that compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetainedVersions {
    /// Everything.
    All,
    /// Changes from this one on.
    From(RevisionKey),
    /// Nothing.
    None,
}

impl History {
    pub(super) fn new(first: Version) -> Self {
        Self { newest: first, older: RevisionList::default() }
    }

    pub(super) const fn newest(&self) -> &Version {
        &self.newest
    }

    /// Whether compaction may ever find something to remove.
    pub(super) fn is_compactable(&self) -> bool {
        !self.newest.is_live() || !self.older.is_empty()
    }

    pub(super) fn push(&mut self, version: Version) {
        self.older.push(core::mem::replace(&mut self.newest, version));
    }

    /// The newest version as of main revision `main`.
    pub(super) fn as_of(&self, main: i64) -> Option<Version> {
        if self.newest.at.main <= main {
            return Some(self.newest);
        }
        self.older.floor(RevisionKey::last_of(main)).copied()
    }

    /// Visits the versions from `from` on, oldest first.
    pub(super) fn visit(
        &self,
        from: RevisionKey,
        visit: &mut dyn FnMut(&Version) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if self.newest.at < from {
            return ControlFlow::Continue(());
        }
        self.older.visit(from, visit)?;
        visit(&self.newest)
    }

    pub(super) fn has(&self, at: RevisionKey) -> bool {
        self.newest.at == at || self.older.floor(at).is_some_and(|version| version.at == at)
    }

    /// The part that a compaction to `compacted` keeps. Reads at that revision need the newest
    /// version as of then. Watches that start there need all changes exactly at `compacted`,
    /// tombstones too.
    pub(super) fn retained_by(&self, compacted: i64) -> RetainedVersions {
        let Some(visible) = self.as_of(compacted) else { return RetainedVersions::All };
        if !visible.is_live() && visible.at.main == compacted {
            crate::probe!("compaction at the revision of a deletion");
        }
        let keep = if visible.at.main == compacted {
            RevisionKey::first_of(compacted)
        } else if visible.is_live() {
            visible.at
        } else if visible.at == self.newest.at {
            return RetainedVersions::None;
        } else {
            visible.at.next()
        };
        match self.older.first() {
            Some(oldest) if oldest < keep => RetainedVersions::From(keep),
            _ => RetainedVersions::All,
        }
    }

    /// Forgets changes before `keep`.
    pub(super) fn cut(&mut self, keep: RevisionKey) {
        self.older.cut(keep);
    }

    /// Appends the rows of changes before `keep` to `rows`, oldest first, but no more than
    /// `rows_max`. Returns the first change that was not appended.
    pub(super) fn rows_before(
        &self,
        keep: RevisionKey,
        rows_max: usize,
        rows: &mut Vec<RowKey>,
    ) -> Option<RevisionKey> {
        let mut left = rows_max;
        let mut first_remaining = None;
        let mut append = |version: &Version| {
            if version.at >= keep || left == 0 {
                first_remaining = Some(version.at);
                return ControlFlow::Break(());
            }
            left -= 1;
            rows.push(version.row());
            ControlFlow::Continue(())
        };
        if self.older.visit(RevisionKey::default(), &mut append).is_continue() {
            let _ = append(&self.newest);
        }
        first_remaining
    }

    /// The version that etcd's hash of history up to `main` counts as needed. etcd looks at the
    /// first generation that ends at or after `main`, and at none if that ends exactly there.
    pub(super) fn hashed_as_of(&self, main: i64) -> Option<Version> {
        let visible = self.as_of(main)?;
        let ended_before = || {
            let flow = self.older.visit(RevisionKey::first_of(main), &mut |version| {
                if version.at.main == main && !version.is_live() {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            });
            flow.is_break()
        };
        let ended = !visible.is_live() || (visible.at.main == main && ended_before());
        (!ended).then_some(visible)
    }

    /// Checks the history, and that no compaction up to revision `swept` has anything left to
    /// remove. `visit` gets each version.
    pub(super) fn check_invariants(&self, swept: i64, visit: &mut dyn FnMut(&Version)) {
        let mut last: Option<Version> = None;
        let mut check = |version: &Version| {
            let main = version.at.main;
            let is_needed = match last {
                Some(last) => main > swept || last.at.main == swept,
                None => main >= swept || version.is_live(),
            };
            assert!(is_needed, "compaction {swept} has left {last:?} and {version:?} of a key");
            let follows = last.is_none_or(|last| {
                let is_counted = *version == Version::put(version.at, Some(last));
                last.at < version.at && if version.is_live() { is_counted } else { last.is_live() }
            });
            assert!(follows, "{version:?} cannot follow {last:?} of the same key");
            last = Some(*version);
            visit(version);
        };
        self.older.check_invariants(&mut check);
        check(&self.newest);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    /// Builds a history: `p` is a put, `.` a tombstone, at revisions 2, 3, 4, ...; `-` skips one.
    fn history(changes: &str) -> History {
        let mut history: Option<History> = None;
        for (main, change) in (2..).zip(changes.chars()) {
            let at = RevisionKey::first_of(main);
            let before = history.as_ref().map(|history| *history.newest());
            let version = match change {
                '-' => continue,
                '.' => Version::tombstone(at),
                _ => Version::put(at, before),
            };
            match &mut history {
                Some(history) => history.push(version),
                None => history = Some(History::new(version)),
            }
        }
        history.unwrap()
    }

    #[test]
    fn generations_begin_after_tombstones() {
        let history = history("pp.p-p");
        let seen: Vec<_> = (1..=8)
            .map(|main| history.as_of(main).map(|v| (v.at.main, v.created, v.number)))
            .collect();
        let tombstone = Some((4, 0, -1));
        assert_eq!(
            seen,
            [
                None,
                Some((2, 2, 1)),
                Some((3, 2, 2)),
                tombstone,
                Some((5, 5, 1)),
                Some((5, 5, 1)),
                Some((7, 5, 2)),
                Some((7, 5, 2))
            ]
        );
    }

    #[test]
    fn history_contains_the_revisions_that_changed_the_key() {
        let history = history("p-p.");
        let has = |main, sub| history.has(RevisionKey { main, sub });
        let seen: Vec<_> = (1..=6).filter(|main| has(*main, 0)).collect();
        assert_eq!(seen, [2, 4, 5]);
        assert!(!has(4, 1));
    }

    #[test]
    fn compaction_keeps_what_reads_at_its_revision_need() {
        let from = |main| RetainedVersions::From(RevisionKey::first_of(main));
        for (changes, compacted, retained_by) in [
            ("p", 2, RetainedVersions::All),
            ("p", 9, RetainedVersions::All),
            ("pp", 2, RetainedVersions::All),
            ("pp", 3, from(3)),
            ("pp--p", 5, from(3)),
            ("pp.", 3, from(3)),
            ("pp.", 4, from(4)),
            ("pp.", 5, RetainedVersions::None),
            (".", 2, RetainedVersions::All),
            (".", 3, RetainedVersions::None),
            ("pp.-p", 4, from(4)),
            ("pp.-p", 5, RetainedVersions::From(RevisionKey { main: 4, sub: 1 })),
            ("pp.-p", 6, from(6)),
            ("--p", 3, RetainedVersions::All),
        ] {
            assert_eq!(
                history(changes).retained_by(compacted),
                retained_by,
                "{changes} at {compacted}"
            );
        }
    }

    #[test]
    fn removed_rows_are_reported_oldest_first() {
        let history = history("pp.p");
        let told = |keep: i64, rows_max: usize| {
            let mut rows = Vec::new();
            let first_remaining =
                history.rows_before(RevisionKey::first_of(keep), rows_max, &mut rows);
            let rows: Vec<_> = rows.iter().map(|row| (row.at.main, row.is_tombstone)).collect();
            (rows, first_remaining.map(|at| at.main))
        };
        assert_eq!(told(5, 9), (vec![(2, false), (3, false), (4, true)], Some(5)));
        assert_eq!(told(5, 2), (vec![(2, false), (3, false)], Some(4)));
        assert_eq!(told(9, 4), (vec![(2, false), (3, false), (4, true), (5, false)], None));
    }

    #[test]
    fn the_hash_leaves_out_what_ends_at_its_revision() {
        let history = history("p.p.");
        let hashed: Vec<_> =
            (1..=6).map(|main| history.hashed_as_of(main).map(|v| v.at.main)).collect();
        assert_eq!(hashed, [None, Some(2), None, Some(4), None, None]);
    }
}
