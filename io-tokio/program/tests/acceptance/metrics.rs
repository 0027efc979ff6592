//! `/metrics`: the parser of Prometheus' Python client accepts the page. It contains every metric
//! of a real etcd 3.7, with the same type and labels, except for those listed in `docs/metrics.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::api::watch_all;
use crate::support::ctl::Ctl;
use crate::support::wire::get;
use crate::support::{Cluster, assert_eventually, program, python, reference_etcd, wait_for};

/// The metrics of a page: type, and the label sets of all series, by name.
type Shape = BTreeMap<String, (String, BTreeSet<Vec<String>>)>;

/// The metrics page of the first of three members, after calls of all kinds.
fn page_after_calls(server: &Path) -> String {
    let cluster = Cluster::start_program(server, 3, &["--metrics=extensive"]);
    let ctl = Ctl::find(&cluster).at(cluster.members[0].url());
    for words in [
        &["put", "a", "1"][..],
        &["get", "a"],
        &["del", "a"],
        &["lease", "grant", "60"],
        &["compaction", "2"],
        &["defrag"],
        &["endpoint", "hashkv"],
        &["alarm", "list"],
    ] {
        ctl.run(words);
    }
    ctl.run_with_input(&["txn"], "\nput a 1\nput b 2\n\n\n");
    let first = cluster.members[0].client;
    let page = |path: &str| get(first, path);
    for path in ["/health", "/livez", "/readyz"] {
        wait_for(path, || page(path).0 == 200);
    }
    // Every member counts what it applies.
    for member in &cluster.members {
        wait_for("the lease's TTL on each member", || {
            get(member.client, "/metrics").1.contains("etcd_debugging_lease_ttl_total_sum 60")
        });
    }
    wait_for("round trips", || {
        page("/metrics").1.contains("etcd_network_peer_round_trip_time_seconds_count")
    });
    page("/metrics").1
}

fn shape(text: &str) -> Shape {
    let mut shape = Shape::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a name and a type");
            shape.entry(name.to_owned()).or_default().0 = kind.to_owned();
        } else if !line.starts_with('#') && !line.is_empty() {
            let end = line.find(['{', ' ']).expect("a value");
            let labels = line[end..].strip_prefix('{').and_then(|rest| rest.split_once("} "));
            let labels = labels.map_or("", |(labels, _)| labels).split("\",");
            let names = labels.filter_map(|label| label.split_once('=')).map(|(name, _)| name);
            let mut names: Vec<String> =
                names.filter(|name| *name != "le").map(str::to_owned).collect();
            names.sort_unstable();
            let name = family(&shape, &line[..end]);
            shape.entry(name).or_default().1.insert(names);
        }
    }
    shape
}

/// The name of a series' metric.
fn family(shape: &Shape, series: &str) -> String {
    let parts = ["_bucket", "_sum", "_count"];
    let whole = parts.iter().filter_map(|part| series.strip_suffix(part));
    let found = whole.into_iter().find(|name| shape.contains_key(*name));
    found.unwrap_or(series).to_owned()
}

/// Whether nothing was counted or measured.
fn is_zero(page: &str, name: &str) -> bool {
    let values = page.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        rest.strip_prefix("_count").unwrap_or(rest).strip_prefix(' ')
    });
    values.map(|value| value.parse::<f64>().expect("a number")).all(|value| value == 0.0)
}

/// Metrics that `docs/metrics.md` lists as missing.
fn left_out() -> Vec<String> {
    let page = include_str!("../../../../docs/metrics.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| row.split_once('`')).map(|(name, _)| name.to_owned()).collect()
}

#[test]
fn all_metrics_of_etcd_are_exported() {
    let etcd = reference_etcd::find();
    let their_page = page_after_calls(&etcd);
    let our_page = page_after_calls(&program());
    let theirs = shape(&their_page);
    let ours = shape(&our_page);
    let left_out = left_out();
    let is_left_out = |name: &str| {
        left_out.iter().any(|listed| match listed.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == listed,
        })
    };
    let mut wrong = Vec::new();
    for (name, (kind, labels)) in &theirs {
        match ours.get(name) {
            None if is_left_out(name) => {}
            None => wrong.push(format!("{name}: missing, a {kind} with {labels:?}")),
            Some(own) if own.0 != *kind => {
                wrong.push(format!("{name}: a {}, should be a {kind}", own.0));
            }
            Some(_) if is_left_out(name) => wrong.push(format!("{name}: exported, yet listed")),
            Some(own) => {
                let lacking: Vec<_> = labels.difference(&own.1).collect();
                if !lacking.is_empty() {
                    wrong.push(format!("{name}: no series with {lacking:?}, but {:?}", own.1));
                }
            }
        }
    }
    // The same calls count the same on both disks, or the help says why not.
    for name in theirs.keys().filter(|name| name.starts_with("etcd_disk_")) {
        let says_why = our_page.contains(&format!("# HELP {name} Always 0"));
        if !says_why && is_zero(&our_page, name) && !is_zero(&their_page, name) {
            wrong.push(format!("{name}: always 0"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(theirs.len() > 100, "only {} metrics compared", theirs.len());
}

#[test]
fn events_count_once_for_each_watch_that_gets_them() {
    for server in [reference_etcd::find(), program()] {
        let cluster = Cluster::start_program(&server, 1, &[]);
        let api = cluster.members[0].api();
        let expect = |events: f64| {
            let count = || cluster.members[0].metric("etcd_debugging_mvcc_events_total");
            assert_eventually(&(&server, events), || (&server, count()));
        };
        let watch = |revision| {
            let mut stream = api.wait(watch_all(api.channel(), revision)).unwrap();
            assert_eq!(api.wait(stream.next()).unwrap(), [], "the watch is created");
            stream
        };
        let past = api.put("a", Vec::new()).unwrap();
        let present = api.put("b", Vec::new()).unwrap();
        expect(0.0);
        let _both = [watch(present + 1), watch(present + 1)];
        api.put_all(["c", "d", "e"].into_iter().map(|key| (key.to_owned(), Vec::new()))).unwrap();
        expect(6.0);
        let _late = watch(past);
        expect(11.0);
    }
}

#[test]
fn prometheus_parser_accepts_the_page() {
    let python = python::find("prometheus_client");
    let text = page_after_calls(&program());
    let script = "import sys\n\
        from prometheus_client.parser import text_string_to_metric_families as read\n\
        print(sum(len(family.samples) for family in read(sys.stdin.read())))";
    let mut child = Command::new(python)
        .args(["-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python runs");
    let mut stdin = child.stdin.take().expect("a piped stdin");
    stdin.write_all(text.as_bytes()).expect("python reads");
    drop(stdin);
    let output = child.wait_with_output().expect("our own child");
    assert!(output.status.success());
    let read: usize = String::from_utf8_lossy(&output.stdout).trim().parse().expect("a number");
    let written = text.lines().filter(|line| !line.starts_with('#')).count();
    assert_eq!(read, written);
}
