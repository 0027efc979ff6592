//! Removes the values of keys from the records of a recording: each value is replaced by its length
//! and a hash. For a replay, a record is *filled* with made-up values, the *substitutes*.
//!
//! ```text
//!   content   | 0a 03 f o o 12 05 | h e l l o | 18 07 |
//!   hashed    7 | 0a 03 f o o 12 05 | 5, hash | 2 | 18 07 |
//!   filled    | 0a 03 f o o 12 05 | 3 f a 0 9 | 18 07 |
//! ```
//!
//! Messages are not decoded, so everything else stays byte for byte, and a replay meets the same
//! sizes and limits.
//!
//! Invariant: a substitute has the length of its value. Two substitutes are equal exactly if their
//! values were, unless the 64-bit hashes collide.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint, encode_varint};
use quorate_proto::wire::Fields;

use super::Unreadable;
use crate::schema::{DIGEST, checksum};
use crate::storage::{EntryKind, Table};

/// Messages that are nested deeper are hashed as a whole; no member decodes them.
const DEPTH_MAX: usize = 512;
/// Most bytes of a filled record: far more than a member writes at once.
const FILLED_BYTES_MAX: usize = 1 << 30;
/// Size of a hash.
const HASH_BYTES: usize = 8;

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Events, each after its length.
    Events,
    /// A `SnapshotChunk`.
    Rows,
}

/// The places of values in a field.
enum Layout {
    /// The field is a value.
    Value,
    /// Values are in these fields of a message.
    Message(&'static [(u32, &'static Layout)]),
    /// A field number, a value and a layout: the layout applies only to a message in which that
    /// field has that value.
    If(u32, u64, &'static Layout),
}

use Layout::{If, Message, Value};

// The numbers are protobuf field numbers of the message that each static is named after.
static PUT: Layout = Message(&[(2, &Value)]);
static COMPARE: Layout = Message(&[(7, &Value)]);
static OPERATION: Layout = Message(&[(2, &PUT), (4, &TXN)]);
static TXN: Layout = Message(&[(1, &COMPARE), (2, &OPERATION), (3, &OPERATION)]);
static CALL: Layout = Message(&[(3, &PUT), (5, &TXN)]);
static RAFT_REQUEST: Layout = Message(&[(4, &PUT), (6, &TXN)]);
static ENTRY: Layout = If(3, EntryKind::Normal as u64, &Message(&[(4, &RAFT_REQUEST)]));
static EVENT: Layout = Message(&[(4, &CALL), (11, &Message(&[(1, &ENTRY)]))]);
static KEY_VALUE: Layout = Message(&[(5, &Value)]);
static ROW: Layout = Message(&[(2, &KEY_VALUE)]);
static CHUNK: Layout = Message(&[(2, &If(1, Table::Key as u64, &Message(&[(2, &ROW)])))]);

impl Layout {
    /// Visits the values in a field, in order.
    fn visit<'a>(&self, field: &'a [u8], depth: usize, visit: &mut dyn FnMut(&'a [u8])) {
        match self {
            Message(layouts) if depth < DEPTH_MAX => {
                for (tag, inner) in Fields(field) {
                    if let Some((_, layout)) = layouts.iter().find(|(wanted, _)| *wanted == tag) {
                        layout.visit(inner, depth + 1, visit);
                    }
                }
            }
            Message(_) | Value => visit(field),
            If(tag, wanted, layout) if leading_number(field, *tag).unwrap_or(0) == *wanted => {
                layout.visit(field, depth, visit);
            }
            If(..) => {}
        }
    }
}

/// Returns the value of field `wanted`, if it is among the varint fields at the message's start.
fn leading_number(mut message: &[u8], wanted: u32) -> Option<u64> {
    while let (tag, WireType::Varint) = decode_key(&mut message).ok()? {
        let number = decode_varint(&mut message).ok()?;
        if tag == wanted {
            return Some(number);
        }
    }
    None
}

/// Takes a length-prefixed run of bytes.
fn take_counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}

/// Returns the hashed form of a record. `hash` must have a secret key, or values can be guessed.
pub fn hash_values(record: &[u8], content: Content, hash: &dyn Fn(&[u8]) -> u64) -> Vec<u8> {
    let mut hashed = Vec::new();
    let mut rest = record;
    let keep = |hashed: &mut Vec<u8>, bytes: &[u8]| {
        encode_varint(bytes.len() as u64, hashed);
        hashed.extend_from_slice(bytes);
    };
    let mut replace = |value: &[u8]| {
        let (before, from) = rest.split_at(value.as_ptr().addr() - rest.as_ptr().addr());
        keep(&mut hashed, before);
        encode_varint(value.len() as u64, &mut hashed);
        hashed.extend_from_slice(&hash(value).to_le_bytes());
        rest = &from[value.len()..];
    };
    match content {
        Content::Rows => CHUNK.visit(record, 0, &mut replace),
        Content::Events => {
            let mut events = record;
            while let Some(event) = take_counted(&mut events) {
                EVENT.visit(event, 0, &mut replace);
            }
        }
    }
    keep(&mut hashed, rest);
    hashed
}

/// Whether a row depends on a hash of values that has no secret key. A store can be opened without
/// such rows.
pub fn reveals_values(table: u32, key: &[u8]) -> bool {
    table == Table::Meta as u32 && [DIGEST, checksum::NAME].map(str::as_bytes).contains(&key)
}

/// Substitutes for the values of one run of a member.
#[derive(Debug, Default)]
pub struct Substitutes {
    /// Values shorter than a hash get sequence numbers, because truncated hashes could collide.
    /// This maps each hash to its number, separately for each length.
    short: [BTreeMap<u64, u64>; HASH_BYTES],
}

impl Substitutes {
    /// Returns a hashed record with a substitute in the place of each value.
    pub fn fill(&mut self, mut hashed: &[u8]) -> Result<Bytes, Unreadable> {
        let mut record = Vec::new();
        loop {
            record.extend_from_slice(take_counted(&mut hashed).ok_or(Unreadable::Unknown)?);
            if hashed.is_empty() {
                return Ok(record.into());
            }
            let (length, hash) = take_value(&mut hashed).ok_or(Unreadable::Unknown)?;
            let end = record.len().saturating_add(length);
            if end > FILLED_BYTES_MAX {
                return Err(Unreadable::Unknown);
            }
            let number = self.short.get_mut(length).map_or(hash, |numbers| {
                let next = numbers.len() as u64;
                *numbers.entry(hash).or_insert(next)
            });
            record.extend_from_slice(&number.to_le_bytes());
            record.resize(end, b'.');
        }
    }
}

/// Takes the length and the hash of a value.
fn take_value(hashed: &mut &[u8]) -> Option<(usize, u64)> {
    let length = usize::try_from(decode_varint(hashed).ok()?).ok()?;
    Some((length, u64::from_le_bytes(hashed.split_off(..HASH_BYTES)?.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec;

    use prost::Message as _;
    use quorate_proto::etcdserverpb::{self as pb, compare::TargetUnion, request_op};
    use quorate_proto::mvccpb::KeyValue;
    use quorate_proto::peer::{SnapshotChunk, SnapshotRow, SnapshotRows, snapshot_chunk::Chunk};
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::auth::AuthInfo;
    use crate::ids::Token;
    use crate::input::Request;
    use crate::member::{StateInput, ToState};
    use crate::recording::events::{Action, Event};
    use crate::storage::Entry;

    const SECRET: &[u8] = b"a value that nobody may read";

    fn substitute(value: &[u8]) -> Bytes {
        let mut substitute = xxh3_64(value).to_le_bytes().to_vec();
        substitute.resize(value.len(), b'.');
        substitute.into()
    }

    fn put(value: &Bytes) -> pb::PutRequest {
        pb::PutRequest { key: "k".into(), value: value.clone(), lease: 7, ..<_>::default() }
    }

    /// A transaction with the value in every place that can have one.
    fn txn(value: &Bytes, depth: usize) -> pb::TxnRequest {
        let target_union = Some(TargetUnion::Value(value.clone()));
        let compare = vec![pb::Compare { key: "k".into(), target_union, ..<_>::default() }];
        let mut requests = vec![request_op::Request::RequestPut(put(value))];
        requests
            .extend((depth > 0).then(|| request_op::Request::RequestTxn(txn(value, depth - 1))));
        let operation = |request| pb::RequestOp { request: Some(request) };
        let success: Vec<_> = requests.into_iter().map(operation).collect();
        pb::TxnRequest { compare, failure: success.clone(), success }
    }

    fn events(value: &Bytes) -> Vec<u8> {
        let who = Ok(AuthInfo { user: "u".into(), revision: 1 });
        let call = |request| StateInput::Request { token: Token(1), who: who.clone(), request };
        let entry = |kind, request: pb::InternalRaftRequest| Entry {
            kind,
            data: request.encode_to_vec().into(),
            ..Entry::default()
        };
        let putting = |value| pb::InternalRaftRequest { put: Some(put(value)), ..<_>::default() };
        let nested = pb::InternalRaftRequest { txn: Some(txn(value, 2).into()), ..<_>::default() };
        let entries = vec![
            entry(EntryKind::Normal, putting(value)),
            entry(EntryKind::Normal, nested),
            // The context of a membership change has the number of a put.
            entry(EntryKind::ConfChange, putting(&"a member".into())),
        ];
        let put = Request::Put(put(value));
        let txn = Request::Txn(txn(value, 2));
        let inputs =
            [call(put), call(txn), StateInput::FromReplica(ToState::Committed { entries })];
        let event = |input| Event { after: 5, action: Action::of(input) };
        inputs.iter().flat_map(|input| event(input).encode_length_delimited_to_vec()).collect()
    }

    fn rows(table: Table, value: &Bytes) -> Vec<u8> {
        let kv = KeyValue { key: "k".into(), value: value.clone(), lease: 7, ..<_>::default() };
        let rows = vec![SnapshotRow { key: "row".into(), value: kv.encode_to_vec().into() }; 2];
        let rows = SnapshotRows { table: table as u32, rows };
        SnapshotChunk { chunk: Some(Chunk::Rows(rows)) }.encode_to_vec()
    }

    #[test]
    fn values_are_replaced_and_nothing_else() {
        let secret = Bytes::from(SECRET);
        let substitute = substitute(SECRET);
        for (content, record, expected) in [
            (Content::Events, events(&secret), events(&substitute)),
            (Content::Rows, rows(Table::Key, &secret), rows(Table::Key, &substitute)),
            (Content::Rows, rows(Table::Lease, &secret), rows(Table::Lease, &secret)),
        ] {
            let hashed = hash_values(&record, content, &xxh3_64);
            let has_secret = |bytes: &[u8]| bytes.windows(6).any(|part| part == b"nobody");
            assert_eq!(has_secret(&hashed), has_secret(&expected));
            assert_eq!(Substitutes::default().fill(&hashed), Ok(expected.into()));
        }
    }

    #[test]
    fn short_values_stay_different() {
        let mut substitutes = Substitutes::default();
        let mut filled = |byte: u8| {
            let hashed =
                hash_values(&rows(Table::Key, &vec![byte].into()), Content::Rows, &xxh3_64);
            substitutes.fill(&hashed).unwrap()
        };
        let all: BTreeSet<_> = (0..=255).chain(0..=255).map(&mut filled).collect();
        assert_eq!(all.len(), 256);
    }

    #[test]
    fn any_bytes_can_be_hashed_and_none_fill_the_memory() {
        let record = events(&SECRET.into());
        for at in 0..record.len() {
            let mut broken = record.clone();
            broken[at] ^= 0x82;
            let hashed = hash_values(&broken, Content::Events, &xxh3_64);
            assert_eq!(Substitutes::default().fill(&hashed).map(|it| it.len()), Ok(record.len()));
        }
        let huge = [&[0, 0xff, 0xff, 0xff, 0xff, 0x7f][..], &[0; 9]].concat();
        for hashed in [&huge[..], &huge[..7], &[5], &[]] {
            assert_eq!(Substitutes::default().fill(hashed), Err(Unreadable::Unknown));
        }
    }
}
