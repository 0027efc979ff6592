//! Pages of all ports, metrics, and gRPC methods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use http::uri::PathAndQuery;
use serde_json::Value;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::lists;
use super::running::Running;
use crate::support::api::{Api, channel};
use crate::support::wire::{Exchange, get};
use crate::support::{Cluster, DEADLINE, Options, free_addr, program, require_quorate, wait_for};

/// Time without an answer that proves that a stream sends nothing.
const SILENCE: Duration = Duration::from_millis(500);

/// Compares the lines of a list with the current ones, or renews it.
fn check(file: &str, found: &BTreeSet<String>) {
    if lists::is_writing() {
        lists::write(file, found);
    }
    lists::assert_all(&lists::names(file), found, "are missing or different");
}

/// The metrics of a page: type, and labels of all series.
fn metrics(page: &str) -> BTreeSet<String> {
    let mut kinds = BTreeMap::new();
    let mut found = BTreeSet::new();
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a name and a type");
            kinds.insert(name, kind);
            found.insert(format!("{name} {kind}"));
        } else if let Some((series, rest)) = line.split_once('{') {
            let parts = ["", "_bucket", "_sum", "_count", "_total"];
            let names = parts.iter().filter_map(|part| series.strip_suffix(part));
            let known = names.into_iter().find(|name| kinds.contains_key(name));
            let name = known.unwrap_or_else(|| panic!("no type of {line}"));
            let (labels, _) = rest.split_once("} ").expect("labels and a value");
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            // All histograms have this one.
            for (label, _) in labels.filter(|(label, _)| *label != "le") {
                found.insert(format!("{name} {} {label}", kinds[name]));
            }
        }
    }
    found
}

#[test]
fn released_metrics_exist() {
    require_quorate();
    let cluster = Cluster::start_steady(3, &["--metrics=extensive"]);
    let first = cluster.members[0].client;
    let api = Api::new(first);
    api.put("a", b"1".to_vec()).expect("a put");
    api.put_all([("a".to_owned(), b"2".to_vec())].into_iter()).expect("a transaction");
    api.range_all(false).expect("all keys");
    api.compact(2).expect("a compaction");
    api.snapshot_bytes().expect("a snapshot");
    let lease = api.grant(60).expect("a lease");
    api.renew(lease).expect("a renewal");
    for path in ["/health", "/livez", "/readyz"] {
        assert_eq!(get(first, path).0, 200, "{path}");
    }
    wait_for("round trips", || {
        get(first, "/metrics").1.contains("etcd_network_peer_round_trip_time_seconds_count")
    });
    let (_running, proxy) = proxy(first);
    let mut found = metrics(&get(first, "/metrics").1);
    found.extend(metrics(&get(proxy, "/proxy/metrics").1));
    check("metrics.txt", &found);
}

/// A gRPC proxy of a member, and its address.
fn proxy(member: SocketAddr) -> (Running, SocketAddr) {
    let addr = free_addr();
    let mut command = Command::new(program());
    command.args(["grpc-proxy", "start", "--listen-addr", &addr.to_string()]);
    command.args(["--endpoints", &member.to_string()]);
    let running = Running::start(command, b"");
    wait_for("the proxy", || TcpStream::connect(addr).is_ok());
    (running, addr)
}

/// Sends an empty message. Returns the status code, or `silent` if there is no answer in time.
async fn call(channel: Channel, method: &str, within: Duration) -> String {
    let mut client = tonic::client::Grpc::new(channel);
    let path = PathAndQuery::try_from(format!("/{method}")).expect("a path");
    let answer = async {
        client.ready().await.map_err(|error| Status::unknown(error.to_string()))?;
        let request = Request::new(tokio_stream::once(()));
        let answers = client.streaming(request, path, ProstCodec::<(), ()>::default()).await?;
        answers.into_inner().message().await
    };
    match tokio::time::timeout(within, answer).await {
        Err(_) => "silent".to_owned(),
        Ok(Ok(_)) => "Ok".to_owned(),
        Ok(Err(status)) => format!("{:?}", status.code()),
    }
}

/// The methods that a member counts.
fn methods(server: SocketAddr) -> BTreeSet<String> {
    let page = get(server, "/metrics").1;
    let value = |line: &str, label: &str| {
        let (_, rest) = line.split_once(&format!("{label}=\""))?;
        Some(rest.split_once('"')?.0.to_owned())
    };
    let method =
        |line| Some(format!("{}/{}", value(line, "grpc_service")?, value(line, "grpc_method")?));
    page.lines().filter_map(method).collect()
}

#[test]
fn grpc_methods_respond_as_released() {
    require_quorate();
    let cluster = Cluster::start(1);
    let server = cluster.members[0].client;
    let listed = lists::names("methods.txt");
    let mut methods: BTreeSet<String> = match lists::is_writing() {
        true => methods(server),
        false => {
            listed.iter().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect()
        }
    };
    methods.insert("etcdserverpb.KV/NoSuchMethod".to_owned());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let found = runtime.expect("a runtime").block_on(async {
        let mut found = BTreeSet::new();
        for method in methods {
            let is_silent = listed.contains(&format!("{method} silent"));
            let within = if is_silent { SILENCE } else { DEADLINE };
            found.insert(format!("{method} {}", call(channel(server), &method, within).await));
        }
        found
    });
    check("methods.txt", &found);
}

/// The status code of an answer, and the gRPC code in its body if there is one: `404/5`.
fn status(server: SocketAddr, request: &str) -> String {
    let mut parts = request.splitn(3, ' ');
    let method = parts.next().expect("a method");
    let path = parts.next().expect("a path");
    let body = parts.next().unwrap_or_default();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: {server}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    let mut exchange = Exchange::raw(server, &head, body.as_bytes());
    let code = exchange.code(DEADLINE).expect("an answer");
    if code < 400 || exchange.is_chunked() {
        return code.to_string();
    }
    match serde_json::from_str::<Value>(&exchange.body()).map(|body| body["code"].as_u64()) {
        Ok(Some(grpc)) => format!("{code}/{grpc}"),
        _ => code.to_string(),
    }
}

#[test]
fn http_pages_respond_as_released() {
    require_quorate();
    let metrics = free_addr();
    let flags = [&format!("--listen-metrics-urls=http://{metrics}"), "--console", "--enable-pprof"];
    let cluster = Cluster::start_with(1, &Options::with_flags(&flags));
    let member = &cluster.members[0];
    let (_running, proxy) = proxy(member.client);
    let ports =
        [("client", member.client), ("metrics", metrics), ("peer", member.peer), ("proxy", proxy)];
    let ports = BTreeMap::from(ports);
    let recorded = lists::read("pages.txt");
    let mut actual = String::new();
    for line in recorded.lines() {
        let Some((_, request)) = line.split_once(' ').filter(|_| !line.starts_with('#')) else {
            actual += &format!("{line}\n");
            continue;
        };
        let (port, call) = request.split_once(' ').expect("a port and a request");
        actual += &format!("{} {request}\n", status(ports[port], call));
    }
    if lists::is_writing() {
        std::fs::write(lists::path("pages.txt"), &actual).expect("a folder of this repository");
    }
    let actual = actual.lines().map(str::to_owned).collect();
    lists::assert_all(&lists::names("pages.txt"), &actual, "answers are different");
}
