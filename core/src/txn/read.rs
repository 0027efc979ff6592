//! Read-only transactions, one comparison or range at a time.

use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;

use super::compare::{branch, holds};
use super::execute::{check_revision, header, read_range_holding};
use crate::error::Refusal;
use crate::history::ReadError;
use crate::mvcc::{Hold, KvView};

/// Progress of a read-only transaction. Other requests run between its steps, which all read the
/// same view: an immutable snapshot of the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadTxn {
    /// The branch taken, once it is known.
    succeeded: Option<bool>,
    /// The position of the next comparison or, once the branch is known, of its next operation.
    next: usize,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadStep {
    /// A comparison was made; the next step continues.
    Compared,
    /// The answer of the next operation.
    Answer(pb::ResponseOp),
    /// All operations are answered; this is the rest of the answer.
    Done(pb::TxnResponse),
}

impl ReadTxn {
    /// Takes the next step of `request`, as long as `hold` allows the memory it needs. A refused
    /// step may be repeated. A transaction that does more than read is refused with `KeyNotFound`,
    /// like one with an empty operation.
    pub fn step(
        &mut self,
        view: &KvView,
        request: &pb::TxnRequest,
        hold: &mut Hold<'_>,
    ) -> Result<ReadStep, ReadError> {
        let Some(succeeded) = self.succeeded else {
            match request.compare.get(self.next) {
                Some(compare) if holds(view, compare)? => self.next += 1,
                failed_compare => {
                    let succeeded = failed_compare.is_none();
                    check_ranges(view, branch(request, succeeded))?;
                    *self = Self { succeeded: Some(succeeded), next: 0 };
                }
            }
            return Ok(ReadStep::Compared);
        };
        let Some(op) = branch(request, succeeded).get(self.next) else {
            let responses = Vec::new();
            let response = pb::TxnResponse { header: header(view), succeeded, responses };
            return Ok(ReadStep::Done(response));
        };
        let response = read_range_holding(view, range_of(op)?, hold)?;
        self.next += 1;
        Ok(ReadStep::Answer(pb::ResponseOp { response: Some(Response::ResponseRange(response)) }))
    }
}

/// Answers a read-only transaction.
pub fn read_txn(view: &KvView, request: &pb::TxnRequest) -> Result<pb::TxnResponse, ReadError> {
    let mut txn = ReadTxn::default();
    let mut responses = Vec::new();
    loop {
        match txn.step(view, request, &mut |_| Ok(()))? {
            ReadStep::Compared => {}
            ReadStep::Answer(response) => responses.push(response),
            ReadStep::Done(response) => return Ok(pb::TxnResponse { responses, ..response }),
        }
    }
}

fn check_ranges(view: &KvView, ops: &[pb::RequestOp]) -> Result<(), Refusal> {
    let mut ranges = ops.iter().map(range_of);
    ranges.clone().try_for_each(|range| range.map(drop))?;
    ranges.try_for_each(|range| check_revision(view, range?))
}

fn range_of(op: &pb::RequestOp) -> Result<&pb::RangeRequest, Refusal> {
    match &op.request {
        Some(Request::RequestRange(range)) => Ok(range),
        _ => Err(Refusal::KeyNotFound),
    }
}
