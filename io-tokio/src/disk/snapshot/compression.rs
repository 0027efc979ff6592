//! Compresses the chunks of a snapshot on their way to another member.
//!
//! gRPC's own compression is not used: it would run on the thread that also sends heartbeats, and
//! also for data that does not compress.

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotRow, SnapshotRows};

use super::CHUNK_BYTES_MAX;
use crate::disk::compression::{Compression, decompress};

/// A special table number. It marks a chunk whose only row holds another chunk, compressed.
const COMPRESSED: u32 = u32::MAX;
/// Larger chunks stay as they are, so that a small one cannot make its receiver allocate more.
const BYTES_MAX: usize = 4 * CHUNK_BYTES_MAX;

pub(crate) fn pack(chunk: SnapshotChunk, compression: &mut Compression) -> SnapshotChunk {
    let has_rows = matches!(chunk.chunk, Some(Chunk::Rows(_))) && chunk.encoded_len() <= BYTES_MAX;
    let packed = has_rows.then(|| compression.compress(&chunk.encode_to_vec())).flatten();
    let Some(packed) = packed else { return chunk };
    let rows = vec![SnapshotRow { key: Bytes::new(), value: packed.into() }];
    SnapshotChunk { chunk: Some(Chunk::Rows(SnapshotRows { table: COMPRESSED, rows })) }
}

/// A malformed chunk stays as it is, and is refused for its unknown table.
pub(crate) fn unpack(chunk: SnapshotChunk) -> SnapshotChunk {
    let Some(Chunk::Rows(SnapshotRows { table: COMPRESSED, rows })) = &chunk.chunk else {
        return chunk;
    };
    let bytes = rows.first().and_then(|row| decompress(&row.value, BYTES_MAX).ok());
    bytes.and_then(|bytes| SnapshotChunk::decode(Bytes::from(bytes)).ok()).unwrap_or(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(table: u32, value: Vec<u8>) -> SnapshotChunk {
        let rows = vec![SnapshotRow { key: Bytes::new(), value: value.into() }];
        SnapshotChunk { chunk: Some(Chunk::Rows(SnapshotRows { table, rows })) }
    }

    #[test]
    fn chunks_are_compressed_where_that_pays() {
        let noise = (0..100_000).map(|_| rand::random()).collect();
        for (value, pays) in [(vec![7; 100_000], true), (noise, false), (vec![7; BYTES_MAX], false)]
        {
            let plain = chunk(1, value);
            let packed = pack(plain.clone(), &mut Compression::default());
            assert_eq!(packed.encoded_len() < 1_000, pays);
            assert_eq!(packed == plain, !pays);
            assert_eq!(unpack(packed), plain);
        }
    }

    #[test]
    fn malformed_and_oversized_chunks_are_not_unpacked() {
        let bomb = chunk(1, vec![0; BYTES_MAX]).encode_to_vec();
        for value in [b"no zstd".to_vec(), Compression::default().compress(&bomb).unwrap()] {
            let packed = chunk(COMPRESSED, value);
            assert_eq!(unpack(packed.clone()), packed);
        }
    }
}
