//! The kinds of members.

use quorate_proto::etcdserverpb as pb;

/// The part that a member takes in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberKind {
    /// It has all data, counts for the quorum, and may lead.
    #[default]
    Voter,
    /// It gets all data and has no vote. Unless it has joined with `--join` and waits to become a
    /// voter, it serves few [calls](super::Facts::check_call).
    Learner,
}

impl MemberKind {
    /// The kind of a member in etcd's list.
    pub const fn of(member: &pb::Member) -> Self {
        Self::of_flag(member.is_learner)
    }

    /// Converts the `is_learner` flag of etcd's messages and rows.
    pub(crate) const fn of_flag(is_learner: bool) -> Self {
        if is_learner { Self::Learner } else { Self::Voter }
    }

    /// Whether it counts for the quorum.
    pub const fn votes(self) -> bool {
        match self {
            Self::Voter => true,
            Self::Learner => false,
        }
    }
}
