//! Encodes and decodes *records*, the values of the table `key`: one `KeyValue` for each change.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_schema_record::*;

use alloc::format;

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, int64, skip_field};
use prost::{Message, length_delimiter_len};
use quorate_proto::mvccpb::KeyValue;

use super::RowKey;
use super::key_metadata::KeyMetadata;
use crate::error::StorageFault;

/// The field `key`.
const KEY: u32 = 1;
/// The field `lease`.
const LEASE: u32 = 6;

/// Encodes the record of a put; returns `kv` too, as slices of the record, so that a key or value
/// that is kept holds only the record in memory, not the request's whole buffer.
pub fn encode_put(kv: KeyValue) -> (Bytes, KeyValue) {
    let record = Bytes::from(kv.encode_to_vec());
    // The key is the first field, and only the lease follows the value. Empty fields are left out.
    let key_start = if kv.key.is_empty() { 0 } else { 1 + length_delimiter_len(kv.key.len()) };
    let lease_bytes = if kv.lease == 0 { 0 } else { int64::encoded_len(LEASE, &kv.lease) };
    let value_end = record.len() - lease_bytes;
    let key = record.slice(key_start..key_start + kv.key.len());
    let value = record.slice(value_end - kv.value.len()..value_end);
    (record, KeyValue { key, value, ..kv })
}

/// The record of a deletion: nothing but the key.
pub fn encode_tombstone(key: Bytes) -> Bytes {
    KeyValue { key, ..KeyValue::default() }.encode_to_vec().into()
}

/// Reads a record. Key and value share its bytes.
pub fn load(record: &Bytes) -> Result<KeyValue, StorageFault> {
    KeyValue::decode(record.clone()).map_err(undecodable)
}

/// The fault for a record that does not decode.
pub(crate) fn undecodable(error: prost::DecodeError) -> StorageFault {
    StorageFault::new(format!("a record does not decode: {error}"))
}

/// Reads the key of a record and nothing else. Relies on the key being the first field of every
/// record.
pub fn load_key(record: &[u8]) -> Result<&[u8], StorageFault> {
    match record.strip_prefix(&[(KEY << 3 | 2) as u8]) {
        Some(mut rest) => take_key(&mut rest),
        None => Ok(&[]),
    }
}

fn take_key<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StorageFault> {
    let fault = || StorageFault::new("a record does not decode: its key is cut off");
    let len = prost::decode_length_delimiter(&mut *rest).map_err(|_| fault())?;
    let (key, others) = rest.split_at_checked(len).ok_or_else(fault)?;
    *rest = others;
    Ok(key)
}

/// Reads a record except its value, which is skipped.
pub fn load_key_metadata(row: RowKey, record: &[u8]) -> Result<KeyMetadata<'_>, StorageFault> {
    let mut key_metadata = KeyMetadata { row, key: &[], create_revision: 0, version: 0, lease: 0 };
    let mut rest = record;
    while !rest.is_empty() {
        let (field, wire_type) = decode_key(&mut rest).map_err(undecodable)?;
        let number = match field {
            KEY if wire_type == WireType::LengthDelimited => {
                key_metadata.key = take_key(&mut rest)?;
                continue;
            }
            2 => &mut key_metadata.create_revision,
            4 => &mut key_metadata.version,
            LEASE => &mut key_metadata.lease,
            _ => {
                skip_field(wire_type, field, &mut rest, DecodeContext::default())
                    .map_err(undecodable)?;
                continue;
            }
        };
        *number = decode_varint(&mut rest).map_err(undecodable)?.cast_signed();
    }
    // A record that only raises the revision is empty.
    key_metadata.version = key_metadata.version.max(0);
    Ok(key_metadata)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::RevisionKey;

    #[test]
    fn records_are_canonical_and_share_their_bytes() {
        let kv = KeyValue {
            key: Bytes::from_static(b"foo"),
            create_revision: 2,
            mod_revision: 3,
            version: 4,
            value: Bytes::from_static(b"bar"),
            lease: 0,
        };
        let (record, again) = encode_put(kv.clone());
        assert_eq!(record.as_ref(), b"\x0a\x03foo\x10\x02\x18\x03\x20\x04\x2a\x03bar");
        assert_eq!(load_key(&record), Ok(&b"foo"[..]));
        assert_eq!(load(&record), Ok(kv.clone()));
        assert_eq!(again, kv);
        assert_eq!(again.value.as_ptr(), record[13..].as_ptr());
    }

    #[test]
    fn slices_are_right_for_each_width_of_lengths_and_leases() {
        let texts = |byte| [0, 1, 127, 128, 20_000].map(|len| Bytes::from(alloc::vec![byte; len]));
        for key in texts(b'k') {
            for value in texts(b'v') {
                for lease in [0, 1, 128, i64::MAX, -1] {
                    let key = key.clone();
                    let value = value.clone();
                    let kv = KeyValue { key, value, lease, version: 3, ..KeyValue::default() };
                    assert_eq!(encode_put(kv.clone()).1, kv);
                }
            }
        }
    }

    #[test]
    fn a_key_metadata_is_all_but_the_value() {
        let row = RowKey { at: RevisionKey { main: 3, sub: 1 }, is_tombstone: false };
        let record = b"\x0a\x03foo\x10\x02\x18\x03\x20\x04\x2a\x03bar\x30\x07";
        let key_metadata =
            KeyMetadata { row, key: b"foo", create_revision: 2, version: 4, lease: 7 };
        assert_eq!(load_key_metadata(row, record), Ok(key_metadata));
        let lift =
            KeyMetadata { key: b"", create_revision: 0, version: 0, lease: 0, ..key_metadata };
        assert_eq!(load_key_metadata(row, b""), Ok(lift));
        // A record cut off after a whole field is a valid record, too.
        for (cut, is_whole) in
            (0..record.len()).map(|cut| (cut, [0, 5, 7, 9, 11, 16].contains(&cut)))
        {
            assert_eq!(load_key_metadata(row, &record[..cut]).is_ok(), is_whole, "{cut}");
        }
    }

    #[test]
    fn a_tombstone_holds_its_key_only() {
        let record = encode_tombstone(Bytes::from_static(b"foo"));
        assert_eq!(record.as_ref(), b"\x0a\x03foo");
    }

    #[test]
    fn damage_is_a_fault_and_an_empty_record_has_the_empty_key() {
        assert!(load(&Bytes::from_static(b"\x0a\x09foo")).is_err());
        assert!(load_key(b"\x0a\x09foo").is_err());
        assert!(load_key(b"\x0a\xff").is_err());
        assert_eq!(load_key(b""), Ok(&b""[..]));
    }
}
