//! Sends snapshots to a member, and resumes a stream that breaks.
//!
//! ```text
//! Install: header, chunk 1, chunk 2, -- broken --
//! Resume:  header                                  -> 2 chunks received
//! Install: header (2 skipped), chunk 3, ... end
//! ```
//!
//! Reading rows blocks, so it runs outside the peer thread, at most a few chunks ahead. A snapshot
//! is an immutable state of the store, and always gives the same chunks, so none are kept for
//! another attempt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::StorageFault;
use quorate_core::ids::MemberId;
use quorate_core::peer::raftpb;
use quorate_core::storage::StateRead;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::PeerContext;
use crate::transport::Dialer;
use crate::transport::capacity::CHUNKS_AHEAD_MAX;

/// A snapshot is abandoned after this number of attempts in a row without progress.
const IDLE_TRIES_MAX: u32 = 6;
/// Pause before the first of these attempts; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// A snapshot as chunks: the header, rows, the end mark.
pub type Chunks = Box<dyn Iterator<Item = Result<SnapshotChunk, StorageFault>> + Send>;

/// Splits snapshots into chunks and assembles them on disk. Every call may block.
pub trait Snapshots: Send + Sync {
    /// Returns a snapshot as chunks, the header first. The same snapshot gives the same chunks.
    fn chunks(&self, header: SnapshotHeader, snapshot: Arc<dyn StateRead>) -> Chunks;

    /// Receives a snapshot, the header first, and delivers its announcement (Raft's `MsgSnap`) once
    /// the snapshot is complete and stored. If the chunks end without an end mark, the sender has
    /// given up. The error is the reason.
    fn receive(
        &self,
        from: MemberId,
        chunks: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String>;

    /// Receives the database that an etcd member sends in pieces after `announce`, which is
    /// delivered once the snapshot is stored. The error is the reason.
    fn receive_database(
        &self,
        _from: MemberId,
        _announce: raftpb::Message,
        _pieces: &mut dyn Iterator<Item = Result<Bytes, String>>,
    ) -> Result<(), String> {
        Err("etcd's databases are not supported here".to_owned())
    }
}

/// A snapshot to send.
pub(super) struct SnapshotTransfer {
    pub(super) to: MemberId,
    pub(super) announce: raftpb::Message,
    pub(super) snapshot: Arc<dyn StateRead>,
}

/// Why a stream did not deliver the whole snapshot.
enum TransferError {
    /// Another attempt would fail as well.
    Final(String),
    /// The stream broke, or the receiver is not ready; another attempt may succeed.
    Transient(String),
}

/// Sends a snapshot; the error is the reason.
pub(super) async fn send(
    context: &PeerContext,
    urls: &[String],
    transfer: SnapshotTransfer,
    snapshots: Arc<dyn Snapshots>,
) -> Result<(), String> {
    let mut header = SnapshotHeader {
        cluster_id: context.identity.cluster.get(),
        from: context.identity.member.get(),
        to: transfer.to.get(),
        announce: Some(transfer.announce),
        snapshot: rand::random(),
        skipped: 0,
    };
    let channel = dial_any(&context.dialer, urls).await?;
    let mut outcome = install(channel, &header, &transfer.snapshot, &snapshots).await;
    let mut idle_tries = 0;
    let mut pause = PAUSE_MIN;
    loop {
        let reason = match outcome {
            Ok(()) => return Ok(()),
            Err(TransferError::Final(reason)) => return Err(reason),
            Err(TransferError::Transient(reason)) => reason,
        };
        if idle_tries == IDLE_TRIES_MAX {
            return Err(reason);
        }
        tokio::time::sleep(pause).await;
        idle_tries += 1;
        pause *= 2;
        outcome = match prepare_resume(&context.dialer, urls, &mut header).await {
            Ok((channel, has_progress)) => {
                if has_progress {
                    idle_tries = 0;
                    pause = PAUSE_MIN;
                }
                tracing::info!("remote-peer-id" = %transfer.to,
                    "remote-peer-name" = context.names.name(transfer.to), reason, header.skipped,
                    "resuming a database snapshot whose connection broke");
                install(channel, &header, &transfer.snapshot, &snapshots).await
            }
            Err(error) => Err(error),
        };
    }
}

async fn dial_any(dialer: &Dialer, urls: &[String]) -> Result<Channel, String> {
    let mut reason = "no peer URL of this member is known".to_owned();
    for url in urls {
        match super::upgrades::channel(dialer, url).await {
            Ok(channel) => return Ok(channel),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(reason)
}

/// Asks how many chunks have arrived, and notes that in the header. Returns a new connection, and
/// whether the receiver has more chunks than at the last attempt.
async fn prepare_resume(
    dialer: &Dialer,
    urls: &[String],
    header: &mut SnapshotHeader,
) -> Result<(Channel, bool), TransferError> {
    let channel = dial_any(dialer, urls).await.map_err(TransferError::Transient)?;
    let stand = PeerClient::new(channel.clone()).resume(header.clone()).await;
    let chunks = stand.map_err(|status| classify_error(&status))?.into_inner().chunks;
    if chunks < header.skipped {
        return Err(TransferError::Final(
            "the receiver has discarded the part that was sent; a new snapshot follows".to_owned(),
        ));
    }
    let has_progress = chunks > header.skipped;
    header.skipped = chunks;
    Ok((channel, has_progress))
}

/// Errors of the receiver are final; all others come from the connection.
fn classify_error(status: &Status) -> TransferError {
    let reason = status.message().to_owned();
    match status.code() {
        Code::Aborted | Code::FailedPrecondition | Code::InvalidArgument => {
            TransferError::Final(reason)
        }
        _ => TransferError::Transient(reason),
    }
}

/// Sends the chunks that the receiver lacks on one stream.
async fn install(
    channel: Channel,
    header: &SnapshotHeader,
    snapshot: &Arc<dyn StateRead>,
    snapshots: &Arc<dyn Snapshots>,
) -> Result<(), TransferError> {
    let (chunks, sent) = mpsc::channel(CHUNKS_AHEAD_MAX);
    let header = header.clone();
    let snapshot = snapshot.clone();
    let snapshots = snapshots.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let skipped = header.skipped;
        read(snapshots.chunks(header, snapshot), skipped, &chunks)
    });
    let answer = PeerClient::new(channel).install(ReceiverStream::new(sent)).await;
    // A failed read made the receiver's answer an error as well, so it is reported first.
    if let Ok(Err(fault)) = reading.await {
        return Err(TransferError::Final(fault.what));
    }
    answer.map(|_| ()).map_err(|status| classify_error(&status))
}

/// Sends the chunks; ends without an end mark if the receiver is gone or the store fails. A stream
/// that ends cleanly makes the receiver discard the partial snapshot, whereas a broken stream makes
/// it keep that part.
fn read(
    snapshot: Chunks,
    skipped: u64,
    chunks: &mpsc::Sender<SnapshotChunk>,
) -> Result<(), StorageFault> {
    for (number, chunk) in (0..).zip(snapshot) {
        let chunk = chunk?;
        // Chunk 0 is the header, which is always sent.
        let is_received = (1..=skipped).contains(&number);
        if !is_received && chunks.blocking_send(chunk).is_err() {
            break;
        }
    }
    Ok(())
}
