//! Receives snapshots. If a stream breaks, the partial snapshot is kept for a while, so that the
//! next stream can continue it.
//!
//! ```text
//! stream --chunks--> writing (a thread) --> complete, announced
//!    |-- ended without an end mark: the sender gave up
//!    '-- broken: the thread waits; parked for PARKED_MAX, or until another snapshot comes
//! ```

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Status, Streaming};

use super::snapshot::Snapshots;
use crate::mutex::Mutex;
use crate::transport::capacity::CHUNKS_AHEAD_MAX;

/// How long a partial snapshot waits for its next stream.
const PARKED_MAX: Duration = Duration::from_secs(30);

/// Receives one snapshot at a time.
pub(super) struct SnapshotReceiver {
    snapshots: Arc<dyn Snapshots>,
    place: Mutex<ReceiverState>,
}

/// The snapshot being received, if any.
#[derive(Default)]
enum ReceiverState {
    #[default]
    Free,
    /// A stream is sending it.
    Taken(SnapshotId),
    /// Its stream broke.
    Parked(PartialSnapshot),
}

/// Identifies a snapshot: the sender, and the number that it chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SnapshotId {
    from: MemberId,
    snapshot: u64,
}

/// A partly received snapshot.
struct PartialSnapshot {
    name: SnapshotId,
    /// Chunks received after the header.
    count: u64,
    chunks: mpsc::Sender<SnapshotChunk>,
    writing: JoinHandle<Result<(), String>>,
}

impl SnapshotReceiver {
    pub(super) fn new(snapshots: Arc<dyn Snapshots>) -> Arc<Self> {
        Arc::new(Self { snapshots, place: Mutex::default() })
    }

    /// How many chunks of a snapshot were received before its stream broke.
    pub(super) fn stand(&self, from: MemberId, header: &SnapshotHeader) -> Result<u64, Status> {
        let name = SnapshotId { from, snapshot: header.snapshot };
        match &*self.place() {
            ReceiverState::Parked(partial) if partial.name == name => Ok(partial.count),
            place if place.is_taken_by(name) => {
                Err(Status::unavailable("the previous stream of this snapshot is still open"))
            }
            _ => Ok(0),
        }
    }

    /// Receives a snapshot, or the rest of one; its header was read already.
    pub(super) async fn receive(
        self: &Arc<Self>,
        from: MemberId,
        header: SnapshotHeader,
        mut stream: Streaming<SnapshotChunk>,
    ) -> Result<(), Status> {
        let mut incoming = SnapshotStream { receiver: self.clone(), partial: None };
        let partial = self.begin(from, header).await?;
        let partial = incoming.partial.insert(partial);
        while let Some(chunk) = stream.message().await? {
            if partial.chunks.send(chunk).await.is_err() {
                break;
            }
            partial.count += 1;
        }
        incoming.finish().await
    }

    async fn begin(
        &self,
        from: MemberId,
        header: SnapshotHeader,
    ) -> Result<PartialSnapshot, Status> {
        let name = SnapshotId { from, snapshot: header.snapshot };
        // A parked snapshot is either continued now, or given up.
        let parked = match std::mem::replace(&mut *self.place(), ReceiverState::Taken(name)) {
            ReceiverState::Parked(partial) => Some(partial),
            ReceiverState::Free | ReceiverState::Taken(_) => None,
        };
        match parked {
            Some(partial) if partial.name == name && partial.count == header.skipped => {
                return Ok(partial);
            }
            Some(partial) => partial.discard().await,
            None => {}
        }
        if header.skipped > 0 {
            *self.place() = ReceiverState::Free;
            return Err(Status::unavailable("the received part of the snapshot was discarded"));
        }
        Ok(self.open(name, header))
    }

    fn open(&self, name: SnapshotId, header: SnapshotHeader) -> PartialSnapshot {
        let (chunks, mut received) = mpsc::channel(CHUNKS_AHEAD_MAX);
        let snapshots = self.snapshots.clone();
        let writing = tokio::task::spawn_blocking(move || {
            let first = SnapshotChunk { chunk: Some(Chunk::Header(header)) };
            let rest = std::iter::from_fn(|| received.blocking_recv());
            snapshots.receive(name.from, &mut std::iter::once(first).chain(rest))
        });
        PartialSnapshot { name, count: 0, chunks, writing }
    }

    /// Keeps a snapshot whose stream broke, for a while.
    fn park(self: Arc<Self>, partial: PartialSnapshot) {
        let name = partial.name;
        let count = partial.count;
        let mut place = self.place();
        // If the state names another snapshot, that one has replaced this one meanwhile.
        if !place.is_taken_by(name) {
            return;
        }
        *place = ReceiverState::Parked(partial);
        drop(place);
        let is_still_parked = move |place: &ReceiverState| match place {
            ReceiverState::Parked(it) => it.name == name && it.count == count,
            _ => false,
        };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            tokio::time::sleep(PARKED_MAX).await;
            let mut place = self.place();
            if is_still_parked(&place) {
                *place = ReceiverState::Free;
            }
        });
    }

    fn place(&self) -> MutexGuard<'_, ReceiverState> {
        self.place.lock()
    }
}

impl ReceiverState {
    fn is_taken_by(&self, name: SnapshotId) -> bool {
        matches!(self, Self::Taken(taken) if *taken == name)
    }
}

impl PartialSnapshot {
    /// Discards the partial snapshot, and waits for its writing thread to end.
    async fn discard(self) {
        drop(self.chunks);
        // The result does not matter: the snapshot was cut off.
        let _ = self.writing.await;
    }
}

/// Ties a snapshot to the stream that sends it. If the call is dropped, as when its connection
/// breaks, the snapshot is parked.
struct SnapshotStream {
    receiver: Arc<SnapshotReceiver>,
    partial: Option<PartialSnapshot>,
}

impl SnapshotStream {
    /// Ends the snapshot after its last chunk.
    async fn finish(mut self) -> Result<(), Status> {
        let Some(PartialSnapshot { name, chunks, writing, .. }) = self.partial.take() else {
            return Ok(());
        };
        drop(chunks);
        let written = writing.await;
        let mut place = self.receiver.place();
        if place.is_taken_by(name) {
            *place = ReceiverState::Free;
        }
        match written {
            Ok(written) => written.map_err(Status::aborted),
            Err(_) => Err(Status::internal("writing the snapshot failed; see the receiver's log")),
        }
    }
}

impl Drop for SnapshotStream {
    fn drop(&mut self) {
        if let Some(partial) = self.partial.take() {
            self.receiver.clone().park(partial);
        }
    }
}
