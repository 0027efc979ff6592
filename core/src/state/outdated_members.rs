//! Members whose release does not know the rules by which the cluster applies entries.
//!
//! The *rules* are the version of the logic that applies entries. A cluster changes to newer rules
//! only when all members know them. An older release can still appear later, when a member is added
//! or its program is replaced.
//!
//! Such a member refuses a store or a snapshot with the newer rules. With an older store it would
//! continue under the old rules, so the leader sends it no more entries: it keeps voting, and
//! answers no linearizable read. Replication resumes once the member runs the newer release. If it
//! has skipped the change of rules, its digest (the hash of its writes) differs from the others',
//! and it is repaired from a snapshot.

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
