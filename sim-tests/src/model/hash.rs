//! The hash of history, as etcd's `HashKV` computes it.
//!
//! Reference: etcd v3.7.1 `server/storage/mvcc/hash.go`, `key_index.go` (keep)

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

use super::Model;

/// Main and sub revision of a change.
type ChangeRevision = (i64, i64);

impl Model {
    /// The hash of the changes up to revision `until`, of a store that is compacted to `compacted`.
    /// `None` if no key exists after a compaction, because the hash then depends on how far the
    /// compaction has got.
    pub fn hash(&self, compacted: i64, until: i64) -> Option<u32> {
        let kept = self.kept(until);
        if kept.is_empty() && compacted > 0 {
            return None;
        }
        let mut hash = update(!0, b"key");
        for (at, event) in self.changes(until) {
            let is_gone = at.0 <= compacted && !kept.contains(&at);
            if is_gone || (at.0 == compacted && is_deletion(event)) {
                continue;
            }
            // etcd's row key: main revision, `_`, sub revision, and `t` for a tombstone.
            let mut row = [&at.0.to_be_bytes()[..], b"_", &at.1.to_be_bytes()].concat();
            let mut kv = event.kv.clone().unwrap_or_default();
            if is_deletion(event) {
                row.push(b't');
                kv = KeyValue { key: kv.key, ..KeyValue::default() };
            }
            hash = update(update(hash, &row), &kv.encode_to_vec());
        }
        Some(!hash)
    }

    fn changes(&self, until: i64) -> impl Iterator<Item = (ChangeRevision, &Event)> {
        let number = |main| (0..).zip(self.events(main)).map(move |(sub, it)| ((main, sub), it));
        (2..=until).flat_map(number)
    }

    /// The newest change of each key that exists at `until`. A key that is deleted in that very
    /// revision does not count, even if it is put again there.
    fn kept(&self, until: i64) -> BTreeSet<ChangeRevision> {
        let mut newest: BTreeMap<&Bytes, Option<ChangeRevision>> = BTreeMap::new();
        let mut ended = BTreeSet::new();
        for (at, event) in self.changes(until) {
            let Some(kv) = &event.kv else { continue };
            if is_deletion(event) && at.0 == until {
                ended.insert(&kv.key);
            }
            newest.insert(&kv.key, (!is_deletion(event)).then_some(at));
        }
        let living = newest.into_iter().filter(|(key, _)| !ended.contains(key));
        living.filter_map(|(_, at)| at).collect()
    }
}

fn is_deletion(event: &Event) -> bool {
    event.r#type == EventType::Delete as i32
}

/// The CRC-32C lookup table, by byte.
const TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut value = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            value = (value >> 1) ^ (0x82f6_3b78 * (value & 1));
            bit += 1;
        }
        table[byte] = value;
        byte += 1;
    }
    table
};

fn update(hash: u32, bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| hash >> 8 ^ TABLE[usize::from(hash as u8 ^ byte)];
    bytes.iter().fold(hash, step)
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;

    use super::*;
    use crate::history::Call;
    use crate::oracle::tests::put;

    /// The numbers are those of a real etcd.
    #[test]
    fn the_hashes_are_those_of_etcd() {
        let delete = pb::DeleteRangeRequest { key: "foo".into(), ..Default::default() };
        let both = [put("a", "1"), put("b", "2")]
            .map(|put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) });
        let txn = pb::TxnRequest { success: both.to_vec(), ..Default::default() };
        let mut model = Model::default();
        for call in [
            Call::Put(put("foo", "bar")),
            Call::Put(put("foo", "baz")),
            Call::DeleteRange(delete),
            Call::Txn(txn),
            Call::Put(put("a", "3")),
        ] {
            assert!(model.apply(&call).is_ok());
        }
        for (compacted, until, hash) in [
            (-1, 1, Some(1_084_519_789)),
            (-1, 2, Some(3_305_255_506)),
            (-1, 3, Some(2_020_292_994)),
            (-1, 4, Some(3_153_096_970)),
            (-1, 5, Some(2_130_390_800)),
            (4, 5, Some(4_141_605_018)),
            (4, 6, Some(4_092_737_569)),
            (4, 4, None),
        ] {
            assert_eq!(model.hash(compacted, until), hash, "{compacted}, {until}");
        }
    }
}
