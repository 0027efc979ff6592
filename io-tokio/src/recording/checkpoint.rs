//! Copies the store into a segment's checkpoint, on a thread of its own. A *segment* is one part of
//! a recording: a copy of the store (its *checkpoint*), and all inputs after it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use prost::Message as _;
use quorate_core::storage::StateRead;
use tracing::{debug, warn};

use super::hasher::ValueHasher;
use super::segments::RecordFile;
use crate::disk::snapshot::SnapshotChunks;

/// A copy that is being made. Ends when this is dropped.
pub(super) struct CopyTask {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl CopyTask {
    /// Waits until the copy is complete.
    pub(super) fn finish(mut self) {
        // A panic was reported by its thread.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Drop for CopyTask {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// What to copy, and where.
pub(super) struct StoreCopy {
    pub(super) snapshot: Arc<dyn StateRead>,
    pub(super) path: PathBuf,
    pub(super) bytes_max: u64,
    pub(super) hasher: Option<ValueHasher>,
}

impl StoreCopy {
    /// Starts the copy.
    pub(super) fn start(self) -> io::Result<CopyTask> {
        let is_over = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&is_over);
        let thread = crate::background::start("checkpoint", 0, move || {
            // The copy gets its final name only when it is complete.
            let part = self.path.with_extension("checkpoint.part");
            let copied = self.write(&part, &is_over);
            let copied = copied.and_then(|bytes| fs::rename(&part, &self.path).map(|()| bytes));
            match copied {
                Ok(bytes) => debug!(bytes, path = %self.path.display(), "store copied"),
                Err(error) => {
                    let removed = fs::remove_file(&part);
                    if !is_over.load(Ordering::Relaxed) {
                        warn!(
                            %error, is_removed = removed.is_ok(), path = %self.path.display(),
                            "cannot copy the store: this part of the recording can be replayed \
                             only from an earlier one"
                        );
                    }
                }
            }
        })?;
        Ok(CopyTask { is_over: ended, thread: Some(thread) })
    }

    fn write(&self, path: &Path, is_over: &AtomicBool) -> io::Result<u64> {
        let mut file = RecordFile::create(path)?;
        for chunk in SnapshotChunks::of_rows(Arc::clone(&self.snapshot)) {
            let chunk = chunk.map_err(io::Error::other)?;
            file.add(&match &self.hasher {
                Some(hasher) => hasher.chunk(chunk),
                None => chunk.encode_to_vec(),
            })?;
            if file.bytes > self.bytes_max {
                return Err(io::Error::other(format!(
                    "the store has more than the {} bytes that a copy may have; raise \
                     --record-max-bytes",
                    self.bytes_max
                )));
            }
            if is_over.load(Ordering::Relaxed) {
                return Err(io::Error::other("the segment has ended"));
            }
        }
        Ok(file.bytes)
    }
}
