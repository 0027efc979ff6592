//! Small requests that cause much work, or would if they were executed. Their effect is measured by
//! the number of answers that others get in the meantime, not by time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use super::attacks::{MIB, OTHERWISE, call, connect, take_turn};
use super::{Exposed, TIMEOUT};
use crate::support::api::{Api, channel};
use crate::support::wire::Exchange;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Number of concurrent transactions, and of empty operations in each: two encoded bytes per
/// operation.
const TXNS: usize = 40;
const EMPTY_OPS: usize = 900_000;

#[test]
fn million_operations_are_refused_before_decoding() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&[]);
    let ops = [0x12, 0].repeat(EMPTY_OPS);
    let length = u32::try_from(ops.len()).unwrap().to_be_bytes();
    let message = Bytes::from([&[0], &length[..], &ops].concat());
    // Each message exists twice for a moment: as received parts, and complete.
    let bound = OTHERWISE + (2 * TXNS * message.len()) as u64;
    exposed.withstand("a million operations", bound, |target| {
        let refused = runtime().block_on(async {
            let mut calls = JoinSet::new();
            for _ in 0..TXNS {
                let (connected, body) = (connect(target).await, Full::new(message.clone()).boxed());
                calls.spawn(async move {
                    call(connected, "/etcdserverpb.KV/Txn", body, &AtomicU64::new(0)).await
                });
            }
            calls.join_all().await
        });
        assert_eq!(refused, vec![Some("3".to_owned()); TXNS]);
    });
    let ops = vec!["{}"; EMPTY_OPS].join(",");
    let body = format!("{{\"success\":[{ops}]}}");
    exposed.withstand("the same in JSON", OTHERWISE, |target| {
        let mut exchange = Exchange::start(target, "POST /v3/kv/txn", "", body.as_bytes());
        assert_eq!(exchange.code(TIMEOUT), Some(400));
    });
}

/// Number of keys sorted by value, of ranges in a transaction, and of concurrent transactions.
const KEYS: usize = 4_000;
const RANGES: usize = 32;
const READS: usize = 6;
/// Number of clients that make small reads in the meantime, each on its own connection.
const OTHERS: usize = 8;

fn sorted() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        limit: 1,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        ..Default::default()
    }
}

fn fill(target: SocketAddr) {
    let api = Api::new(target);
    for first in (0..KEYS).step_by(100) {
        let pairs = (first..first + 100).map(|number| (format!("k{number:06}"), vec![b'v'; 100]));
        api.put_all(pairs).unwrap();
    }
}

/// Counts small reads until all expensive calls are done.
async fn read_meanwhile(target: SocketAddr, done: &AtomicUsize) -> usize {
    let mut kv = KvClient::new(channel(target));
    let mut count = 0;
    while done.load(Ordering::Relaxed) < READS {
        let key = Bytes::from_static(b"k000001");
        let range = pb::RangeRequest { key, ..Default::default() };
        assert_eq!(kv.range(range).await.unwrap().into_inner().count, 1);
        count += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    count
}

#[test]
fn long_reads_do_not_starve_other_clients() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&[]);
    let target = exposed.target();
    fill(target);
    let done = Arc::new(AtomicUsize::new(0));
    let op = pb::RequestOp { request: Some(Request::RequestRange(sorted())) };
    let txn = pb::TxnRequest { success: vec![op; RANGES], ..Default::default() };
    runtime().block_on(async {
        let greedy = KvClient::new(channel(target));
        let mut reads = JoinSet::new();
        for _ in 0..READS {
            let (mut greedy, txn, done) = (greedy.clone(), txn.clone(), done.clone());
            reads.spawn(async move {
                let answer = greedy.txn(txn).await.unwrap().into_inner();
                done.fetch_add(1, Ordering::Relaxed);
                assert_eq!(answer.responses.len(), RANGES);
            });
        }
        let mut others = JoinSet::new();
        for _ in 0..OTHERS {
            let done = done.clone();
            others.spawn(async move { read_meanwhile(target, &done).await });
        }
        // Another expensive call waits for at most one of them.
        let answer = KvClient::new(channel(target)).range(sorted()).await.unwrap().into_inner();
        assert_eq!((answer.kvs.len(), answer.count), (1, KEYS as i64));
        let before = done.load(Ordering::Relaxed);
        assert!(before <= READS / 2, "{before} of {READS} were answered before");
        reads.join_all().await;
        let counts = others.join_all().await;
        eprintln!("small reads meanwhile: {counts:?}");
        assert!(counts.iter().all(|count| *count >= 4 * READS), "{counts:?}");
    });
}

#[test]
fn hashes_do_not_starve_other_clients() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&[]);
    let target = exposed.target();
    fill(target);
    let (all, done) = (40, Arc::new(AtomicUsize::new(0)));
    runtime().block_on(async {
        let greedy = MaintenanceClient::new(channel(target));
        let mut hashes = JoinSet::new();
        for _ in 0..all {
            let (mut greedy, done) = (greedy.clone(), done.clone());
            hashes.spawn(async move {
                greedy.hash_kv(pb::HashKvRequest::default()).await.unwrap();
                done.fetch_add(1, Ordering::Relaxed);
            });
        }
        while done.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut other = MaintenanceClient::new(channel(target));
        other.hash_kv(pb::HashKvRequest::default()).await.unwrap();
        let before = done.load(Ordering::Relaxed);
        assert!(before <= all / 2, "{before} of {all} were answered before");
        hashes.join_all().await;
    });
}

/// Creates root with this password, and enables authentication.
async fn ask_for_names(target: SocketAddr, password: &str) -> Result<(), Status> {
    let mut auth = AuthClient::new(channel(target));
    let (name, password) = ("root".to_owned(), password.to_owned());
    let root = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    auth.user_add(root).await?;
    auth.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await?;
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await?;
    auth.auth_enable(pb::AuthEnableRequest::default()).await.map(drop)
}

async fn log_in(auth: &mut AuthClient<tonic::transport::Channel>, password: &str) -> Code {
    let (name, password) = ("root".to_owned(), password.to_owned());
    let answer = auth.authenticate(pb::AuthenticateRequest { name, password }).await;
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[test]
fn wrong_passwords_do_not_block_valid_logins() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&[]);
    let target = exposed.target();
    let (all, done) = (100, Arc::new(AtomicUsize::new(0)));
    runtime().block_on(async {
        ask_for_names(target, "right").await.unwrap();
        let wrong = AuthClient::new(channel(target));
        let mut logins = JoinSet::new();
        for _ in 0..all {
            let (mut wrong, done) = (wrong.clone(), done.clone());
            logins.spawn(async move {
                assert_eq!(log_in(&mut wrong, "wrong").await, Code::InvalidArgument);
                done.fetch_add(1, Ordering::Relaxed);
            });
        }
        while done.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(log_in(&mut AuthClient::new(channel(target)), "right").await, Code::Ok);
        let before = done.load(Ordering::Relaxed);
        assert!(before <= all / 2, "{before} of {all} were answered before");
        logins.join_all().await;
    });
}

/// A token names the entry that issued it. The member may not have that entry yet, but it must not
/// be far ahead.
#[test]
fn forged_token_does_not_wait_for_its_entry() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&[]);
    let target = exposed.target();
    runtime().block_on(async {
        ask_for_names(target, "right").await.unwrap();
        let mut kv = KvClient::new(channel(target));
        let since = Instant::now();
        // If the member waited for them, each would take five seconds.
        for _ in 0..10 {
            let mut range =
                tonic::Request::new(pb::RangeRequest { key: "a".into(), ..Default::default() });
            let token = "abcdefghijklmnop.9223372036854775807".parse().unwrap();
            range.metadata_mut().insert("token", token);
            assert_eq!(kv.range(range).await.unwrap_err().code(), Code::Unauthenticated);
        }
        assert!(since.elapsed() < Duration::from_secs(30));
    });
}

/// If this many operations are allowed, they are decoded on separate threads.
#[test]
fn large_transactions_run_if_allowed() {
    let _turn = take_turn();
    let exposed = Exposed::alone(&["max-txn-ops=5000"]);
    let target = exposed.target();
    let get = |number| {
        let key = format!("k{number:06}").into();
        let range = pb::RangeRequest { key, ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestRange(range)) }
    };
    fill(target);
    runtime().block_on(async {
        let txn = pb::TxnRequest { success: (0..KEYS).map(get).collect(), ..Default::default() };
        let answer = KvClient::new(channel(target)).txn(txn).await.unwrap().into_inner();
        let is_found = |op: &pb::ResponseOp| match &op.response {
            Some(pb::response_op::Response::ResponseRange(range)) => range.count == 1,
            _ => false,
        };
        assert!(answer.responses.len() == KEYS && answer.responses.iter().all(is_found));
    });
    let ops = vec![r#"{"request_range":{"key":"azAwMDAwMQ=="}}"#; KEYS].join(",");
    let body = format!("{{\"success\":[{ops}]}}");
    let mut exchange = Exchange::start(target, "POST /v3/kv/txn", "", body.as_bytes());
    assert_eq!(exchange.code(TIMEOUT), Some(200));
    assert!(exposed.rss_bytes() < 1_024 * MIB);
}
