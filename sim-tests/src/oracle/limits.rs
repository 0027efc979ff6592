//! Members follow the settings that limit requests, answers and history.
//!
//! - No entry of a client is larger than `request_bytes_max`, and only a request of about that size
//!   is refused as too large. Membership changes have no such limit, as in etcd.
//! - A write is refused, or loses its answer, only if it may read more than `answer_bytes_max`. It
//!   is not answered if the single keys that it reads are more than that.
//! - Automatic compaction by revisions keeps the configured number of revisions. So a put that is
//!   called after a member has proposed a compaction to R gets a revision above R plus that number.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_core::config::AutoCompaction;
use quorate_core::error::Refusal;
use quorate_core::ids::RequestId;
use quorate_core::member::Config;
use quorate_core::mvcc::index::Version;
use quorate_core::time::Time;
use quorate_core::{Request, Response, txn};
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, Violation,
};
use quorate_proto::etcdserverpb::compare::CompareTarget;
use quorate_proto::etcdserverpb::{self as pb, request_op};
use quorate_proto::mvccpb::KeyValue;

use super::wrong;
use crate::model::covers;

const NAME: &str = "limits";
/// The most that an entry has besides its request: an ID, a short user name, an auth revision.
const HEADER_BYTES_MAX: usize = 48;
/// A comparison that needs the record of a key counts as this many reads.
const RECORD_READS: usize = 16;
/// The memory that a range needs for each key in the list that it builds before it reads the
/// records.
const LISTED_BYTES: usize = size_of::<(&[u8], Version)>();

/// The oracle `limits`.
#[derive(Debug, Default)]
pub(super) struct Limits {
    config: Config,
    /// Open requests, each with the revision that must have existed at its call.
    calls: BTreeMap<CallId, (Request, i64)>,
    /// All keys that clients have tried to put, and the size of the largest such put.
    keys: BTreeSet<Bytes>,
    put_bytes_max: usize,
    /// Whether there are users. A refusal for too many reads reveals the number of keys, so not
    /// every user gets it.
    has_users: bool,
    /// Calls that change the membership. They may be proposed after their client has given up.
    member_changes: BTreeSet<CallId>,
    /// Proposals of clients.
    requested: BTreeSet<RequestId>,
    /// The revision that must exist, if automatic compactions have kept enough.
    implied_revision: i64,
}

impl Observer for Limits {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::Called { call, operation: Operation::Request(request), .. } => {
                self.has_users |= matches!(request, Request::Auth(_));
                match request {
                    Request::Put(put) => self.note_put(put),
                    Request::Txn(txn) => self.note_puts(txn),
                    Request::MemberAdd(_)
                    | Request::MemberRemove(_)
                    | Request::MemberUpdate(_)
                    | Request::MemberPromote(_) => _ = self.member_changes.insert(*call),
                    _ => {}
                }
                self.calls.insert(*call, (request.clone(), self.implied_revision));
                Ok(())
            }
            Observation::Proposed { id, call, data, .. } => self.check_entry(*id, *call, data),
            Observation::Returned { call, outcome, .. } => match self.calls.remove(call) {
                Some((request, revision)) => self
                    .check_outcome(&request, revision, outcome)
                    .map_err(|what| format!("call {} {what}", call.0)),
                None => Ok(()),
            },
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }
}

impl Limits {
    pub(super) fn new(config: &Config) -> Self {
        Self { config: config.clone(), ..Self::default() }
    }

    fn note_put(&mut self, put: &pb::PutRequest) {
        self.keys.insert(put.key.clone());
        self.put_bytes_max = self.put_bytes_max.max(put.encoded_len());
    }

    fn note_puts(&mut self, txn: &pb::TxnRequest) {
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(request_op::Request::RequestPut(put)) => self.note_put(put),
                Some(request_op::Request::RequestTxn(txn)) => self.note_puts(txn),
                _ => {}
            }
        }
    }

    fn check_entry(
        &mut self,
        id: RequestId,
        call: Option<CallId>,
        data: &Bytes,
    ) -> Result<(), String> {
        let bytes = data.len() as u64;
        let most = self.config.request_bytes_max;
        if let Some(call) = call.filter(|it| bytes > most && !self.member_changes.contains(it)) {
            return Err(format!("call {} is proposed with {bytes} bytes, {most} at most", call.0));
        }
        let AutoCompaction::Revisions(kept) = self.config.auto_compaction else { return Ok(()) };
        if call.is_some() {
            self.requested.insert(id);
        } else if !self.requested.contains(&id)
            && let Ok(entry) = pb::InternalRaftRequest::decode(data.clone())
            && let Some(compaction) = entry.compaction
        {
            let revision = compaction.revision.saturating_add(kept);
            self.implied_revision = self.implied_revision.max(revision);
        }
        Ok(())
    }

    fn check_outcome(
        &self,
        request: &Request,
        implied_revision: i64,
        outcome: &Outcome,
    ) -> Result<(), String> {
        let Config { request_bytes_max, answer_bytes_max, .. } = self.config;
        let reads_max = || count_reads(request, &|key, end| self.count_keys(key, end));
        let fits = |reads: usize, bytes: usize| {
            reads * (size_of::<KeyValue>() + bytes) <= answer_bytes_max
        };
        match outcome {
            Outcome::Refused(Refusal::RequestTooLarge)
                if (encoded_len(request) + HEADER_BYTES_MAX) as u64 <= request_bytes_max =>
            {
                Err(format!("is refused as too large, but has {} bytes", encoded_len(request)))
            }
            Outcome::Refused(Refusal::TooManyReads) if fits(reads_max(), 0) => {
                Err(format!("is refused for its reads, but has at most {}", reads_max()))
            }
            Outcome::Refused(Refusal::NoRoomForAnswer)
                if fits(reads_max(), LISTED_BYTES + self.put_bytes_max) =>
            {
                Err(format!("loses its answer, which has at most {} keys", reads_max()))
            }
            Outcome::Response(Response::Txn(_))
                if !self.has_users && !fits(count_reads(request, &|_, _| 0), 0) =>
            {
                Err(format!("is answered, but reads more than {answer_bytes_max} bytes"))
            }
            Outcome::Response(Response::Put(pb::PutResponse { header: Some(header), .. }))
                if header.revision <= implied_revision =>
            {
                Err(format!(
                    "creates revision {}, but a member has compacted as if {implied_revision} \
                     existed",
                    header.revision
                ))
            }
            _ => Ok(()),
        }
    }

    /// The most keys that a range can have.
    fn count_keys(&self, key: &Bytes, end: &Bytes) -> usize {
        self.keys.iter().filter(|it| covers(key, end, it)).count()
    }
}

/// The size of a request that can be large; 0 for others.
fn encoded_len(request: &Request) -> usize {
    match request {
        Request::Put(it) => it.encoded_len(),
        Request::DeleteRange(it) => it.encoded_len(),
        Request::Txn(it) => it.encoded_len(),
        Request::Auth(it) => it.encoded_len(),
        _ => 0,
    }
}

/// The number of keys in a range that has an end.
type CountKeys<'a> = &'a dyn Fn(&Bytes, &Bytes) -> usize;

/// The keys that a write compares or answers with.
fn count_reads(request: &Request, count: CountKeys<'_>) -> usize {
    let count = |key: &Bytes, end: &Bytes| if end.is_empty() { 1 } else { count(key, end) };
    match request {
        Request::Put(put) => usize::from(put.prev_kv),
        Request::DeleteRange(it) if it.prev_kv => count(&it.key, &it.range_end),
        Request::Txn(it) if !txn::is_read_only(it) => count_txn_reads(it, &count),
        _ => 0,
    }
}

/// Of two branches, the one that reads more counts.
fn count_txn_reads(txn: &pb::TxnRequest, count: CountKeys<'_>) -> usize {
    use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    let of_compare = |it: &pb::Compare| {
        let needs_record = matches!(it.target(), CompareTarget::Value | CompareTarget::Lease);
        count(&it.key, &it.range_end) * if needs_record { RECORD_READS } else { 1 }
    };
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(RequestRange(it)) => count(&it.key, &it.range_end),
        Some(RequestPut(it)) => usize::from(it.prev_kv),
        Some(RequestDeleteRange(it)) if it.prev_kv => count(&it.key, &it.range_end),
        Some(RequestTxn(it)) => count_txn_reads(it, count),
        Some(RequestDeleteRange(_)) | None => 0,
    };
    let [success, failure] = [&txn.success, &txn.failure].map(|it| it.iter().map(of_op).sum());
    txn.compare.iter().map(of_compare).sum::<usize>() + usize::max(success, failure)
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{MemberId, Term};
    use quorate_io_sim::world::observe::ClientId;

    use super::*;
    use crate::oracle::tests::{put, verdict};

    fn check_call(before: Option<Observation>, request: Request, outcome: Outcome) -> String {
        let mut config = Config::default();
        config.request_bytes_max = 100;
        config.answer_bytes_max = 2 * size_of::<KeyValue>();
        config.auto_compaction = AutoCompaction::Revisions(10);
        let client = ClientId(0);
        let member = MemberId(1);
        let call = CallId(7);
        let operation = Operation::Request(request);
        let called = Observation::Called { client, call, member, operation };
        let returned = Observation::Returned { client, call, outcome };
        verdict(Limits::new(&config), before.into_iter().chain([called, returned]))
    }

    fn proposed(call: Option<CallId>, data: Vec<u8>) -> Option<Observation> {
        let member = MemberId(1);
        let id = RequestId(3);
        let term = Term(1);
        Some(Observation::Proposed { member, id, term, call, data: data.into() })
    }

    #[test]
    fn only_large_requests_are_refused_and_none_is_proposed() {
        let sized = |bytes| Request::Put(put("k", &"v".repeat(bytes)));
        let refused =
            |bytes| check_call(None, sized(bytes), Outcome::Refused(Refusal::RequestTooLarge));
        assert_eq!(refused(90), "fine");
        assert_eq!(refused(5), "call 7 is refused as too large, but has 10 bytes");
        let found = check_call(proposed(Some(CallId(6)), vec![0; 101]), sized(1), Outcome::Unknown);
        assert_eq!(found, "call 6 is proposed with 101 bytes, 100 at most");
    }

    #[test]
    fn only_writes_with_too_many_reads_are_refused() {
        let txn = |puts| {
            let put = pb::PutRequest { prev_kv: true, ..put("k", "v") };
            let op = pb::RequestOp { request: Some(request_op::Request::RequestPut(put)) };
            Request::Txn(pb::TxnRequest { success: vec![op; puts], ..<_>::default() })
        };
        let refused = |puts| check_call(None, txn(puts), Outcome::Refused(Refusal::TooManyReads));
        let answered =
            |n| check_call(None, txn(n), Outcome::Response(Response::Txn(<_>::default())));
        assert_eq!([refused(3), answered(2)], ["fine", "fine"]);
        assert_eq!(refused(2), "call 7 is refused for its reads, but has at most 2");
        assert!(answered(3).starts_with("call 7 is answered, but reads more than"));
        let lost = check_call(None, txn(1), Outcome::Refused(Refusal::NoRoomForAnswer));
        assert_eq!(lost, "call 7 loses its answer, which has at most 1 keys");
    }

    #[test]
    fn automatic_compaction_keeps_its_revisions() {
        let compaction = Some(pb::CompactionRequest { revision: 5, physical: false }.into());
        let entry = pb::InternalRaftRequest { compaction, ..<_>::default() }.encode_to_vec();
        let created = |revision| {
            let header = Some(pb::ResponseHeader { revision, ..<_>::default() });
            let answer = Response::Put(pb::PutResponse { header, prev_kv: None });
            let request = Request::Put(put("k", "v"));
            check_call(proposed(None, entry.clone()), request, Outcome::Response(answer))
        };
        assert_eq!(created(16), "fine");
        let found = "call 7 creates revision 15, but a member has compacted as if 15 existed";
        assert_eq!(created(15), found);
    }
}
