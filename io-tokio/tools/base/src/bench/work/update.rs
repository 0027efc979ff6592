//! A Kubernetes update: writes a key if it is unchanged, and otherwise reads it.

use bytes::Bytes;
use quorate_io_tokio::client::{CallService, Direct};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use tonic::Status;

use crate::bench::Connection;
use crate::bench::drive::{Step, Work};

/// A client that updates one key, and remembers its last revision.
pub struct Update {
    kv: KvClient<CallService<Direct>>,
    key: Bytes,
    value: Bytes,
    mod_revision: i64,
}

impl Update {
    /// Creates a client for a key.
    pub fn new(connection: &Connection, key: Bytes, value: Bytes) -> Self {
        Self { kv: connection.kv(), key, value, mod_revision: 0 }
    }

    async fn update(&mut self) -> Result<(), Status> {
        let is_unchanged = (CompareResult::Equal, self.mod_revision);
        let request = update_if(is_unchanged, self.key.clone(), self.value.clone());
        let answer = self.kv.txn(request).await?.into_inner();
        self.mod_revision = mod_revision_after(&answer);
        Ok(())
    }
}

impl Work for Update {
    async fn step(&mut self, _: u64) -> Step {
        (0, self.update().await)
    }
}

/// A request that replaces a key if its last revision compares so, and otherwise reads it.
pub fn update_if(compared: (CompareResult, i64), key: Bytes, value: Bytes) -> TxnRequest {
    let (result, mod_revision) = compared;
    let read = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let put = PutRequest { key: key.clone(), value, ..PutRequest::default() };
    let op = |request| vec![RequestOp { request: Some(request) }];
    TxnRequest {
        compare: vec![Compare {
            result: result.into(),
            target: CompareTarget::Mod.into(),
            key,
            target_union: Some(TargetUnion::ModRevision(mod_revision)),
            ..Compare::default()
        }],
        success: op(Request::RequestPut(put)),
        failure: op(Request::RequestRange(read)),
    }
}

/// The revision of the key after an [`update_if`]; 0 if it failed and the key does not exist.
pub(in crate::bench) fn mod_revision_after(answer: &TxnResponse) -> i64 {
    if answer.succeeded {
        return answer.header.as_ref().map_or(0, |header| header.revision);
    }
    match answer.responses.first().and_then(|one| one.response.as_ref()) {
        Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.mod_revision),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp};
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn an_update_learns_the_revision_from_either_branch() {
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let mut answer = TxnResponse { header, succeeded: true, responses: Vec::new() };
        assert_eq!(mod_revision_after(&answer), 9);
        let kvs = vec![KeyValue { mod_revision: 5, ..KeyValue::default() }];
        let range = RangeResponse { kvs, ..RangeResponse::default() };
        answer.succeeded = false;
        answer.responses = vec![ResponseOp { response: Some(Response::ResponseRange(range)) }];
        assert_eq!(mod_revision_after(&answer), 5);
    }
}
