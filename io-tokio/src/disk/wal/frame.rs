//! The format of records in a WAL segment file, as in etcd. Each record is in a frame.
//!
//! ```text
//! | length: 8 bytes, little endian          | record                          | padding |
//! | top byte: 0x80 + padding, or 0          | 08 kind 10 crc [1a len data]    | zeros   |
//! ```
//!
//! `crc` is the CRC-32C of all data written so far in the chain, this record's included. It does
//! not cover the length, the kind and the padding. They are checked otherwise: the length must
//! match the length inside the record, the padding must be zero, and the data must have the fields
//! of its kind.

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

/// Bytes of the length in front of each record.
pub(super) const HEADER_BYTES: u64 = 8;
/// The unit that disks write atomically.
pub(super) const SECTOR_BYTES: u64 = 512;
/// Maximum size of a record without its data: kind, checksum, length.
const PREFIX_BYTES_MAX: usize = 16;

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// `etcdserverpb.Metadata`: the member and the cluster of this log.
    Metadata = 1,
    /// `raftpb.Entry`.
    Entry = 2,
    /// `raftpb.HardState`.
    HardState = 3,
    /// The chain's checksum so far; starts each segment.
    Crc = 4,
    /// `walpb.Snapshot`: a marker; the store has everything up to it.
    Snapshot = 5,
}

impl RecordKind {
    fn parse(number: u64) -> Option<Self> {
        let all = [Self::Metadata, Self::Entry, Self::HardState, Self::Crc, Self::Snapshot];
        all.into_iter().find(|kind| *kind as u64 == number)
    }

    /// Returns the protobuf keys that its data may contain.
    const fn keys(self) -> &'static [u64] {
        match self {
            Self::Metadata => &[0x08, 0x10],
            Self::Entry => &[0x08, 0x10, 0x18, 0x22],
            Self::HardState => &[0x08, 0x10, 0x18],
            Self::Crc => &[],
            Self::Snapshot => &[0x08, 0x10, 0x1a],
        }
    }
}

/// A record that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) kind: RecordKind,
    pub(super) crc: u32,
    pub(super) data: Bytes,
}

/// The lengths of a frame's parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lengths {
    pub(super) record: u64,
    pub(super) padding: u64,
}

impl Lengths {
    /// Returns the lengths for a record of that many bytes.
    pub(super) const fn of(record: u64) -> Self {
        Self { record, padding: (8 - record % 8) % 8 }
    }

    /// Parses a header; `None` if its length and padding do not match.
    pub(super) fn parse(header: [u8; 8]) -> Option<Self> {
        let field = u64::from_le_bytes(header);
        let lengths = Self::of(field & 0x00ff_ffff_ffff_ffff);
        (lengths.header() == header).then_some(lengths)
    }

    /// Returns the header with these lengths.
    pub(super) const fn header(self) -> [u8; 8] {
        let top = if self.padding == 0 { 0 } else { (0x80 | self.padding) << 56 };
        (self.record | top).to_le_bytes()
    }

    /// Returns the number of bytes after the header.
    pub(super) const fn body(self) -> u64 {
        self.record + self.padding
    }
}

/// Returns the maximum size of a frame with `data_bytes` of data.
pub(super) fn frame_bytes_max(data_bytes: usize) -> u64 {
    HEADER_BYTES + data_bytes as u64 + PREFIX_BYTES_MAX as u64 + 8
}

/// Appends one frame to `out`.
pub(super) fn encode(out: &mut Vec<u8>, kind: RecordKind, crc: u32, data: &[u8]) {
    let padding = encode_start(out, kind, crc, data.len());
    out.extend_from_slice(data);
    out.resize(out.len() + padding, 0);
}

/// Appends the part of a frame before its data. Returns the size of the padding after the data.
pub(super) fn encode_start(
    out: &mut Vec<u8>,
    kind: RecordKind,
    crc: u32,
    data_bytes: usize,
) -> usize {
    let mut length = 2 + 1 + encoded_len_varint(crc.into());
    if kind != RecordKind::Crc {
        length += 1 + encoded_len_varint(data_bytes as u64) + data_bytes;
    }
    let lengths = Lengths::of(length as u64);
    out.extend_from_slice(&lengths.header());
    out.extend_from_slice(&[0x08, kind as u8, 0x10]);
    encode_varint(crc.into(), out);
    if kind != RecordKind::Crc {
        out.push(0x1a);
        encode_varint(data_bytes as u64, out);
    }
    lengths.padding as usize
}

/// Parses a frame's body: the record, then padding that must be zero.
pub(super) fn parse(body: &Bytes, lengths: Lengths) -> Result<Record, &'static str> {
    let end = lengths.record as usize;
    if body[end..].iter().any(|byte| *byte != 0) {
        return Err("the padding is not zero");
    }
    let prefix = Prefix::parse(&body[..end]).ok_or("the record does not decode")?;
    if prefix.record_bytes() != lengths.record {
        return Err("the two lengths of the record differ");
    }
    let kind = RecordKind::parse(prefix.kind).ok_or("the record has an unknown kind")?;
    if prefix.data_bytes.is_none() != (kind == RecordKind::Crc) {
        return Err("the record's data does not fit its kind");
    }
    let record = Record { kind, crc: prefix.crc, data: body.slice(prefix.bytes..end) };
    has_shape(kind, &record.data).then_some(record).ok_or("the record's data does not fit its kind")
}

/// The fields in front of a record's data.
struct Prefix {
    kind: u64,
    crc: u32,
    data_bytes: Option<u64>,
    bytes: usize,
}

impl Prefix {
    fn parse(record: &[u8]) -> Option<Self> {
        let mut rest = record;
        let kind = field(&mut rest, 0x08)?;
        let crc = u32::try_from(field(&mut rest, 0x10)?).ok()?;
        let data_bytes = if rest.is_empty() { None } else { Some(field(&mut rest, 0x1a)?) };
        Some(Self { kind, crc, data_bytes, bytes: record.len() - rest.len() })
    }

    fn record_bytes(&self) -> u64 {
        (self.bytes as u64).saturating_add(self.data_bytes.unwrap_or(0))
    }
}

fn field(rest: &mut &[u8], key: u8) -> Option<u64> {
    let (first, after) = rest.split_first()?;
    *rest = after;
    if *first == key { decode_varint(rest).ok() } else { None }
}

/// Whether an invalid frame looks like an interrupted write: whole sectors of it are zero, and the
/// rest matches the frame's length. `at` is the offset of the body in its file.
pub(super) fn is_torn(body: &[u8], lengths: Lengths, at: u64) -> bool {
    let first = ((SECTOR_BYTES - at % SECTOR_BYTES) as usize).min(body.len());
    let (head, tail) = body.split_at(first);
    let is_zero = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
    let mut sectors = tail.chunks(SECTOR_BYTES as usize);
    // Without the whole prefix there is no second length to compare.
    let lacks_prefix = is_zero(head)
        || (head.len() < PREFIX_BYTES_MAX && sectors.clone().next().is_some_and(is_zero));
    lacks_prefix || (agrees(body, lengths) && sectors.any(is_zero))
}

/// Whether the beginning of a record is consistent with its frame's length; true if it is too short
/// to tell.
pub(super) fn agrees(start: &[u8], lengths: Lengths) -> bool {
    start.len() < PREFIX_BYTES_MAX
        || Prefix::parse(start).is_some_and(|prefix| prefix.record_bytes() == lengths.record)
}

/// Whether `data` consists of protobuf fields that `kind` has. An entry's first field is its type,
/// from 0 (normal) to 2. An entry without data must be a normal one, which distinguishes it from a
/// hard state.
fn has_shape(kind: RecordKind, mut data: &[u8]) -> bool {
    let mut first = 0;
    let mut has_data = false;
    while !data.is_empty() {
        let (Ok(key), Ok(number)) = (decode_varint(&mut data), decode_varint(&mut data)) else {
            return false;
        };
        if !kind.keys().contains(&key) {
            return false;
        }
        if key == 0x08 {
            first = number;
        }
        if key & 7 == 2 {
            let Some(after) = usize::try_from(number).ok().and_then(|n| data.get(n..)) else {
                return false;
            };
            data = after;
            has_data = true;
        }
    }
    kind != RecordKind::Entry || (first <= 2 && (has_data || first == 0))
}
