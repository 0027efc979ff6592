//! The replicated state of the [autopilot](crate::autopilot), and its steps.
//!
//! The autopilot adds, promotes and removes the members of a cluster that was started with
//! `--join`. A *machine* is a host, and an operator *retires* one to take it out of the cluster.

use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfChange;

use crate::ids::MemberId;

/// The wanted number of voters, and the members that the autopilot may change.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Roster {
    /// Only a roster with a higher version replaces this one.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) voters: u32,
    /// A newcomer is listed before it is added, so that it never looks as if added by hand.
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) members: Vec<u64>,
    /// The names of the machines that give up their votes and may not join, oldest first. Where
    /// several machines have the same name, the entry is the member's ID in hex.
    #[prost(string, repeated, tag = "4")]
    pub(crate) retired: Vec<String>,
    /// The retired member that sends its clients away, because it is removed next; 0 for none.
    #[prost(fixed64, tag = "5")]
    pub(crate) leaving: u64,
    /// The voters that were added by hand before `voters` was set. They count towards that number.
    #[prost(fixed64, repeated, tag = "6")]
    pub(crate) counted: Vec<u64>,
}

impl Roster {
    /// The wanted number of voters; 0 if the autopilot was never on.
    pub const fn voters(&self) -> usize {
        self.voters as usize
    }

    /// Whether the autopilot may change that member.
    pub fn contains(&self, member: MemberId) -> bool {
        self.members.contains(&member.get())
    }

    /// Whether an operator has retired the machine of that name.
    pub fn is_retired(&self, name: &str) -> bool {
        self.retired.iter().any(|retired| retired == name)
    }
}

/// One change of the members or of the roster. It is dropped unless term, members and roster are
/// still those for which it was decided.
#[derive(Clone, PartialEq, Message)]
pub struct Step {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<pb::Member>,
    #[prost(uint64, tag = "3")]
    pub(crate) roster_version: u64,
    #[prost(message, optional, tag = "4")]
    pub(crate) change: Option<ConfChange>,
    #[prost(message, optional, tag = "5")]
    pub(crate) roster: Option<Roster>,
}

#[cfg(feature = "internal")]
impl Roster {
    /// The retired member that is removed next, or was removed last.
    pub const fn leaving(&self) -> MemberId {
        MemberId(self.leaving)
    }
}

#[cfg(feature = "internal")]
impl Step {
    /// Its new roster, if it has one.
    pub const fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// Its change of the members, if it has one.
    pub const fn change(&self) -> Option<&ConfChange> {
        self.change.as_ref()
    }
}
