//! What `usage`, `clients`, `limit`, `log-level`, `top` and `history --keys-only` print.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::following::Following;
use crate::support::offline::{Tool, ctl, ctl_all, outcome, text};
use crate::support::{
    Cluster, assert_eventually, program, reference_etcd, require_quorate, wait_for,
};

/// The table of a snapshot after `fill`.
const SNAPSHOT: [&str; 4] = [
    "SHARE        SIZE KEYS  LIVE HISTORY  PREFIX",
    "██████████  400 B    2 200 B   200 B  /a/",
    "████████░░  300 B    1 100 B   200 B    /a/x (key)",
    "███░░░░░░░  100 B    1 100 B     0 B    \"/a/\\x1b\" (key)",
];

fn start(size: usize) -> (Cluster, String) {
    require_quorate();
    let cluster = Cluster::start_steady(size, &["--bcrypt-cost=4"]);
    let url = cluster.members[0].url();
    (cluster, url)
}

/// Writes four records of 100 bytes.
fn fill(url: &str) {
    for key in ["/a/x", "/a/x", "/a/x", "/a/\x1b"] {
        ctl(url, &format!("put {key} {}", "v".repeat(86))).unwrap();
    }
}

fn lines(url: &str, words: &str) -> Vec<String> {
    ctl(url, words).expect(words).lines().map(String::from).collect()
}

fn as_json(url: &str, words: &str) -> Value {
    serde_json::from_str(&ctl(url, &format!("{words} -w json")).expect(words)).expect("JSON")
}

fn assert_fails(url: &str, words: &str, part: &str) {
    let error = ctl(url, words).expect_err(words);
    assert!(error.contains(part), "{words}: {error}");
}

fn assert_snapshot_has_sizes(cluster: &Cluster) {
    let file = cluster.dir().join("saved.db");
    ctl(&cluster.endpoints(), &format!("snapshot save {}", text(&file))).unwrap();
    let (report, _) = Tool::ours().run(&["usage", text(&file), "/a/", "--children"]);
    assert_eq!(report.lines().collect::<Vec<_>>()[1..5], SNAPSHOT);
}

#[test]
fn store_and_snapshot_show_the_same_sizes() {
    let (cluster, url) = start(1);
    fill(&url);
    let shown = lines(&url, "usage /a/ --children --rows 1 --since 30m");
    assert!(shown[0].contains(" of 2.1 GB quota (0 %) at revision 5."), "{shown:?}");
    let table = [
        "SHARE        SIZE KEYS  LIVE HISTORY WRITES WRITTEN  PREFIX",
        "██████████  400 B    2 200 B   200 B      4   360 B  /a/",
    ];
    assert_eq!((&shown[1..3], shown.len()), (&table.map(String::from)[..], 5));
    assert_eq!(as_json(&url, "usage")["total"]["history_bytes"], 200);
    assert_snapshot_has_sizes(&cluster);
    assert_fails(&url, "usage --rows 0", "set --rows to a number from 1 to 1000");
    assert_fails(&url, "usage --since 2h", "set --since between 1m and 1h");
}

#[test]
fn history_can_leave_out_values() {
    let (_cluster, url) = start(1);
    ctl_all(&url, &["put a 1"]);
    assert_eq!(lines(&url, "history a --keys-only"), ["revision 2  put \"a\""]);
    let kv = json!({ "key": "YQ==", "mod_revision": 2, "lease": 0 });
    assert_eq!(as_json(&url, "history a --keys-only")["kv"], kv);
}

#[test]
fn clients_are_named_to_root_only() {
    let (_cluster, url) = start(1);
    fill(&url);
    ctl_all(&url, &["user add root:pw", "user add app:pw", "auth enable"]);
    assert_fails(&url, "get a --user a\x1b:wrong", "authentication failed");
    let shown = lines(&url, "clients --rows 1 --user root:pw").join(" ");
    let shown = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "Most writes: 360 B (100 %) 127.0.0.1, agent quorate-ctl, uses /a/",
        r#"Most failed logins: 1 (100 %) 127.0.0.1, user "a\x1b", agent quorate-ctl"#,
    ] {
        assert!(shown.contains(part), "{shown}");
    }
    assert!(!shown.contains("Most watches") && !shown.contains('\x1b'), "{shown}");
    assert_eq!(as_json(&url, "clients --user root:pw")["total"]["failed_logins"], 1);
    let set = lines(&url, "limit set a --for-user app --watches 1 --user root:pw");
    assert_eq!(set[2], "a     user app  0 of 1 watches  0        0");
    assert_fails(&url, "clients --user app:pw", "set --user to a user with the role root");
    let note = Some("clients are not shown: that needs the role root".to_owned());
    assert_eventually(&note, || lines(&url, "top --once --interval 1ms --user app:pw").pop());
}

#[test]
fn limits_are_set_listed_and_removed() {
    let (_cluster, url) = start(1);
    fill(&url);
    let rates = "limit set b --for-address 10.0.0.0/24 --calls-per-second 5 \
        --bytes-per-second 1MB --watches 2 --leases 3 --report-only";
    ctl_all(&url, &["limit set a --for-prefix /a/ --stored-bytes 0.3kB", rates]);
    ctl(&url, "put /a/y 1").unwrap_err();
    let row = "b     address 10.0.0.0/24  \
        5 calls/s, 1.0 MB/s, 0 of 2 watches, 0 of 3 leases  0        0 (report only)";
    assert_eq!(lines(&url, "limit list")[3], row);
    assert_eq!(lines(&url, "limit remove b"), ["Limit b removed"]);
    assert_eq!(lines(&url, "limit")[2], "a     prefix /a/  400 B of 300 B stored  0        1");
    let limit = json!({ "name": "a", "prefix": "L2Ev", "stored_bytes": 300 });
    assert_eq!(as_json(&url, "limit")["limits"][0]["limit"], limit);
    assert_fails(&url, "limit set c --stored-bytes much", "write a size such as");
    assert_fails(&url, "limit set c --for-prefix a --for-prefix b", "has one --for-prefix");
    assert_fails(&url, "limit set c --for-prefix /a/,/b/", "has one --for-prefix");
    assert_fails(&url, "limit set c --for-prefix /a/*", "leave out the *");
    assert_fails(&url, "limit set c --for-user app --watches 1", "clients have no user");
    assert_fails(&url, "limit quota 0", "name a size above 0");
}

#[test]
fn tools_of_backup_and_registry_are_named_among_the_clients() {
    require_quorate();
    let folder = tempfile::tempdir().unwrap();
    let backup = format!("file://{}", text(folder.path()));
    let cluster = Cluster::start_steady(1, &[&format!("--backup-url={backup}")]);
    let url = cluster.endpoints();
    let tool = |words: &[&str]| {
        let mut command = Command::new(program());
        command.args(words).args(["--endpoints", &url]);
        command
    };
    let verify = ["backup", "verify", &backup, "--live"];
    wait_for("a backup", || outcome(&mut tool(&verify)).is_ok());
    let _registered = Following::start(tool(&["register", "web.example.test", "127.0.0.1:80"]));
    for agent in ["quorate-backup", "quorate-registry"] {
        wait_for(agent, || ctl(&url, "clients -w json").unwrap().contains(agent));
    }
}

#[test]
fn top_shows_a_full_store_and_a_larger_quota_ends_it() {
    require_quorate();
    let cluster = Cluster::start_steady(1, &["--quota-backend-bytes=50000"]);
    let url = cluster.endpoints();
    let put = format!("put a {}", "v".repeat(60_000));
    assert_fails(&url, &put, "database space exceeded");
    wait_for("the alarm, the quota and the client", || {
        let shown = ctl(&url, "top --once --interval 1ms").unwrap();
        ["of 50 kB quota", "\nALARM NOSPACE: ", "quorate-ctl"].iter().all(|it| shown.contains(it))
    });
    let next = "The alarm NOSPACE still refuses writes. Next: run `alarm disarm`.";
    assert_eq!(lines(&url, "limit quota 1GB")[1], next);
    ctl_all(&url, &["alarm disarm", &put]);
    assert_eq!(as_json(&url, "limit quota default --force")["quota_bytes"], 50_000);
}

#[test]
fn log_level_is_set_for_each_endpoint() {
    let (cluster, url) = start(2);
    assert_eq!(lines(&url, "log-level warn --cluster").len(), 2);
    assert_eq!(
        lines(&url, "log-level error"),
        [format!("{url}: error, until the member restarts")]
    );
    let other = cluster.members[1].url();
    assert_eq!(as_json(&other, "log-level"), json!([{ "endpoint": other, "level": "warn" }]));
    assert_fails(&url, "log-level loud", &format!("Error: {url}: "));
}

#[test]
fn etcd_lacks_the_commands_but_its_snapshot_has_sizes() {
    let cluster = Cluster::start_program(&reference_etcd::find(), 1, &[]);
    let url = cluster.endpoints();
    for words in ["usage", "clients", "limit", "log-level"] {
        assert_fails(&url, words, "this endpoint runs etcd or an earlier release");
    }
    let note = "clients are not shown: etcd and earlier releases do not count them".to_owned();
    assert_eventually(&Some(note), || lines(&url, "top --once --interval 1ms").pop());
    fill(&url);
    assert_snapshot_has_sizes(&cluster);
}
