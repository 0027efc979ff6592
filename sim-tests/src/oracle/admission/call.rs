//! The properties of a call that matter to client limits. They are derived from the request here,
//! independently of the code in `core`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{Operation, Outcome};
use quorate_io_sim::world::shell_observation::{Admission, Asked};
use quorate_proto::etcdserverpb::request_op::Request::{
    RequestDeleteRange, RequestPut, RequestRange, RequestTxn,
};
use quorate_proto::etcdserverpb::response_op::Response::ResponseTxn;
use quorate_proto::etcdserverpb::{self as pb, request_op};
use quorate_proto::usage::Limit;

use crate::history;
use crate::model::auth::{Auth, Who};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exempt,
    ReadOrWrite,
    Watch,
    ResumedWatch,
    Grant,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) kind: Kind,
    user: String,
    address: Ipv4Addr,
    is_permitted: bool,
    /// The request in the form of a transaction. It is empty if the call names no keys.
    txn: pb::TxnRequest,
    /// The size of each record whose value a put with `ignore_value` keeps, by key.
    kept_bytes: BTreeMap<Bytes, u64>,
}

/// What a call takes from one limit.
#[derive(Clone, Debug, Default)]
pub(super) struct Use {
    pub(super) calls: u64,
    pub(super) put_bytes: u64,
    pub(super) read_bytes: u64,
    pub(super) leases: Vec<i64>,
}

/// A comparison of a transaction, or one of its operations other than a nested transaction.
struct Step<'a> {
    key: &'a Bytes,
    end: &'a [u8],
    operation: Option<&'a request_op::Request>,
    /// The size of its response.
    read_bytes: usize,
}

impl<'a> Step<'a> {
    /// Whether the step's whole key range lies within the prefix.
    fn is_inside(&self, prefix: &[u8]) -> bool {
        let mut after = prefix.to_vec();
        while after.pop_if(|byte| *byte == u8::MAX).is_some() {}
        let Some(last) = after.last_mut() else { return self.key.starts_with(prefix) };
        *last += 1;
        self.key.starts_with(prefix) && self.end != [0] && *self.end <= *after
    }

    const fn put(&self) -> Option<&'a pb::PutRequest> {
        if let Some(RequestPut(put)) = self.operation { Some(put) } else { None }
    }
}

/// The steps that ran according to the response. Without a response, all steps that could run.
fn steps<'a>(txn: &'a pb::TxnRequest, response: Option<&pb::TxnResponse>) -> Vec<Step<'a>> {
    let compared = |it: &'a pb::Compare| Step {
        key: &it.key,
        end: &it.range_end,
        operation: None,
        read_bytes: 0,
    };
    let mut all: Vec<_> = txn.compare.iter().map(compared).collect();
    for (operations, is_success) in [(&txn.success, true), (&txn.failure, false)] {
        if response.is_none_or(|response| response.succeeded == is_success) {
            all.extend(steps_of_branch(operations, response));
        }
    }
    all
}

fn steps_of_branch<'a>(
    operations: &'a [pb::RequestOp],
    response: Option<&pb::TxnResponse>,
) -> Vec<Step<'a>> {
    let mut all = Vec::new();
    for (number, operation) in operations.iter().enumerate() {
        let answer = response.and_then(|response| response.responses.get(number));
        let (key, end) = match (&operation.request, answer.and_then(|it| it.response.as_ref())) {
            (Some(RequestRange(it)), _) => (&it.key, &it.range_end[..]),
            (Some(RequestDeleteRange(it)), _) => (&it.key, &it.range_end[..]),
            (Some(RequestPut(it)), _) => (&it.key, &[][..]),
            (Some(RequestTxn(nested)), answer) => {
                let answer = if let Some(ResponseTxn(it)) = answer { Some(it) } else { None };
                all.extend(steps(nested, answer));
                continue;
            }
            (None, _) => continue,
        };
        let read_bytes = answer.map_or(0, pb::ResponseOp::encoded_len);
        all.push(Step { key, end, operation: operation.request.as_ref(), read_bytes });
    }
    all
}

/// Whether the steps delete keys, and otherwise only compare or read single keys.
fn is_deletion(steps: &[Step<'_>]) -> bool {
    let deletes = |step: &Step<'_>| matches!(step.operation, Some(RequestDeleteRange(_)));
    steps.iter().any(deletes)
        && steps.iter().all(|step| deletes(step) || (step.put().is_none() && step.end.is_empty()))
}

impl Call {
    /// `auth` has the permissions that the member has applied.
    pub(super) fn of(seen: &Admission<'_>, auth: &Auth) -> Self {
        let only = |request| pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(request) }],
            ..pb::TxnRequest::default()
        };
        let (kind, txn) = match seen.asked {
            Asked::Call(Operation::Range(it)) => {
                (Kind::ReadOrWrite, only(RequestRange(it.clone())))
            }
            Asked::Call(Operation::Request(request)) => match request {
                Request::Put(it) => (Kind::ReadOrWrite, only(RequestPut(it.clone()))),
                Request::Txn(it) => (Kind::ReadOrWrite, it.clone()),
                Request::LeaseGrant(_) => (Kind::Grant, <_>::default()),
                _ => (Kind::Exempt, <_>::default()),
            },
            Asked::Watch(it) => {
                let key = it.key.clone();
                let range_end = it.range_end.clone();
                let kind = if it.start_revision > 0 { Kind::ResumedWatch } else { Kind::Watch };
                (kind, only(RequestRange(pb::RangeRequest { key, range_end, ..<_>::default() })))
            }
            _ => (Kind::Exempt, <_>::default()),
        };
        let is_nobody = auth.is_enabled && seen.user.is_empty();
        let who = Who { user: seen.user.to_owned(), revision: auth.revision };
        Self {
            kind: if is_nobody || is_deletion(&steps(&txn, None)) { Kind::Exempt } else { kind },
            address: seen.address,
            is_permitted: auth.check_read_txn(&who, &txn).is_ok(),
            user: who.user,
            txn,
            kept_bytes: seen.kept_bytes.iter().cloned().collect(),
        }
    }

    pub(super) const fn is_watch(&self) -> bool {
        matches!(self.kind, Kind::Watch | Kind::ResumedWatch)
    }

    /// Whether the call, on success, only puts the one key that it compares. Such a call may be
    /// admitted beyond the limit on stored bytes.
    pub(super) fn is_rewrite(&self) -> bool {
        let ([compare], [step]) =
            (&self.txn.compare[..], &steps_of_branch(&self.txn.success, None)[..])
        else {
            return false;
        };
        step.put().is_some_and(|put| put.key == compare.key)
    }

    pub(super) fn matches(&self, limit: &Limit) -> bool {
        let is_inside = |prefix: &Bytes| {
            self.is_permitted && steps(&self.txn, None).iter().any(|step| step.is_inside(prefix))
        };
        self.kind != Kind::Exempt
            && limit.user.iter().all(|user| *user == self.user)
            && limit.address.iter().all(|network| self.is_in(network) == Some(true))
            && limit.prefix.iter().all(is_inside)
    }

    fn is_in(&self, network: &str) -> Option<bool> {
        let (base, bits) = network.split_once('/')?;
        let difference = base.parse::<Ipv4Addr>().ok()?.to_bits() ^ self.address.to_bits();
        Some(difference.leading_zeros() >= bits.parse().ok()?)
    }

    /// What a member must reserve for the call: the bytes that its larger branch puts, and the
    /// leases of both branches.
    pub(super) fn most_use(&self, limit: &Limit) -> Use {
        let [success, failure] = [&self.txn.success, &self.txn.failure]
            .map(|branch| self.use_of(limit, steps_of_branch(branch, None)));
        let put_bytes = success.put_bytes.max(failure.put_bytes);
        let leases = [success.leases, failure.leases].concat();
        Use { calls: 1, put_bytes, read_bytes: 0, leases }
    }

    /// The least and the most that a call with this outcome has used.
    pub(super) fn real_use(&self, limit: &Limit, outcome: &Outcome) -> [Use; 2] {
        let read_bytes = match outcome {
            Outcome::Range(range) => range.encoded_len(),
            Outcome::Response(Response::Put(put)) => put.encoded_len(),
            Outcome::Response(Response::Txn(txn)) => txn.encoded_len(),
            _ => 0,
        };
        let all = Use { read_bytes: read_bytes as u64, ..self.most_use(limit) };
        let used = match outcome {
            _ if limit.prefix.is_none() => all,
            Outcome::Refused(refusal) => match history::Outcome::from_refusal(*refusal) {
                history::Outcome::Unknown => return [Use::default(), all],
                _ => Use::default(),
            },
            Outcome::Response(Response::Txn(txn)) => {
                self.use_of(limit, steps(&self.txn, Some(txn)))
            }
            _ => all,
        };
        [used.clone(), used]
    }

    /// Adds up the steps inside the limit's prefix.
    fn use_of(&self, limit: &Limit, steps: Vec<Step<'_>>) -> Use {
        let mut sum = Use::default();
        for step in steps.iter().filter(|step| step.is_inside(limit.prefix())) {
            sum.calls = 1;
            sum.read_bytes += step.read_bytes as u64;
            let Some(put) = step.put() else { continue };
            let kept = self.kept_bytes.get(&put.key).filter(|_| put.ignore_value);
            sum.put_bytes += kept.copied().unwrap_or((put.key.len() + put.value.len()) as u64);
            sum.leases.extend((put.lease != 0 && limit.prefix.is_some()).then_some(put.lease));
        }
        sum
    }
}
