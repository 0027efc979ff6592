//! Schedules reads that may take long, so that they do not block the threads that serve calls.
//!
//! A read begins when its connection gets a *turn* in a fair queue. It then runs in *slices*, short
//! units of work between which other reads run. It reads from a *view*, an immutable snapshot of
//! the keys. A *piece* is an encoded part of a large response.
//!
//! ```text
//! read ── one key, or a current range in key order ──> piece by piece on this thread
//!   ├──── few keys by the index, and few bytes ──────> at once on this thread
//!   └──── all others ── its connection's turn? ── slice ── slice ── slice ──> response
//!                                                   on low-priority threads
//! ```
//!
//! The cost of a read is known before it begins: at the current revision, the index counts the keys
//! of a range in a few steps. At an older revision it must visit each key.
//!
//! Invariants
//! - At most half of the processors run such reads. Many reads may have begun, and their slices
//!   alternate.
//! - The memory that a read holds is reserved, as for responses. If there is none, the read is
//!   dropped and repeated when its turn has come.

use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use prost::Message as _;
use quorate_core::View;
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::limits::CHUNK_STEP_KEYS_MAX;
use quorate_core::mvcc::{Chunks, Encoded, Hold};
use quorate_core::txn::{ReadStep, ReadTxn, read_range_holding};
use quorate_core::usage::Part;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::CompareTarget;
use quorate_proto::etcdserverpb::request_op::Request;
use tokio::sync::Semaphore;
use tonic::{Response, Status};

use super::fair_queue::{Bounds, FairQueue, Turn};
use super::reply_memory::{Pieces, Reservation};
use super::{ServiceContext, reads};
use crate::queue_limits::HEAVY_READS_WAITING_MAX;
use crate::status::{read_status, status};
use crate::transport::ConnectionNumber;

/// How many reads may be in progress for each one that runs. Each keeps a view alive.
const BEGUN_MAX: usize = 64;
/// Most keys that are read on a serving thread: all ranges of an ordinary transaction may reach
/// their limit.
const SMALL_KEYS_MAX: i64 = 3 * CHUNK_STEP_KEYS_MAX as i64;
/// Most bytes that are read on a serving thread, before the read counts as large.
const SMALL_BYTES_MAX: usize = 512 << 10;
/// The size of a read's first memory reservation. Each further one doubles the total.
const ROOM_BYTES_MIN: usize = 1 << 20;
/// How long a transaction reads before others have their turn.
const SLICE_MAX: Duration = Duration::from_millis(5);
/// Each hash reads the whole store without a pause.
const HASHES: Bounds = Bounds { at_once: 2, of_one: 1, waiting: HEAVY_READS_WAITING_MAX };
/// The internal refusal of a read that exceeds its memory allowance. No read is refused with this
/// value for another reason.
const TOO_MUCH: Refusal = Refusal::RequestTooManyRequests;

/// Schedules large reads; cloning is cheap.
#[derive(Clone, Debug)]
pub struct HeavyReads {
    begun: FairQueue,
    running: Arc<Semaphore>,
    hashes: FairQueue,
}

impl Default for HeavyReads {
    fn default() -> Self {
        let at_once = available_parallelism().map_or(1, |all| usize::from(all).div_ceil(2));
        let bounds = Bounds {
            at_once: at_once * BEGUN_MAX,
            of_one: at_once,
            waiting: HEAVY_READS_WAITING_MAX,
        };
        Self {
            begun: FairQueue::new(bounds),
            running: Arc::new(Semaphore::new(at_once)),
            hashes: FairQueue::new(HASHES),
        }
    }
}

impl HeavyReads {
    /// Waits until a read of this connection may begin.
    pub(super) async fn turn(&self) -> Result<Turn, Status> {
        self.begun.enter(ConnectionNumber::here(), None).await.map_err(status)
    }

    /// Runs a slice of work on a low-priority thread.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let running = self.running.clone().acquire_owned().await;
        let running = running.map_err(|_| status(Refusal::Stopped))?;
        reads::off_loop(|| {
            // The work continues if the client leaves, so the permit lasts as long.
            let _running = running;
            Ok(work())
        })
        .await
    }
}

/// Whether a range is read at the current revision, where the index counts keys without visiting
/// them.
fn is_current(view: &View, request: &pb::RangeRequest) -> bool {
    request.revision <= 0 || request.revision == view.kv().revision().get()
}

/// The most keys that a range must visit; `i64::MAX` if unknown.
fn keys_looked_at(view: &View, request: &pb::RangeRequest) -> i64 {
    if request.range_end.is_empty() {
        return 1;
    }
    if !is_current(view, request) {
        return i64::MAX;
    }
    if request.count_only {
        return 1;
    }
    let key = request.key.clone();
    let range_end = request.range_end.clone();
    let count = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let count = view.kv().range(&count).map_or(i64::MAX, |counted| counted.count);
    match reads::is_in_order(request) {
        true if request.limit > 0 => count.min(request.limit.saturating_add(1)),
        _ => count,
    }
}

/// Whether a range may be read on a serving thread, in pieces if it is large.
pub(super) fn is_read_in_pieces(view: &View, request: &pb::RangeRequest) -> bool {
    request.range_end.is_empty() || (is_current(view, request) && reads::is_in_order(request))
}

/// Returns a check that refuses a read which needs more than `bytes_max` bytes, counting the `held`
/// bytes that are in use already.
fn up_to(bytes_max: usize, held: usize) -> impl FnMut(usize) -> Result<(), Refusal> {
    move |bytes| match held.saturating_add(bytes) <= bytes_max {
        true => Ok(()),
        false => Err(TOO_MUCH),
    }
}

/// Turns the refusal `TOO_MUCH` into `None`.
fn unless_over_limit<T>(read: Result<T, ReadError>) -> Result<Option<T>, Status> {
    match read {
        Err(ReadError::Refused(TOO_MUCH)) => Ok(None),
        read => read.map(Some).map_err(read_status),
    }
}

/// Reads a sorted or filtered range if it is small.
pub(super) fn read_small_range(
    view: &View,
    request: &pb::RangeRequest,
) -> Result<Option<pb::RangeResponse>, Status> {
    if keys_looked_at(view, request) > SMALL_KEYS_MAX {
        return Ok(None);
    }
    let read = read_range_holding(view.kv(), request, &mut up_to(SMALL_BYTES_MAX, 0));
    let answer = unless_over_limit(read)?;
    Ok(answer.map(|answer| reads::headed(view, answer)))
}

/// Reads a read-only transaction if it is small.
pub(super) fn read_small_txn(
    view: &View,
    request: &pb::TxnRequest,
) -> Result<Option<pb::TxnResponse>, Status> {
    let compared = request.compare.iter().map(|compare| {
        let by_record = [CompareTarget::Value, CompareTarget::Lease].contains(&compare.target());
        if by_record && !compare.range_end.is_empty() {
            return i64::MAX;
        }
        let key = compare.key.clone();
        let range_end = compare.range_end.clone();
        keys_looked_at(view, &pb::RangeRequest { key, range_end, ..Default::default() })
    });
    let read = request.success.iter().chain(&request.failure).map(|op| match &op.request {
        Some(Request::RequestRange(range)) => keys_looked_at(view, range),
        _ => 0,
    });
    if compared.chain(read).fold(0, i64::saturating_add) > SMALL_KEYS_MAX {
        return Ok(None);
    }
    let mut txn = ReadTxn::default();
    let mut responses = Vec::new();
    let mut held = 0;
    loop {
        match unless_over_limit(txn.step(view.kv(), request, &mut up_to(SMALL_BYTES_MAX, held)))? {
            None => return Ok(None),
            Some(ReadStep::Compared) => {}
            Some(ReadStep::Answer(response)) => {
                held += response.encoded_len();
                responses.push(response);
            }
            Some(ReadStep::Done(answer)) => {
                let header = Some(view.header(view.kv().revision()));
                return Ok(Some(pb::TxnResponse { header, responses, ..answer }));
            }
        }
    }
}

impl ServiceContext {
    /// Runs a step of a read that holds `held` bytes already, and reserves more memory until the
    /// step succeeds; `None` if there is no more.
    async fn read_in_background<T: Send + 'static>(
        &self,
        reservation: &mut Reservation,
        held: usize,
        step: impl FnOnce(&mut Hold<'_>) -> Result<T, ReadError> + Clone + Send + 'static,
    ) -> Result<Option<T>, Status> {
        loop {
            let bytes_max = reservation.bytes_max();
            if bytes_max > held {
                let step = step.clone();
                let read = self.heavy.run(move || step(&mut up_to(bytes_max, held))).await?;
                if let Some(read) = unless_over_limit(read)? {
                    return Ok(Some(read));
                }
            }
            let more = bytes_max.max(ROOM_BYTES_MIN);
            if !self.has_memory(reservation.waits_for_memory())? || !reservation.grow(more).await {
                return Ok(None);
            }
        }
    }

    /// Reads the next piece of a range, and returns whether it is the last.
    pub(super) async fn read_heavy_piece(
        &self,
        mut chunks: Chunks<Encoded>,
        view: &View,
    ) -> Result<(Chunks<Encoded>, Encoded, bool), Status> {
        let view = view.clone();
        let read = self.heavy.run(move || {
            let (piece, is_last) = reads::read_piece(&mut chunks, &view)?;
            Ok((chunks, piece, is_last))
        });
        read.await?
    }

    /// Waits for a turn, and hashes the newest view. Returns the hash and the time at which hashing
    /// began.
    pub(super) async fn hash<T: Send + 'static>(
        &self,
        hash: impl FnOnce(&View) -> Result<T, Status> + Send + 'static,
    ) -> Result<(T, Instant), Status> {
        let turn = self.heavy.hashes.enter(ConnectionNumber::here(), None).await.map_err(status)?;
        let view = self.core.view().await.map_err(status)?;
        let since = Instant::now();
        let work = move || {
            // The work continues if the client leaves, so the turn lasts as long.
            let _turn = turn;
            hash(&view)
        };
        Ok((reads::off_loop(work).await?, since))
    }

    /// Counts a read-only transaction with so many ranges.
    pub(super) fn count_read_txn(&self, ranges: usize) {
        self.metrics.ranges.add(ranges as u64);
        self.metrics.read_txns.add(u64::from(ranges > 1));
    }

    /// Reads a sorted or filtered range; `None` if there is no memory for it.
    pub(super) async fn read_heavy_range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
        mut reservation: Reservation,
    ) -> Result<Option<Response<pb::RangeResponse>>, Status> {
        let view = view.clone();
        let request = request.clone();
        let step = move |hold: &mut Hold<'_>| {
            let answer = read_range_holding(view.kv(), &request, &mut |bytes| hold(2 * bytes))?;
            let pb::RangeResponse { kvs, .. } = answer;
            let keys = pb::RangeResponse { kvs, ..Default::default() }.encode_to_vec();
            Ok((keys, reads::headed(&view, pb::RangeResponse { kvs: Vec::new(), ..answer })))
        };
        let Some((keys, end)) = self.read_in_background(&mut reservation, 0, step).await? else {
            return Ok(None);
        };
        let placeholder =
            pb::RangeResponse { header: end.header, count: end.count, ..Default::default() };
        let mut pieces = Pieces::default();
        pieces.push(keys);
        pieces.answer(&end, reservation, placeholder).map(Some)
    }

    /// Reads a read-only transaction; `None` if there is no memory for its response.
    pub(super) async fn read_heavy_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
        mut reservation: Reservation,
    ) -> Result<Option<Response<pb::TxnResponse>>, Status> {
        let request = Arc::new(request.clone());
        let mut txn = ReadTxn::default();
        let mut pieces = Pieces::default();
        let mut parts = Vec::new();
        loop {
            let view = view.clone();
            let request = Arc::clone(&request);
            let step = move |hold: &mut Hold<'_>| read_slice(&view, &request, txn, hold);
            let Some(slice) =
                self.read_in_background(&mut reservation, pieces.bytes(), step).await?
            else {
                return Ok(None);
            };
            txn = slice.txn;
            pieces.push(slice.answers);
            parts.extend(slice.parts);
            if let Some(end) = slice.end {
                self.count_read_txn(parts.len());
                let placeholder = pb::TxnResponse { responses: Vec::new(), ..end };
                let mut response = pieces.answer(&end, reservation, placeholder)?;
                response.extensions_mut().insert(parts);
                return Ok(Some(response));
            }
        }
    }
}

/// A part of a read-only transaction.
struct Slice {
    txn: ReadTxn,
    /// Encoded responses of its operations, and their outlines.
    answers: Vec<u8>,
    parts: Vec<Part>,
    /// The rest of the response, if this is the last part.
    end: Option<pb::TxnResponse>,
}

/// Reads until the time slice has passed, or until it holds as much as it may.
fn read_slice(
    view: &View,
    request: &pb::TxnRequest,
    mut txn: ReadTxn,
    hold: &mut Hold<'_>,
) -> Result<Slice, ReadError> {
    let since = Instant::now();
    let mut answers = Vec::new();
    let mut parts = Vec::new();
    loop {
        let held = answers.len();
        let end = match txn.step(view.kv(), request, &mut |bytes| hold(held + 2 * bytes)) {
            Err(ReadError::Refused(TOO_MUCH)) if held > 0 => None,
            Err(error) => return Err(error),
            Ok(ReadStep::Done(answer)) => {
                Some(pb::TxnResponse { header: Some(view.header(view.kv().revision())), ..answer })
            }
            Ok(step) => {
                if let ReadStep::Answer(answer) = step {
                    parts.push(Part::of(&answer));
                    let answer = pb::TxnResponse { responses: vec![answer], ..Default::default() };
                    // The vector grows, so this cannot fail.
                    let _ = answer.encode(&mut answers);
                }
                if since.elapsed() < SLICE_MAX {
                    continue;
                }
                None
            }
        };
        return Ok(Slice { txn, answers, parts, end });
    }
}
