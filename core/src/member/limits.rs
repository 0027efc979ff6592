//! The limits that operators have set for clients, and the store's quota.

use alloc::vec::Vec;

use prost::Message;
use quorate_proto::usage::Limit;

/// All limits of a cluster. They are always replicated as a whole.
#[derive(Clone, PartialEq, Message)]
pub struct Limits {
    /// Grows with each change, and is 0 before the first. In a proposal, it is the version on which
    /// the change is based.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    /// The limits, sorted by name.
    #[prost(message, repeated, tag = "2")]
    pub(crate) list: Vec<Limit>,
    /// 0 if each member follows its own setting.
    #[prost(uint64, tag = "3")]
    pub(crate) quota_bytes: u64,
}

impl Limits {
    /// The quota that replaces [`Config::quota_backend_bytes`](super::Config::quota_backend_bytes).
    pub fn quota_bytes(&self) -> Option<u64> {
        (self.quota_bytes > 0).then_some(self.quota_bytes)
    }

    /// The prefixes whose stored bytes must be counted.
    pub(crate) fn sized_prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.list.iter().filter(|limit| limit.stored_bytes.is_some()).map(Limit::prefix)
    }
}
