//! Reads that an entry makes only for its answer: previous values, ranges of a transaction.
//!
//! ```text
//!   no client waits here                    nothing is read
//!   a client waits, few keys                read while the entry is applied
//!                   many keys, or large     a view is kept; the shell reads from it afterwards
//! ```
//!
//! A *view* is an immutable snapshot of the store, and the *shell* is the program around the core
//! that does the I/O. In this way, applying an entry takes equally long on all members, whatever
//! its client wants to read, and no answer delays the entries behind it.
//!
//! Invariant: these reads never affect the outcome of a request. Everything that can refuse it is
//! checked before them.

use alloc::boxed::Box;
use alloc::vec::{IntoIter, Vec};
use core::fmt;
use core::iter::Peekable;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::response_op::Response as Part;

use crate::error::Refusal;
use crate::history::ReadError;
use crate::mvcc::{KvView, RangeResult, ReadBudget};
use crate::output::Response;

/// The reads for an entry's answer that are made while it is applied.
#[derive(Debug)]
pub struct AnswerReads {
    /// `None` if no client waits for the answer.
    budget: Option<ReadBudget>,
    /// Number of reads so far, whether made or not.
    count: usize,
    deferred: Vec<DeferredRead>,
    /// Limit on the bytes that the deferred reads return.
    deferred_bytes_max: usize,
}

/// A read that is too large to be made while an entry is applied.
#[derive(Clone)]
struct DeferredRead {
    /// The read's position among the entry's reads.
    place: usize,
    view: KvView,
    request: pb::RangeRequest,
}

impl fmt::Debug for DeferredRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeferredRead")
            .field("place", &self.place)
            .field("revision", &self.view.revision())
            .field("request", &self.request)
            .finish()
    }
}

/// Views of one member are equal at equal revisions.
impl PartialEq for DeferredRead {
    fn eq(&self, other: &Self) -> bool {
        (self.place, self.view.revision(), &self.request)
            == (other.place, other.view.revision(), &other.request)
    }
}

/// An answer that lacks its large reads. [`complete`](Self::complete) makes them, on any thread.
#[derive(Clone, Debug, PartialEq)]
pub struct DeferredAnswer {
    /// The parts of the answer that are known.
    pub(crate) known: Response,
    reads: Vec<DeferredRead>,
    bytes_max: usize,
}

impl AnswerReads {
    /// No client waits for the answer.
    pub const NONE: Self =
        Self { budget: None, count: 0, deferred: Vec::new(), deferred_bytes_max: 0 };

    /// A client waits for the answer: reads beyond the budget are deferred, and may return up to
    /// `deferred_bytes_max` bytes.
    pub const fn within(budget: ReadBudget, deferred_bytes_max: usize) -> Self {
        Self { budget: Some(budget), count: 0, deferred: Vec::new(), deferred_bytes_max }
    }

    /// Counts a part of the answer that needs no read.
    pub(super) fn skip(&mut self) {
        self.count += 1;
    }

    /// Reads a range for the next part of the answer, or defers that.
    pub(super) fn read(
        &mut self,
        view: &KvView,
        request: &pb::RangeRequest,
    ) -> Result<RangeResult, ReadError> {
        let place = self.count;
        self.count += 1;
        let Some(budget) = &mut self.budget else { return Ok(RangeResult::default()) };
        if is_quick(view, request)
            && let Some(result) = view.range_within(request, budget)?
        {
            return Ok(result);
        }
        crate::probe!("response read after its entry was applied");
        let view = view.clone();
        let request = request.clone();
        self.deferred.push(DeferredRead { place, view, request });
        Ok(RangeResult::default())
    }

    /// Returns the answer, once the entry is applied.
    pub fn answer(self, known: Response) -> Response {
        let Self { deferred: reads, deferred_bytes_max: bytes_max, .. } = self;
        match reads.is_empty() {
            true => known,
            false => Response::Deferred(Box::new(DeferredAnswer { known, reads, bytes_max })),
        }
    }
}

/// Whether the range visits only the keys it finds. Counting keys at an old revision may visit all
/// keys.
fn is_quick(view: &KvView, request: &pb::RangeRequest) -> bool {
    let is_newest = request.revision <= 0 || request.revision == view.revision().get();
    is_newest || request.range_end.is_empty()
}

impl DeferredAnswer {
    /// Makes the deferred reads, as long as a client waits and they fit into `bytes_max`. The
    /// request is applied already, so a refusal here concerns the answer alone.
    pub fn complete(
        self,
        bytes_max: usize,
        is_awaited: &dyn Fn() -> bool,
    ) -> Result<Response, ReadError> {
        let Self { mut known, reads, bytes_max: most } = self;
        let budget = ReadBudget { bytes: bytes_max.min(most), ..ReadBudget::UNLIMITED };
        let reads = reads.into_iter().peekable();
        let mut completion = Completion { reads, count: 0, budget, is_awaited };
        match &mut known {
            Response::DeleteRange(answer) => completion.fill_delete_range(answer)?,
            Response::Put(answer) => completion.fill_put(answer)?,
            Response::Txn(answer) => completion.fill_txn(answer)?,
            _ => {}
        }
        Ok(known)
    }
}

struct Completion<'a> {
    reads: Peekable<IntoIter<DeferredRead>>,
    /// Parts of the answer so far, counted as when the entry was applied.
    count: usize,
    budget: ReadBudget,
    is_awaited: &'a dyn Fn() -> bool,
}

impl Completion<'_> {
    /// Makes the deferred read of the answer's next part, if it has one.
    fn next(&mut self) -> Result<Option<RangeResult>, ReadError> {
        let place = self.count;
        self.count += 1;
        let Some(read) = self.reads.next_if(|read| read.place == place) else { return Ok(None) };
        let result = match (self.is_awaited)() {
            true => read.view.range_within(&read.request, &mut self.budget)?,
            false => None,
        };
        result.map(Some).ok_or_else(|| Refusal::NoRoomForAnswer.into())
    }

    fn fill_put(&mut self, answer: &mut pb::PutResponse) -> Result<(), ReadError> {
        if let Some(mut result) = self.next()? {
            answer.prev_kv = result.kvs.pop();
        }
        Ok(())
    }

    fn fill_delete_range(&mut self, answer: &mut pb::DeleteRangeResponse) -> Result<(), ReadError> {
        if let Some(result) = self.next()? {
            answer.prev_kvs = result.kvs;
        }
        Ok(())
    }

    fn fill_range(&mut self, answer: &mut pb::RangeResponse) -> Result<(), ReadError> {
        if let Some(RangeResult { kvs, more, count }) = self.next()? {
            answer.kvs = kvs;
            answer.more = more;
            answer.count = count;
        }
        Ok(())
    }

    /// The recursion is as deep as the request, which is bounded.
    fn fill_txn(&mut self, answer: &mut pb::TxnResponse) -> Result<(), ReadError> {
        let parts = answer.responses.iter_mut().filter_map(|part| part.response.as_mut());
        for part in parts {
            match part {
                Part::ResponseRange(answer) => self.fill_range(answer)?,
                Part::ResponsePut(answer) => self.fill_put(answer)?,
                Part::ResponseDeleteRange(answer) => self.fill_delete_range(answer)?,
                Part::ResponseTxn(answer) => self.fill_txn(answer)?,
            }
        }
        Ok(())
    }
}
