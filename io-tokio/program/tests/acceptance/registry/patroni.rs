//! Two PostgreSQL servers under Patroni.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use domain::base::iana::Rtype;
use quorate_test_harness::{look_for, missing};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::json;

use super::{Tools, repeating, resolve};
use crate::support::following::Following;
use crate::support::go::run;
use crate::support::{Cluster, assert_eventually, find_client, free_addr};

/// PostgreSQL does not run as root.
const NOBODY: u32 = 65534;

/// A Patroni and its database, which are killed when it is dropped.
struct Node {
    patroni: Following,
    data: PathBuf,
    port: u16,
    name: &'static str,
}

impl Node {
    fn start(name: &'static str, cluster: &Cluster, dir: &Path, programs: &Path) -> Self {
        let api = free_addr();
        let database = free_addr();
        let data = dir.join(name);
        let user = |name| json!({ "username": name, "password": "only-for-tests" });
        let config = json!({
            "scope": "db",
            "name": name,
            "restapi": { "listen": api, "connect_address": api },
            "etcd3": { "hosts": [cluster.members[0].client] },
            "watchdog": { "mode": "off" },
            "bootstrap": {
                "dcs": { "ttl": 20, "loop_wait": 1, "retry_timeout": 5 },
                "initdb": ["no-sync"],
            },
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "data_dir": data,
                "bin_dir": programs,
                "pgpass": dir.join(format!("{name}.pgpass")),
                "authentication": { "superuser": user("postgres"), "replication": user("copier") },
                "parameters": { "unix_socket_directories": "" },
            },
        });
        let path = dir.join(format!("{name}.yaml"));
        fs::write(&path, config.to_string()).unwrap();
        let mut command = Command::new(find_client("patroni"));
        command.arg(path).current_dir(dir).env("HOME", dir);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        Self { patroni: Following::start(command), data, port: database.port(), name }
    }

    fn record(&self, role: &str) -> Vec<String> {
        vec![format!("10 100 {} {}.{role}.db.example.test", self.port, self.name)]
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.patroni.signal(Signal::KILL);
        if std::thread::panicking() {
            eprintln!("{}", self.patroni.error_output());
        }
        // The database is in a session of its own.
        let file = fs::read_to_string(self.data.join("postmaster.pid")).unwrap_or_default();
        let pid = file.lines().next().and_then(|line| Pid::from_raw(line.parse().ok()?));
        let _ = pid.map(|pid| kill_process(pid, Signal::QUIT));
    }
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/state/tests/mod.rs")]
fn name_of_the_primary_follows_a_failover() {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut folders = versions.map(|it| it.path().join("bin"));
    let programs = look_for(|| folders.find(|it| it.join("initdb").is_file()));
    let programs =
        programs.unwrap_or_else(|| missing("no PostgreSQL: .ci/clients --release installs it"));
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    fs::set_permissions(&tools.dir, Permissions::from_mode(0o777)).unwrap();
    let discover = tools.discover("--source patroni --preserve-min 1");
    let find = |role| resolve(discover.dns, &format!("{role}.db.example.test"), Rtype::SRV);
    let a = Node::start("a", &cluster, tools.dir.path(), &programs);
    assert_eventually(&a.record("primary"), || find("primary"));
    let b = Node::start("b", &cluster, tools.dir.path(), &programs);
    assert_eventually(&b.record("replica"), || find("replica"));
    let expected = [a.record("primary"), vec!["NXDOMAIN".into()], b.record("primary")];
    let mut answers = repeating(
        || find("primary"),
        || {
            drop(a);
            assert_eventually(&b.record("primary"), || find("primary"));
        },
    );
    answers.dedup();
    assert_eq!((answers, find("replica")), (expected.into(), vec!["NXDOMAIN".into()]));
    let mut write = Command::new(programs.join("psql"));
    write.args(["-h", "127.0.0.1", "-p", &b.port.to_string(), "-U", "postgres"]);
    run(write.args(["-c", "create table t ()"]));
}
