//! Locks and elections on the client port, in front of a scripted member.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_core::ids::{LeaseId, StreamId};
use quorate_core::mvcc::Mvcc;
use quorate_core::storage::Rows;
use quorate_core::{Request, Response, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::response_op::Response as OpResponse;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};
use quorate_proto::v3electionpb as epb;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3lockpb as lpb;
use quorate_proto::v3lockpb::lock_client::LockClient;
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Status};

use super::fake::{Call, Fake, Served, assert_no_leader, leaderless, leading, requiring_leader};

type Locking = tokio::task::JoinHandle<Result<lpb::LockResponse, Status>>;

async fn lock(served: &Served, lease: i64) -> Locking {
    let mut client = LockClient::new(served.dial().await);
    let request = lpb::LockRequest { name: "n".into(), lease };
    tokio::spawn(async move { Ok(client.lock(request).await?.into_inner()) })
}

/// A view with these queued keys, created at revision 2 and later.
fn view_with(keys: &[&'static str]) -> View {
    let mut store = Mvcc::open(Arc::new(Rows::default())).unwrap();
    for key in keys {
        let mut writer = store.writer();
        writer.put(&Bytes::from_static(key.as_bytes()), &Bytes::new(), LeaseId(1));
        drop(writer.finish());
    }
    View::of(store.view(), leading())
}

type Responder<T> = oneshot::Sender<Result<T, Refusal>>;

async fn next_txn(fake: &mut Fake) -> (pb::TxnRequest, Responder<Response>) {
    let call = fake.next_call().await;
    let Call::Request(Request::Txn(txn), answer) = call else { panic!("{call:?}") };
    (txn, answer)
}

async fn next_read(fake: &mut Fake) -> Responder<()> {
    let Call::Read(answer) = fake.next_call().await else { panic!() };
    answer
}

/// The next watch: its stream, its request, and the channel for its frames.
async fn next_watch(
    fake: &mut Fake,
) -> (StreamId, pb::WatchCreateRequest, mpsc::Sender<pb::WatchResponse>) {
    let Call::Open(stream, _, frames) = fake.next_call().await else { panic!() };
    let Call::Watch(on, message) = fake.next_call().await else { panic!() };
    assert_eq!(on, stream);
    let Some(RequestUnion::CreateRequest(create)) = message.request_union else { panic!() };
    (stream, create, frames)
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
}

/// The answer to a client that queued its key at revision `at`, behind a key created at `oldest`.
fn entered(at: i64, oldest: i64) -> Response {
    let put = OpResponse::ResponsePut(pb::PutResponse::default());
    let kvs = vec![KeyValue { create_revision: oldest, ..KeyValue::default() }];
    let range = OpResponse::ResponseRange(pb::RangeResponse { kvs, ..Default::default() });
    let responses = [put, range].map(|it| pb::ResponseOp { response: Some(it) });
    let header = header(at);
    let responses = responses.to_vec();
    Response::Txn(pb::TxnResponse { header, succeeded: true, responses })
}

/// Asserts that a transaction deletes the key created at this revision.
fn assert_takes_back(txn: &pb::TxnRequest, key: &'static str, rev: i64) {
    use pb::compare::TargetUnion::CreateRevision;
    use pb::request_op::Request::RequestDeleteRange;
    let guard = &txn.compare[0];
    assert_eq!((&guard.key[..], &guard.target_union), (key.as_bytes(), &Some(CreateRevision(rev))));
    let Some(RequestDeleteRange(delete)) = &txn.success[0].request else { panic!("{txn:?}") };
    assert_eq!((&delete.key[..], delete.range_end.len()), (key.as_bytes(), 0));
}

fn put_event(value: &'static str, mod_revision: i64) -> Event {
    let key = "n/a".into();
    let value = value.into();
    let kv = KeyValue { key, value, mod_revision, create_revision: 2, ..KeyValue::default() };
    Event { kv: Some(kv), ..Event::default() }
}

fn delete_event() -> Event {
    Event { r#type: EventType::Delete.into(), ..put_event("", 9) }
}

/// A lock call that waits for the key before its own.
async fn waiting(
    fake: &mut Fake,
    served: &Served,
) -> (Locking, StreamId, mpsc::Sender<pb::WatchResponse>) {
    fake.published.store(view_with(&["n/5", "n/7"]).into());
    let call = lock(served, 7).await;
    next_txn(fake).await.1.send(Ok(entered(3, 2))).unwrap();
    next_read(fake).await.send(Ok(())).unwrap();
    let (stream, create, frames) = next_watch(fake).await;
    assert_eq!((&create.key[..], create.start_revision), (b"n/5".as_slice(), 4));
    frames.send(pb::WatchResponse { created: true, ..Default::default() }).await.unwrap();
    (call, stream, frames)
}

#[test]
async fn lock_is_decided_when_its_predecessor_is_gone() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let gone = pb::WatchResponse { events: vec![delete_event()], ..Default::default() };

    let (call, stream, frames) = waiting(&mut fake, &served).await;
    frames.send(gone.clone()).await.unwrap();
    // The key created at revision 2 is gone.
    fake.published.store(view_with(&["other", "n/7"]).into());
    next_read(&mut fake).await.send(Ok(())).unwrap();
    let held = call.await.unwrap().unwrap();
    assert_eq!((&held.key[..], held.header.unwrap().revision), (b"n/7".as_slice(), 3));
    let Call::Close(closed) = fake.next_call().await else { panic!() };
    assert_eq!(closed, stream);

    let (call, _, frames) = waiting(&mut fake, &served).await;
    frames.send(gone).await.unwrap();
    fake.published.store(view_with(&["other"]).into());
    next_read(&mut fake).await.send(Ok(())).unwrap();
    let status = call.await.unwrap().unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unknown, "mutex: session is expired"));
}

#[test]
async fn key_of_cancelled_waiter_is_deleted() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let (call, stream, _frames) = waiting(&mut fake, &served).await;
    call.abort();
    let (txn, answer) = next_txn(&mut fake).await;
    assert_takes_back(&txn, "n/7", 3);
    answer.send(Err(Refusal::NoLeader)).unwrap();
    let Call::Close(closed) = fake.next_call().await else { panic!() };
    assert_eq!(closed, stream);
}

#[test]
async fn key_of_client_that_leaves_during_the_put_is_deleted() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    let call = lock(&served, 7).await;
    let (_, answer) = next_txn(&mut fake).await;
    call.abort();
    fake.wait_for_cancellation("Lock").await;
    // Only now does the server know that there is a key to delete.
    answer.send(Ok(entered(3, 2))).unwrap();
    let (txn, _answer) = next_txn(&mut fake).await;
    assert_takes_back(&txn, "n/7", 3);
}

#[test]
async fn refusals_keep_only_their_text() {
    let mut fake = Fake::new(leading());
    let served = fake.serve();
    for refusal in [Refusal::LeaseNotFound, Refusal::LeaderChanged, Refusal::PermissionDenied] {
        let call = lock(&served, 7).await;
        next_txn(&mut fake).await.1.send(Err(refusal)).unwrap();
        let status = call.await.unwrap().unwrap_err();
        let (_, text) = quorate_io_tokio::status::code_and_text(refusal);
        assert_eq!((status.code(), status.message()), (Code::Unknown, text));
    }
    let mut client = ElectionClient::new(served.dial().await);
    let missing = (Code::Unknown, "\"leader\" field must be provided");
    let status = client.resign(epb::ResignRequest::default()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), missing);
    let status = client.proclaim(epb::ProclaimRequest::default()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), missing);
}

#[test]
async fn preconditions_apply_to_locks_and_elections() {
    let fake = Fake::new(leaderless());
    let served = fake.serve();
    let request = requiring_leader(lpb::LockRequest::default());
    assert_no_leader(LockClient::new(served.dial().await).lock(request).await);

    let request = requiring_leader(epb::LeaderRequest { name: "n".into() });
    fake.publish(leading()).await;
    let mut client = ElectionClient::new(served.dial().await);
    let mut news = client.observe(request).await.unwrap().into_inner();
    fake.publish(leaderless()).await;
    assert_no_leader(news.message().await);
}

#[test]
async fn observer_survives_transient_errors_and_is_counted() {
    let mut fake = Fake::new(leading());
    fake.published.store(view_with(&["n/a"]).into());
    let served = fake.serve();
    let mut client = ElectionClient::new(served.dial().await);
    let request = epb::LeaderRequest { name: "n".into() };
    let mut news = client.observe(request).await.unwrap().into_inner();
    next_read(&mut fake).await.send(Err(Refusal::LeaderChanged)).unwrap();
    next_read(&mut fake).await.send(Ok(())).unwrap();
    let first = news.message().await.unwrap().unwrap();
    assert_eq!((first.header.unwrap().revision, &first.kv.unwrap().key[..]), (2, &b"n/a"[..]));
    let (_, create, frames) = next_watch(&mut fake).await;
    assert_eq!((&create.key[..], create.start_revision), (&b"n/a"[..], 3));
    let events = vec![put_event("x", 3), put_event("y", 5), delete_event(), put_event("z", 10)];
    frames
        .send(pb::WatchResponse { header: header(12), events, ..Default::default() })
        .await
        .unwrap();
    for (value, revision) in [("x", 3), ("y", 5)] {
        let next = news.message().await.unwrap().unwrap();
        let kv = next.kv.unwrap();
        assert_eq!((next.header.unwrap().revision, &kv.value[..]), (12, value.as_bytes()));
        assert_eq!(kv.mod_revision, revision);
    }
    // The leader's key is gone: the observer reads again.
    next_read(&mut fake).await.send(Err(Refusal::PermissionDenied)).unwrap();
    let status = news.message().await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unknown, "etcdserver: permission denied"));
    let text = fake.metrics_text();
    let labels = "grpc_method=\"Observe\",grpc_service=\"v3electionpb.Election\",\
                  grpc_type=\"server_stream\"";
    for line in [
        format!("grpc_server_msg_sent_total{{{labels}}} 3\n"),
        format!("grpc_server_msg_received_total{{{labels}}} 1\n"),
        format!("grpc_server_handled_total{{grpc_code=\"Unknown\",{labels}}} 1\n"),
    ] {
        assert!(text.contains(&line), "{line}");
    }
}
