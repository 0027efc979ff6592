//! Where the cluster's present [timeline](crate::backup::Timeline) branched from another, and when.
//!
//! A *timeline* is the series of backup objects of one cluster's history. A restore or a recovery
//! begins a new one.
//!
//! ```text
//!   meta  quorate.origin   the protocol buffer `Origin`
//! ```
//!
//! A restore writes the row into the new member's store. A cluster that goes on with its log, as
//! after a recovery, gets it from an entry that etcd and earlier releases apply without effect.
//!
//! Invariant: the row is left out of the digest, the hash by which members compare their states, so
//! members may lack it or differ in its times.

use prost::{Enumeration, Message};
use quorate_proto::etcdserverpb::{InternalRaftRequest, Member};

use super::extension;
use crate::error::StorageFault;
use crate::ids::{LogIndex, Term};
use crate::storage::{Entry, EntryKind, StateRead, Write};

/// The row's name. Not in etcd.
pub const NAME: &str = "quorate.origin";

/// An entry with an origin begins with its header, which contains the row's name within this many
/// bytes.
const HEAD_BYTES: usize = 32;

/// The event with which a timeline began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Cause {
    /// etcd or an earlier release began the cluster.
    Unknown = 0,
    /// The cluster began without keys.
    EmptyStart = 1,
    /// The cluster began with a snapshot, whose timeline is not known.
    Snapshot = 2,
    /// The cluster was restored from the backup.
    Restore = 3,
    /// One member went on alone, by `recover` or `--force-new-cluster`.
    Recovery = 4,
    /// The leader found that a copy of the cluster had written to the timeline.
    Copy = 5,
}

/// The beginning of a timeline.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Origin {
    /// The timeline's ID; 0 if that follows from how the cluster began.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The only term in which an entry may begin it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// A [`Cause`].
    #[prost(enumeration = "Cause", tag = "3")]
    pub cause: i32,
    /// The ID of the timeline that it branched from; 0 for none.
    #[prost(fixed64, tag = "4")]
    pub parent: u64,
    /// The parent's revision at which this timeline branched off.
    #[prost(int64, tag = "5")]
    pub parent_revision: i64,
    /// Its own first revision.
    #[prost(int64, tag = "6")]
    pub first_revision: i64,
    /// When it branched, in milliseconds since 1970; 0 if that is not known.
    #[prost(uint64, tag = "7")]
    pub time_ms: u64,
    /// How far the parent had come by then. A parent that went further is another cluster.
    #[prost(uint64, tag = "8")]
    pub parent_end_ms: u64,
}

impl Origin {
    /// The origin of a cluster that leaves timeline `parent` now, and keeps its revisions.
    /// `random` tells it from other copies that do the same.
    pub fn branch(cause: Cause, parent: u64, revision: i64, now_ms: u64, random: u64) -> Self {
        Self {
            id: random.max(1),
            term: 0,
            cause: cause as i32,
            parent,
            parent_revision: revision,
            first_revision: revision,
            time_ms: now_ms,
            parent_end_ms: now_ms,
        }
    }

    pub(crate) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        extension::load(NAME, snapshot)
    }

    /// Its row.
    pub fn row(&self) -> Write {
        extension::row(NAME, self)
    }

    /// The request by which a member begins it.
    pub fn request(&self, member: &Member) -> InternalRaftRequest {
        extension::request(NAME, self, member)
    }

    /// That request as the entry after `last`, for a log that a recovery extends.
    pub fn entry(self, member: &Member, (last, term): (LogIndex, Term)) -> Entry {
        let data = Self { term: term.get(), ..self }.request(member).encode_to_vec().into();
        Entry { term, index: last.next(), kind: EntryKind::Normal, data }
    }

    /// Whether it goes on from a higher revision than its log leads to.
    pub(crate) fn is_raised(&self) -> bool {
        self.cause() == Cause::Recovery && self.first_revision > self.parent_revision
    }

    /// Whether the entry begins such a timeline.
    pub(crate) fn raises_revision(entry: &Entry) -> bool {
        // A start looks at each entry of its log, and the first bytes suffice to rule out nearly
        // all of them.
        let head = &entry.data[..entry.data.len().min(HEAD_BYTES)];
        if !head.windows(NAME.len()).any(|bytes| bytes == NAME.as_bytes()) {
            return false;
        }
        let request = InternalRaftRequest::decode(entry.data.clone()).unwrap_or_default();
        Self::of_request(&request).is_some_and(|origin| origin.is_raised())
    }

    /// The origin in such a request.
    pub(crate) fn of_request(request: &InternalRaftRequest) -> Option<Self> {
        extension::parse(NAME, request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Rows;

    #[test]
    fn origin_round_trips_in_a_row_and_a_request_that_no_client_makes() {
        let mut rows = Rows::default();
        let origin = Origin::branch(Cause::Recovery, 7, 9, 1, 3);
        assert_eq!(Origin::load(&rows), Ok(Origin::default()));
        rows.write(&[origin.row()]);
        assert_eq!(Origin::load(&rows), Ok(origin));
        let request = origin.request(&Member::default());
        assert_eq!(Origin::of_request(&request), Some(origin));
        let of_client = InternalRaftRequest { cluster_member_attr_set: None, ..request };
        assert_eq!(Origin::of_request(&of_client), None);
    }

    #[test]
    fn entry_that_raises_the_revision_is_recognized() {
        let kept = Origin::branch(Cause::Recovery, u64::MAX, 9, u64::MAX, u64::MAX);
        let entry = |origin: Origin| origin.entry(&Member::default(), (LogIndex(5), Term(2)));
        assert!(!Origin::raises_revision(&entry(kept)));
        assert!(Origin::raises_revision(&entry(Origin { first_revision: i64::MAX, ..kept })));
    }
}
