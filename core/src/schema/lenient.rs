//! Decodes messages that etcd wrote and our protobuf library refuses.
//!
//! etcd copies what it does not understand from a client's request into the entry, and some of it
//! into rows. So any client decides what we have to read:
//!
//! | In a message | etcd | Here |
//! |---|---|---|
//! | a known field of another wire type | ignores it | left out |
//! | groups, nested thousands deep | ignores them | left out |
//! | a text that is not UTF-8 | 3.6 takes it | invalid bytes become U+FFFD |

use alloc::string::String;
use alloc::vec::Vec;

use prost::Message;
use prost::encoding::encode_varint;

/// Wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED_32: u64 = 5;
const VARINT_BYTES_MAX: usize = 10;
/// Valid UTF-8, but not a valid message, because its wire type would be 7. It tells fields of text
/// from fields of messages.
const ONLY_TEXT: &[u8] = b"\x7f";

/// One field of a message.
pub(crate) struct Field<'a> {
    pub(crate) number: u64,
    /// The field with its number and length.
    pub(crate) encoded: &'a [u8],
    /// The content, if it is a message, bytes or a text.
    pub(crate) content: Option<&'a [u8]>,
}

/// Decodes a message as etcd reads it; `None` if it is malformed.
pub(crate) fn decode<M: Message + Default>(message: &[u8]) -> Option<M> {
    let decodes = |message: &[u8]| M::decode(message).is_ok();
    M::decode(message).ok().or_else(|| M::decode(&repair(message, &decodes)?[..]).ok())
}

/// Returns the message with the fields that the library refuses dropped or repaired. The core has
/// no protobuf descriptors, so it finds a field's type by trial: it puts sample contents into the
/// field, and asks `decodes` whether the library accepts them.
fn repair(mut message: &[u8], decodes: &dyn Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let mut repaired = Vec::new();
    while !message.is_empty() {
        let Field { number, encoded, content } = take_field(&mut message)?;
        if decodes(encoded) {
            repaired.extend_from_slice(encoded);
            continue;
        }
        let decodes_with = |content: &[u8]| decodes(&encode_field(number, content));
        let Some(content) = content.filter(|_| decodes_with(&[])) else { continue };
        let content = match decodes_with(ONLY_TEXT) {
            true => String::from_utf8_lossy(content).into_owned().into_bytes(),
            false => repair(content, &decodes_with)?,
        };
        repaired.extend(encode_field(number, &content));
    }
    Some(repaired)
}

fn encode_field(number: u64, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_varint((number << 3) | LENGTH_DELIMITED, &mut field);
    encode_varint(content.len() as u64, &mut field);
    field.extend_from_slice(content);
    field
}

/// Takes the next field; `None` if it is malformed. A group is one field without content.
pub(crate) fn take_field<'a>(rest: &mut &'a [u8]) -> Option<Field<'a>> {
    let before = *rest;
    let mut open_groups = 0_usize;
    loop {
        let key = take_varint(rest)?;
        let mut content = None;
        match key & 7 {
            VARINT => _ = take_varint(rest)?,
            FIXED_64 => _ = rest.split_off(..8)?,
            FIXED_32 => _ = rest.split_off(..4)?,
            LENGTH_DELIMITED => {
                let length = usize::try_from(take_varint(rest)?).ok()?;
                content = Some(rest.split_off(..length)?);
            }
            GROUP_START => open_groups += 1,
            GROUP_END => open_groups = open_groups.checked_sub(1)?,
            _ => return None,
        }
        if open_groups == 0 {
            let encoded = &before[..before.len() - rest.len()];
            return Some(Field { number: key >> 3, encoded, content });
        }
    }
}

/// Takes a varint. etcd 3.6 accepts bits beyond the 64th, which the library does not.
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)?;
    let bytes = rest.split_off(..=last)?;
    Some(bytes.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use quorate_proto::authpb::{User, UserAddOptions};

    use super::*;

    #[test]
    fn fields_that_etcd_ignores_are_left_out_on_every_level() {
        let deep_groups = [[0x7b; 500], [0x7c; 500]].concat();
        let overflow = [&[0x78][..], &[0xff; 9], &[0x7f]].concat();
        let fixed_for_first = b"\x0d1234".to_vec();
        for ignored in [deep_groups, overflow, fixed_for_first] {
            let options = [b"\x08\x01", &ignored[..]].concat();
            let row = [encode_field(1, b"u"), encode_field(4, &options), ignored].concat();
            assert!(User::decode(&row[..]).is_err());
            let options = Some(UserAddOptions { no_password: true });
            assert_eq!(decode(&row), Some(User { name: "u".into(), options, ..User::default() }));
        }
        let counted_for_flag = encode_field(1, b"x");
        assert_eq!(decode(&counted_for_flag), Some(UserAddOptions::default()));
    }

    #[test]
    fn invalid_text_is_replaced_and_bytes_are_kept() {
        let row = [encode_field(1, b"a\xff"), encode_field(3, b"b\xff")].concat();
        let user: User = decode(&row).unwrap();
        assert_eq!((&user.name[..], &user.roles[0][..]), (&b"a\xff"[..], "b\u{fffd}"));
    }

    #[test]
    fn malformed_messages_are_refused() {
        for row in [&b"\xff"[..], b"\x0a\x05a", b"\x7b", b"\x7c", b"\x0f", b"\x22\x01\xff"] {
            assert_eq!(decode::<User>(row), None, "{row:?}");
        }
    }
}
