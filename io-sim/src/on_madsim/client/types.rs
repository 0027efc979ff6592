//! Types that several answers share.

use quorate_proto::{etcdserverpb as pb, mvccpb};

use super::macros::getters;
use super::{Error, Result};

/// Header of a response.
#[derive(Clone, Debug, PartialEq)]
pub struct ResponseHeader(pub(super) pb::ResponseHeader);

getters! {
    ResponseHeader {
        /// ID of the cluster.
        cluster_id: u64,
        /// ID of the member that answered.
        member_id: u64,
        /// Revision of the store.
        revision: i64,
        /// Raft term.
        raft_term: u64,
    }
}

/// A key and its value at some revision.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyValue(pub(super) mvccpb::KeyValue);

getters! {
    KeyValue {
        /// Create revision.
        create_revision: i64,
        /// Revision of the last change.
        mod_revision: i64,
        /// Number of changes since the key was created.
        version: i64,
        /// ID of the attached lease; 0 for none.
        lease: i64,
    }
}

impl KeyValue {
    /// The key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.0.key
    }

    /// The key as text.
    ///
    /// # Errors
    /// If it is not UTF-8.
    pub fn key_str(&self) -> Result<&str> {
        std::str::from_utf8(&self.0.key).map_err(Error::Utf8Error)
    }

    /// The value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.0.value
    }

    /// The value as text.
    ///
    /// # Errors
    /// If it is not UTF-8.
    pub fn value_str(&self) -> Result<&str> {
        std::str::from_utf8(&self.0.value).map_err(Error::Utf8Error)
    }
}

/// The first key after all keys with `prefix`; "\0" if there is none.
pub(super) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// The keys that a request concerns, besides the named one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Span {
    #[default]
    One,
    Upto(Vec<u8>),
    From,
    Prefix,
    All,
}

impl Span {
    /// The first key and the range end, as etcd encodes them.
    pub(super) fn resolve(self, key: Vec<u8>) -> (Vec<u8>, Vec<u8>) {
        match self {
            Self::One => (key, Vec::new()),
            Self::Upto(end) => (key, end),
            Self::From => (if key.is_empty() { vec![0] } else { key }, vec![0]),
            Self::Prefix if key.is_empty() => (vec![0], vec![0]),
            Self::Prefix => {
                let end = prefix_end(&key);
                (key, end)
            }
            Self::All => (vec![0], vec![0]),
        }
    }
}
