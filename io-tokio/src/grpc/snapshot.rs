//! `Maintenance.Snapshot`: sends the store as a bbolt database, followed by its checksum.
//!
//! ```text
//! applied entries --stored?--> snapshot --measured--> blob blob .. blob  sha256
//!                                          remaining: n   ..   0    0
//! ```
//!
//! The snapshot stays pinned while the client reads it, which costs disk space, not memory. One
//! message is prepared ahead of the one being sent, on a low-priority thread.
//!
//! See etcd v3.7.1 `server/etcdserver/api/v3rpc/maintenance.go`

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_core::Stream;
use futures_util::stream;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::schema::stored_metadata;
use quorate_core::storage::StateRead;
use quorate_proto::etcdserverpb as pb;
use tokio::sync::{Semaphore, mpsc};
use tonic::Status;
use tracing::info;

use super::ServiceContext;
use crate::background;
use crate::bolt::{BoltSnapshot, as_saved};
use crate::driver::CoreHandle;
use crate::metrics::Calls;
use crate::status::{read_status, status};

/// How long to wait until the store has all applied entries.
const PIN_MAX: Duration = Duration::from_secs(5);
/// Interval of checks while the store catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Niceness of the thread that creates the messages: low priority, but a backup still completes on
/// a busy machine.
const NICENESS: i32 = 5;
/// Most snapshots sent at once: each has a thread and pins a snapshot, and its client may be slow.
const AT_ONCE_MAX: usize = 64;
static UNDER_WAY: Semaphore = Semaphore::const_new(AT_ONCE_MAX);

/// Pins a snapshot with all entries that are applied now, or more.
pub(super) async fn pin(core: &CoreHandle) -> Result<Arc<dyn StateRead>, Status> {
    let wanted = core.with_facts(|facts| facts.applied);
    let pinned = async {
        loop {
            let snapshot = core.view().await.map_err(status)?.kv().snapshot();
            if stored_metadata(&*snapshot).map_err(failed)?.index >= wanted {
                return Ok(snapshot);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| Err(status(Refusal::Timeout));
    tokio::time::timeout(PIN_MAX, pinned).await.unwrap_or_else(late)
}

/// Streams the blobs, then their checksum. At most [`AT_ONCE_MAX`] run at once; others are refused.
pub(super) fn stream(
    context: ServiceContext,
    snapshot: Arc<dyn StateRead>,
) -> Result<impl Stream<Item = Result<pb::SnapshotResponse, Status>>, Status> {
    let method = Calls::find("/etcdserverpb.Maintenance/Snapshot");
    let since = Instant::now();
    let turn = UNDER_WAY.try_acquire().map_err(|_| status(Refusal::RequestTooManyRequests))?;
    let (messages, made) = mpsc::channel(1);
    let work = move || {
        let _turn = turn;
        if let Err(fault) = make(&snapshot, &messages) {
            // The client may have left.
            let _ = messages.blocking_send(Err(failed(fault)));
        }
    };
    background::start("snapshot", NICENESS, work).map_err(|error| {
        Status::unavailable(format!("cannot start the snapshot's thread: {error}"))
    })?;
    Ok(stream::try_unfold((context, made, false), move |(context, mut made, is_done)| async move {
        if is_done {
            return Ok(None);
        }
        let broken = || Err(Status::internal("creating the snapshot panicked"));
        let SnapshotPart { message, is_last } = made.recv().await.unwrap_or_else(broken)?;
        method.inspect(|method| context.metrics.calls.sent(*method));
        if is_last {
            context.metrics.disk.backup.observe(since.elapsed());
        }
        Ok(Some((message, (context, made, is_last))))
    }))
}

/// A message, and whether it is the last one.
struct SnapshotPart {
    message: pb::SnapshotResponse,
    is_last: bool,
}

/// Creates all messages, or stops when the client leaves.
fn make(
    snapshot: &Arc<dyn StateRead>,
    messages: &mpsc::Sender<Result<SnapshotPart, Status>>,
) -> Result<(), StorageFault> {
    let database = BoltSnapshot::of(Arc::new(as_saved(snapshot)?))?;
    let version = database.version()?;
    let bytes = database.bytes();
    info!("total-bytes" = bytes, "sending database snapshot to client");
    let mut bytes_left = bytes;
    for blob in database.with_checksum() {
        let blob = blob?;
        // The checksum follows the database, and is not part of its size.
        let is_last = bytes_left == 0;
        bytes_left = bytes_left.saturating_sub(blob.len() as u64);
        let version = version.clone();
        let remaining_bytes = bytes_left;
        let message = pb::SnapshotResponse { header: None, remaining_bytes, blob, version };
        if messages.blocking_send(Ok(SnapshotPart { message, is_last })).is_err() {
            return Ok(());
        }
    }
    info!("total-bytes" = bytes, "sent database snapshot to client");
    Ok(())
}

fn failed(fault: StorageFault) -> Status {
    read_status(fault.into())
}
