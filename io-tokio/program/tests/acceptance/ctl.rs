//! Compares `quorate ctl` with etcdctl 3.7: the same command lines on equal servers must give equal
//! output.
//!
//! ```text
//! QUORATE_COMPAT_ETCDCTL=path   compare with this etcdctl; else target/reference-etcd/etcdctl
//! ```
//!
//! `quorate ctl` runs under the name `etcdctl`, so that usage texts are equal as well.

use std::env;
use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::linked;
use crate::support::ctl::{find_newest, long_timeouts};
use crate::support::following::Following;
use crate::support::lines::{self, Line, Names};
use crate::support::pki::Authority;
use crate::support::secured::{Pki, flag, shown};
use crate::support::{self, Cluster, Options, assert_eventually, reference_etcd, wait_for_some};

/// Minimum number of lines in the table.
const LINES_MIN: usize = 150;

/// A tool, and the cluster on which it works.
struct Side {
    program: PathBuf,
    cluster: Cluster,
    lease: String,
    member: String,
    names: Names,
    /// Certificates, if the cluster requires them.
    pki: Option<Pki>,
    /// Folder with the link that gives `quorate` the name `etcdctl`.
    _dir: TempDir,
}

impl Side {
    /// A tool with a cluster of this size: of this server, or of Quorate.
    fn new(tool: Option<&Path>, size: usize, server: Option<&Path>) -> Self {
        Self::open(tool, size, server, None)
    }

    /// Like `new`, with TLS and a client certificate for a user with all permissions.
    fn secured(tool: Option<&Path>, size: usize, server: Option<&Path>) -> Self {
        let side = Self::open(tool, size, server, Some(Pki::new()));
        side.run(&["user", "add", "root:root"]);
        side.run(&["user", "grant-role", "root", "root"]);
        side.run(&["auth", "enable"]);
        side
    }

    fn open(tool: Option<&Path>, size: usize, server: Option<&Path>, pki: Option<Pki>) -> Self {
        let mut flags = pki.as_ref().map_or_else(Vec::new, Pki::flags);
        // Cheap password hashes, because the tools have short timeouts.
        flags.push("--bcrypt-cost=4".to_owned());
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let cluster = match (server, size) {
            (Some(server), _) => Cluster::start_program(server, size, &flags),
            // The leases of a steady cluster would last longer than the tests want.
            (None, 1) => Cluster::start_with(size, &Options::with_flags(&flags)),
            (None, _) => Cluster::start_steady(size, &flags),
        };
        let dir = TempDir::new().expect("a temporary directory");
        let program = match tool {
            Some(tool) => tool.to_owned(),
            None => {
                let named = dir.path().join("etcdctl");
                std::os::unix::fs::symlink(linked().program, &named).expect("a link");
                named
            }
        };
        let lease = "0".to_owned();
        let member = String::new();
        let names = Names::new();
        let mut side = Self { program, cluster, lease, member, names, pki, _dir: dir };
        side.read_ids();
        side
    }

    /// Reads the values that differ between runs, such as IDs.
    fn read_ids(&mut self) {
        let listed = self.run(&["member", "list", "-w", "json", "--hex"]);
        let answer: serde_json::Value = serde_json::from_str(&listed).expect("JSON");
        let text = |value: &serde_json::Value| value.as_str().expect("an id").to_owned();
        self.member = text(&answer["members"][0]["ID"]);
        let mut name = |id: String, meaning| {
            let number = u64::from_str_radix(&id, 16).expect("an id in hexadecimal");
            self.names.extend([(id, meaning), (number.to_string(), meaning)]);
        };
        name(text(&answer["header"]["cluster_id"]), "CLUSTER");
        for member in answer["members"].as_array().expect("members") {
            name(text(&member["ID"]), "MEMBER");
        }
        for member in &self.cluster.members {
            self.names.insert(member.client.to_string(), "CLIENT");
            self.names.insert(member.peer.to_string(), "PEER");
        }
        self.names.insert(self.cluster.dir().display().to_string(), "DIR");
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        let foreign = env::vars_os()
            .filter(|(name, _)| name.to_str().is_some_and(|name| name.starts_with("ETCDCTL_")));
        foreign.for_each(|(name, _)| {
            command.env_remove(name);
        });
        command.env("ETCDCTL_ENDPOINTS", self.cluster.members[0].client.to_string());
        if let Some(pki) = &self.pki {
            command.envs(shown(&pki.authority.cert(), &pki.client));
        }
        command
    }

    /// Like `command`, with arguments that may select endpoints.
    fn command_of(&self, words: &[&str]) -> Command {
        let mut command = self.command();
        if words.iter().any(|word| word.starts_with("--endpoints")) {
            command.env_remove("ETCDCTL_ENDPOINTS");
        }
        command.args(words);
        command
    }

    fn output(&self, words: &[&str]) -> Output {
        self.command_of(words).stdin(Stdio::null()).output().expect("the tool runs")
    }

    /// Waits until the first member has this many watchers: the requests may still be on their way.
    fn wait_for_watchers(&self, count: usize) {
        let watchers = || self.cluster.members[0].metric("etcd_debugging_mvcc_watcher_total");
        assert_eventually(&count, || watchers() as usize);
    }

    /// Runs the tool, which must succeed, and returns its output.
    fn run(&self, words: &[&str]) -> String {
        let mut command = self.command_of(words);
        command.envs(long_timeouts());
        String::from_utf8_lossy(&support::go::run(&mut command)).into_owned()
    }

    /// Runs the tool, which must try until its timeout, and log this reason.
    fn assert_times_out(&self, words: &[&str], reason: &str) {
        let output = self.output(words);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1));
        assert!(errors.contains(reason), "{errors}");
        assert!(errors.ends_with("Error: context deadline exceeded\n"), "{errors}");
    }

    fn follow(&self, words: &[&str]) -> Following {
        Following::start(self.command_of(words))
    }

    /// Runs a line of the table.
    fn take(&mut self, line: &Line) -> lines::Shown {
        let mut command = self.command();
        let endpoint = self.cluster.members[0].client.to_string();
        let dir = self.cluster.dir().display().to_string();
        let given = [
            ("$lease", &self.lease),
            ("$member", &self.member),
            ("$endpoint", &endpoint),
            ("$dir", &dir),
        ];
        for word in &line.words {
            let text = String::from_utf8_lossy(word);
            if text.starts_with("--endpoints") {
                command.env_remove("ETCDCTL_ENDPOINTS");
            }
            let word = match text.contains('$') && !text.contains("$ETCD") {
                true => given
                    .iter()
                    .fold(text.into_owned(), |text, (name, value)| text.replace(name, value))
                    .into(),
                false => OsString::from_vec(word.clone()),
            };
            command.arg(word);
        }
        // A login waits for the disk. Some other lines wait for the default timeouts to end.
        if line.text.contains("--user") || line.text.contains("ETCDCTL_USER") {
            command.envs(long_timeouts());
        }
        command.envs(line.env.iter().cloned());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the tool runs");
        // A tool that fails early does not read its input.
        let _ = child.stdin.take().expect("a piped stdin").write_all(&line.typed);
        let output = child.wait_with_output().expect("our own child");
        if line.text.starts_with("lease grant") {
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let granted = text.strip_prefix("lease ").and_then(|text| text.split(' ').next());
            self.lease = granted.map_or(std::mem::take(&mut self.lease), str::to_owned);
        }
        line.shown(&output, &self.names)
    }
}

/// Opens a side.
type Open = fn(Option<&Path>, usize, Option<&Path>) -> Side;

/// Runs the whole table with both tools, on servers opened this way.
fn compare(server: Option<&Path>, open: Open) {
    let etcdctl = find_newest();
    let table = lines::parse(include_str!("ctl.txt"));
    assert!(table.len() >= LINES_MIN);
    let mut theirs = open(Some(&etcdctl), 1, server);
    let mut ours = open(None, 1, server);
    let mut different = Vec::new();
    for line in &table {
        // Many lines wait for a timeout, so both tools run at once.
        let (expected, got) = std::thread::scope(|scope| {
            let expected = scope.spawn(|| theirs.take(line));
            let got = ours.take(line);
            (expected.join().unwrap(), got)
        });
        if expected != got {
            different.push(format!("{}\n  etcdctl: {expected:?}\n  ours:    {got:?}", line.text));
        }
    }
    let count = different.len();
    let all = table.len();
    assert!(different.is_empty(), "{count} of {all} differ:\n{}", different.join("\n"));
    eprintln!("{all} command lines, the same output");
}

#[test]
fn output_equals_etcdctl() {
    compare(None, Side::new);
}

#[test]
#[release_tier(covered_by = "ctl::output_equals_etcdctl")]
fn output_equals_etcdctl_with_tls_and_users() {
    compare(None, Side::secured);
}

#[test]
#[release_tier(covered_by = "ctl::output_equals_etcdctl")]
fn output_equals_etcdctl_against_etcd() {
    compare(Some(&reference_etcd::find()), Side::new);
}

#[test]
#[release_tier(covered_by = "ctl::output_equals_etcdctl")]
fn output_equals_etcdctl_against_etcd_with_tls_and_users() {
    compare(Some(&reference_etcd::find()), Side::secured);
}

/// Runs the same scenario with both tools, each on its own cluster, and compares the outputs.
fn assert_same_output(size: usize, scenario: fn(&mut Side) -> Vec<String>) {
    let output_of = |tool: Option<&Path>| -> Vec<String> {
        let lines = scenario(&mut Side::new(tool, size, None));
        lines.iter().map(|line| line.trim_end().to_owned()).collect()
    };
    assert_eq!(output_of(None), output_of(Some(&find_newest())));
}

#[test]
fn watch_prints_events_and_runs_commands() {
    assert_same_output(1, |side| {
        let watch = side.follow(&["watch", "a", "--prefix", "--prev-kv"]);
        let run = "echo $ETCD_WATCH_REVISION $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY";
        let run = format!("{run} $ETCD_WATCH_VALUE");
        let ran = side.follow(&["watch", "a", "b", "--rev=2", "--", "sh", "-c", &run]);
        let json = side.follow(&["watch", "a", "--rev=2", "-w", "json"]);
        side.wait_for_watchers(3);
        side.run(&["put", "a", "1"]);
        side.run(&["put", "a", "2"]);
        side.run(&["del", "a"]);
        let mut printed = watch.next_lines(3 + 5 + 5);
        printed.extend(ran.next_lines(4 + 4 + 4));
        printed.extend(json.next_lines(3).iter().map(|line| {
            let (_, events) = line.split_once("\"Events\"").expect("events");
            events.to_owned()
        }));
        assert_eq!(printed[0..3], ["PUT", "a", "1"]);
        printed
    });
}

#[test]
#[release_tier(covered_by = "lasting_tools::ctl_outlives_a_restart_that_loses_its_token")]
fn watch_resumes_after_member_restart() {
    assert_same_output(1, |side| {
        let watch = side.follow(&["watch", "a"]);
        side.wait_for_watchers(1);
        side.run(&["put", "a", "1"]);
        let mut printed = watch.next_lines(3);
        side.cluster.members[0].restart();
        // Both changes are reported once, even if the watch is not yet back for the first.
        side.run(&["put", "a", "2"]);
        side.run(&["put", "a", "3"]);
        printed.extend(watch.next_lines(6));
        assert_eq!(printed.iter().filter(|line| line.len() == 1 && *line != "a").count(), 3);
        printed
    });
}

#[test]
fn interactive_watch_reads_commands() {
    assert_same_output(1, |side| {
        let mut typed = side.follow(&["watch", "-i"]);
        typed.enter("watch a --rev=2");
        side.wait_for_watchers(1);
        side.run(&["put", "a", "1"]);
        let mut printed = typed.next_lines(3);
        typed.enter("progress");
        printed.extend(typed.next_lines(1));
        typed.enter("watch 'b c' --prefix -- echo ran");
        side.wait_for_watchers(2);
        side.run(&["put", "b cd", "1"]);
        printed.extend(typed.next_lines(4));
        assert_eq!(printed.last().map(String::as_str), Some("ran"));
        printed
    });
}

#[test]
fn lease_is_kept_alive_until_revoked() {
    assert_same_output(1, |side| {
        let granted = side.run(&["lease", "grant", "10"]);
        let id = granted.split(' ').nth(1).expect("an id").to_owned();
        let mut kept = side.follow(&["lease", "keep-alive", &id]);
        let mut printed = kept.next_lines(2);
        side.run(&["lease", "revoke", &id]);
        while let Some(line) = kept.next_line() {
            // The number of renewals until then is random.
            if printed.last() != Some(&line) {
                printed.push(line);
            }
        }
        printed.push(format!("{:?}", kept.wait().code()));
        printed.iter().map(|line| line.replace(&id, "LEASE")).collect()
    });
}

#[test]
fn lock_is_held_until_signal_and_blocks_others() {
    assert_same_output(1, |side| {
        let mut first = side.follow(&["lock", "l"]);
        let mut printed = vec![first.next_lines(2)[0][..2].to_owned()];
        let mut second = side.follow(&["lock", "l", "sh", "--", "-c", "echo held; exit 3"]);
        second.assert_silent(Duration::from_millis(500));
        first.signal(Signal::TERM);
        printed.push(format!("{:?}", first.wait().code()));
        printed.extend(second.next_lines(1));
        assert_eq!(second.next_line(), None);
        printed.push(format!("{:?}", second.wait().code()));
        printed.push(side.run(&["get", "l", "--prefix"]));
        printed
    });
}

#[test]
fn election_is_won_observed_and_resigned() {
    assert_same_output(1, |side| {
        let observer = side.follow(&["elect", "-l", "e"]);
        let mut winner = side.follow(&["elect", "e", "one"]);
        let mut printed = vec![winner.next_lines(2).remove(1), observer.next_lines(2).remove(1)];
        let next = side.follow(&["elect", "e", "two"]);
        next.assert_silent(Duration::from_millis(500));
        winner.signal(Signal::INT);
        printed.push(format!("{:?}", winner.wait().code()));
        printed.push(next.next_lines(2).remove(1));
        printed.push(observer.next_lines(2).remove(1));
        printed
    });
}

#[test]
#[release_tier(covered_by = "guides::manual_cluster")]
fn three_members_are_queried_and_leader_is_moved() {
    assert_same_output(3, |side| {
        let endpoints = side.cluster.endpoints();
        let sorted = |text: String| {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        let healthy = side.run(&["endpoint", "health", "--cluster"]);
        let mut printed = vec![healthy.lines().count().to_string()];
        let table = side.run(&["endpoint", "status", "--endpoints", &endpoints, "-w", "table"]);
        printed.push(table.lines().count().to_string());
        let members = sorted(side.run(&["member", "list"]));
        let status = sorted(side.run(&["endpoint", "status", "--cluster"]));
        let leads = |line: &&String| line.split(", ").nth(8) == Some("true");
        let leader = status.iter().find(leads).expect("a leader").clone();
        let follower = status.iter().find(|line| !leads(line)).expect("a follower").clone();
        let id = |line: &str| line.split(", ").nth(1).expect("an id").to_owned();
        assert!(members.iter().any(|line| line.starts_with(&id(&leader))));
        let moved = side.run(&["move-leader", "--endpoints", &endpoints, &id(&follower)]);
        printed.push(moved.replace(&id(&leader), "A").replace(&id(&follower), "B"));
        printed
    });
}

#[test]
fn messages_above_client_limits_are_reported() {
    assert_same_output(1, |side| {
        side.run(&["put", "m", "0123456789"]);
        let file = side.cluster.dir().join("snapshot").display().to_string();
        let there = side.cluster.members[0].client.to_string();
        let mirror = ["make-mirror", &there, "--prefix=m", "--dest-prefix=n"];
        let lines: [&[&str]; 6] = [
            &["get", "m", "--max-recv-bytes=10"],
            &["get", "m", "--max-recv-bytes=10", "-w=json"],
            &["watch", "m", "--rev=1", "--max-recv-bytes=10"],
            &["snapshot", "save", &file, "--max-recv-bytes=10"],
            &[&mirror[..], &["--max-recv-bytes=10"]].concat(),
            &[&mirror[..], &["--max-request-bytes=10"]].concat(),
        ];
        let printed = lines.map(|words| {
            let said = String::from_utf8_lossy(&side.output(words).stderr).into_owned();
            let errors: Vec<&str> = said.lines().filter(|line| !line.starts_with('{')).collect();
            // Sizes of answers depend on the ids in them.
            let found = errors.join("\n").replace(|letter: char| letter.is_ascii_digit(), "");
            assert!(found.contains("larger than max ( vs. )"), "{words:?}: {said}");
            found
        });
        printed.to_vec()
    });
}

#[test]
fn mirror_follows_puts_and_deletions() {
    assert_same_output(1, |side| {
        let pki = Pki::new();
        let to = Cluster::start_with(1, &pki.options());
        let there = to.members[0].client.to_string();
        for (key, value) in [("m/a", "1"), ("m/b", "2"), ("n", "3")] {
            side.run(&["put", key, value]);
        }
        let secured = [
            flag("dest-cacert", &pki.authority.cert()),
            flag("dest-cert", &pki.client.cert),
            flag("dest-key", &pki.client.key),
        ];
        let mut flags = vec!["make-mirror", "--prefix=m/", "--dest-prefix=copy/", &there];
        flags.extend(secured.iter().map(String::as_str));
        let mirror = side.follow(&flags);
        let mut get = side.command();
        get.env("ETCDCTL_ENDPOINTS", &there).args(["get", "", "--prefix"]);
        get.envs(shown(&pki.authority.cert(), &pki.client));
        let mut wait = |expected: &str| {
            assert_eventually(&expected.to_owned(), || {
                let output = get.output().expect("the tool runs");
                String::from_utf8_lossy(&output.stdout).into_owned()
            });
        };
        wait("copy/a\n1\ncopy/b\n2\n");
        side.run(&["put", "m/c", "4"]);
        side.run(&["del", "m/a"]);
        wait("copy/b\n2\ncopy/c\n4\n");
        drop(mirror);
        Vec::new()
    });
}

#[test]
fn next_endpoint_is_used_when_one_is_down() {
    let side = Side::new(None, 1, None);
    let client = side.cluster.members[0].client;
    let endpoints = format!("--endpoints=127.0.0.1:1,http://{client}");
    assert_eq!(side.run(&[&endpoints, "put", "a", "1"]), "OK\n");
    let dead = ["--endpoints=127.0.0.1:1", "--command-timeout=3s", "get", "a"];
    side.assert_times_out(&dead, "connect: connection refused");
}

/// The log messages if the client rejects the server's certificate, and the reverse.
#[test]
fn rejected_certificates_are_reported() {
    let mut side = Side::secured(None, 1, None);
    let pki = side.pki.take().expect("certificates");
    let trusting = flag("cacert", &pki.authority.cert());
    let own = [flag("cert", &pki.client.cert), flag("key", &pki.client.key)];
    let untrusted = Authority::new(pki.dir.path(), "untrusted");
    let elsewhere = format!("--endpoints={}", side.cluster.members[0].client);
    let get = ["get", "a", "--dial-timeout=10s", "--command-timeout=10s", &elsewhere];
    let cases = [
        (flag("cacert", &untrusted.cert()), "signed by unknown authority"),
        (trusting.clone(), "error reading server preface: "),
        ("--insecure-transport=false".to_owned(), "signed by unknown authority"),
        ("--insecure-transport=true".to_owned(), "error reading server preface: "),
    ];
    std::thread::scope(|scope| {
        for (flag, reason) in &cases {
            scope.spawn(|| side.assert_times_out(&[&get[..], &[flag]].concat(), reason));
        }
    });
    for flags in [
        &[&own[..], &[trusting]].concat(),
        &[&own[..], &["--insecure-skip-tls-verify".to_owned()]].concat(),
    ] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        assert_eq!(side.run(&[&["put", "a", "1"][..], &flags].concat()), "OK\n");
    }
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/check.rs")]
fn check_perf_reports_and_removes_its_keys() {
    let side = Side::new(None, 1, None);
    // Whether a busy machine is fast enough does not matter here.
    let output =
        side.output(&["check", "perf", "--auto-compact", "--auto-defrag", "--command-timeout=3m"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for part in ["Compacted with revision", "Defragmented", "Throughput", "Slowest", "Stddev"] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(side.run(&["get", "", "--prefix", "--keys-only"]), "");
}

#[test]
#[release_tier(covered_by = "usage_commands::top_shows_a_full_store_and_a_larger_quota_ends_it")]
fn top_prints_a_single_view() {
    let side = Side::secured(None, 3, None);
    // A view leaves out the members that are slow to answer.
    let view = || Some(side.run(&["top", "--once", "--interval=500ms"]));
    let text = wait_for_some("all members", || view().filter(|it| !it.contains("no answer")));
    let (summary, table) = text.split_once('\n').expect("a line on the whole");
    assert!(summary.contains("  members 3/3  leader m"), "{text}");
    for part in ["NAME", "LAG", "WRITES/S", "WATCHES", " m0 ", " m1 ", " m2 "] {
        assert!(table.contains(part), "{text}");
    }
    assert_eq!(table.matches(" leader ").count(), 1);
    assert_eq!(side.output(&["top"]).status.code(), Some(128));
}
