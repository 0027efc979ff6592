//! Runs `etcdctl`: Debian's version 3.4, or 3.7.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::following::Following;
use super::{Cluster, DEADLINE, find_client};

/// Timeout of a command that may fail, for example because its member is down.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Path of etcdctl 3.7, built next to etcd or set by a variable.
pub(crate) fn find_newest() -> PathBuf {
    let named = std::env::var_os("QUORATE_COMPAT_ETCDCTL").map(PathBuf::from);
    let built = super::round::workspace().join("target/reference-etcd/etcdctl");
    super::find_at(named.unwrap_or(built), "no etcdctl 3.7: .ci/clients builds it")
}

/// Variables that let a command of `quorate ctl` or etcdctl wait until the [`DEADLINE`].
pub(crate) fn long_timeouts() -> [(&'static str, String); 2] {
    ["ETCDCTL_COMMAND_TIMEOUT", "ETCDCTL_DIAL_TIMEOUT"].map(|name| (name, format!("{DEADLINE:?}")))
}

/// etcdctl with the endpoints of one cluster.
#[derive(Clone)]
pub(crate) struct Ctl {
    program: PathBuf,
    endpoints: String,
    env: Vec<(String, String)>,
}

impl Ctl {
    /// The etcdctl on `PATH`.
    pub(crate) fn find(cluster: &Cluster) -> Self {
        let endpoints = cluster.endpoints();
        let env = Vec::new();
        Self { program: find_client("etcdctl"), endpoints, env }
    }

    /// Like `find`, for version 3.7.
    pub(crate) fn newest(cluster: &Cluster) -> Self {
        let endpoints = cluster.endpoints();
        let env = Vec::new();
        Self { program: find_newest(), endpoints, env }
    }

    /// A copy of the client with other endpoints.
    pub(crate) fn at(&self, endpoints: String) -> Self {
        Self { endpoints, ..self.clone() }
    }

    /// A copy of the client with additional environment variables.
    pub(crate) fn with(&self, env: Vec<(String, String)>) -> Self {
        Self { env, ..self.clone() }
    }

    fn command(&self, args: &[&str], timeout: Duration) -> Command {
        let mut command = Command::new(&self.program);
        command.env("ETCDCTL_API", "3").env("ETCDCTL_ENDPOINTS", &self.endpoints);
        command.envs(self.env.iter().cloned());
        command.arg(format!("--command-timeout={timeout:?}"));
        command.arg(format!("--dial-timeout={:?}", timeout / 2)).args(args);
        command
    }

    /// Runs a command.
    pub(crate) fn output(&self, args: &[&str]) -> Output {
        self.output_with_input(args, "")
    }

    /// Runs a command, which must succeed, and returns its output.
    pub(crate) fn run(&self, args: &[&str]) -> String {
        self.run_with_input(args, "")
    }

    /// Like `run`, with this input.
    pub(crate) fn run_with_input(&self, args: &[&str], input: &str) -> String {
        printed(args, &self.execute(args, input, DEADLINE))
    }

    /// Returns the output, or the last line of the error.
    pub(crate) fn try_with_input(&self, args: &[&str], input: &str) -> Result<String, String> {
        let output = self.output_with_input(args, input);
        match output.status.success() {
            true => Ok(printed(args, &output)),
            false => Err(error_output(args, &output)),
        }
    }

    pub(crate) fn output_with_input(&self, args: &[&str], input: &str) -> Output {
        self.execute(args, input, SHORT_TIMEOUT)
    }

    fn execute(&self, args: &[&str], input: &str, timeout: Duration) -> Output {
        let mut command = self.command(args, timeout);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("etcdctl runs");
        let mut stdin = child.stdin.take().expect("a piped stdin");
        stdin.write_all(input.as_bytes()).expect("etcdctl reads its input");
        drop(stdin);
        child.wait_with_output().expect("our own child")
    }

    /// Runs a command, which must succeed, and parses its output as JSON.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let mut args = args.to_vec();
        args.extend(["-w", "json"]);
        let text = self.run(&args);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error} in {text}"))
    }

    /// Runs a command, which must fail, and returns the last line of the error.
    pub(crate) fn fail(&self, args: &[&str]) -> String {
        error_output(args, &self.output(args))
    }

    /// Like `fail`, with this input.
    pub(crate) fn fail_with_input(&self, args: &[&str], input: &str) -> String {
        error_output(args, &self.output_with_input(args, input))
    }

    /// Starts a command whose output is read line by line.
    pub(crate) fn follow(&self, args: &[&str]) -> Following {
        Following::start(self.command(args, DEADLINE))
    }

    /// Watches a key. Returns when the watch has begun.
    pub(crate) fn watch(&self, key: &str) -> Following {
        let answer = self.json(&["get", key]);
        let revision = answer["header"]["revision"].as_u64().expect("a revision");
        self.follow(&["watch", key, &format!("--rev={}", revision + 1)])
    }
}

fn printed(args: &[&str], output: &Output) -> String {
    let error_output = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?} failed: {error_output}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn error_output(args: &[&str], output: &Output) -> String {
    assert!(!output.status.success(), "{args:?} should have failed");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    text.lines().last().unwrap_or_default().to_string()
}
