//! Runs etcd's own end-to-end tests with Quorate's programs instead of etcd and etcdutl.
//!
//! The tests are a module of etcd's release. They start hundreds of clusters on fixed ports, so
//! each package runs in its own network namespace.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use crate::support::net::Net;
use crate::support::{ctl, find_optional_client, go, is_quick, program};

const MODULE: &str = "go.etcd.io/etcd/tests/v3@v3.7.4";

/// Modules that `go.mod` expects next to this one.
const NEIGHBOURS: &[&str] =
    &["api", "cache", "client/pkg", "client", "etcdctl", "etcdutl", "pkg", "server"];

/// Other changes: Quorate has no failpoints, and the machine may be busy.
const WORDS: &[(&str, &str, &str)] = &[
    ("robustness/scenarios/scenarios.go", "GoFailEnabled(true)", "GoFailEnabled(false)"),
    ("robustness/traffic/traffic.go", "KeyValue.MinimalQPS {", "KeyValue.MinimalQPS/10 {"),
];

/// Tests that are left out, and the reason. `docs/differences.md` lists intended differences.
const LEFT_OUT: &[(&str, &[&str])] = &[
    (
        "look into etcd's store",
        &[
            "Test(Compact|Periodic).*Corruption.*",
            "TestBreakConsistentIndexNewerThanSnapshot",
            "TestEtcdCorruptHash",
            "TestEtctlutlMigrate",
            "TestForceNewCluster_MemberCount",
            "TestHTTPLivezReadyzHandler$/^corrupt",
            "TestRestoreCompactionRevBump",
        ],
    ),
    (
        "wait for words of etcd's log, or of Go's libraries",
        &[
            "TestAuthority",
            "TestBootstrapDefragFlag",
            "TestEtcdDeprecatedFlags",
            "TestNoMetricsMissing",
            "TestV2Deprecation(EnforceDefaultValue|NotYet)",
        ],
    ),
    (
        "fail or pass with the speed of the machine, also with a real etcd",
        &["TestEtcdHealthyWithTinySnapshotCatchupEntries", "TestWatchDelay.*"],
    ),
    (
        "want failures that are built into etcd",
        &["TestRobustnessRegression$/^Issue(14370|14685|17529|17780|18089|19179)"],
    ),
    ("want files that the module lacks", &["TestEtcdExampleConfig"]),
    ("want a second address of this machine", &["TestEtcdPeerLocalAddr"]),
    (
        "differ on purpose",
        &[
            "TestKVGetStream",
            "TestMemberAdd$/.*/^StrictReconfigCheck$/^NoWaitForQuorum",
            "TestMemberRemove$/^StrictReconfigCheck$/^NoWaitForQuorum",
            "TestReproduce20340",
        ],
    ),
];

/// Copies the module, and compiles all its packages before the first of them runs.
fn build() -> PathBuf {
    let elsewhere = |name: &&str| format!("-dropreplace=go.etcd.io/etcd/{name}/v3");
    let mut requirements: Vec<String> = NEIGHBOURS.iter().map(elsewhere).collect();
    // Only another of its packages needs it.
    requirements.push("-droprequire=go.etcd.io/etcd/cache/v3".to_owned());
    let changes = go::Changes { requirements, words: WORDS };
    let module = go::module(MODULE, &changes);
    for package in ["robustness", "common", "e2e"] {
        go::build(&module, package);
    }
    module
}

/// Runs the tests of a package: all, or only `some` in quick runs.
fn assert_passes(package: &str, some: &str) {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    find_optional_client("go");
    let module = BUILT.get_or_init(build);
    let etcdctl = ctl::find_newest();
    let net = Net::build(1);
    let programs = module.join(format!("bin-{package}"));
    let _ = fs::remove_dir_all(&programs);
    fs::create_dir_all(&programs).expect("a folder of ours");
    for (name, program) in [("etcd", program()), ("etcdutl", program()), ("etcdctl", etcdctl)] {
        symlink(program, programs.join(name)).expect("a folder of ours");
    }
    let left_out = LEFT_OUT.iter().flat_map(|(_, tests)| *tests);
    let left_out: Vec<String> = left_out.map(|test| format!("^{test}$")).collect();
    let mut tests = Command::new(module.join(format!("{package}.test")));
    tests.current_dir(module.join(package)).arg("-bin-dir").arg(&programs);
    // Folder for the data of a failed run.
    tests.env("RESULTS_DIR", &programs).args([
        "-test.timeout=30m",
        "-test.skip",
        &left_out.join("|"),
    ]);
    if is_quick() {
        tests.args(["-test.run", some]).env("E2E_TEST_MINIMAL", "true");
    }
    net.within(0, || go::run(&mut tests));
}

/// Members are killed, isolated and replaced under load. etcd's checkers then compare what clients
/// and watchers saw with each other, and with the requests in every member's log.
#[test]
#[ignore = "takes minutes to build and run: .ci/release does that"]
fn robustness_tests_of_etcd_pass() {
    assert_passes("robustness", "^TestRobustnessExploratory$/^Kubernetes/^ClusterOfSize3$");
}

#[test]
#[ignore = "takes minutes to build and run: .ci/release does that"]
fn common_tests_of_etcd_pass() {
    assert_passes("common", "^Test(KVPut|Txn|Role|Watch)");
}

#[test]
#[ignore = "takes minutes to build and run: .ci/release does that"]
fn e2e_tests_of_etcd_pass() {
    assert_passes(
        "e2e",
        "^Test(Gateway|CtlV3(Elect|GetRev|Put|Snapshot)|CurlV3(Lock|Maintenance))",
    );
}
