//! Replaces invalid authorities in header blocks, which are compressed by HPACK (RFC 7541).
//!
//! A client may add a field to a table, and later send only its index. An invalid authority is kept
//! out of the server's table. So indices that point to it are replaced as well, and those that
//! point to older entries are lowered:
//!
//! ```text
//! client's table   62 te: trailers   63 :authority: /run/q.sock   64 :path: /a
//! server's table   62 te: trailers                                63 :path: /a
//! ```
//!
//! The server's table then evicts no entry earlier than the client's. So neither contents nor sizes
//! of entries are needed here, only two bits for each.

use std::borrow::Cow;

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

/// The index of `:authority` in the static table. Its value there is empty.
const AUTHORITY: usize = 1;
/// That name, plain and in Huffman code.
const NAMES: [Text<'_>; 2] = [
    Text { bytes: b":authority", is_huffman: false },
    Text { bytes: b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f", is_huffman: true },
];
/// The field that replaces an invalid one. Its host cannot exist, so no list of hosts allows it.
const SUBSTITUTE: &[u8] = b"\x01\x11authority.invalid";
/// The index of the newest entry of the dynamic table.
const NEWEST: usize = 62;

/// The kinds of fields. Each value is the number of bits in the field's first byte that belong to
/// its integer: HPACK's prefix length, which differs for each kind.
const INDEXED: u32 = 7;
const ADDED: u32 = 6;
const TABLE_SIZE: u32 = 5;
const LITERAL: u32 = 4;

/// Two bit masks over the entries of a client's dynamic table, with the newest in the lowest bit.
/// The table has 4,096 bytes, and each entry takes at least 32, so 128 bits are enough.
#[derive(Debug, Default)]
pub(super) struct HeaderTable {
    /// Entries with the name `:authority`.
    authorities: u128,
    /// Those of them whose value is invalid.
    invalid: u128,
}

impl HeaderTable {
    /// Rewrites the next block of the connection; `None` if it is malformed, or grows too much.
    pub(super) fn rewrite<'a>(
        &mut self,
        block: &'a [u8],
        bytes_max: usize,
    ) -> Option<Cow<'a, [u8]>> {
        let mut reader = Reader { block, offset: 0 };
        let mut written = Vec::new();
        let mut copied = 0;
        while let Some(&first) = block.get(reader.offset) {
            let start = reader.offset;
            let kind = match first {
                0x80.. => INDEXED,
                0x40.. => ADDED,
                0x20.. => TABLE_SIZE,
                _ => LITERAL,
            };
            let index = reader.number(kind)?;
            if kind == TABLE_SIZE {
                continue;
            }
            let index_end = reader.offset;
            let server_index = self.server_index(index);
            if !self.is_valid(kind, index, &mut reader)? {
                written.extend_from_slice(&block[copied..start]);
                written.extend_from_slice(SUBSTITUTE);
                copied = reader.offset;
            } else if server_index != index {
                written.extend_from_slice(&block[copied..start]);
                encode_number(&mut written, first, kind, server_index);
                copied = index_end;
            }
            if written.len() > bytes_max {
                return None;
            }
        }
        if copied == 0 {
            return Some(Cow::Borrowed(block));
        }
        written.extend_from_slice(&block[copied..]);
        Some(Cow::Owned(written))
    }

    /// Reads the rest of a field, and notes it if the client adds it to its table. Returns false
    /// for an invalid authority.
    fn is_valid(&mut self, kind: u32, index: usize, reader: &mut Reader<'_>) -> Option<bool> {
        if kind == INDEXED {
            return Some(index != AUTHORITY && self.invalid & bit(index) == 0);
        }
        let is_authority = match index {
            0 => NAMES.contains(&reader.text()?),
            _ => index == AUTHORITY || self.authorities & bit(index) != 0,
        };
        let value = reader.text()?;
        let is_invalid = is_authority && !value.is_authority();
        if kind == ADDED {
            self.authorities = self.authorities << 1 | u128::from(is_authority);
            self.invalid = self.invalid << 1 | u128::from(is_invalid);
        }
        Some(!is_invalid)
    }

    /// Translates an index of the client's table into that of the server's table. Of an invalid
    /// entry, only the name can be used.
    fn server_index(&self, index: usize) -> usize {
        match bit(index) {
            0 => index,
            bit if self.invalid & bit != 0 => AUTHORITY,
            bit => index - (self.invalid & (bit - 1)).count_ones() as usize,
        }
    }
}

/// The bit for an index; 0 if that is not in the dynamic table.
fn bit(index: usize) -> u128 {
    let age = index.checked_sub(NEWEST).and_then(|age| u32::try_from(age).ok());
    age.and_then(|age| 1_u128.checked_shl(age)).unwrap_or(0)
}

/// Appends an index that begins in the low `bits` of `first`. Indices are below 256.
fn encode_number(out: &mut Vec<u8>, first: u8, bits: u32, index: usize) {
    let max = (1_u8 << bits) - 1;
    let index = index as u8;
    out.push(first & !max | index.min(max));
    match index.checked_sub(max) {
        None => {}
        Some(rest @ ..0x80) => out.push(rest),
        Some(rest) => out.extend([rest, 1]),
    }
}

/// A string as it is in a block.
#[derive(PartialEq, Eq)]
struct Text<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl Text<'_> {
    /// Whether the HTTP/2 library takes it as an authority.
    fn is_authority(&self) -> bool {
        if !self.is_huffman {
            return Authority::try_from(self.bytes).is_ok();
        }
        let mut plain = Vec::new();
        httlib_huffman::decode(self.bytes, &mut plain, DecoderSpeed::OneBit).is_ok()
            && Authority::try_from(plain).is_ok()
    }
}

/// A position in a block.
struct Reader<'a> {
    block: &'a [u8],
    offset: usize,
}

impl<'a> Reader<'a> {
    fn byte(&mut self) -> Option<usize> {
        self.offset += 1;
        self.block.get(self.offset - 1).copied().map(usize::from)
    }

    /// Reads an integer that begins in the low `bits` of a byte.
    fn number(&mut self, bits: u32) -> Option<usize> {
        let max = (1 << bits) - 1;
        let mut number = self.byte()? & max;
        if number < max {
            return Some(number);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn text(&mut self) -> Option<Text<'a>> {
        let is_huffman = *self.block.get(self.offset)? >= 0x80;
        let length = self.number(7)?;
        let bytes = self.block.get(self.offset..self.offset + length)?;
        self.offset += length;
        Some(Text { bytes, is_huffman })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indices_skip_entries_that_the_server_lacks() {
        let mut table = HeaderTable::default();
        let mut rewrite = |block: &[u8]| table.rewrite(block, 100).map(Cow::into_owned);
        let added = rewrite(b"\x44\x02/a\x41\x02/q\x40\x01k\x01v");
        assert_eq!(added, Some([b"\x44\x02/a", SUBSTITUTE, b"\x40\x01k\x01v"].concat()));
        assert_eq!(rewrite(b"\xc0\xbf\xbe"), Some([b"\xbf", SUBSTITUTE, b"\xbe"].concat()));
        // New values for the names of entries 63 and 64.
        let named = rewrite(b"\x0f\x30\x01h\x1f\x31\x02/b");
        assert_eq!(named.unwrap(), b"\x01\x01h\x1f\x30\x02/b");
        assert_eq!(rewrite(&[0x81; 6]), None);
    }

    #[test]
    fn large_indices_round_trip() {
        for (bits, index) in [(LITERAL, 14), (LITERAL, 15), (LITERAL, 143), (INDEXED, 189)] {
            let mut block = Vec::new();
            encode_number(&mut block, 0, bits, index);
            let mut reader = Reader { block: &block, offset: 0 };
            assert_eq!((reader.number(bits), reader.offset), (Some(index), block.len()));
        }
    }
}
