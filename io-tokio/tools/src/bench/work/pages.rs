//! A Kubernetes list: reads a range page by page at one revision, and checks the exact count of the
//! remaining keys.

use bytes::Bytes;
use quorate_io_tokio::client::{CallService, Direct};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tonic::Status;

use super::check_count;
use crate::bench::Connection;
use crate::bench::drive::{Step, Work};
use crate::client::key_after;

/// A client that lists a range over and over.
pub struct Pages {
    kv: KvClient<CallService<Direct>>,
    range: (Bytes, Bytes),
    keys: usize,
    page: usize,
    /// The next page: its first key, the revision, and the number of remaining keys.
    next: Option<(Bytes, i64, usize)>,
}

impl Pages {
    /// Creates a client for a range of `keys` keys, with `page` keys per page.
    pub fn new(connection: &Connection, range: (Bytes, Bytes), keys: usize, page: usize) -> Self {
        Self { kv: connection.kv(), range, keys, page: page.max(1), next: None }
    }

    async fn turn_over(&mut self) -> Result<(), Status> {
        let first = || (self.range.0.clone(), 0, self.keys);
        let (key, revision, left) = self.next.take().unwrap_or_else(first);
        let (range_end, limit) = (self.range.1.clone(), self.page as i64);
        let request = RangeRequest { key, range_end, limit, revision, ..RangeRequest::default() };
        let answer = self.kv.range(request).await?.into_inner();
        check_count(answer.count as usize, left)?;
        check_count(answer.kvs.len(), left.min(self.page))?;
        let last = answer.kvs.last().filter(|_| answer.more);
        let revision = match revision {
            0 => answer.header.map_or(0, |header| header.revision),
            revision => revision,
        };
        self.next = last.map(|last| (key_after(&last.key), revision, left - answer.kvs.len()));
        Ok(())
    }
}

impl Work for Pages {
    async fn step(&mut self, _: u64) -> Step {
        (0, self.turn_over().await)
    }
}
