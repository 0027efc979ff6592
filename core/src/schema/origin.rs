//! Where the cluster's present [timeline](crate::backup::Timeline) branched from another, and when.
//!
//! ```text
//!   meta  quorate.origin   the protocol buffer `Origin`
//! ```
//!
//! A restore writes the row into the new member's store. A cluster that goes on with its log, as
//! after a recovery, gets it from an entry: one that sets a member's attributes to what they are,
//! with the origin in the place of the user. etcd and earlier releases apply that without effect.
//!
//! Invariant: the row is no part of the digest, so members may lack it or differ in its times.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::{Enumeration, Message};
use quorate_proto::etcdserverpb::{InternalRaftRequest, Member, RequestHeader};
use quorate_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};

use crate::error::StorageFault;
use crate::ids::{LogIndex, Term};
use crate::storage::{Entry, EntryKind, StateRead, Table, Write};

/// The row's name. Not in etcd.
pub const NAME: &str = "quorate.origin";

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
    /// The revision of the parent at which it did.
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
        let row = snapshot.get(Table::Meta, NAME.as_bytes())?;
        Ok(row.and_then(|row| Self::decode(row).ok()).unwrap_or_default())
    }

    /// Its row.
    pub fn row(&self) -> Write {
        let key = Bytes::from_static(NAME.as_bytes());
        Write { table: Table::Meta, key, value: Some(self.encode_to_vec().into()) }
    }

    /// The request by which a member begins it.
    pub fn request(&self, member: &Member) -> InternalRaftRequest {
        let (name, client_urls) = (member.name.clone(), member.client_ur_ls.clone());
        let member_attributes = Some(Attributes { name, client_urls });
        let set = ClusterMemberAttrSetRequest { member_id: member.id, member_attributes };
        let bytes: String = self.encode_to_vec().iter().map(|it| format!(" {it:02x}")).collect();
        let header = RequestHeader { username: format!("{NAME}{bytes}"), ..<_>::default() };
        InternalRaftRequest {
            header: Some(header),
            cluster_member_attr_set: Some(set.into()),
            ..InternalRaftRequest::default()
        }
    }

    /// That request as the entry after `last`, for a log that a recovery extends.
    pub fn entry(self, member: &Member, (last, term): (LogIndex, Term)) -> Entry {
        let data = Self { term: term.get(), ..self }.request(member).encode_to_vec().into();
        Entry { term, index: last.next(), kind: EntryKind::Normal, data }
    }

    /// The origin in such a request. No client can make one, whatever its user is called.
    pub(crate) fn of_request(request: &InternalRaftRequest) -> Option<Self> {
        request.cluster_member_attr_set.as_ref()?;
        let bytes = request.header.as_ref()?.username.strip_prefix(NAME)?.split_whitespace();
        let bytes: Option<Vec<u8>> = bytes.map(|it| u8::from_str_radix(it, 16).ok()).collect();
        Self::decode(&bytes?[..]).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Rows;

    #[test]
    fn origin_round_trips_in_a_row_and_a_request_that_no_client_makes() {
        let (mut rows, origin) = (Rows::default(), Origin::branch(Cause::Recovery, 7, 9, 1, 3));
        assert_eq!(Origin::load(&rows), Ok(Origin::default()));
        rows.write(&[origin.row()]);
        assert_eq!(Origin::load(&rows), Ok(origin));
        let request = origin.request(&Member::default());
        assert_eq!(Origin::of_request(&request), Some(origin));
        let of_client = InternalRaftRequest { cluster_member_attr_set: None, ..request };
        assert_eq!(Origin::of_request(&of_client), None);
    }
}
