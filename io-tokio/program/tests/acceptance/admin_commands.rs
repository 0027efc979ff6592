//! Runs the same `etcdctl` 3.7 commands on three members of a real etcd 3.7 and on three of
//! Quorate. Outputs and error messages must be equal.
//!
//! Values that differ between any two clusters (IDs, addresses, sizes, times, Raft counters) are
//! only checked for presence; hashes of the history must be equal.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

/// Time for which etcd requires members to have been connected before a membership change.
const CONNECTED_FOR: Duration = Duration::from_secs(6);

/// The part of an output that is compared.
#[derive(Clone, Copy)]
enum Part {
    /// The whole output.
    All,
    /// All lines, in any order.
    Lines,
    /// Each line up to this text, in any order.
    Until(&'static str),
    /// These columns, separated by commas, of each line, in any order.
    Columns(&'static [usize]),
    /// JSON without fields that differ between any two clusters.
    Json,
}

/// A command of the script. `m0`, `u0` and `p0` are the ID, client URL and peer URL of the first
/// member; `new` is the ID of the last one added.
type Step = (&'static str, Part);

use Part::{All, Columns, Json, Lines, Until};

use crate::members::move_leader;
use crate::support::api::let_all_catch_up;
use crate::support::ctl::Ctl;
use crate::support::{self, Cluster, Options, assert_eventually, let_pass, reference_etcd};

/// Pseudo-commands that wait until every member's storage version is lowered or restored. etcd
/// checks for that every five seconds.
const LOWERED: &str = "(3.6.0)";
const RAISED: &str = "(3.7.0)";

/// Versions, quota, leader, learners, errors and downgrades.
const STATUS: Part = Columns(&[0, 1, 2, 3, 7, 8, 9, 13, 14, 15]);

const SCRIPT: &[Step] = &[
    ("version", All),
    ("put a 1", All),
    ("put a 2", All),
    ("put b 3", All),
    ("del a", All),
    ("member list", Lines),
    ("member list -w json --endpoints=u0", Json),
    ("member list --consistency=s", Lines),
    ("endpoint health", Until("took")),
    ("endpoint health --cluster", Until("took")),
    ("endpoint status", STATUS),
    ("endpoint status --cluster", STATUS),
    ("endpoint status -w json", Json),
    ("endpoint hashkv", Lines),
    ("endpoint hashkv --rev=3", Lines),
    ("endpoint hashkv --rev=99", All),
    ("endpoint hashkv --cluster -w json", Json),
    ("move-leader m1", All),
    ("endpoint status", STATUS),
    ("move-leader m1", All),
    ("move-leader 12345", All),
    ("move-leader m0 --endpoints=u2", All),
    ("move-leader nonsense", All),
    ("move-leader m0", All),
    ("alarm list", All),
    ("alarm disarm", All),
    ("defrag", Until("took")),
    ("defrag --cluster", Until("took")),
    ("defrag --endpoints=u1", Until("took")),
    ("compaction 3", All),
    ("compaction 3", All),
    ("compaction 99", All),
    ("compaction 4 --physical", All),
    ("endpoint hashkv --rev=3", All),
    ("endpoint hashkv --rev=4", Lines),
    ("endpoint hashkv", Lines),
    ("member add m9", All),
    ("member add m9 --peer-urls=nonsense", All),
    ("member add m9 --peer-urls=p0", All),
    ("member add m9 --learner --peer-urls=http://127.0.0.1:1", Until("=")),
    ("member list", Lines),
    ("member add m8 --learner --peer-urls=http://127.0.0.1:2", All),
    ("member promote new", All),
    ("member promote 12345", All),
    ("member promote m2", All),
    ("member update new --peer-urls=http://127.0.0.1:3", All),
    ("member update new --peer-urls=p1", All),
    ("member update 12345 --peer-urls=http://127.0.0.1:3", All),
    ("member list", Lines),
    ("member remove new", All),
    ("member remove new", All),
    ("member remove 12345", All),
    ("member remove nonsense", All),
    ("member list", Lines),
    ("downgrade validate 3.6", All),
    ("downgrade validate 3.7", All),
    ("downgrade validate 3.5", All),
    ("downgrade validate nonsense", All),
    ("downgrade cancel", All),
    ("downgrade enable 3.5", All),
    ("downgrade enable 3.6", All),
    (LOWERED, All),
    ("downgrade enable 3.6", All),
    ("downgrade validate 3.6", All),
    ("endpoint status", STATUS),
    ("downgrade cancel", All),
    (RAISED, All),
    ("endpoint status", STATUS),
    ("get b", All),
    ("snapshot save file", All),
    ("snapshot save file --endpoints=u2", Lines),
];

/// Three members, and `etcdctl` for them.
struct Fixture {
    ctl: Ctl,
    cluster: Cluster,
    /// IDs by name, in `etcdctl`'s format.
    ids: Vec<(String, String)>,
}

impl Fixture {
    fn start(server: &Path) -> Self {
        let mut cluster = Cluster::prepare(3, &Options::calm(&[]));
        let ctl = Ctl::newest(&cluster);
        cluster.members.iter_mut().for_each(|member| member.program = server.to_owned());
        cluster.start_prepared();
        let mut fixture = Self { ctl, cluster, ids: Vec::new() };
        fixture.learn_ids();
        fixture.wait_for_storage("3.7.0");
        move_leader(&fixture.ctl, &fixture.cluster, 0);
        fixture
    }

    fn learn_ids(&mut self) {
        let list = self.ctl.json(&["member", "list"]);
        let members = list["members"].as_array().expect("members").iter();
        let ids = members.map(|member| {
            let name = member["name"].as_str().unwrap_or("new");
            (name.to_owned(), format!("{:x}", member["ID"].as_u64().expect("an id")))
        });
        self.ids.extend(ids);
        let cluster = list["header"]["cluster_id"].as_u64().expect("the cluster's id");
        self.ids.push(("cluster".into(), format!("{cluster:x}")));
    }

    fn wait_for_storage(&self, version: &str) {
        let versions = || {
            let status = self.ctl.json(&["endpoint", "status"]);
            let all = status.as_array().expect("one per endpoint").clone();
            all.iter().map(|one| one["Status"]["storageVersion"].clone()).collect::<Vec<_>>()
        };
        assert_eventually(&vec![Value::from(version); 3], versions);
    }

    /// The script's names, and their values in this cluster.
    fn placeholders(&self) -> Vec<(String, String)> {
        let mut words = self.ids.clone();
        for (number, member) in self.cluster.members.iter().enumerate() {
            words.push((format!("u{number}"), member.url()));
            words.push((format!("p{number}"), format!("http://{}", member.peer)));
        }
        words.push(("file".into(), self.cluster.dir().join("file").display().to_string()));
        words
    }

    /// The output of a step, with the script's names instead of this cluster's values.
    fn run(&mut self, (line, part): Step) -> String {
        if let LOWERED | RAISED = line {
            self.wait_for_storage(line.trim_matches(['(', ')']));
            return String::new();
        }
        if line.starts_with("endpoint hashkv") {
            let_all_catch_up(&self.cluster);
        }
        let words = self.placeholders();
        let actual = |word: &str| {
            let word = word.to_owned();
            let (flag, value) = word.split_once('=').unwrap_or(("", &word));
            let found = words.iter().find(|(name, _)| name == value);
            match (found, flag) {
                (None, _) => word,
                (Some((_, actual)), "") => actual.clone(),
                (Some((_, actual)), flag) => format!("{flag}={actual}"),
            }
        };
        let args: Vec<String> = line.split(' ').map(actual).collect();
        // The environment sets all endpoints, and etcdctl accepts only one of the two.
        let (at, args): (Vec<_>, Vec<_>) =
            args.iter().map(String::as_str).partition(|arg| arg.starts_with("--endpoints="));
        let at = at.first().and_then(|at| at.split_once('='));
        let ctl = at.map_or(self.ctl.clone(), |(_, url)| self.ctl.at(url.to_owned()));
        let output = ctl.output(&args);
        if line.starts_with("member add") && output.status.success() {
            self.learn_ids();
        }
        let printed = part.of(&String::from_utf8_lossy(&output.stdout));
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        // Log lines contain the time.
        let is_log = |line: &&str| line.starts_with('{');
        let errors: Vec<&str> = errors.lines().filter(|line| !is_log(line)).collect();
        let code = output.status.code();
        let mut output = format!("{code:?}\n{printed}\n{}", errors.join("\n"));
        for (name, actual) in self.placeholders() {
            let decimal = u64::from_str_radix(&actual, 16).map(|id| id.to_string());
            output = output.replace(&actual, &name);
            if let Ok(decimal) = decimal {
                output = output.replace(&decimal, &name);
            }
            // Some messages pad IDs to 16 digits, and an ID may be shorter by several.
            while output.contains(&format!("  {name}")) {
                output = output.replace(&format!("  {name}"), &format!(" {name}"));
            }
        }
        part.ordered(&output)
    }
}

impl Part {
    fn of(self, printed: &str) -> String {
        let each = |pick: &dyn Fn(&str) -> String| {
            printed.lines().map(pick).collect::<Vec<_>>().join("\n")
        };
        match self {
            All | Lines => printed.to_owned(),
            Until(end) => each(&|line| line.split(end).next().unwrap_or_default().to_owned()),
            Columns(wanted) => each(&|line| {
                let columns: Vec<&str> = line.split(", ").collect();
                let pick = |at: &usize| columns.get(*at).copied().unwrap_or("(none)");
                wanted.iter().map(pick).collect::<Vec<_>>().join(", ")
            }),
            Json => {
                let mut value = serde_json::from_str(printed).expect("JSON");
                normalize(&mut value);
                value.to_string()
            }
        }
    }

    /// Sorts the lines if their order has no meaning.
    fn ordered(self, output: &str) -> String {
        let mut lines: Vec<&str> = output.lines().collect();
        if !matches!(self, All | Json) {
            lines.sort_unstable();
        }
        lines.join("\n")
    }
}

/// Removes values that differ between any two clusters.
fn normalize(value: &mut Value) {
    const OWN: &[&str] = &[
        "cluster_id",
        "raft_term",
        "raftTerm",
        "raftIndex",
        "raftAppliedIndex",
        "dbSize",
        "dbSizeInUse",
    ];
    match value {
        Value::Object(members) => {
            for (name, value) in members.iter_mut() {
                if OWN.contains(&name.as_str()) {
                    *value = "its own".into();
                }
                normalize(value);
            }
        }
        Value::Array(values) => {
            values.iter_mut().for_each(normalize);
            values.sort_by_key(|value| (value["name"].to_string(), value["Endpoint"].to_string()));
        }
        _ => {}
    }
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/admin/mod.rs")]
fn admin_commands_print_the_same_as_with_etcd() {
    let etcd_program = reference_etcd::find();
    let mut etcd = Fixture::start(&etcd_program);
    let mut ours = Fixture::start(&support::program());
    let_pass(CONNECTED_FOR);
    let mut differences = Vec::new();
    let mut served = 0;
    for &step in SCRIPT {
        let theirs = etcd.run(step);
        let own = ours.run(step);
        served += usize::from(theirs.contains("Some(0)"));
        if theirs != own {
            differences.push(format!("$ etcdctl {}\netcd: {theirs}\nours: {own}\n", step.0));
        }
    }
    // The members' logs do not help with differences in the output.
    drop((etcd, ours));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(served, 44, "of the commands succeed, the others are refused");
}

/// The flags in a help text.
fn flags(program: &Path) -> BTreeSet<String> {
    let output = Command::new(program).arg("--help").output().expect("the program runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let names = text.lines().filter_map(|line| line.trim_start().strip_prefix("--"));
    names.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

#[test]
fn every_flag_of_etcd_is_known() {
    // Flags that etcd's help text still lists, but its parser does not accept.
    const GONE: [&str; 2] = ["discovery", "discovery-proxy"];
    let etcd_program = reference_etcd::find();
    let theirs = flags(&etcd_program);
    let ours = flags(&support::program());
    let unknown: Vec<_> =
        theirs.difference(&ours).filter(|name| !GONE.contains(&name.as_str())).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
    assert!(theirs.len() > 100, "only {} flags found", theirs.len());
}
