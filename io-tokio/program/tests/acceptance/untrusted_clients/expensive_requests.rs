//! Small requests that cause much work, or would if they were executed. Their effect is measured by
//! the number of answers that others get in the meantime, not by time.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::attacks::{call, connect};
use super::{Exposed, OTHERWISE, runtime};
use crate::support::api::{Api, channel};
use crate::support::files::MIB;
use crate::support::wire::Exchange;

/// Number of concurrent transactions, and of empty operations in each: two encoded bytes per
/// operation.
const TXNS: usize = 40;
const EMPTY_OPS: usize = 900_000;

#[test]
fn million_operations_are_refused_before_decoding() {
    let exposed = Exposed::alone();
    let ops = [0x12, 0].repeat(EMPTY_OPS);
    let length = u32::try_from(ops.len()).unwrap().to_be_bytes();
    let message = Bytes::from([&[0], &length[..], &ops].concat());
    // Each message exists twice for a moment: as received parts, and complete.
    let bound = OTHERWISE + (2 * TXNS * message.len()) as u64;
    exposed.withstand("a million operations", bound, |target| {
        let refused = runtime().block_on(async {
            let mut calls = JoinSet::new();
            for _ in 0..TXNS {
                let connected = connect(target).await;
                let body = Full::new(message.clone()).boxed();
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
        assert_eq!(exchange.status(), 400);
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

/// Starts that many expensive calls, which share one connection.
fn spawn_calls<F>(count: usize, call: impl Fn() -> F) -> JoinSet<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    (0..count).map(|_| call()).collect()
}

/// The number of calls that have not been answered yet.
fn unanswered(calls: &mut JoinSet<()>) -> usize {
    std::iter::from_fn(|| calls.try_join_next()).for_each(Result::unwrap);
    calls.len()
}

/// Asserts that a call which follows the first answer to many others overtakes half of them.
async fn assert_overtakes(mut calls: JoinSet<()>, other: impl Future) {
    let count = calls.len();
    calls.join_next().await.unwrap().unwrap();
    other.await;
    let left = unanswered(&mut calls);
    assert!(left >= count / 2, "it overtook {left} of {count}");
}

#[test]
fn long_reads_do_not_starve_other_clients() {
    let exposed = Exposed::alone();
    let target = exposed.leader().client;
    fill(target);
    runtime().block_on(async {
    let op = pb::RequestOp { request: Some(Request::RequestRange(sorted())) };
    let txn = pb::TxnRequest { success: vec![op; RANGES], ..Default::default() };
    let greedy = KvClient::new(channel(target));
    let mut reads = spawn_calls(READS, || {
        let mut greedy = greedy.clone();
        let txn = txn.clone();
        async move { assert_eq!(greedy.txn(txn).await.unwrap().get_ref().responses.len(), RANGES) }
    });
    // Another expensive call waits for at most one of them.
    let answer = KvClient::new(channel(target)).range(sorted()).await.unwrap().into_inner();
    assert_eq!((answer.kvs.len(), answer.count), (1, KEYS as i64));
    assert!(unanswered(&mut reads) >= READS / 2);
    let read_small = async |_| {
        let mut kv = KvClient::new(channel(target));
        for _ in 0..4 * READS {
            let range = pb::RangeRequest { key: "k000001".into(), ..Default::default() };
            assert_eq!(kv.range(range).await.unwrap().into_inner().count, 1);
        }
    };
    join_all((0..OTHERS).map(read_small)).await;
    assert!(unanswered(&mut reads) > 0, "the small reads have waited for the long ones");
    reads.join_next().await.unwrap().unwrap();
});
}

#[test]
fn hashes_do_not_starve_other_clients() {
    let exposed = Exposed::alone();
    let target = exposed.leader().client;
    fill(target);
    runtime().block_on(async {
        let hash = |mut client: MaintenanceClient<Channel>| async move {
            client.hash_kv(pb::HashKvRequest::default()).await.unwrap();
        };
        let [greedy, other] = [(); 2].map(|()| MaintenanceClient::new(channel(target)));
        assert_overtakes(spawn_calls(40, || hash(greedy.clone())), hash(other)).await;
    });
}

/// Creates root with this password, and enables authentication.
async fn enable_auth(target: SocketAddr, password: &str) -> Result<(), Status> {
    let mut auth = AuthClient::new(channel(target));
    let name = "root".to_owned();
    let password = password.to_owned();
    let root = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    auth.user_add(root).await?;
    auth.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await?;
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await?;
    auth.auth_enable(pb::AuthEnableRequest::default()).await.map(drop)
}

async fn log_in(mut auth: AuthClient<Channel>, password: &str, expected: Code) {
    let name = "root".to_owned();
    let password = password.to_owned();
    let answer = auth.authenticate(pb::AuthenticateRequest { name, password }).await;
    assert_eq!(answer.map_or_else(|status| status.code(), |_| Code::Ok), expected);
}

#[test]
#[release_tier(covered_by = "io-tokio/src/grpc/fair_queue.rs")]
fn wrong_passwords_do_not_block_valid_logins() {
    let exposed = Exposed::alone();
    let target = exposed.leader().client;
    runtime().block_on(async {
        enable_auth(target, "right").await.unwrap();
        let [wrong, right] = [(); 2].map(|()| AuthClient::new(channel(target)));
        let logins = spawn_calls(100, || log_in(wrong.clone(), "wrong", Code::InvalidArgument));
        assert_overtakes(logins, log_in(right, "right", Code::Ok)).await;
    });
}

/// If this many operations are allowed, they are decoded on separate threads.
#[test]
fn large_transactions_run_if_allowed() {
    let exposed = Exposed::start_with(1, |member| member.replace_flag("max-txn-ops", "5000"));
    let target = exposed.leader().client;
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
    assert_eq!(exchange.status(), 200);
    assert!(exposed.leader().rss_bytes() < 1_024 * MIB);
}
