//! Requests and entries in words, and the keys and leases that they concern.

use bytes::Bytes;
use prost::Message;
use quorate_core::Request;
use quorate_core::storage::{Entry, EntryKind};
use quorate_io_sim::world::observe::Operation;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::raftpb::{ConfChange, ConfChangeType};

use super::dumps::reword;
use super::events::{Event, Kind};
use super::subjects::{Keys, Subject};
use crate::history::{Call, Detail};

/// Kind, words, and complete words if they say more.
pub(super) fn in_words(call: &Call) -> (Kind, String, String) {
    let short = Detail::SHORT.call(call);
    let full = Detail::FULL.call(call);
    let kind = match call {
        Call::MemberAdd(_)
        | Call::MemberRemove(_)
        | Call::MemberUpdate(_)
        | Call::MemberPromote(_) => Kind::Membership,
        call if call.is_read() => Kind::Read,
        Call::LeaseTimeToLive(_) | Call::LeaseLeases(_) => Kind::Read,
        _ => Kind::Write,
    };
    (kind, short.clone(), if short == full { String::new() } else { full })
}

pub(super) fn auth_words(request: &Request) -> String {
    match request {
        Request::Auth(request) => request_words(request),
        request => reword(&format!("{request:?}")),
    }
}

/// The content of an entry.
pub(super) fn entry_words(data: &Bytes) -> String {
    if data.is_empty() {
        return "empty, as a new leader's first".to_owned();
    }
    let Ok(request) = pb::InternalRaftRequest::decode(data.clone()) else {
        return "not readable".to_owned();
    };
    match Call::from_entry(request.clone()) {
        Some(call) => Detail::SHORT.call(&call),
        None => request_words(&request),
    }
}

/// The request or the membership change of an entry.
pub(super) fn content_words(entry: &Entry) -> String {
    let change = match entry.kind {
        EntryKind::Normal => return entry_words(&entry.data),
        EntryKind::ConfChange => ConfChange::decode(entry.data.clone()).ok(),
        EntryKind::ConfChangeV2 => None,
    };
    let Some(change) = change else { return "a membership change".to_owned() };
    let context: serde_json::Value = serde_json::from_slice(&change.context).unwrap_or_default();
    let verb = match change.r#type() {
        ConfChangeType::ConfChangeAddNode if context["isPromote"] == true => "promote",
        ConfChangeType::ConfChangeAddNode => "add",
        ConfChangeType::ConfChangeAddLearnerNode => "add the learner",
        ConfChangeType::ConfChangeRemoveNode => "remove",
        ConfChangeType::ConfChangeUpdateNode => "update",
    };
    format!("{verb} member {:x}", change.node_id)
}

/// The one request that the message contains.
fn request_words(request: &pb::InternalRaftRequest) -> String {
    let request = pb::InternalRaftRequest { header: None, id: 0, ..request.clone() };
    let words = reword(&format!("{request:?}"));
    let words = words.strip_prefix("internal raft request with ").unwrap_or(&words);
    words.replace("authenticate internal ", "").replace(" request", "")
}

/// Adds leases and keys that a call concerns.
pub(super) fn describe_subjects(operation: &Operation, event: &mut Event) {
    let request = match operation {
        Operation::Range(range) => {
            event.keys.push(Keys(range.key.clone(), range.range_end.clone()));
            return;
        }
        Operation::Request(request) => request,
    };
    let lease = match request {
        Request::Put(put) => {
            event.keys.push(Keys(put.key.clone(), Bytes::new()));
            put.lease
        }
        Request::DeleteRange(delete) => {
            event.keys.push(Keys(delete.key.clone(), delete.range_end.clone()));
            0
        }
        Request::Txn(txn) => {
            collect_keys(txn, &mut event.keys);
            event.txn = Some(Box::new((txn.clone(), pb::TxnResponse::default())));
            0
        }
        Request::Compact(ask) => {
            event.keys.push(Keys(Bytes::new(), Bytes::from_static(b"\0")));
            let revision = ask.revision as u64;
            event.subjects.extend([Subject::Revision(revision), Subject::Compaction(revision)]);
            0
        }
        Request::LeaseGrant(ask) => ask.id,
        Request::LeaseRevoke(ask) => ask.id,
        Request::LeaseKeepAlive(ask) => ask.id,
        Request::LeaseTimeToLive(ask) => ask.id,
        _ => 0,
    };
    if lease != 0 {
        event.subjects.insert(Subject::Lease(lease as u64));
    }
}

fn collect_keys(txn: &pb::TxnRequest, keys: &mut Vec<Keys>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestRange(it)) => keys.push(Keys(it.key.clone(), it.range_end.clone())),
            Some(Op::RequestPut(it)) => keys.push(Keys(it.key.clone(), Bytes::new())),
            Some(Op::RequestDeleteRange(it)) => {
                keys.push(Keys(it.key.clone(), it.range_end.clone()));
            }
            Some(Op::RequestTxn(txn)) => collect_keys(txn, keys),
            None => {}
        }
    }
}
