//! Reads the files of a recording.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorate_core::recording::{Records, Substitutes, Unreadable};
use quorate_core::storage::{Rows, Table};
use quorate_proto::peer::SnapshotChunk;
use quorate_proto::peer::snapshot_chunk::Chunk;

/// The files of a segment.
pub(super) struct Segment {
    inputs: PathBuf,
}

/// Returns the segments in a folder, oldest first.
pub(super) fn segments(folder: &Path) -> io::Result<Vec<Segment>> {
    let failed = |error| io::Error::other(format!("cannot read {}: {error}", folder.display()));
    let mut segments = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let inputs = entry.map_err(failed)?.path();
        if inputs.extension().is_some_and(|kind| kind == "inputs") {
            segments.push(Segment { inputs });
        }
    }
    if segments.is_empty() {
        return Err(io::Error::other(format!("{} holds no recording", folder.display())));
    }
    // Numbers have as many digits as the largest.
    segments.sort_by(|a, b| a.inputs.cmp(&b.inputs));
    Ok(segments)
}

impl Segment {
    /// The path of its inputs.
    pub(super) fn name(&self) -> String {
        self.inputs.display().to_string()
    }

    /// Reads its file of inputs.
    pub(super) fn inputs(&self) -> io::Result<Bytes> {
        read(&self.inputs)
    }

    fn checkpoint_path(&self) -> PathBuf {
        self.inputs.with_extension("checkpoint")
    }

    /// Whether its copy of the store was completed.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.checkpoint_path().exists()
    }

    /// Reads its copy of the store.
    pub(super) fn checkpoint(&self, substitutes: &mut Option<Substitutes>) -> Result<Rows, String> {
        let path = self.checkpoint_path();
        if !self.has_checkpoint() {
            return Err("its copy of the store is missing or was not completed".to_owned());
        }
        let failed = |error: Unreadable| format!("{}: {error}", path.display());
        let file = read(&path).map_err(|error| error.to_string())?;
        let mut rows = Rows::default();
        for record in Records::open(file).map_err(failed)? {
            let record = record.and_then(|record| fill(record, substitutes));
            let chunk: SnapshotChunk = record.and_then(decode).map_err(failed)?;
            let Some(Chunk::Rows(chunk)) = chunk.chunk else { continue };
            let table = Table::from_number(chunk.table).ok_or(Unreadable::Unknown);
            let table = table.map_err(failed)?;
            rows.0.extend(chunk.rows.into_iter().map(|row| ((table, row.key), row.value)));
        }
        Ok(rows)
    }
}

fn read(path: &Path) -> io::Result<Bytes> {
    let failed = |error| io::Error::other(format!("cannot read {}: {error}", path.display()));
    fs::read(path).map(Bytes::from).map_err(failed)
}

/// Puts substitutes in the place of a record's values, if they are hashed.
pub(super) fn fill(
    record: Bytes,
    substitutes: &mut Option<Substitutes>,
) -> Result<Bytes, Unreadable> {
    match substitutes {
        Some(substitutes) => substitutes.fill(&record),
        None => Ok(record),
    }
}

/// Decodes the whole of a record.
pub(super) fn decode<M: Message + Default>(record: Bytes) -> Result<M, Unreadable> {
    M::decode(record).map_err(|_| Unreadable::Unknown)
}

/// Decodes the next of several messages in a record.
pub(super) fn decode_next<M: Message + Default>(record: &mut Bytes) -> Result<M, Unreadable> {
    M::decode_length_delimited(record).map_err(|_| Unreadable::Unknown)
}
