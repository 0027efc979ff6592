//! Describes a transaction for the limits that an operator sets on clients and key prefixes.
//!
//! Before the call, its `Demand` lists the keys of all branches, since any of them may run. After
//! the call, the response shows which operations have run, so that only those are charged.

use alloc::vec;
use alloc::vec::Vec;

use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::response_op::Response as Answer;

use super::KeyAccesses;
use super::clean_up::Rewrite;
use super::{Demand, KeyAccess, Kind};

/// The place of a comparison, an operation or a nested transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Place {
    /// The transaction that has it: 0 for the outermost, and then in the order of the request.
    txn: u32,
    /// Whether it is in the branch of success; `None` for a comparison.
    is_success: Option<bool>,
    /// Its number in that branch.
    number: u32,
}

/// The outline of the response to one operation. It outlives a response that is sent in pieces.
#[derive(Clone, Debug, Default)]
pub struct Part {
    bytes: u64,
    /// For a nested transaction: its outcome, and its parts.
    succeeded: bool,
    parts: Vec<Self>,
}

impl Part {
    /// Outlines the response to an operation.
    pub fn of(response: &pb::ResponseOp) -> Self {
        let Some(Answer::ResponseTxn(nested)) = &response.response else {
            return Self { bytes: response.encoded_len() as u64, ..Self::default() };
        };
        Self { bytes: 0, succeeded: nested.succeeded, parts: Self::all_of(nested) }
    }

    /// Outlines the responses to all operations of a transaction.
    pub fn all_of(response: &pb::TxnResponse) -> Vec<Self> {
        response.responses.iter().map(Self::of).collect()
    }
}

impl Demand {
    /// Describes a transaction. One that deletes, and otherwise only reads single keys, is a
    /// deletion: Kubernetes and elections delete in that way.
    pub fn of_txn(txn: &pb::TxnRequest) -> Self {
        let mut key_accesses = Vec::new();
        let mut nested = Vec::new();
        collect(txn, None, &mut key_accesses, &mut nested);
        let reads_one =
            |key_access: &KeyAccess| key_access.is_read() && key_access.range_end.is_empty();
        let is_deletion = key_accesses.iter().any(KeyAccess::is_delete)
            && key_accesses.iter().all(|it| it.is_delete() || reads_one(it));
        // No limit delays or refuses an exempt call. Deleting must stay possible, because it is how
        // a client gets back below a limit of stored bytes.
        let kind = if is_deletion { Kind::Exempt } else { Kind::Call };
        Self {
            kind,
            key_accesses: KeyAccesses::Any(key_accesses),
            nested: Some(nested),
            // Set if the transaction only replaces one unchanged key. Kubernetes does that before
            // it deletes an object, so a few such writes may exceed a limit: see `clean_up.rs`.
            rewrite: Rewrite::of(txn),
        }
    }

    /// Whether only the parts of its response show which of its operations have run.
    pub fn has_nested(&self) -> bool {
        self.nested.as_ref().is_some_and(|nested| !nested.is_empty())
    }

    /// Marks the operations that a transaction has skipped, and notes what the others have read.
    pub fn follow(&mut self, succeeded: bool, parts: &[Part]) {
        let outermost = (succeeded, parts);
        let mut answers = vec![];
        let answer_of = |answers: &[_], txn: u32| match txn.checked_sub(1) {
            None => Some(outermost),
            Some(nested) => answers[nested as usize],
        };
        for place in self.nested.iter().flatten() {
            let part = answer_of(&answers, place.txn).and_then(|answer| place.part_in(answer));
            answers.push(part.map(|part| (part.succeeded, &part.parts[..])));
        }
        for key_access in self.key_accesses.iter_mut() {
            let place = key_access.place;
            let answer = answer_of(&answers, key_access.place.txn);
            key_access.is_skipped = !answer.is_some_and(|(succeeded, _)| place.runs(succeeded));
            key_access.read_bytes =
                answer.and_then(|it| place.part_in(it)).map_or(0, |it| it.bytes);
        }
    }
}

impl Place {
    fn runs(self, succeeded: bool) -> bool {
        self.is_success.is_none_or(|is_success| is_success == succeeded)
    }

    fn part_in(self, (succeeded, parts): (bool, &[Part])) -> Option<&Part> {
        parts.get(self.number as usize).filter(|_| self.is_success == Some(succeeded))
    }
}

/// Adds the keys of `request` to `key_accesses`, and the places of its inner transactions to
/// `nested`. Decoding has bounded the depth of the recursion.
///
/// `outer` is the branch of the outermost transaction that contains `request`: `true` for success,
/// `false` for failure, and `None` if `request` is itself the outermost.
fn collect(
    request: &pb::TxnRequest,
    outer: Option<bool>,
    key_accesses: &mut Vec<KeyAccess>,
    nested: &mut Vec<Place>,
) {
    let txn = nested.len() as u32;
    let place = Place { txn, ..Place::default() };
    let compared = request.compare.iter().map(|it| KeyAccess::read(&it.key, &it.range_end));
    key_accesses.extend(compared.map(|key_access| KeyAccess {
        branch: outer,
        place,
        ..key_access
    }));
    for (operations, is_success) in [(&request.success, true), (&request.failure, false)] {
        // At any depth, `branch` names the outermost branch. Only one of those two runs, so the
        // limits expect the bytes of the larger, and not their sum.
        let branch = outer.or(Some(is_success));
        for (number, operation) in (0..).zip(operations) {
            let place = Place { txn, is_success: Some(is_success), number };
            let key_access = match &operation.request {
                Some(Operation::RequestRange(range)) => {
                    KeyAccess::read(&range.key, &range.range_end)
                }
                Some(Operation::RequestPut(put)) => KeyAccess::put(put),
                Some(Operation::RequestDeleteRange(delete)) => KeyAccess::delete(delete),
                Some(Operation::RequestTxn(inner)) => {
                    nested.push(place);
                    collect(inner, branch, key_accesses, nested);
                    continue;
                }
                None => continue,
            };
            key_accesses.push(KeyAccess { branch, place, ..key_access });
        }
    }
}
