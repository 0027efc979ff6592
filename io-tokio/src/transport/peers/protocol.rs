//! The messages in [frames](super::frames) of version 2.
//!
//! ```text
//!   sender  --Envelope { greeting }, Envelope { items }, Envelope { items } ...-->  receiver
//!           <---------------------- Reply { refused } ---------------------------
//! ```
//!
//! These types are private, so they can grow without another version:
//!
//! | To add | Change | A member that does not know it |
//! |---|---|---|
//! | a message | [`Kind`] | skips that item, and takes the others |
//! | a hint, or a fact about the sender | [`Hints`], [`Greeting`] | ignores the field |
//! | a reason | [`Reason`] | logs its text, and connects again |
//! | a message to the sender | [`Reply`] | skips that frame |
//!
//! Invariants
//! - A protobuf tag or enum value is never used again with another meaning.
//! - No repeated message is nested deeper than raft's entries, because the frame reader limits the
//!   number of fields only down to that depth.

use prost::{Enumeration, Message, Oneof};
use quorate_proto::peer::{Answer, Ask, ChangeRefusal, ChangeRequest, Correction, Report};
use quorate_proto::raftpb;

/// A frame from the member that has connected.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Envelope {
    /// Only the greeting in a stream's first envelope is used.
    #[prost(message, optional, tag = "1")]
    pub(super) greeting: Option<Greeting>,
    #[prost(message, repeated, tag = "2")]
    pub(super) items: Vec<Item>,
}

/// Names the sender and the receiver of a stream.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Greeting {
    #[prost(uint64, tag = "1")]
    pub(super) cluster_id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) from: u64,
    #[prost(uint64, tag = "3")]
    pub(super) to: u64,
    /// Where the sender is reached.
    #[prost(string, repeated, tag = "4")]
    pub(super) peer_urls: Vec<String>,
}

/// One message with its hints.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Item {
    /// `None` if only a newer release knows the kind.
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub(super) kind: Option<Kind>,
    #[prost(message, optional, tag = "15")]
    pub(super) hints: Option<Hints>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Kind {
    #[prost(message, tag = "1")]
    Raft(Box<raftpb::Message>),
    #[prost(message, tag = "2")]
    Ask(Ask),
    #[prost(message, tag = "3")]
    Answer(Answer),
    #[prost(message, tag = "4")]
    ChangeRequest(ChangeRequest),
    #[prost(message, tag = "5")]
    ChangeRefusal(ChangeRefusal),
    #[prost(message, tag = "6")]
    Report(Report),
    #[prost(message, tag = "7")]
    Correction(Correction),
    #[prost(message, tag = "8")]
    Suspicion(Suspicion),
}

/// A follower tells another one that it has lost the leader of a term.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Suspicion {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) last_log_term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) last_log_index: u64,
    /// Whether the sender may stand for election.
    #[prost(bool, tag = "4")]
    pub(super) may_stand: bool,
}

/// Extra information that a sender adds to a suspicion, an append, a heartbeat or a response.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Hints {
    /// The sender's `--leader-priority`.
    #[prost(sint64, tag = "1")]
    pub(super) priority: i64,
    /// Whether the sender should not lead now, whatever its priority is.
    #[prost(bool, tag = "2")]
    pub(super) is_unfit: bool,
    /// With a heartbeat: the last entry that all members have.
    #[prost(uint64, tag = "3")]
    pub(super) shared_index: u64,
    /// With the response to a heartbeat: the short ID of a voter that the sender cannot reach, or
    /// 0.
    #[prost(uint64, tag = "4")]
    pub(super) unreached_voter: u64,
    /// With the response to an append: the sender has no watchers, so appends to it may be batched.
    #[prost(bool, tag = "5")]
    pub(super) is_unwatched: bool,
    /// With an append: the fingerprint of the entry before it, or 0.
    #[prost(uint64, tag = "6")]
    pub(super) previous_entry: u64,
    /// With a read index: the term and fingerprint of the entry that the receiver disputes, or 0.
    #[prost(uint64, tag = "7")]
    pub(super) disputed_term: u64,
    #[prost(uint64, tag = "8")]
    pub(super) disputed_entry: u64,
    /// With a heartbeat: the term of the entry that it commits, or 0.
    #[prost(uint64, tag = "9")]
    pub(super) commit_term: u64,
    /// With an append, a heartbeat or proposals: the leader's clock in microseconds, or 0. A
    /// follower sends the least time that this clock can show.
    #[prost(uint64, tag = "10")]
    pub(super) leader_clock: u64,
    /// With proposals: the time on that clock at which each expires, or 0.
    #[prost(uint64, repeated, tag = "11")]
    pub(super) expiries: Vec<u64>,
}

/// A frame to the member that has connected.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Reply {
    #[prost(message, optional, tag = "1")]
    pub(super) refused: Option<Refused>,
}

/// Ends a stream.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Refused {
    #[prost(enumeration = "Reason", tag = "1")]
    pub(super) reason: i32,
    /// Only for the log.
    #[prost(string, tag = "2")]
    pub(super) text: String,
}

/// Why a receiver ends a stream, or takes no snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(super) enum Reason {
    /// A fault of the connection, or a reason that this release does not know.
    Unknown = 0,
    Removed = 1,
    OtherCluster = 2,
    OtherMember = 3,
    OtherHistory = 4,
    InvalidSender = 5,
    TwoSenders = 6,
    Starting = 7,
    Closed = 8,
}

impl Reason {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Unknown => "the stream has ended",
            Self::Removed => "the member has been permanently removed from the cluster",
            Self::OtherCluster => {
                "cluster ID mismatch: this URL belongs to a member of another cluster; correct it \
                 in --initial-cluster, or with `member update`"
            }
            Self::OtherMember => {
                "member ID mismatch: the data directory at this URL belongs to another member; \
                 check its --data-dir and the URLs in `member list`"
            }
            Self::OtherHistory => "the sender is not known to share this member's history",
            Self::InvalidSender => "the sender's member ID is not valid",
            Self::TwoSenders => "messages of two members came on one stream",
            Self::Starting => "the member is still starting",
            Self::Closed => "the sender closed the stream",
        }
    }
}

impl From<Reason> for Refused {
    fn from(reason: Reason) -> Self {
        Self { reason: reason.into(), text: reason.text().to_owned() }
    }
}

impl From<String> for Refused {
    fn from(text: String) -> Self {
        Self { reason: Reason::Unknown.into(), text }
    }
}
