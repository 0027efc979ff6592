//! A Kubernetes list: reads a range page by page at one revision, and checks the exact count of the
//! remaining keys.

use bytes::Bytes;
use quorate_io_tokio::client::{CallService, Direct};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tonic::Status;

use super::check_count;
use crate::bench::Connection;
use crate::bench::drive::{Step, Work};
use crate::client;

/// A client that lists a range over and over.
pub struct Pages {
    kv: KvClient<CallService<Direct>>,
    range: (Bytes, Bytes),
    keys: usize,
    page: usize,
    /// The unfinished list, and the number of its remaining keys.
    next: Option<(client::Pages, usize)>,
}

impl Pages {
    /// Creates a client for a range of `keys` keys, with `page` keys per page.
    pub fn new(connection: &Connection, range: (Bytes, Bytes), keys: usize, page: usize) -> Self {
        Self { kv: connection.kv(), range, keys, page: page.max(1), next: None }
    }

    async fn turn_over(&mut self) -> Result<(), Status> {
        let first = || (client::Pages::new(self.range.clone(), 0, self.page as i64), self.keys);
        let (mut list, left) = self.next.take().unwrap_or_else(first);
        let request = list.request().expect("a finished list is not kept");
        let answer = self.kv.range(request.clone()).await?.into_inner();
        check_count(answer.count as usize, left)?;
        check_count(list.advance(&answer).len(), left.min(self.page))?;
        self.next = list.request().is_some().then_some((list, left - answer.kvs.len()));
        Ok(())
    }
}

impl Work for Pages {
    async fn step(&mut self, _: u64) -> Step {
        (0, self.turn_over().await)
    }
}
