//! The record that tells one data directory from another.

use alloc::collections::BTreeMap;
use alloc::string::String;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use crate::evidence::LogState;

/// A data directory's random ID, and the IDs of its peers' directories. A member stores this record
/// beside its log, and sends it to its peers. A record received from a peer is untrusted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Identity {
    #[prost(fixed64, tag = "1")]
    pub(crate) cluster: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) member: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) directory: u64,
    /// Whether a peer has shown that this member had another directory before.
    #[prost(bool, tag = "4")]
    pub(crate) is_replacement: bool,
    /// For each other member, the ID of the first directory with which it was seen.
    #[prost(btree_map = "fixed64, fixed64", tag = "5")]
    pub(crate) peers: BTreeMap<u64, u64>,
    /// The commit index when the process started; that entry may not be applied yet. Each start
    /// sets it anew.
    #[prost(uint64, tag = "6")]
    pub(crate) committed: u64,
    /// The state of the member's log when it sends this record. It is never stored.
    #[prost(message, optional, tag = "7")]
    pub(crate) log: Option<LogState>,
}

impl Identity {
    /// Its form in a file or a header: protobuf in base64.
    pub fn to_text(&self) -> String {
        STANDARD.encode(self.encode_to_vec())
    }

    /// Reads [`to_text`](Self::to_text).
    pub fn parse(text: &[u8]) -> Option<Self> {
        let identity = Self::decode(&STANDARD.decode(text).ok()?[..]).ok()?;
        (identity.directory != 0).then_some(identity)
    }
}
