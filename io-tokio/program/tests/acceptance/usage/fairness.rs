//! A limit hits only its offender, and a rate slows down before it refuses.

use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::request_op::Request::{
    self as Operation, RequestPut, RequestRange, RequestTxn,
};
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};
use tokio_tungstenite::tungstenite::{Message, client};

use super::*;
use crate::support::find_client;
use crate::support::offline::{outcome, text};
use crate::support::secured::{client_config, server_name};

fn charged(cluster: &Cluster, limit: &str) -> [f64; 2] {
    let name = |unit| format!(r#"quorate_limit_charged_{unit}_total{{limit="{limit}"}}"#);
    ["calls", "bytes"].map(|unit| cluster.members[0].metric(&name(unit)))
}

fn put(key: &'static str, bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![0; bytes].into(), ..<_>::default() }
}

fn txn(success: Vec<Operation>, failure: Vec<Operation>) -> TxnRequest {
    let [success, failure] = [success, failure]
        .map(|branch| branch.into_iter().map(|it| RequestOp { request: Some(it) }).collect());
    TxnRequest { success, failure, ..<_>::default() }
}

#[test]
fn call_without_permission_neither_uses_nor_names_the_limit_of_a_prefix() {
    let (cluster, url) = start(1, &["--bcrypt-cost=4"]);
    let set = "limit set red --for-prefix /red/ --calls-per-second 0 --watches 0 --leases 0";
    ctl_all(&url, &[set, "user add root:pw", "user add blue:pw", "auth enable"]);
    for words in ["put /red/a 1", "get /red/a", "get /red/ --prefix --stream", "watch /red/a"] {
        let error = ctl(&url, &format!("{words} --user blue:pw")).expect_err(words);
        assert!(error.contains("permission denied"), "{words}: {error}");
    }
    let member = &cluster.members[0];
    assert_eq!(member.metric(r#"quorate_limit_refused_calls_total{limit="red"}"#), 0.0);
    assert!(ctl(&url, "get /red/a --user root:pw").unwrap_err().contains(r#"limit "red""#));
    assert_eq!(member.metric(r#"quorate_limit_refused_calls_total{limit="red"}"#), 1.0);
    assert_eq!(member.metric(r#"quorate_limit_allowed{limit="red",bound="leases"}"#), 0.0);
}

#[test]
fn prefix_pays_only_for_its_own_keys_and_only_for_calls_with_an_effect() {
    let (cluster, url) = start(1, &[]);
    let api = cluster.members[0].api();
    for number in 0..5 {
        api.put(&format!("/other/{number}"), vec![0; 500_000]).unwrap();
    }
    ctl_all(&url, &["limit set team --for-prefix /team/ --bytes-per-second 10kB --watches 0"]);

    api.range_all(false).unwrap();
    ctl_all(&url, &["get / --prefix --stream"]);
    let everything =
        WatchCreateRequest { key: "/".into(), range_end: "0".into(), ..<_>::default() };
    let mut watches = WatchClient::new(api.channel());
    let mut stream = api.answer(watches.watch(creating(vec![everything]))).unwrap();
    assert!(!api.wait(stream.message()).unwrap().unwrap().canceled);
    let without_lease = PutRequest { lease: 7, ..put("/team/a", 1_000_000) };
    assert_eq!(api.answer(api.kv().put(without_lease)).unwrap_err().code(), Code::NotFound);
    let not_taken = RequestTxn(txn(vec![], vec![RequestPut(put("/team/a", 1_000_000))]));
    api.answer(api.kv().txn(txn(vec![not_taken], vec![]))).unwrap();
    assert_eq!(charged(&cluster, "team"), [0.0, 0.0]);
    assert_eq!(as_json(&url, "usage /team/")["total"], serde_json::json!({}));

    // These responses are large enough to be sent in pieces.
    let list = |key: &'static str, end: &'static str| {
        RequestRange(RangeRequest { key: key.into(), range_end: end.into(), ..<_>::default() })
    };
    for own in [RequestPut(put("/team/a", 1_000)), list("/team/", "/team0")] {
        let before = charged(&cluster, "team");
        api.answer(api.kv().txn(txn(vec![list("/other/", "/other0"), own], vec![]))).unwrap();
        let [calls, bytes] = charged(&cluster, "team");
        assert_eq!(calls - before[0], 1.0);
        assert!((1_000.0..1_100.0).contains(&(bytes - before[1])), "{bytes} after {before:?}");
    }
}

#[test]
fn calls_and_resumed_watches_above_a_rate_wait_and_succeed() {
    let (cluster, url) = start(1, &[]);
    let member = &cluster.members[0];
    let api = cluster.members[0].api();
    ctl_all(&url, &["limit set app --for-address 127.0.0.0/8 --bytes-per-second 1"]);
    api.put("debt", vec![0; 20]).unwrap();
    let resumed = WatchCreateRequest { key: "k".into(), start_revision: 2, ..<_>::default() };
    let mut watches = WatchClient::new(api.channel());
    let mut stream = api.answer(watches.watch(creating(vec![resumed; 3]))).unwrap();
    for _ in 0..3 {
        assert_eq!(api.wait(stream.message()).unwrap().unwrap().cancel_reason, "");
    }

    // No deadline could see the end of this debt, so the call is refused.
    ctl_all(&url, &["limit set app --for-address 127.0.0.0/8 --bytes-per-second 2"]);
    api.put("debt", vec![0; 1_000]).unwrap();
    assert_eq!(api.put("k", vec![]).unwrap_err().code(), Code::ResourceExhausted);

    ctl_all(&url, &["limit set app --for-address 127.0.0.0/8 --calls-per-second 20"]);
    let puts = join_all((0..50).map(|_| async { api.kv().put(put("k", 1)).await }));
    api.wait(async { puts.await.into_iter().collect::<Result<Vec<_>, _>>() }).unwrap();
    assert_eq!(charged(&cluster, "app")[0], 50.0);
    assert_eq!(member.metric(r#"quorate_limit_refused_calls_total{limit="app"}"#), 0.0);
}

#[test]
fn certificate_names_the_sender_of_json_websockets_and_calls_with_a_token() {
    let mut machines = Machines::new(1, 1, &[]);
    machines.start(&[0]);
    machines.ctl(0, "limit set root --for-user root --calls-per-second 0");
    let secret = &machines.secret;
    let address = machines[0].client;
    let refusal = "0 calls a second for user";

    for header in ["accept: */*", "authorization: stale.1", "grpc-metadata-grpcgateway-accept: a"] {
        let mut curl = Command::new(find_client("curl"));
        curl.args(["-s", "--noproxy", "*", "-H", header, "-d", r#"{"key":"YQ=="}"#]);
        curl.args(["--cacert", text(&secret.authority), "--cert", text(&secret.client.cert)]);
        curl.args(["--key", text(&secret.client.key), &format!("https://{address}/v3/kv/put")]);
        let answer = outcome(&mut curl).unwrap();
        assert!(answer.contains(refusal), "{header}: {answer}");
    }

    let config = Arc::new(client_config(&secret.authority, &secret.client));
    let connection = ClientConnection::new(config, server_name()).unwrap();
    let stream = StreamOwned::new(connection, TcpStream::connect(address).unwrap());
    let (mut socket, _) = client(format!("wss://{address}/v3/watch"), stream).unwrap();
    socket.send(Message::text(r#"{"create_request":{"key":"YQ=="}}"#)).unwrap();
    let answer = socket.read().unwrap().to_string();
    assert!(answer.contains(refusal), "{answer}");
}
