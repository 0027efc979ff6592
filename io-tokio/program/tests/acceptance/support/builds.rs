//! Compiles the programs in Go and Rust that tests run. That happens before the first test, so that
//! no compiler takes the processors away from a cluster.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use super::round::{target, workspace};
use super::{find_client, find_optional_client, search_path};

/// A program that is compiled only if a selected test needs it.
struct Build {
    /// The beginnings of the names of these tests.
    tests: &'static [&'static str],
    /// Without this tool the program is not compiled, and its tests are ignored.
    tool: &'static str,
    /// Its folder below `tests/`.
    source: &'static str,
    /// The shell command that compiles it there. `$0` is the folder `target`, `$1` is cargo.
    script: &'static str,
    /// Its path below `target/`.
    program: &'static str,
    /// The outcome, with the output of a compiler that has failed.
    outcome: OnceLock<Result<PathBuf, String>>,
}

static GO_CLIENT: Build = Build {
    tests: &[
        "go_client::",
        "join::retire::all",
        "proxy::bursts",
        "registry::programs::endpoints",
        "secured_cluster::",
    ],
    tool: "go",
    source: "acceptance/go",
    script: r#"go vet . && go build -mod=readonly -o "$0/accept-go/round" ."#,
    program: "accept-go/round",
    outcome: OnceLock::new(),
};

static RUST_CLIENT: Build = Build {
    tests: &["rust_client::", "secured_cluster::"],
    tool: "protoc",
    source: "acceptance/etcd_client",
    script: r#""$1" build --quiet --locked --target-dir "$0/etcd-client""#,
    program: "etcd-client/debug/accept-etcd-client",
    outcome: OnceLock::new(),
};

static WAL_READER: Build = Build {
    tests: &["wal_interop::"],
    tool: "go",
    source: "wal_interop",
    script: r#"go build -o "$0/accept-go/read-wal" ."#,
    program: "accept-go/read-wal",
    outcome: OnceLock::new(),
};

/// Compiles what these tests need.
pub(crate) fn build_for(tests: &[&str]) {
    for build in [&GO_CLIENT, &RUST_CLIENT, &WAL_READER] {
        let needs_it = |test: &&str| build.tests.iter().any(|start| test.starts_with(start));
        if tests.iter().any(needs_it) && search_path(build.tool).is_some() {
            eprintln!("compiling tests/{}", build.source);
            build.outcome.get_or_init(|| build.compile());
        }
    }
}

impl Build {
    fn compile(&self) -> Result<PathBuf, String> {
        let mut shell = Command::new("sh");
        shell.args(["-c", self.script]).arg(target()).arg(env!("CARGO")).stdin(Stdio::null());
        shell.current_dir(workspace().join("io-tokio/program/tests").join(self.source));
        let output = shell.output().expect("a shell");
        let errors = || String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then(|| target().join(self.program)).ok_or_else(errors)
    }

    fn program(&self) -> &Path {
        let outcome = self.outcome.get().expect("support/builds.rs names this test");
        outcome.as_ref().unwrap_or_else(|errors| panic!("tests/{}: {errors}", self.source))
    }
}

/// The program that runs steps with etcd's Go client.
pub(crate) fn go_client() -> &'static Path {
    find_optional_client(GO_CLIENT.tool);
    GO_CLIENT.program()
}

/// The program that runs steps with the crate `etcd-client`.
pub(crate) fn rust_client() -> &'static Path {
    find_client(RUST_CLIENT.tool);
    RUST_CLIENT.program()
}

/// The program that prints a log as etcd's code reads it.
pub(crate) fn wal_reader() -> &'static Path {
    find_client(WAL_READER.tool);
    WAL_READER.program()
}
