//! Ranges of keys, and reading them page by page.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;

/// The usual number of keys on a page.
pub const PAGE_KEYS: i64 = 500;

/// Keys at one revision.
pub type Keys = BTreeMap<Bytes, KeyValue>;

/// The range of all keys with a prefix.
pub fn prefix_range(prefix: Bytes) -> (Bytes, Bytes) {
    let all = Bytes::from_static(b"\0");
    if prefix.is_empty() {
        return (all.clone(), all);
    }
    let end = match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => all,
    };
    (prefix, end)
}

/// The least key that is greater.
pub fn key_after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// The requests that read a range at one revision. The caller sends them.
pub struct Pages {
    next: RangeRequest,
    is_done: bool,
}

impl Pages {
    /// Starts to read at a revision, or at the newest for 0.
    pub fn new((key, range_end): (Bytes, Bytes), revision: i64, limit: i64) -> Self {
        let next = RangeRequest { key, range_end, revision, limit, ..Default::default() };
        Self { next, is_done: false }
    }

    /// The request for the next page; `None` after the last page.
    pub fn request(&self) -> Option<&RangeRequest> {
        (!self.is_done).then_some(&self.next)
    }

    /// Takes the answer to that request, and returns its keys.
    pub fn advance<'a>(&mut self, page: &'a RangeResponse) -> &'a [KeyValue] {
        // Later pages are read at the revision of the first, so that all are of one snapshot.
        if self.next.revision <= 0 {
            self.next.revision = page.header.map_or(0, |header| header.revision);
        }
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => self.next.key = key_after(&last.key),
            None => self.is_done = true,
        }
        &page.kvs
    }

    /// The revision of the pages.
    pub fn revision(&self) -> i64 {
        self.next.revision
    }
}

/// Copies a key out of its response, whose whole buffer it would otherwise keep in memory.
pub fn copied(kv: &KeyValue) -> KeyValue {
    let [key, value] = [&kv.key, &kv.value].map(|bytes| Bytes::copy_from_slice(bytes));
    KeyValue { key, value, ..*kv }
}

/// Adds a copy of a key.
pub fn insert(keys: &mut Keys, kv: &KeyValue) {
    let kv = copied(kv);
    keys.insert(kv.key.clone(), kv);
}
