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
    Taken(Name),
    /// Its stream broke.
    Parked(PartialSnapshot),
}

/// Identifies a snapshot: the sender, and the number that it chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Name {
    from: MemberId,
    snapshot: u64,
}

/// A partly received snapshot.
struct PartialSnapshot {
    name: Name,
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
        let name = Name { from, snapshot: header.snapshot };
        match &*self.place() {
            ReceiverState::Parked(arrival) if arrival.name == name => Ok(arrival.count),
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
        let mut incoming = SnapshotStream { receiver: self.clone(), arrival: None };
        let arrival = self.begin(from, header).await?;
        let arrival = incoming.arrival.insert(arrival);
        while let Some(chunk) = stream.message().await? {
            if arrival.chunks.send(chunk).await.is_err() {
                break;
            }
            arrival.count += 1;
        }
        incoming.finish().await
    }

    async fn begin(
        &self,
        from: MemberId,
        header: SnapshotHeader,
    ) -> Result<PartialSnapshot, Status> {
        let name = Name { from, snapshot: header.snapshot };
        // A parked snapshot is either continued now, or given up.
        let parked = match std::mem::replace(&mut *self.place(), ReceiverState::Taken(name)) {
            ReceiverState::Parked(arrival) => Some(arrival),
            ReceiverState::Free | ReceiverState::Taken(_) => None,
        };
        match parked {
            Some(arrival) if arrival.name == name && arrival.count == header.skipped => {
                return Ok(arrival);
            }
            Some(arrival) => arrival.give_up().await,
            None => {}
        }
        if header.skipped > 0 {
            *self.place() = ReceiverState::Free;
            return Err(Status::unavailable("the received part of the snapshot was discarded"));
        }
        Ok(self.open(name, header))
    }

    fn open(&self, name: Name, header: SnapshotHeader) -> PartialSnapshot {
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
    fn park(self: Arc<Self>, arrival: PartialSnapshot) {
        let name = arrival.name;
        let count = arrival.count;
        let mut place = self.place();
        // If not, another snapshot has come meanwhile.
        if !place.is_taken_by(name) {
            return;
        }
        *place = ReceiverState::Parked(arrival);
        drop(place);
        let is_still = move |place: &ReceiverState| match place {
            ReceiverState::Parked(it) => it.name == name && it.count == count,
            _ => false,
        };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            tokio::time::sleep(PARKED_MAX).await;
            let mut place = self.place();
            if is_still(&place) {
                *place = ReceiverState::Free;
            }
        });
    }

    fn place(&self) -> MutexGuard<'_, ReceiverState> {
        self.place.lock()
    }
}

impl ReceiverState {
    fn is_taken_by(&self, name: Name) -> bool {
        matches!(self, Self::Taken(taken) if *taken == name)
    }
}

impl PartialSnapshot {
    /// Gives up the snapshot.
    async fn give_up(self) {
        drop(self.chunks);
        // The result does not matter: the snapshot was cut off.
        let _ = self.writing.await;
    }
}

/// Ties a snapshot to the stream that sends it. If the call is dropped, as when its connection
/// breaks, the snapshot is parked.
struct SnapshotStream {
    receiver: Arc<SnapshotReceiver>,
    arrival: Option<PartialSnapshot>,
}

impl SnapshotStream {
    /// Ends the snapshot after its last chunk.
    async fn finish(mut self) -> Result<(), Status> {
        let Some(PartialSnapshot { name, chunks, writing, .. }) = self.arrival.take() else {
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
        if let Some(arrival) = self.arrival.take() {
            self.receiver.clone().park(arrival);
        }
    }
}
