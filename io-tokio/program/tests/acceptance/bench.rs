//! `quorate bench` against real servers, Quorate's and etcd's: its report must match what the
//! server did, impossible options are refused, and a dead server is an error.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::linked;
use crate::support::following::Following;
use crate::support::secured::{Pki, flag};
use crate::support::{self, Cluster, Stopwatch, free_addr};

/// The default gives a connection only two seconds.
const PATIENT: &str = "--dial-timeout=3m";

fn bench(words: &[&str]) -> Command {
    let mut command = Command::new(linked().program);
    command.arg("bench").args(words).stdin(Stdio::null());
    command
}

fn run(words: &[&str]) -> Output {
    bench(words).output().expect("the program runs")
}

fn run_failing(words: &[&str]) -> (i32, String) {
    let output = run(words);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code().expect("it ends by itself"), said)
}

/// Waits for the end of a run. Returns its exit code, and its output followed by its errors.
fn finish(mut running: Following) -> (Option<i32>, String) {
    let lines: Vec<String> = std::iter::from_fn(|| running.next_line()).collect();
    (running.wait().code(), lines.join("\n") + &running.error_output())
}

/// A server, and the benchmark tool.
struct Benchmark {
    cluster: Cluster,
    endpoints: String,
    json: PathBuf,
}

impl Benchmark {
    fn start(program: Option<&Path>) -> Self {
        let cluster = match program {
            Some(program) => Cluster::start_program(program, 1, &[]),
            None => Cluster::start_steady(1, &[]),
        };
        let endpoints = format!("--endpoints={}", cluster.members[0].client);
        let json = cluster.dir().join("report.json");
        Self { cluster, endpoints, json }
    }

    fn revision(&self) -> i64 {
        let status = self.cluster.members[0].api().status().unwrap();
        status.header.unwrap().revision
    }

    /// Waits until the revision is above this one.
    fn wait_for_revision(&self, revision: i64) {
        support::wait_for("writes", || self.revision() > revision);
    }

    fn spawn(&self, words: &[&str]) -> Following {
        let more = [&self.endpoints, PATIENT, &flag("json", &self.json)];
        Following::start(bench(&[words, &more].concat()))
    }

    fn read_report(&self) -> Value {
        serde_json::from_slice(&fs::read(&self.json).unwrap()).unwrap()
    }

    /// Runs a command, and parses its report.
    fn report(&self, words: &[&str]) -> Value {
        let (code, text) = finish(self.spawn(words));
        assert_eq!(code, Some(0), "{words:?}: {text}");
        assert!(text.contains("Requests/sec:") && text.contains("99.9% in "), "{text}");
        self.read_report()
    }

    /// Like `report`, and also returns by how much the revision rose.
    fn measure(&self, words: &[&str]) -> (Value, i64) {
        let before = self.revision();
        let report = self.report(words);
        (report, self.revision() - before)
    }
}

/// Number of operations of a track, none of which failed.
fn operations(report: &Value, track: &str) -> i64 {
    let tracks = report["tracks"].as_array().unwrap();
    let found = tracks.iter().find(|it| it["name"] == track).unwrap();
    assert_eq!(found["errors"], serde_json::json!({}), "{track}");
    let counted: i64 =
        found["histogram"].as_array().unwrap().iter().map(|it| it["count"].as_i64().unwrap()).sum();
    let operations = found["operations"].as_i64().unwrap();
    assert_eq!(counted, operations, "the histogram of {track}");
    operations
}

#[test]
fn reports_match_what_quorate_did() {
    do_everything(&Benchmark::start(None));
}

#[test]
#[release_tier(covered_by = "bench::reports_match_what_quorate_did")]
fn reports_match_what_etcd_did() {
    let etcd = support::reference_etcd::find();
    do_everything(&Benchmark::start(Some(&etcd)));
}

fn do_everything(served: &Benchmark) {
    let size = ["--clients=6", "--conns=2", "--total=300"];
    let with = |words: &[&'static str]| [words, &size].concat();

    let (report, risen) = served.measure(&with(&["put", "--key-space-size=50", "--val-size=64"]));
    assert_eq!((operations(&report, "put"), risen), (300, 300));
    assert_eq!((&report["clients"], &report["connections"]), (&6.into(), &2.into()));

    let (report, risen) = served.measure(&with(&["range", "a", "--consistency=s"]));
    assert_eq!((operations(&report, "range"), risen), (300, 0));

    let (report, risen) = served.measure(&with(&["txn-put", "--txn-ops=4", "--key-space-size=10"]));
    assert_eq!((operations(&report, "txn-put"), risen), (300, 300));

    for command in ["mixed", "txn-mixed"] {
        let (report, risen) = served.measure(&with(&[command, "--rw-ratio=3"]));
        let reads = operations(&report, "read");
        let writes = operations(&report, "write");
        assert_eq!((reads + writes, risen), (300, writes), "{command}");
        assert!((190..260).contains(&reads), "{reads} reads of {command}");
    }

    let words = ["watch", "--streams=3", "--watch-per-stream=5", "--watched-key-total=5"];
    let (report, risen) = served.measure(&[&words[..], &["--put-total=40"]].concat());
    assert_eq!((operations(&report, "put"), risen), (40, 40));
    assert_eq!(operations(&report, "watch creation"), 15);
    assert_eq!(operations(&report, "event"), 40 * 3);

    let words = ["watch-latency", "--streams=2", "--watchers-per-stream=3", "--put-total=40"];
    let (report, risen) = served.measure(&[&words[..], &["--put-rate=400", "--prevkv"]].concat());
    assert_eq!((operations(&report, "put"), risen), (40, 40));
    assert_eq!(operations(&report, "event"), 40 * 6);

    let (report, risen) =
        served.measure(&["watch-get", "--watchers=60", "--streams=4", "--events=5"]);
    assert!(operations(&report, "get") > 0);
    assert_eq!(risen, 5);

    let (report, risen) = served.measure(&with(&["lease-keepalive"]));
    assert_eq!((operations(&report, "keep-alive"), risen), (300, 0));

    let (report, risen) = served.measure(&KUBERNETES);
    let writes = operations(&report, "write");
    let events = operations(&report, "watch lag");
    // Each node is created in one revision. Deletions have no lag, and the last writes may be late.
    assert!(writes > 0 && (300 + writes..=300 + 180).contains(&risen), "{writes}, {risen}");
    assert!((5 * writes..=6 * (risen - 300)).contains(&events), "{events} events of {writes}");
    assert!(operations(&report, "page of a list") > 0);
}

const KUBERNETES: [&str; 5] =
    ["kubernetes", "--nodes=300", "--pods-per-node=1", "--duration=5s", "--compact-interval=1s"];

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/bench/kubernetes/acknowledged.rs")]
fn kubernetes_load_notices_a_lost_write() {
    let served = Benchmark::start(None);
    let running = served.spawn(&KUBERNETES);
    served.wait_for_revision(301);
    let key = "/quorate-bench/leases/kube-node-lease/node-0000299";
    served.cluster.members[0].api().put(key, vec![]).unwrap();
    let (code, text) = finish(running);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("300 nodes: not held") && text.contains("write is lost"), "{text}");
}

#[test]
#[release_tier(covered_by = "bench::tls_and_password_flags_work_as_in_ctl")]
fn load_logs_in_before_its_first_call() {
    let served = Benchmark::start(None);
    support::offline::ctl_all(&served.cluster.endpoints(), &["user add root:pw", "auth enable"]);
    let output = run(&["put", "--total=3", "--user=root:pw", PATIENT, &served.endpoints]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[release_tier(covered_by = "io-tokio/src/disk/store/tests/segments.rs")]
fn pods_take_a_fraction_of_their_size_on_disk() {
    support::require_quorate();
    let served = Benchmark::start(None);
    served.report(&["kubernetes", "--nodes=100", "--duration=5s"]);
    let member = &served.cluster.members[0];
    let api = member.api();
    api.defragment().unwrap();
    let size = api.status().unwrap().db_size_in_use as f64;
    let disk = support::files::used(&member.data_dir.join("member/store")).0 as f64;
    assert!(size > 9e6 && (0.15..0.3).contains(&(disk / size)), "{disk} bytes for {size}");
    let ratio = member.metric("quorate_store_compression_ratio");
    assert!((0.15..0.3).contains(&ratio), "{ratio}");
}

#[test]
fn run_keeps_requested_duration_and_rate() {
    let served = Benchmark::start(None);
    let stopwatch = Stopwatch::start();
    let (report, risen) = served.measure(&["put", "--total=51", "--rate=100", "--clients=4"]);
    stopwatch.assert_at_least(Duration::from_millis(450), "51 puts at 100 a second");
    assert_eq!((operations(&report, "put"), risen), (51, 51));

    // The run fails if a slow machine completes no put in this time, but it writes its report.
    let before = served.revision();
    let stopwatch = Stopwatch::start();
    served.spawn(&["put", "--total=0", "--duration=1s", "--rate=100", "--clients=4"]).wait();
    stopwatch.assert_at_least(Duration::from_secs(1), "the end of the run");
    let report = served.read_report();
    let risen = served.revision() - before;
    let puts = operations(&report, "put");
    assert!(puts <= 105, "{puts} at 100 a second");
    // Operations that were in flight at the end may still complete.
    assert!((puts..=puts + 4).contains(&risen), "{risen} and {puts}");
    assert_eq!(report["interrupted"], false);
}

#[test]
fn interrupted_run_still_prints_its_report() {
    let served = Benchmark::start(None);
    let svg = served.cluster.dir().join("report.svg");
    let running = served.spawn(&["put", "--total=0", &flag("svg", &svg)]);
    served.wait_for_revision(20);
    running.signal(Signal::INT);
    let (code, text) = finish(running);
    assert_eq!(code, Some(0));
    assert!(text.starts_with("\nInterrupted:") && text.contains("Latency distribution:"), "{text}");
    let report = served.read_report();
    assert_eq!(report["interrupted"], true);
    let puts = operations(&report, "put");
    // The last operation may have been cancelled, or its answer may have been.
    assert!((puts..=puts + 1).contains(&(served.revision() - 1)), "{puts} puts");
    assert!(fs::read_to_string(&svg).unwrap().starts_with("<svg"));
}

#[test]
fn run_counts_errors_and_continues_after_server_restart() {
    const RATE: u64 = 60;
    let mut served = Benchmark::start(None);
    let stopwatch = Stopwatch::start();
    // Some clients wait for their turn when the connection breaks, and notice it later.
    let mut running = served.spawn(&["put", "--total=0", "--clients=8", &format!("--rate={RATE}")]);
    served.wait_for_revision(20);
    served.cluster.members[0].restart();
    let at_start = served.revision();
    served.wait_for_revision(at_start);
    let seconds = (1..).find(|it| !stopwatch.has_reached(Duration::from_secs(*it))).unwrap();
    served.wait_for_revision(at_start + 4 * RATE as i64);
    running.signal(Signal::INT);
    running.assert_success();
    // Only the turns up to the first new put can fail, and one more of each client. A client that
    // kept using the broken connection would take most later turns, and fail each time.
    let report = served.read_report();
    let errors = report["tracks"][0]["errors"].as_object().unwrap();
    let errors: u64 = errors.values().map(|count| count.as_u64().unwrap()).sum();
    assert!((1..=RATE * seconds + 8).contains(&errors), "after {seconds} s: {report:#}");
}

#[test]
fn invalid_options_are_refused_before_any_request() {
    let nobody = format!("--endpoints={}", free_addr());
    for (words, expected) in [
        (&["put", "--nope"][..], "unknown flag: --nope"),
        (&["put", "--clients=x"], "invalid argument \"x\" for \"--clients\" flag"),
        (&["put", "--clients=0"], "--clients is 0; set 1 or more"),
        (&["put", "--key-size=1", "--key-space-size=1000"], "1000 keys need at least 2 bytes"),
        (&["put", "a"], "unexpected argument \"a\""),
        (&["range"], "range needs a key"),
        (&["range", "a", "--consistency=x"], "unknown --consistency \"x\""),
        (&["txn-put", "--txn-ops=2"], "--txn-ops exceeds --key-space-size"),
        (&["mixed", "--rw-ratio=-1"], "-1 is not a number of 0 or more"),
        (&["mixed", "--end-key=z"], "unknown flag: --end-key"),
        (&["watch-latency", "--val-size=3"], "at least 16 bytes"),
        (&["put", "--json=/nowhere/report"], "cannot write /nowhere/report"),
        (&["nope"], "unknown command \"nope\" for \"quorate bench\""),
    ] {
        let (code, said) = run_failing(&[words, &[&nobody]].concat());
        assert!(code != 0 && said.contains(expected), "{words:?}: {code}, {said}");
    }
}

#[test]
fn unreachable_server_is_an_error() {
    let nobody = free_addr().to_string();
    let count = if support::is_quick() { 1 } else { usize::MAX };
    for command in ["put", "watch", "watch-get", "lease-keepalive"].into_iter().take(count) {
        let (code, said) = run_failing(&[command, "--endpoints", &nobody]);
        assert_eq!(code, 2, "{said}");
        let expected = format!("Error: {nobody}: connection error:");
        assert!(said.starts_with(&expected) && said.contains("connection refused"), "{said}");
    }
}

#[test]
fn tls_and_password_flags_work_as_in_ctl() {
    let pki = Pki::new();
    let mut options = pki.options();
    options.flags.push("--bcrypt-cost=4".into());
    let cluster = Cluster::start_with(1, &options);
    let shown = [
        format!("--endpoints={}", cluster.endpoints()),
        flag("cacert", &pki.authority.cert()),
        flag("cert", &pki.client.cert),
        flag("key", &pki.client.key),
    ];
    let shown: Vec<&str> = shown.iter().map(String::as_str).collect();
    let ctl = |words: &[&str]| {
        let mut command = Command::new(linked().program);
        support::go::run(command.arg("ctl").args(words).args(&shown).arg(PATIENT));
    };
    ctl(&["user", "add", "root:rpw"]);
    ctl(&["user", "add", "low:lpw"]);
    ctl(&["user", "grant-role", "root", "root"]);
    ctl(&["auth", "enable"]);

    let put = |more: &[&str]| run(&[&["put", "--total=30", PATIENT], &shown[..], more].concat());
    let output = put(&["--user=root:rpw"]);
    assert!(output.status.success(), "{output:?}");
    let output = put(&["--user=low:lpw"]);
    assert_eq!(output.status.code(), Some(1), "nothing succeeded");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("[30]\tetcdserver: permission denied"), "{text}");
    let output = put(&["--user=root:wrong"]);
    assert_eq!(output.status.code(), Some(2));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("authentication failed, invalid user ID or password"), "{said}");
    let without_login = ["put", "--total=1", shown[0], shown[1]];
    let (code, said) = run_failing(&without_login);
    assert_eq!(code, 2, "{said}");
}

/// Starts `bench failover`, and waits until a member has its log in this temporary folder.
fn start_failover(mut command: Command, folder: &Path) -> Following {
    command.env("TMPDIR", folder);
    let running = Following::start(command);
    support::wait_for("the log of a member", || {
        fs::read_dir(folder).unwrap().any(|it| it.unwrap().path().join("m0.log").exists())
    });
    running
}

#[test]
fn failover_leaves_nothing_after_any_signal_that_asks_it_to_end() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let folder = tempfile::tempdir().unwrap();
        let running = start_failover(bench(&["failover"]), folder.path());
        running.signal(signal);
        let (_, said) = finish(running);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0, "{signal:?}: {said}");
    }
}

#[test]
#[release_tier(covered_by = "bench::failover_leaves_nothing_after_any_signal_that_asks_it_to_end")]
fn failover_has_its_own_members_and_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let json = folder.path().join("report.json");
    let mut command = Command::new("nohup");
    command.args([linked().program, "bench", "failover", "--trials=1"]);
    command.arg("--server-flag=--election-timeout=5000").arg("--json").arg(&json);
    command.env("ETCD_WAL_DIR", folder.path().join("wal"));
    let running = start_failover(command, folder.path());
    running.signal(Signal::HUP);
    let (code, said) = finish(running);
    assert_eq!(code, Some(0), "{said}");
    let report: Value = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert_eq!(report["SIGKILL"]["gaps_ms"].as_array().unwrap().len(), 1);
    for fault in ["SIGKILL", "SIGSTOP"] {
        // A busy machine may answer late. Members refuse calls only after an election timeout,
        // which begins with the leader's last heartbeat before the fault.
        let has_timed_out = report[fault]["gaps_ms"][0].as_f64().unwrap() >= 5000.0 - 100.0;
        for error in report[fault]["errors"].as_object().unwrap().keys() {
            let lacks_leader = error.ends_with("no leader") || error.ends_with("leader changed");
            assert!(error.ends_with("no answer") || (has_timed_out && lacks_leader), "{report}");
        }
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    for (flag, advice) in [
        ("--endpoints=127.0.0.1:1", "leave --endpoints out"),
        ("--trials=0", "set 1 to"),
        ("--server=/no/such/program", "cannot run /no/such/program"),
    ] {
        let (code, said) = run_failing(&["failover", flag]);
        assert!(code != 0 && said.contains(advice), "{said}");
    }
}
