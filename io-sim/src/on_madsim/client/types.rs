//! Types that several answers share.

use quorate_proto::{etcdserverpb as pb, mvccpb};

use super::{Error, Result};

/// Defines a wrapper of a response with a header.
macro_rules! answer {
    ($(#[$doc:meta])* $name:ident, $inner:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name(pub(super) quorate_proto::etcdserverpb::$inner);

        impl $name {
            /// The member that answered, and its revision.
            #[must_use]
            pub fn header(&self) -> Option<super::types::ResponseHeader> {
                self.0.header.clone().map(super::types::ResponseHeader)
            }
        }
    };
}
pub(super) use answer;

/// Header of a response.
#[derive(Clone, Debug, PartialEq)]
pub struct ResponseHeader(pub(super) pb::ResponseHeader);

impl ResponseHeader {
    /// ID of the cluster.
    #[must_use]
    pub const fn cluster_id(&self) -> u64 {
        self.0.cluster_id
    }

    /// ID of the member that answered.
    #[must_use]
    pub const fn member_id(&self) -> u64 {
        self.0.member_id
    }

    /// Revision of the store.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.0.revision
    }

    /// Raft term.
    #[must_use]
    pub const fn raft_term(&self) -> u64 {
        self.0.raft_term
    }
}

/// A key and its value at some revision.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyValue(pub(super) mvccpb::KeyValue);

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

    /// Create revision.
    #[must_use]
    pub const fn create_revision(&self) -> i64 {
        self.0.create_revision
    }

    /// Revision of the last change.
    #[must_use]
    pub const fn mod_revision(&self) -> i64 {
        self.0.mod_revision
    }

    /// Number of changes since the key was created.
    #[must_use]
    pub const fn version(&self) -> i64 {
        self.0.version
    }

    /// ID of the attached lease; 0 for none.
    #[must_use]
    pub const fn lease(&self) -> i64 {
        self.0.lease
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

/// Builder methods of options with a range of keys.
macro_rules! spans {
    ($name:ident) => {
        impl $name {
            /// All keys from the named one to `end`, which is excluded.
            #[must_use]
            pub fn with_range(mut self, end: impl Into<Vec<u8>>) -> Self {
                self.span = super::types::Span::Upto(end.into());
                self
            }

            /// All keys from the named one on.
            #[must_use]
            pub fn with_from_key(mut self) -> Self {
                self.span = super::types::Span::From;
                self
            }

            /// All keys with the named prefix.
            #[must_use]
            pub fn with_prefix(mut self) -> Self {
                self.span = super::types::Span::Prefix;
                self
            }

            /// All keys.
            #[must_use]
            pub fn with_all_keys(mut self) -> Self {
                self.span = super::types::Span::All;
                self
            }
        }
    };
}
pub(super) use spans;
