//! A member that cannot serve sends its clients away, and drops the writes of callers that have
//! gone. `benches/applications` measures how soon applications recover.

use std::fs;
use std::time::Duration;

use quorate_core::redirects::{GatewayQuestion, OtherMembers};
use quorate_proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate_proto::health::HealthCheckRequest;
use quorate_proto::health::health_check_response::ServingStatus;
use quorate_proto::health::health_client::HealthClient;
use rustix::process::Signal;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use crate::hung_disk::start_with_hang_files;
use crate::support::api::leader_of;
use crate::support::ctl::Ctl;
use crate::support::following::Following;
use crate::support::wire::{Exchange, SILENCE};
use crate::support::{
    Cluster, Member, Options, assert_eventually, let_pass, require_quorate, wait_for,
};

const PENDING: &str = "etcd_server_proposals_pending";
const PUTS_BEGUN: &str = concat!(
    "grpc_server_started_total",
    r#"{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#
);

fn check(member: &Member, request: Request<HealthCheckRequest>) -> ServingStatus {
    let api = member.api();
    api.answer(HealthClient::new(api.channel()).check(request)).unwrap().status()
}

fn health(member: &Member) -> ServingStatus {
    check(member, Request::new(HealthCheckRequest::default()))
}

fn health_within(member: &Member, timeout: &str) -> ServingStatus {
    check(member, with("grpc-timeout", timeout, HealthCheckRequest::default()))
}

fn with<T>(name: &'static str, value: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(name, value.parse().unwrap());
    request
}

fn next_event(watch: &Following) -> Vec<String> {
    let lines = std::iter::from_fn(|| watch.next_line());
    lines.filter(|line| !line.starts_with("progress notify")).take(3).collect()
}

#[test]
fn member_with_a_hung_disk_sends_away_only_clients_that_can_go() {
    require_quorate();
    let (cluster, hang_files) = start_with_hang_files();
    let ctl = Ctl::newest(&cluster);
    let leader = leader_of(&cluster);
    let member = &cluster.members[(leader + 1) % 3];
    let hang_file = &hang_files[(leader + 1) % 3];
    let watches = Vec::from_iter((0..6).map(|_| ctl.follow(&["watch", "key", "--rev=1"])));
    let idle = ctl.at(member.url()).follow(&["watch", "idle", "--rev=1"]);
    let api = member.api();
    api.put_until_acked("idle", b"old");
    assert_eq!(idle.next_lines(3), ["PUT", "idle", "old"]);
    api.put("other", vec![]).unwrap();
    let revision = api.put("other", vec![]).unwrap();
    // Watches that are made later would begin behind the compaction.
    wait_for("all watches", || {
        let count = |member: &Member| {
            let all = member.metric("etcd_debugging_mvcc_watcher_total");
            all - member.metric("etcd_debugging_mvcc_slow_watcher_total")
        };
        cluster.members.iter().map(count).sum::<f64>() == 7.0
    });
    api.compact(revision).unwrap();
    fs::write(hang_file, b"").unwrap();
    cluster.members[leader].api().put_until_acked("key", b"news");
    assert_eventually(&ServingStatus::NotServing, || health(member));
    member.wait_for_log("its disk lacks entries that a majority has");
    assert_eq!(member.metric("quorate_unfit"), 1.0);

    assert_eq!(idle.next_lines(1), [format!("progress notify: {revision}")]);
    for watch in watches {
        assert_eq!(next_event(&watch), ["PUT", "key", "news"]);
        assert_eq!(ctl.run(&["put", "other", "value"]).trim(), "OK");
    }
    let read = |serializable| {
        let range = RangeRequest { key: "key".into(), serializable, ..RangeRequest::default() };
        api.answer(api.kv().range(with("quorate-repeats", "true", range)))
    };
    let refusal = read(false).unwrap_err();
    let expected = (Code::Unavailable, "there is no connection available");
    assert_eq!((refusal.code(), refusal.message()), expected);
    assert_eq!(read(true).unwrap().count, 0);
    api.status().unwrap();
    assert_eq!(health_within(member, "10S"), ServingStatus::NotServing);

    // As in etcd, the writes of these clients wait for the disk.
    let one_endpoint = ctl.at(member.url()).follow(&["put", "one", "1", "--command-timeout=1m"]);
    let mut unknown = Exchange::start(member.client, "POST /v3/kv/put", "", br#"{"key":"dHdv"}"#);
    assert_eq!(unknown.code(SILENCE), None);
    assert_eq!(cluster.members[leader].api().get_at("two", 0).unwrap().count, 0);
    fs::remove_file(hang_file).unwrap();
    assert_eq!(health_within(member, "2M"), ServingStatus::Serving, "a patient check waits");
    assert_eq!((one_endpoint.next_lines(1), unknown.status()), (vec!["OK".to_owned()], 200));
    api.put_until_acked("idle", b"new");
    assert_eq!(next_event(&idle), ["PUT", "idle", "new"]);
}

#[test]
fn write_is_dropped_however_its_caller_goes() {
    require_quorate();
    let cluster = Cluster::start_with(3, &Options::with_flags(&["--send-clients-away=false"]));
    let (member, others) = cluster.members.split_first().unwrap();
    let api = member.api();
    others.iter().for_each(|other| other.signal(Signal::STOP));
    assert_eventually(&0, || api.status().unwrap().leader);

    let mut put = Request::new(PutRequest { key: "late".into(), ..PutRequest::default() });
    put.set_timeout(Duration::from_millis(200));
    api.answer(api.kv().put(put)).unwrap_err();
    let mut json = Exchange::start(member.client, "POST /v3/kv/put", "", br#"{"key":"dHdv"}"#);
    json.finish();
    assert_eq!(json.status(), 503);
    assert_eq!(health(member), ServingStatus::Serving, "the flag is off");

    others.iter().for_each(|other| other.signal(Signal::CONT));
    api.put_until_acked("awaited", b"");
    assert_eventually(&0.0, || member.metric(PENDING));
    assert_eq!(api.range_all(true).unwrap().count, 1);
}

#[test]
fn frozen_member_drops_the_writes_whose_callers_have_gone_meanwhile() {
    require_quorate();
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let api = member.api();
    let lock = format!(r#"{{"name":"bG9jaw==","lease":{}}}"#, api.grant(600).unwrap());
    let revision = api.put("first", vec![]).unwrap();
    member.signal(Signal::STOP);
    Exchange::start(member.client, "POST /v3/kv/put", "", br#"{"key":"dHdv"}"#).leave();
    Exchange::start(member.client, "POST /v3/lock/lock", "", lock.as_bytes()).leave();
    let mut put = Request::new(PutRequest { key: "late".into(), ..PutRequest::default() });
    put.set_timeout(Duration::from_secs(2));
    api.answer(api.kv().put(put)).unwrap_err();
    // The client sends its cancellation only while it makes a call.
    let mut read = Request::new(RangeRequest { key: "late".into(), ..RangeRequest::default() });
    read.set_timeout(Duration::from_millis(200));
    api.answer(api.kv().range(read)).unwrap_err();
    member.signal(Signal::CONT);
    api.range_all(false).unwrap();
    assert_eq!(api.put("next", vec![]).unwrap(), revision + 1);
}

/// Asks a member as a gateway does that has a connection from this port.
fn name_as_gateway(member: &Member, port: u16, others: OtherMembers) {
    let question = MetadataValue::from_bytes(&GatewayQuestion::new(others, [port]).encode());
    let mut request = Request::new(HealthCheckRequest::default());
    request.metadata_mut().insert_bin("quorate-gateway-question-bin", question);
    check(member, request);
}

#[test]
fn write_that_waited_through_a_silence_is_applied_only_if_its_caller_is_still_there() {
    require_quorate();
    let cluster = Cluster::start_steady(2, &[]);
    let leader = &cluster.members[leader_of(&cluster)];
    let follower = &cluster.members[1 - leader_of(&cluster)];
    let api = follower.api();
    let revision = api.put("first", vec![]).unwrap();
    name_as_gateway(follower, 1, OtherMembers::NoBetter);

    // A frozen leader hears nothing from its follower either, whose proposals wait in a socket.
    leader.signal(Signal::STOP);
    let put = |body: &[u8]| Exchange::start(follower.client, "POST /v3/kv/put", "", body);
    let closed = put(br#"{"key":"YQ=="}"#);
    let mut reset_unheard = put(br#"{"key":"Yg=="}"#);
    let mut awaited = put(br#"{"key":"Yw=="}"#);
    let mut never_reset = put(br#"{"key":"ZA=="}"#);
    assert_eventually(&5.0, || follower.metric(PUTS_BEGUN));
    closed.leave();
    name_as_gateway(follower, reset_unheard.local_port(), OtherMembers::NoBetter);
    name_as_gateway(follower, never_reset.local_port(), OtherMembers::Absent);
    let_pass(Duration::from_secs(4));
    leader.signal(Signal::CONT);

    assert_eq!([awaited.status(), never_reset.status(), reset_unheard.status()], [200, 200, 503]);
    assert_eventually(&0.0, || follower.metric(PENDING));
    assert_eq!(api.put("next", vec![]).unwrap(), revision + 3);
}

#[test]
fn frozen_member_keeps_the_write_of_a_gateway_that_has_reset_nothing() {
    require_quorate();
    let cluster = Cluster::start_steady(2, &[]);
    let leader = &cluster.members[leader_of(&cluster)];
    let follower = &cluster.members[1 - leader_of(&cluster)];
    name_as_gateway(follower, 1, OtherMembers::NoBetter);

    // The frozen leader keeps the write waiting until the follower is frozen too.
    leader.signal(Signal::STOP);
    let mut write = Exchange::start(follower.client, "POST /v3/kv/put", "", br#"{"key":"YQ=="}"#);
    assert_eventually(&1.0, || follower.metric(PUTS_BEGUN));
    name_as_gateway(follower, write.local_port(), OtherMembers::NoBetter);
    follower.signal(Signal::STOP);
    let_pass(Duration::from_secs(4));
    follower.signal(Signal::CONT);
    leader.signal(Signal::CONT);

    assert_eq!(write.status(), 200);
}
