//! What a call has read and written, according to its request and its response.

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest, TxnResponse,
};
use quorate_proto::v3electionpb::{CampaignRequest, CampaignResponse};
use quorate_proto::v3lockpb::{LockRequest, LockResponse};

use crate::client::Rpc;

/// The keys of a read or a watch, as etcd names them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Range {
    pub(super) key: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl Range {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => self.key == key,
            [0] => *self.key <= *key,
            end => *self.key <= *key && key < end,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The revision of the store after the call.
    pub(super) revision: i64,
    /// Each range, and the revision that was asked for, or 0.
    pub(super) reads: Vec<(Range, i64)>,
    /// The keys that were put, and the first keys of deletions that found something.
    pub(super) writes: Vec<Vec<u8>>,
    /// Each lease that has got a key, and that key.
    pub(super) attached: Vec<(i64, Vec<u8>)>,
}

impl Effects {
    /// Returns `None` for a call that concerns no keys, and for messages that cannot be decoded.
    pub(super) fn of(path: &str, request: Bytes, response: Bytes) -> Option<Self> {
        let mut effects = Self::default();
        match path {
            RangeRequest::PATH => {
                effects.add(
                    Request::RequestRange(get(request)?),
                    Response::ResponseRange(get(response)?),
                );
            }
            PutRequest::PATH => {
                effects
                    .add(Request::RequestPut(get(request)?), Response::ResponsePut(get(response)?));
            }
            DeleteRangeRequest::PATH => effects.add(
                Request::RequestDeleteRange(get(request)?),
                Response::ResponseDeleteRange(get(response)?),
            ),
            TxnRequest::PATH => effects.add_transaction(get(request)?, get(response)?),
            LockRequest::PATH => {
                let key = get::<LockResponse>(response)?.key;
                effects.attach(get::<LockRequest>(request)?.lease, &key);
            }
            CampaignRequest::PATH => {
                let key = get::<CampaignResponse>(response)?.leader?.key;
                effects.attach(get::<CampaignRequest>(request)?.lease, &key);
            }
            _ => return None,
        }
        Some(effects)
    }

    fn add(&mut self, request: Request, response: Response) {
        match (request, response) {
            (Request::RequestRange(read), Response::ResponseRange(found)) => {
                self.note(found.header);
                let range = Range { key: read.key.to_vec(), end: read.range_end.to_vec() };
                self.reads.push((range, read.revision));
            }
            (Request::RequestPut(put), Response::ResponsePut(done)) => {
                self.note(done.header);
                self.writes.push(put.key.to_vec());
                self.attach(put.lease, &put.key);
            }
            (Request::RequestDeleteRange(delete), Response::ResponseDeleteRange(done)) => {
                self.note(done.header);
                self.writes.extend((done.deleted > 0).then(|| delete.key.to_vec()));
            }
            (Request::RequestTxn(txn), Response::ResponseTxn(done)) => {
                self.add_transaction(txn, done);
            }
            _ => {}
        }
    }

    fn add_transaction(&mut self, txn: TxnRequest, done: TxnResponse) {
        self.note(done.header);
        let branch = if done.succeeded { txn.success } else { txn.failure };
        for (request, response) in branch.into_iter().zip(done.responses) {
            if let (Some(request), Some(response)) = (request.request, response.response) {
                self.add(request, response);
            }
        }
    }

    fn attach(&mut self, lease: i64, key: &[u8]) {
        self.attached.extend((lease != 0).then(|| (lease, key.to_vec())));
    }

    fn note(&mut self, header: Option<ResponseHeader>) {
        self.revision = self.revision.max(header.map_or(0, |header| header.revision));
    }
}

fn get<M: Message + Default>(message: Bytes) -> Option<M> {
    M::decode(message).ok()
}
