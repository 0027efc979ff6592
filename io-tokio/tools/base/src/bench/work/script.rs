//! Operations that depend only on the turn.

use std::sync::Arc;

use quorate_io_tokio::client::{CallService, Direct};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use tonic::Status;

use super::check_count;
use crate::bench::Connection;
use crate::bench::drive::{Step, Work};
use crate::bench::keys::spread;

/// A request.
#[derive(Clone, Debug)]
pub enum Op {
    /// Writes a key.
    Put(PutRequest),
    /// Reads keys; the second value is the expected number, if it is known.
    Range(RangeRequest, Option<usize>),
    /// Runs a transaction.
    Txn(TxnRequest),
}

/// Returns the kind of operation and the request of a turn.
pub type Lines = dyn Fn(u64) -> (usize, Op) + Send + Sync;

/// A client that sends the request of each turn.
pub struct Script {
    kv: KvClient<CallService<Direct>>,
    lines: Arc<Lines>,
}

impl Script {
    /// Creates a client on a connection.
    pub fn new(connection: &Connection, lines: &Arc<Lines>) -> Self {
        Self { kv: connection.kv(), lines: lines.clone() }
    }

    async fn ask(&mut self, op: Op) -> Result<(), Status> {
        match op {
            Op::Put(put) => self.kv.put(put).await.map(drop),
            Op::Txn(txn) => self.kv.txn(txn).await.map(drop),
            Op::Range(range, wanted) => {
                let is_counted = range.count_only;
                let answer = self.kv.range(range).await?.into_inner();
                let found = if is_counted { answer.count as usize } else { answer.kvs.len() };
                wanted.map_or(Ok(()), |wanted| check_count(found, wanted))
            }
        }
    }
}

impl Work for Script {
    async fn step(&mut self, turn: u64) -> Step {
        let (track, op) = (self.lines)(turn);
        (track, self.ask(op).await)
    }
}

/// Whether a turn reads, for a given ratio of reads to writes.
pub fn is_read(turn: u64, reads_per_write: f64) -> bool {
    let fraction = spread(!turn) as f64 / u64::MAX as f64;
    fraction < reads_per_write / (1.0 + reads_per_write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_have_their_shares() {
        let reads = |ratio| (0..10_000).filter(|turn| is_read(*turn, ratio)).count();
        assert!((7_800..8_200).contains(&reads(4.0)), "{}", reads(4.0));
        assert_eq!(reads(0.0), 0);
    }

    #[test]
    fn short_answers_are_errors() {
        assert!(check_count(1, 1).is_ok());
        assert!(check_count(0, 1).is_err());
    }
}
