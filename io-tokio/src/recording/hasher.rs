//! Replaces values by hashes, for `--record-hash-values`.

use std::hash::{BuildHasher as _, RandomState};

use prost::Message as _;
use quorate_core::recording::{Content, hash_values, reveals_values};
use quorate_proto::peer::SnapshotChunk;
use quorate_proto::peer::snapshot_chunk::Chunk;

/// Hashes with a random key that never leaves this process, so that no value can be guessed.
#[derive(Clone, Default)]
pub(super) struct ValueHasher(RandomState);

impl ValueHasher {
    /// Returns the record for these events.
    pub(super) fn events(&self, events: &[u8]) -> Vec<u8> {
        self.hash(events, Content::Events)
    }

    /// Returns the record for a chunk of the store.
    pub(super) fn chunk(&self, mut chunk: SnapshotChunk) -> Vec<u8> {
        match &mut chunk.chunk {
            Some(Chunk::Rows(it)) => it.rows.retain(|row| !reveals_values(it.table, &row.key)),
            Some(Chunk::End(end)) => end.crc = 0,
            _ => {}
        }
        self.hash(&chunk.encode_to_vec(), Content::Rows)
    }

    fn hash(&self, record: &[u8], content: Content) -> Vec<u8> {
        hash_values(record, content, &|value| self.0.hash_one(value))
    }
}
