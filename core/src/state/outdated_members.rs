//! Members whose release does not know the rules by which the cluster applies entries.
//!
//! A cluster changes to newer rules only when all members know them. An older release can still
//! appear later, when a member is added or its program is replaced. It refuses a store or a
//! snapshot with the newer rules. With an older store it would go on by the old rules, so its
//! leader sends it no more entries: it keeps voting, and answers no linearizable read. Once the
//! newer release runs there, it goes on; if it has skipped the change of rules, its digest differs,
//! and it is repaired.

use alloc::collections::BTreeSet;

use super::State;
use crate::ids::MemberId;
use crate::member::Note;

/// Members with a release that is too old, as reported to this leader.
pub(super) type OutdatedMembers = BTreeSet<MemberId>;

impl State {
    /// Notes whether a member's release is too old for the cluster.
    pub(super) fn note_outdated(&mut self, member: MemberId, is_outdated: bool) {
        let has_changed = match is_outdated {
            true => self.outdated.insert(member),
            false => self.outdated.remove(&member),
        };
        if has_changed {
            self.note(Note::MemberOutdated { member, is_outdated });
            self.disks.make_due(self.now);
        }
    }
}
