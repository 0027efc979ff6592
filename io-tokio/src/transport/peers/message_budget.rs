//! Bounds the memory of messages that are still arriving from peers, on all connections together.
//!
//! | Message | Takes its size from |
//! |---|---|
//! | up to [`FREE_BYTES`], such as a vote | nothing: each connection may have one |
//! | up to [`USUAL_BYTES_MAX`], such as an append or a chunk of a snapshot | one pool |
//! | larger | a second pool, so that it cannot hold up the usual ones |
//!
//! A message that finds no room ends its stream, and the sender connects again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use crate::transport::capacity::PEER_MESSAGE_BYTES_MAX;

const FREE_BYTES: usize = 16 << 10;
const USUAL_BYTES_MAX: usize = 4 << 20;
/// Each pool's size is the memory limit divided by this number.
const LIMIT_PARTS: u64 = 16;
/// A pool holds at least this many of the largest requests, whatever the memory limit is.
const REQUESTS_MIN: u64 = 4;
/// A flag and a length precede each message of gRPC.
const PREFIX_BYTES: usize = 5;
/// A call that is silent for so long in the middle of a message loses its room.
const STALL_MAX: Duration = Duration::from_secs(15);

/// The two pools. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct MessageBudget {
    pool_bytes: usize,
    usual: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

impl MessageBudget {
    pub(super) fn new(memory_limit: Option<u64>, request_bytes_max: u64) -> Self {
        let most = PEER_MESSAGE_BYTES_MAX as u64;
        let part = memory_limit.map_or(most, |limit| limit / LIMIT_PARTS);
        let needed = request_bytes_max.min(most) * REQUESTS_MIN;
        Self::with_pools(part.max(needed).min(most) as usize)
    }

    /// The budget of a member that is still starting, and reads only the first frame of each
    /// stream, in which the sender identifies itself.
    pub(super) fn for_greetings() -> Self {
        Self::with_pools(USUAL_BYTES_MAX)
    }

    fn with_pools(pool_bytes: usize) -> Self {
        let pool = || Arc::new(Semaphore::new(pool_bytes));
        Self { pool_bytes, usual: pool(), large: pool() }
    }

    /// An empty reservation for the only stream of a connection.
    pub(super) fn for_connection(&self) -> Reservation {
        Reservation { budget: self.clone(), free_bytes: FREE_BYTES, held: None }
    }

    /// An empty reservation for a request, of which one connection can have thousands.
    pub(super) fn for_request(&self) -> Reservation {
        Reservation { budget: self.clone(), free_bytes: 0, held: None }
    }

    /// Wraps the body of a gRPC call, so that its messages are charged to this budget.
    pub(super) fn watch_call(&self, body: Incoming) -> BudgetedCall {
        let reservation = self.for_request();
        BudgetedCall { body, reservation, prefix: Vec::new(), missing_bytes: 0, stall: None }
    }
}

/// The room of one stream's current message.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: MessageBudget,
    free_bytes: usize,
    held: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    /// Releases the bytes that are held, and reserves `bytes` for a message. Fails if the pool has
    /// no room.
    pub(super) fn resize(&mut self, bytes: usize) -> Result<(), String> {
        self.held = None;
        if bytes <= self.free_bytes {
            return Ok(());
        }
        let MessageBudget { pool_bytes, usual, large } = &self.budget;
        if bytes > *pool_bytes {
            return Err(format!(
                "a message of {bytes} bytes exceeds the receiver's limit of {pool_bytes}; raise \
                 its --max-request-bytes or --memory-limit-bytes"
            ));
        }
        let pool = Arc::clone(if bytes <= USUAL_BYTES_MAX { usual } else { large });
        let is_full = |_| format!("unfinished messages leave no room for one of {bytes} bytes");
        self.held = Some(pool.try_acquire_many_owned(bytes as u32).map_err(is_full)?);
        Ok(())
    }
}

/// The body of a gRPC call. It reserves room for each message before tonic collects it.
pub(super) struct BudgetedCall {
    body: Incoming,
    reservation: Reservation,
    /// The part of the next prefix that has arrived.
    prefix: Vec<u8>,
    /// Bytes of the current message that have not arrived yet.
    missing_bytes: usize,
    stall: Option<Pin<Box<Sleep>>>,
}

impl BudgetedCall {
    fn handle_data(&mut self, mut data: &[u8]) -> Result<(), String> {
        loop {
            let arrived = self.missing_bytes.min(data.len());
            data.advance(arrived);
            self.missing_bytes -= arrived;
            if self.missing_bytes == 0 {
                self.reservation.resize(0)?;
            }
            let Ok(byte) = data.try_get_u8() else { return Ok(()) };
            self.prefix.push(byte);
            if self.prefix.len() == PREFIX_BYTES {
                self.missing_bytes = (&self.prefix[1..]).get_u32() as usize;
                self.prefix.clear();
                self.reservation.resize(self.missing_bytes)?;
            }
        }
    }
}

impl Body for BudgetedCall {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if polled.is_pending() && self.missing_bytes > 0 {
            ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(STALL_MAX))).as_mut().poll(cx));
            return Poll::Ready(Some(Err(Status::unavailable("the sender fell silent"))));
        }
        self.stall = None;
        let Some(frame) = ready!(polled) else { return Poll::Ready(None) };
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        if let Some(data) = frame.data_ref() {
            self.handle_data(data).map_err(Status::resource_exhausted)?;
        }
        Poll::Ready(Some(Ok(frame)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_follow_the_memory_limit_and_the_largest_request() {
        let mebibytes = |limit, request| MessageBudget::new(limit, request).pool_bytes >> 20;
        assert_eq!(mebibytes(None, 1 << 20), 512);
        assert_eq!(mebibytes(Some(512 << 20), 1 << 20), 32);
        assert_eq!(mebibytes(Some(512 << 20), 50 << 20), 200);
        assert_eq!(mebibytes(Some(512 << 20), u64::MAX), 512);
    }

    #[test]
    fn full_pool_refuses_only_messages_of_its_size() {
        let budget = MessageBudget::with_pools(USUAL_BYTES_MAX + 1);
        let [mut large, mut usual, mut other] = [(); 3].map(|()| budget.for_connection());
        large.resize(USUAL_BYTES_MAX + 1).unwrap();
        usual.resize(USUAL_BYTES_MAX).unwrap();
        other.resize(FREE_BYTES).unwrap();
        let refusal = other.resize(FREE_BYTES + 1).unwrap_err();
        assert_eq!(refusal, "unfinished messages leave no room for one of 16385 bytes");
        drop(usual);
        other.resize(FREE_BYTES + 1).unwrap();
    }
}
