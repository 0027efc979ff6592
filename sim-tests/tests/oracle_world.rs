//! All oracles together on a small run: correct, then with one corrupted event each.

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::{LogIndex, MemberId, RequestId, StreamId, Term};
use quorate_core::storage::{Entry, EntryKind, LogContents, SnapshotMetadata};
use quorate_core::time::Time;
use quorate_core::{Request, Response, Role};
use quorate_io_sim::world::observe::{
    CallId, ClientId, Observation, Observer, Operation, Outcome, Stop, Verdict,
};
use quorate_proto::{etcdserverpb as pb, mvccpb, raftpb};
use quorate_sim_tests::oracle::Oracles;
use quorate_sim_tests::oracle::liveness::Pace;

const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
/// The request ID of the put: the seventh request of the first member.
const REQUEST: RequestId = RequestId(1 << 48 | 7);
const CLIENT: ClientId = ClientId(0);
const STREAM: StreamId = StreamId(5);

fn started(member: MemberId) -> Observation {
    let conf_state = raftpb::ConfState { voters: vec![1, 2, 3], ..Default::default() };
    let metadata = SnapshotMetadata { index: LogIndex(1), term: Term(1), conf_state };
    let log = LogContents { metadata: metadata.clone(), ..Default::default() };
    Observation::Started { member, boot: 0, log, stored: metadata }
}

fn role(member: MemberId) -> Observation {
    let leader = Some(MEMBERS[0]);
    Observation::Role {
        member,
        role: Role { term: Term(2), leader, is_leader: member == MEMBERS[0] },
    }
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

fn put() -> pb::PutRequest {
    pb::PutRequest { key: "a".into(), value: "1".into(), ..Default::default() }
}

fn kv() -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: "a".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        value: "1".into(),
        lease: 0,
    }
}

fn envelope() -> Bytes {
    let header = Some(pb::RequestHeader { id: REQUEST.0, ..Default::default() });
    let request = pb::InternalRaftRequest { header, put: Some(put()), ..Default::default() };
    request.encode_to_vec().into()
}

fn entry() -> Entry {
    Entry { term: Term(2), index: LogIndex(2), kind: EntryKind::Normal, data: envelope() }
}

fn watching() -> Vec<Observation> {
    let create =
        pb::WatchCreateRequest { key: "a".into(), start_revision: 1, ..Default::default() };
    let request = pb::watch_request::RequestUnion::CreateRequest(create);
    let message = pb::WatchRequest { request_union: Some(request) };
    let created = pb::WatchResponse { header: header(1), created: true, ..Default::default() };
    vec![
        Observation::StreamOpened {
            client: CLIENT,
            stream: STREAM,
            member: MEMBERS[1],
            user: None,
        },
        Observation::StreamSent { client: CLIENT, stream: STREAM, message },
        Observation::Frame { client: CLIENT, stream: STREAM, frame: created },
    ]
}

/// All members write the entry, commit it and apply it.
fn replicate() -> Vec<Observation> {
    let mut seen = Vec::new();
    let number = 1;
    let hard_state = None;
    let snapshot = None;
    for member in MEMBERS {
        let entries = vec![entry()];
        let snapshot = snapshot.clone();
        seen.push(Observation::Persisting { member, number, hard_state, entries, snapshot });
        seen.push(Observation::Persisted { member, number });
    }
    for member in MEMBERS {
        seen.push(Observation::Committed { member, entries: vec![entry()] });
        seen.push(Observation::Applied { member, index: LogIndex(2), digest: 9 });
    }
    seen
}

/// A client puts a key and reads it, and a watch reports it.
fn right() -> Vec<Observation> {
    let client = CLIENT;
    let member = MEMBERS[0];
    let mut seen: Vec<Observation> = MEMBERS.iter().map(|it| started(*it)).collect();
    seen.extend(MEMBERS.iter().map(|it| role(*it)));
    seen.extend(watching());
    let operation = Operation::Request(Request::Put(put()));
    seen.push(Observation::Called { client, call: CallId(0), member, operation });
    let id = REQUEST;
    let call = Some(CallId(0));
    let data = envelope();
    seen.push(Observation::Proposed { member, id, term: entry().term, call, data });
    seen.extend(replicate());
    let reply = Response::Put(pb::PutResponse { header: header(2), prev_kv: None });
    seen.push(Observation::Returned { client, call: CallId(0), outcome: Outcome::Response(reply) });
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let operation = Operation::Range(range);
    seen.push(Observation::Called { client, call: CallId(1), member, operation });
    let reply = pb::RangeResponse { header: header(2), kvs: vec![kv()], more: false, count: 1 };
    seen.push(Observation::Returned { client, call: CallId(1), outcome: Outcome::Range(reply) });
    let ask = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 7 });
    let operation = Operation::Request(ask);
    seen.push(Observation::Called { client, call: CallId(2), member, operation });
    let gone = pb::LeaseKeepAliveResponse { header: header(2), id: 7, ttl: 0 };
    let outcome = Outcome::Response(Response::LeaseKeepAlive(gone));
    seen.push(Observation::Returned { client, call: CallId(2), outcome });
    let event = mvccpb::Event { kv: Some(kv()), ..Default::default() };
    let frame = pb::WatchResponse { header: header(2), events: vec![event], ..Default::default() };
    seen.push(Observation::Frame { client, stream: STREAM, frame });
    seen.push(Observation::Finished { quorum: MEMBERS.to_vec() });
    seen
}

/// The first violation: verdict, oracle and description.
fn said(seen: &[Observation]) -> (Option<Verdict>, &'static str, String) {
    let mut oracles = Oracles::all(Pace::default());
    for (at, seen) in seen.iter().enumerate() {
        if let Err(violation) = oracles.observe(Time(at as u64 * 1_000), seen) {
            return (Some(violation.verdict), violation.oracle, violation.what);
        }
    }
    (None, "", String::new())
}

#[test]
fn a_right_run_is_accepted() {
    assert_eq!(said(&right()), (None, "", String::new()));
}

/// Changes the event if it is of the right type. Returns whether it did.
type Spoil = fn(&mut Observation) -> bool;

/// Oracle, corruption, and expected description.
const SPOILT: [(&str, Spoil, &str); 7] = [
    (
        "linear",
        |seen| match seen {
            Observation::Returned { outcome: Outcome::Range(reply), .. } => {
                reply.count = 2;
                true
            }
            _ => false,
        },
        "operation 1 (Range by client 0 on member 1): count is 2, should be 1",
    ),
    (
        "watch",
        |seen| match seen {
            Observation::Frame { frame, .. } if !frame.created => {
                frame.events.clear();
                true
            }
            _ => false,
        },
        "stream 5: watch 0: progress to 2, but revision 2 was never sent",
    ),
    (
        "agreement",
        |seen| match seen {
            Observation::Applied { member, digest, .. } if *member == MEMBERS[2] => {
                *digest = 8;
                true
            }
            _ => false,
        },
        "at entry 2 member 3 has digest 0000000000000008, member 1 had 0000000000000009",
    ),
    (
        "raft",
        |seen| match seen {
            Observation::Role { member, role } if *member == MEMBERS[1] => {
                role.is_leader = true;
                true
            }
            _ => false,
        },
        "term 2 has two leaders: 1 and 2",
    ),
    (
        "lease",
        |seen| match seen {
            Observation::Returned {
                call,
                outcome: Outcome::Response(Response::LeaseKeepAlive(_)),
                ..
            } => {
                let answer = pb::LeaseTimeToLiveResponse { id: 7, ttl: 5, ..Default::default() };
                let outcome = Outcome::Response(Response::LeaseTimeToLive(answer));
                *seen = Observation::Returned { client: CLIENT, call: *call, outcome };
                true
            }
            _ => false,
        },
        "lease 7 is gone, yet has 5 s or keys",
    ),
    (
        "panic",
        |seen| {
            let is_applied = matches!(seen, Observation::Applied { .. });
            if is_applied {
                *seen =
                    Observation::Stopped { member: MEMBERS[0], why: Stop::Panic("why".to_owned()) };
            }
            is_applied
        },
        "member 1 panicked: why",
    ),
    (
        "liveness",
        |seen| match seen {
            Observation::Applied { member, index, .. } if *member == MEMBERS[2] => {
                *index = LogIndex(1);
                true
            }
            _ => false,
        },
        "members differ at the end: 2 at 2 with 0000000000000009, 3 at 1 with 0000000000000009",
    ),
];

#[test]
fn each_corrupted_run_is_refused_by_its_oracle() {
    for (oracle, spoil, what) in SPOILT {
        let mut seen = right();
        assert!(seen.iter_mut().any(spoil), "no event to corrupt for {oracle}");
        let (_, by, said) = said(&seen);
        assert_eq!((by, said.as_str()), (oracle, what));
    }
}
