//! Disaster recovery: turns one member into a new cluster after the quorum is lost for ever.
//!
//! The member's own log becomes authoritative: its uncommitted entries count as committed, and
//! membership changes that remove all other members are appended. They are ordinary entries,
//! checked and applied like any other, so the stored members and raft's configuration follow as
//! always, and the other members are removed for ever.
//!
//! See etcd v3.7.1 `server/etcdserver/raft.go` (createConfChangeEnts)

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb as pb;

use super::Change;
use crate::ids::{LogIndex, MemberId, RequestId, Term};
use crate::member::MemberKind;
use crate::storage::{Entry, EntryKind};

/// Returns the entries that leave `member` as the only one of `members`, for a log that ends with
/// `last`. `None` if it is not among them: a removed member cannot continue its cluster.
pub fn force_new_cluster(
    member: MemberId,
    members: &[pb::Member],
    last: (LogIndex, Term),
) -> Option<Vec<Entry>> {
    let own = members.iter().find(|one| one.id == member.get())?;
    let promoted = (!MemberKind::of(own).votes()).then_some(Change::Promote(member));
    let others = members.iter().filter(|one| one.id != member.get());
    let removed = others.map(|one| Change::Remove(MemberId(one.id)));
    let (index, term) = last;
    let entry = |(n, change): (u64, Change)| Entry {
        term,
        index: LogIndex(index.get() + n),
        kind: EntryKind::ConfChange,
        // No client waits for them.
        data: Bytes::from(change.encode(RequestId(0)).encode_to_vec()),
    };
    Some((1..).zip(promoted.into_iter().chain(removed)).map(entry).collect())
}

#[cfg(test)]
mod tests {
    use quorate_proto::raftpb::ConfChange;

    use super::*;

    fn member(id: u64, is_learner: bool) -> pb::Member {
        pb::Member { id, is_learner, ..pb::Member::default() }
    }

    fn changes(member: u64, members: &[pb::Member]) -> Option<Vec<(u64, u64, Change)>> {
        let entries = force_new_cluster(MemberId(member), members, (LogIndex(7), Term(3)))?;
        let read = |entry: &Entry| {
            let change = ConfChange::decode(entry.data.clone()).expect("a change");
            let change = Change::load(&change).expect("of ours");
            (entry.index.get(), entry.term.get(), change)
        };
        Some(entries.iter().map(read).collect())
    }

    #[test]
    fn all_other_members_are_removed() {
        let members = [member(1, false), member(2, false), member(3, true)];
        let expected = [(8, 3, Change::Remove(MemberId(1))), (9, 3, Change::Remove(MemberId(3)))];
        assert_eq!(changes(2, &members).as_deref(), Some(&expected[..]));
        assert_eq!(changes(1, &members[..1]).as_deref(), Some(&[][..]));
    }

    #[test]
    fn surviving_learner_is_promoted_first() {
        let members = [member(1, false), member(3, true)];
        let expected = [(8, 3, Change::Promote(MemberId(3))), (9, 3, Change::Remove(MemberId(1)))];
        assert_eq!(changes(3, &members).as_deref(), Some(&expected[..]));
    }

    #[test]
    fn whoever_was_removed_stands_for_nobody() {
        assert_eq!(changes(4, &[member(1, false)]), None);
    }
}
