//! HTTP besides the JSON gateway: allowed origins and host names, the listeners, redirections,
//! clients that close their sending side, variables and profiles. The expected answers are those of
//! a real etcd.

use std::net::SocketAddr;

use crate::support::wire::{Exchange, SILENCE, ask, get};
use crate::support::{self, Cluster, Options, free_addr, reference_etcd, wait_for_some};

/// The status code of an answer, and its headers for browsers.
fn cors_response(server: SocketAddr, lines: &str) -> String {
    let head = format!("{lines}\ncontent-length: 0\n\n").replace('\n', "\r\n");
    let mut exchange = Exchange::raw(server, &head, b"");
    let code = exchange.status();
    let mut lines: Vec<&str> =
        exchange.head.lines().filter(|line| line.starts_with("access-control")).collect();
    lines.sort_unstable();
    format!("{code} {}", lines.join("; "))
}

#[test]
fn origins_and_hosts_are_checked_as_by_etcd() {
    let etcd_program = reference_etcd::find();
    let listed =
        ["--cors=http://a.example:80,https://b.example:1", "--host-whitelist=127.0.0.1,me"];
    let mut compared = 0;
    for flags in [&[][..], &listed] {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let both = reference_etcd::start_both(&etcd_program, &flags);
        for line in ["GET /version", "GET /nothing", "POST /v3/kv/range", "OPTIONS /v3/kv/put"] {
            for more in [
                "host: 127.0.0.1:2379",
                "host: me",
                "host: ME",
                "host: evil.example",
                "host: me\norigin: http://a.example:80",
                "host: me\norigin: https://b.example:1",
                "host: me\norigin: http://evil.example",
                "host: evil.example\norigin: http://a.example:80",
            ] {
                let lines = format!("{line} HTTP/1.1\n{more}");
                let [etcd, ours] =
                    both.each_ref().map(|it| cors_response(it.members[0].client, &lines));
                assert_eq!(ours, etcd, "{flags:?} {lines}");
                compared += 1;
            }
        }
    }
    assert_eq!(compared, 64);
}

#[test]
fn http_uses_separate_listeners_if_configured() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let http = free_addr();
    let member = &mut cluster.members[0];
    member.replace_flag("listen-client-http-urls", &format!("http://{http}"));
    cluster.start_prepared();
    let member = &cluster.members[0];
    let grpc = member.client;
    // These lines follow the first one that says that the member is ready.
    member.wait_for_log("\"traffic\":\"grpc\"");
    member.wait_for_log("\"traffic\":\"http\"");
    assert_eq!(get(http, "/version").0, 200);
    assert_eq!(get(http, "/health").0, 200);
    let put = br#"{"key":"Zm9v","value":"YmFy"}"#;
    assert_eq!(ask(http, "POST /v3/kv/put", "", put).0, 200);
    let api = support::api::Api::new(grpc);
    assert_eq!(api.range_all(false).expect("gRPC is there").kvs.len(), 1);
    // The gRPC port does not answer HTTP/1 requests.
    let answer = std::panic::catch_unwind(|| {
        Exchange::raw(grpc, "GET /version HTTP/1.1\r\nhost: x\r\n\r\n", b"").status()
    });
    assert!(answer.is_err(), "{answer:?}");
    let elsewhere = support::api::Api::new(http);
    assert!(elsewhere.range_all(false).is_err());
}

/// The targets of all redirections that a client follows with this request, and the final code.
fn followed(server: SocketAddr, request: &str, body: &[u8]) -> (Vec<String>, u16) {
    let (method, path) = request.split_once(' ').expect("method and path");
    let mut targets = Vec::new();
    let mut path = path.to_owned();
    loop {
        let mut exchange = Exchange::start(server, &format!("{method} {path}"), "", body);
        let code = exchange.status();
        if code != 307 {
            return (targets, code);
        }
        let target = exchange.head.lines().find_map(|line| line.strip_prefix("location: "));
        path = target.expect("a target").to_owned();
        targets.push(path.clone());
    }
}

/// An endpoint with a slash at its end makes paths such as `//health`.
#[test]
fn unclean_paths_are_redirected_on_all_listeners() {
    let etcd_program = reference_etcd::find();
    let both = [Some(etcd_program), None].map(|program| {
        let mut cluster = Cluster::prepare(1, &Options::default());
        let metrics = free_addr();
        let member = &mut cluster.members[0];
        member.program = program.unwrap_or(member.program.clone());
        member.replace_flag("listen-metrics-urls", &format!("http://{metrics}"));
        cluster.start_prepared();
        (cluster, metrics)
    });
    let both = both.each_ref().map(|(cluster, metrics)| {
        let member = &cluster.members[0];
        [("client", member.client), ("peer", member.peer), ("metrics", *metrics)]
    });
    let mut redirected = 0;
    for (etcd, ours) in both[0].iter().zip(&both[1]) {
        for request in [
            "GET //health",
            "GET /./health?serializable=true",
            "GET /x/../../readyz",
            "GET /livez//serializable_read",
            "GET /health//",
            "GET //metrics",
            "GET //version",
            "GET //members",
            "GET //debug/vars",
            "GET //nothing",
            "POST //v3/kv/range",
            "POST /v3/./kv//range",
        ] {
            let body = if request.starts_with("POST") { &br#"{"key":"YQ=="}"#[..] } else { b"" };
            let expected = followed(etcd.1, request, body);
            assert_eq!(followed(ours.1, request, body), expected, "{}: {request}", ours.0);
            redirected += expected.0.len();
        }
    }
    assert_eq!(redirected, 36);
    // Many clients send the whole body before they read the answer.
    let put = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "AAAA".repeat(300_000));
    for _ in 0..10 {
        assert_eq!(followed(both[1][0].1, "POST //v3/kv/put", put.as_bytes()).1, 200);
    }
}

/// `nc` closes its sending side at the end of its input. etcd answers, too, but often cancels what
/// it does for the answer.
#[test]
fn half_closed_connections_get_their_response() {
    let cluster = Cluster::start(1);
    for (request, body) in [
        ("GET /health", ""),
        ("GET /readyz", ""),
        ("GET /version", ""),
        ("GET /metrics", ""),
        ("POST /v3/kv/put", r#"{"key":"YQ=="}"#),
        ("POST /v3/kv/range", r#"{"key":"YQ=="}"#),
        ("POST /v3/lease/keepalive", r#"{"ID":"7"}"#),
    ] {
        for _ in 0..5 {
            let mut exchange =
                Exchange::start(cluster.members[0].client, request, "", body.as_bytes());
            exchange.finish();
            let code = exchange.status();
            assert!(code == 200 || !support::is_quorate(), "{request}: {code}");
        }
    }
}

#[test]
fn debug_variables_have_etcds_names() {
    let etcd_program = reference_etcd::find();
    let both = reference_etcd::start_both(&etcd_program, &[]);
    let [etcd, ours] = both.each_ref().map(|it| {
        let (code, text) = get(it.members[0].client, "/debug/vars");
        assert_eq!(code, 200);
        serde_json::from_str::<serde_json::Value>(&text).expect("JSON")
    });
    let names = |value: &serde_json::Value| -> Vec<String> {
        value.as_object().expect("an object").keys().cloned().collect()
    };
    assert_eq!(names(&ours), names(&etcd));
    assert_eq!(ours["file_descriptor_limit"], etcd["file_descriptor_limit"]);
    let raft = names(&etcd["raft.status"]);
    let missing: Vec<&String> =
        raft.iter().filter(|name| ours["raft.status"].get(name.as_str()).is_none()).collect();
    assert_eq!(missing, ["vote"]);
    for name in names(&ours["memstats"]) {
        let kind = |value: &serde_json::Value| std::mem::discriminant(&value["memstats"][&name]);
        assert_eq!(kind(&ours), kind(&etcd), "{name}");
    }
}

#[test]
fn profiles_are_served_if_enabled() {
    let cluster = Cluster::start(1);
    assert_eq!(get(cluster.members[0].client, "/debug/pprof/").0, 404);
    let cluster = Cluster::start_with(1, &Options::with_flags(&["--enable-pprof"]));
    let server = cluster.members[0].client;
    assert_eq!(get(server, "/debug/pprof/").0, 200);
    assert!(get(server, "/debug/pprof/cmdline").1.contains("\0--enable-pprof"));
    let (code, why) = get(server, "/debug/pprof/heap");
    assert_eq!((code, why.contains("heaptrack")), (501, true), "{why}");
    let profile = |query| Exchange::start(server, &format!("GET /debug/pprof/{query}"), "", b"");
    let mut taken = profile("profile?seconds=1");
    assert_eq!(taken.status(), 200);
    assert!(taken.head.contains("application/octet-stream"), "{}", taken.head);
    // One of two long profiles is refused, and the other does not end during the test.
    let mut both = ["profile?seconds=600"; 2].map(profile);
    let answered =
        wait_for_some("a refusal", || both.iter_mut().position(|it| it.code(SILENCE).is_some()));
    let refused = &mut both[answered];
    assert_eq!(refused.status(), 500);
    let why = refused.body();
    assert!(why.contains("cpu profiling already in use"), "{why}");
}
