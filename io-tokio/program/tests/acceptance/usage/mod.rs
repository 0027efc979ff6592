//! Members count their clients, keep the evidence of an incident, and hold the limits.

mod fairness;
mod kubernetes;

use prost::Message as _;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use serde_json::{Value, json};
use tonic::{Code, Streaming};

use crate::support::api::{Api, creating, let_all_catch_up};
use crate::support::machines::Machines;
use crate::support::offline::{ctl, ctl_all};
use crate::support::{Cluster, assert_eventually, require_quorate, wait_for, wait_for_some};

fn start(size: usize, flags: &[&str]) -> (Cluster, String) {
    require_quorate();
    let cluster = Cluster::start_steady(size, flags);
    let url = cluster.members[0].url();
    (cluster, url)
}

pub(crate) fn as_json(url: &str, words: &str) -> Value {
    serde_json::from_str(&ctl(url, &format!("{words} -w json")).expect(words)).expect("JSON")
}

fn line_with(cluster: &Cluster, words: &str) -> Value {
    wait_for_some(words, || {
        let log = cluster.members[0].log();
        serde_json::from_str(log.lines().find(|line| line.contains(words))?).ok()
    })
}

/// Creates watches on one stream. Returns the stream, and the reason of each refusal.
fn watch(api: &Api, keys: &[&'static str]) -> (Streaming<WatchResponse>, Vec<String>) {
    let watches = keys.iter().map(|&key| WatchCreateRequest { key: key.into(), ..<_>::default() });
    let mut client = WatchClient::new(api.channel());
    let mut stream = api.answer(client.watch(creating(watches.collect()))).unwrap();
    let reasons = keys.iter().map(|_| api.wait(stream.message()).unwrap().unwrap().cancel_reason);
    let reasons = reasons.collect();
    (stream, reasons)
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/admission/mod.rs")]
fn stored_bytes_hold_at_each_member_and_after_restarts() {
    let (mut cluster, url) = start(3, &[]);
    let put = |api: &Api, key| api.put(key, vec![0; 1_000]);
    cluster.members.iter().for_each(|member| _ = put(&member.api(), "/a/big").unwrap());
    assert_eventually(&json!(3), || as_json(&url, "usage /a/")["total"]["writes"].clone());
    cluster.members[2].stop();
    let set = "limit set a --for-prefix /a/ --stored-bytes 3500";
    wait_for("a limit while a member is down", || ctl(&url, set).is_ok());
    cluster.members[2].start();
    cluster.members[1].restart();
    let_all_catch_up(&cluster);

    let api = cluster.members[1].api();
    let scanned: usize =
        (2..=4).map(|it| api.get_at("/a/big", it).unwrap().kvs[0].encoded_len()).sum();
    let stored = |url: &str| as_json(url, "limit")["limits"][0]["stored_bytes"].clone();
    for member in &cluster.members {
        assert_eventually(&json!(scanned), || stored(&member.url()));
        let error = put(&member.api(), "/a/more").unwrap_err();
        assert_eq!(error.code(), Code::ResourceExhausted);
        assert!(error.message().starts_with("quorate: limit \"a\" is reached"), "{error}");
        assert_eq!(member.metric("quorate_limit_refusals_total"), 1.0);
    }
    api.compact_physically(put(&api, "/b").unwrap()).unwrap();
    put(&api, "/a/more").unwrap();
    let again = || ctl(&cluster.members[1].url(), "put /a/more --ignore-value").is_ok();
    assert_eq!([again(), again()], [true, false]);
}

#[test]
fn leaks_are_named_and_contained_and_freeing_is_never_refused() {
    let (cluster, url) = start(1, &[]);
    let api = cluster.members[0].api();
    let leaking = cluster.members[0].api();
    let (leaked, _) = watch(&leaking, &["/w/1", "/w/2"]);
    // Each grant comes on a connection of its own.
    let leases = [(); 3].map(|()| cluster.members[0].api().grant(3_600).unwrap());
    let load = as_json(&url, "clients")["clients"][0]["load"].clone();
    assert_eq!([&load["open_watches"], &load["live_leases"]], [2, 3]);

    ctl_all(&url, &["limit set w --for-prefix /w/ --watches 3"]);
    ctl_all(&url, &["limit set l --for-address 127.0.0.0/8 --leases 3"]);
    let refusal = r#"quorate: limit "w" is reached: it allows 3 watches for prefix "/w/""#;
    let (_open, reasons) = watch(&api, &["/w/3", "/w/4", "/x"]);
    assert_eq!(reasons, ["", refusal, ""]);
    drop((leaked, leaking));
    wait_for("room for a watch", || watch(&api, &["/w/4"]).1 == [""]);
    assert_eq!(api.grant(60).unwrap_err().code(), Code::ResourceExhausted);

    let revision = api.put("key", Vec::new()).unwrap();
    ctl_all(&url, &["limit set all --for-address 127.0.0.0/8 --calls-per-second 0"]);
    ctl_all(&url, &[&format!("lease revoke {:x}", leases[1])]);
    for words in ["get key", "get key --stream", "put key 1", "lock name true"] {
        assert!(ctl(&url, words).expect_err(words).contains(r#"limit "all""#), "{words}");
    }
    api.renew(leases[0]).unwrap();
    api.compact(revision).unwrap();
    ctl_all(&url, &["del key", "member list", "limit remove all"]);
    api.grant(60).unwrap();
}

#[test]
fn evidence_outlasts_the_remedy_for_a_full_store() {
    let (cluster, url) = start(1, &["--quota-backend-bytes=300000"]);
    let api = cluster.members[0].api();
    wait_for("a full store", || api.put("/cache/big", vec![0; 50_000]).is_err());
    let line = line_with(&cluster, "the cluster has an alarm");
    assert!(line["prefixes"].as_str().unwrap().starts_with("'/cache/big' keys=1"), "{line}");
    assert!(line["clients"].as_str().unwrap().starts_with("127.0.0.1 "), "{line}");

    let revision = as_json(&url, "del /cache/big")["header"]["revision"].as_i64().unwrap();
    api.compact_physically(revision).unwrap();
    for words in ["usage", "clients"] {
        assert!(ctl(&url, words).unwrap().contains("/cache/big"), "{words}");
    }
}

#[test]
fn log_names_the_sender_of_slow_and_refused_calls_and_of_failed_logins() {
    let (cluster, url) = start(1, &["--bcrypt-cost=4", "--warning-unary-request-duration=1ns"]);
    ctl_all(&url, &["user add root:pw", "user add app:pw", "auth enable"]);
    for words in ["get a --user app:old", "get a --user app:old", "put a 1 --user app:pw"] {
        ctl(&url, words).expect_err(words);
    }
    for words in ["a login failed", "a call was refused", "/etcdserverpb.KV/Put"] {
        let line = line_with(&cluster, words);
        assert_eq!(line["user"], "app", "{line}");
        assert!(line["remote"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    }
    assert_eq!(cluster.members[0].log().matches("a login failed").count(), 1);
    for words in ["usage", "limit", "limit quota 1GB", "log-level debug"] {
        let error = ctl(&url, &format!("{words} --user app:pw")).expect_err(words);
        assert!(error.contains("permission denied"), "{words}: {error}");
    }
    let clients = as_json(&url, "clients --user root:pw")["clients"].clone();
    assert!(clients.as_array().unwrap().iter().all(|it| it["address"] == "127.0.0.1"), "{clients}");
}

#[test]
fn certificates_can_be_limited_before_their_first_call() {
    let mut machines = Machines::new(1, 1, &[]);
    machines.start(&[0]);
    for user in ["app", "root"] {
        machines.ctl(0, &format!("limit set {user} --for-user {user} --calls-per-second 0"));
    }
    let error = machines.secret.ctl(&machines[0], "get a").unwrap_err();
    assert!(error.contains(r#"0 calls a second for user "root""#), "{error}");
}
