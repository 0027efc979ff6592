//! Finds the keys that a call has read and written, from its request and its response.

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest, TxnResponse,
};
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, ProclaimRequest, ProclaimResponse, ResignRequest,
    ResignResponse,
};
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use crate::client::Rpc;

const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
/// The calls that concern keys, and have one response.
pub(in crate::dev::chaos) const CALLS_WITH_KEYS: [&str; 9] = [
    RangeRequest::PATH,
    PutRequest::PATH,
    DeleteRangeRequest::PATH,
    TxnRequest::PATH,
    LockRequest::PATH,
    UnlockRequest::PATH,
    CampaignRequest::PATH,
    PROCLAIM,
    ResignRequest::PATH,
];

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
                let locked: LockResponse = get(response)?;
                effects.write(locked.header, &locked.key, get::<LockRequest>(request)?.lease);
            }
            UnlockRequest::PATH => effects.write(
                get::<UnlockResponse>(response)?.header,
                &get::<UnlockRequest>(request)?.key,
                0,
            ),
            CampaignRequest::PATH => {
                let elected: CampaignResponse = get(response)?;
                let leader = elected.leader?;
                effects.write(elected.header, &leader.key, leader.lease);
            }
            PROCLAIM => effects.write(
                get::<ProclaimResponse>(response)?.header,
                &get::<ProclaimRequest>(request)?.leader?.key,
                0,
            ),
            ResignRequest::PATH => effects.write(
                get::<ResignResponse>(response)?.header,
                &get::<ResignRequest>(request)?.leader?.key,
                0,
            ),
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
                self.write(done.header, &put.key, put.lease);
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

    fn write(&mut self, header: Option<ResponseHeader>, key: &[u8], lease: i64) {
        self.note(header);
        self.writes.push(key.to_vec());
        self.attached.extend((lease != 0).then(|| (lease, key.to_vec())));
    }

    fn note(&mut self, header: Option<ResponseHeader>) {
        self.revision = self.revision.max(header.map_or(0, |header| header.revision));
    }
}

fn get<M: Message + Default>(message: Bytes) -> Option<M> {
    M::decode(message).ok()
}
