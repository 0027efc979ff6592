//! Fields of an entry that etcd's request does not have. They are appended to a request that sets
//! a member's attributes, which no client can make. etcd and Quorate 0.1.1 skip them.
//!
//! Quorate 0.1.1 reads the roster (the members that are managed automatically) only as
//! [text](super::extension). It has the same store layout, so a member can return to it at any time
//! and replay its log. Entries therefore have both forms.

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::{extension, meta};
use crate::member::{Limits, Roster};

/// The appended fields. Field number 10000 is not free: `grant_indexes` uses it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OwnFields {
    #[prost(message, optional, tag = "10001")]
    pub(crate) roster: Option<Roster>,
    /// Whether the sender, one of the cluster's first members, has applied all entries by etcd's
    /// rules.
    #[prost(bool, tag = "10002")]
    pub(crate) has_begun_beside_etcd: bool,
    #[prost(message, optional, tag = "10003")]
    pub(crate) changed_limits: Option<Limits>,
    /// The sender's limits, for members that have missed a change.
    #[prost(message, optional, tag = "10004")]
    pub(crate) repeated_limits: Option<Limits>,
}

impl OwnFields {
    /// Returns the data of an entry with that encoded request and these fields.
    pub(crate) fn append_to(&self, request: &[u8]) -> Bytes {
        [request, &self.encode_to_vec()].concat().into()
    }

    /// Reads the fields from an entry's `data`. `request` is the same data, already decoded.
    pub(crate) fn parse(request: &InternalRaftRequest, data: &[u8]) -> Self {
        if request.cluster_member_attr_set.is_none() {
            return Self::default();
        }
        let mut fields = Self::decode(data).unwrap_or_default();
        if fields.roster.is_none() {
            fields.roster = extension::parse(meta::ROSTER, request);
        }
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roster_is_read_from_its_field_or_from_text_and_never_from_a_client() {
        let roster =
            Roster { version: 2, voters: 3, members: alloc::vec![u64::MAX], ..Roster::default() };
        let with_text = extension::request(meta::ROSTER, &roster, &<_>::default());
        let fields = OwnFields { roster: Some(roster), ..OwnFields::default() };
        assert_eq!(OwnFields::parse(&with_text, &with_text.encode_to_vec()), fields);

        let without_text = InternalRaftRequest { header: None, ..with_text };
        let data = fields.append_to(&without_text.encode_to_vec());
        assert_eq!(OwnFields::parse(&without_text, &data), fields);
        assert_eq!(OwnFields::parse(&InternalRaftRequest::default(), &data), OwnFields::default());
    }
}
