//! Command lines of a release, with the answers that it gave.
//!
//! ```text
//! > ctl get a            its output and exit code are compared
//!     a                  the recorded output: an ID is ID, a long number too
//! $ utl check $dir/a     must succeed
//! ? ctl get copy/a       is repeated until it succeeds and prints something
//! & ctl lock l           must print something, and runs until the next title
//! ~ ctl make-mirror b    runs until the next title
//! ```
//!
//! Words such as `$dir` are replaced. Text after ` <<` is typed.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::symlink;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use quorate_test_harness::{ignore, missing};

use super::running::Running;
use super::{lists, unpack};
use crate::support::dns::NameServer;
use crate::support::lines::{self, Line, Names};
use crate::support::secured::Pki;
use crate::support::{
    Cluster, Options, assert_eventually, free_addr, let_pass, program, require_quorate,
};

/// Time that a failing command gets to end after its message. A longer one finds more failures.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// Beginnings of lines with a command.
const STEPS: [&str; 5] = ["> ", "$ ", "? ", "& ", "~ "];
/// Beginning of the answer of a command that must not fail.
const FAILED: &str = "failed: ";
/// Beginning of a line with a recorded output.
const RECORDED: &str = "    ";
/// Programs beside the server. The second one needs a feature, and may be missing.
const SIMULATORS: [&str; 2] = ["quorate-sim", "quorate-shell-sim"];
/// An unknown variable. The client must complain about it, and about no other.
const UNKNOWN: &str = "ETCDCTL_NO_SUCH_FLAG";

/// The place in which the commands run.
struct Session {
    cluster: Cluster,
    _pki: Pki,
    dns: NameServer,
    values: Vec<(&'static str, String)>,
    names: Names,
    running: Vec<Running>,
}

impl Session {
    /// A session with a member that is not started.
    fn new() -> Self {
        let cluster = Cluster::prepare(1, &Options::with_flags(&["--bcrypt-cost=4"]));
        let dns = NameServer::start();
        let member = &cluster.members[0];
        dns.put("_etcd-client-blue._tcp.example.test", &[member.client.port()]);
        dns.put("_etcd-server-blue._tcp.example.test", &[member.client.port()]);
        let pki = Pki::new();
        let mut names = Names::new();
        std::fs::write(pki.path("list"), pki.authority.revoke(&[99])).expect("a folder of ours");
        let mut values = vec![
            ("$dir", cluster.dir().display().to_string()),
            ("$pki", pki.dir.path().display().to_string()),
            ("$endpoint", member.client.to_string()),
        ];
        for name in ["$gateway", "$proxy", "$secure", "$pages"] {
            values.push((name, free_addr().to_string()));
        }
        names.insert(member.client.to_string(), "CLIENT");
        names.insert(member.peer.to_string(), "PEER");
        names.insert(cluster.dir().display().to_string(), "DIR");
        Self { cluster, _pki: pki, dns, values, names, running: Vec::new() }
    }

    /// Runs all commands of a file, and returns the file with their current answers.
    fn run_script(&mut self, text: &str) -> String {
        let mut actual = String::new();
        for line in text.lines().filter(|line| !line.starts_with(RECORDED)) {
            if line.starts_with("## ") {
                actual += &self.stop_all();
            }
            actual += &format!("{line}\n");
            if STEPS.iter().any(|start| line.starts_with(start)) {
                let answer = self.take(&line[..1], &line[2..]);
                actual.extend(answer.lines().map(|line| format!("{RECORDED}{line}\n")));
            }
        }
        actual + &self.stop_all()
    }

    /// Stops the commands in the background, and returns the output of those that have ended.
    fn stop_all(&mut self) -> String {
        if !self.running.is_empty() {
            // Those that fail say so before they end.
            let_pass(FAILURE_DELAY);
        }
        let ended = |running: &mut Running| running.has_ended().then(|| running.output());
        let ended: Vec<String> = self.running.iter_mut().filter_map(ended).collect();
        self.running.clear();
        ended.iter().map(|output| format!("{RECORDED}{FAILED}{output}\n")).collect()
    }

    /// Runs a command, and returns what is compared: nothing, if it only has to succeed.
    fn take(&mut self, how: &str, text: &str) -> String {
        let mut line = lines::parse(text).remove(0);
        let words = self.fill(&line);
        if matches!(how, "&" | "~") {
            let mut running = Running::start(self.command(&line, &words), &line.typed);
            let printed = if how == "&" { running.wait_for("") } else { Ok(()) };
            self.running.push(running);
            return printed.map_or_else(|output| FAILED.to_owned() + &output, |()| String::new());
        }
        let mut output = self.run(&line, &words);
        let has_answer = |output: &Output| output.status.success() && !output.stdout.is_empty();
        if how == "?" && !has_answer(&output) {
            assert_eventually(&None, || {
                output = self.run(&line, &words);
                (!has_answer(&output)).then(|| format!("{text}: {output:?}"))
            });
        }
        self.learn(text, &output);
        // How numbers are compared depends on the command of `ctl`.
        line.text = text.trim_start_matches("ctl ").to_owned();
        let shown = line.shown(&output, &self.names);
        let failure = match shown.code {
            Some(0) => String::new(),
            code => format!("exit code {}: {}", code.unwrap_or(-1), shown.error_output),
        };
        let out = without_padding(&shown.out);
        if how == ">" { out + &failure } else { failure }
    }

    /// The words of a command, with all values.
    fn fill(&self, line: &Line) -> Vec<String> {
        let word = |word: &Vec<u8>| {
            let text = std::ffi::OsString::from_vec(word.clone()).into_string().expect("text");
            self.values.iter().fold(text, |text, (name, value)| text.replace(name, value))
        };
        line.words.iter().map(word).collect()
    }

    fn command(&self, line: &Line, words: &[String]) -> Command {
        let dir = self.cluster.dir();
        let mut command = match words[0].as_str() {
            // The names by which it behaves like etcd's programs.
            name @ ("etcdctl" | "etcdutl" | "etcd") => {
                let link = dir.join(name);
                if !link.exists() {
                    symlink(program(), &link).expect("a free name");
                }
                Command::new(link)
            }
            name if name.starts_with("quorate-") => Command::new(lists::simulator(name)),
            tool => {
                let mut command = Command::new(program());
                command.arg(tool);
                command
            }
        };
        command.args(&words[1..]).current_dir(dir).envs([self.dns.variable()]);
        let has_endpoints = words.iter().any(|word| word.starts_with("--endpoints="));
        if words[0].ends_with("ctl") && !has_endpoints {
            command.env("ETCDCTL_ENDPOINTS", self.cluster.members[0].client.to_string());
        }
        if !line.env.is_empty() {
            command.env(UNKNOWN, "1");
        }
        for (name, value) in &line.env {
            let fill = |text: String, (word, value): &(&str, String)| text.replace(word, value);
            command.env(name, self.values.iter().fold(value.clone(), fill));
        }
        command
    }

    fn run(&self, line: &Line, words: &[String]) -> Output {
        let mut command = self.command(line, words);
        let output = if line.typed.is_empty() {
            command.stdin(Stdio::null()).output().expect("a program")
        } else {
            let path = self.cluster.dir().join("typed");
            std::fs::write(&path, &line.typed).expect("a folder of ours");
            command.stdin(std::fs::File::open(path).expect("a file")).output().expect("a program")
        };
        let error_output = String::from_utf8_lossy(&output.stderr);
        if !line.env.is_empty() {
            assert!(error_output.contains(UNKNOWN), "nothing about {UNKNOWN}: {error_output}");
        }
        for (name, _) in &line.env {
            assert!(!error_output.contains(name), "{error_output}");
        }
        output
    }

    /// Remembers IDs for later commands.
    fn learn(&mut self, text: &str, output: &Output) {
        let name = match text {
            _ if text.starts_with("ctl lease grant") => "$lease",
            _ if text.starts_with("ctl member add") => "$added",
            _ => return,
        };
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let id = printed.split_whitespace().nth(1).unwrap_or_default().to_owned();
        self.values.retain(|(known, _)| *known != name);
        self.values.push((name, id));
    }
}

/// Runs a file and compares the answers, or records them.
fn check(file: &str, session: &mut Session) {
    let recorded = lists::read(file);
    let actual = session.run_script(&recorded);
    if lists::is_writing() {
        assert!(!actual.contains(&format!("{RECORDED}{FAILED}")), "{actual}");
        std::fs::write(lists::path(file), actual).expect("a folder of this repository");
        return;
    }
    let steps = |text: &str| -> Vec<String> {
        let starts = text.replace(&format!("\n{RECORDED}"), "\r");
        starts.lines().map(|step| step.replace('\r', "\n  ")).collect()
    };
    let both = steps(&recorded).into_iter().zip(steps(&actual));
    let different: Vec<String> = both
        .filter(|(recorded, actual)| recorded != actual)
        .map(|(recorded, actual)| format!("recorded: {recorded}\nnow: {actual}\n"))
        .collect();
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}

/// The names that a session uses, with the variables of `ctl`.
fn used(file: &str, listed: &BTreeSet<String>) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    for line in lists::read(file).lines() {
        if STEPS.iter().any(|start| line.starts_with(start)) {
            let line = lines::parse(&line[2..]).remove(0);
            let words: Vec<String> =
                line.words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
            used.extend(lists::used(listed, &words));
            used.extend(line.env.into_iter().map(|(name, _)| name));
        }
    }
    used
}

/// An ID is padded with one space for each leading zero.
fn without_padding(output: &str) -> String {
    let mut output = output.to_owned();
    while output.contains("  ID") {
        output = output.replace("  ID", " ID");
    }
    output
}

#[test]
fn padding_of_any_id_is_ignored() {
    for zeros in 0..16 {
        let line = format!("removed from cluster {}ID", " ".repeat(zeros));
        assert_eq!(without_padding(&line), "removed from cluster ID");
    }
}

#[test]
fn tool_commands_respond_as_released() {
    require_quorate();
    let mut session = Session::new();
    session.cluster.start_prepared();
    unpack("etcd.tar.gz", session.cluster.dir());
    check("session.txt", &mut session);
}

#[test]
fn simulator_commands_respond_as_released() {
    require_quorate();
    if !lists::simulator("quorate-sim").is_file() {
        missing("no quorate-sim: cargo build --workspace --bin quorate-sim");
    }
    check("quorate-sim.txt", &mut Session::new());
}

#[test]
fn shell_simulator_commands_respond_as_released() {
    require_quorate();
    if !lists::simulator("quorate-shell-sim").is_file() {
        ignore("no quorate-shell-sim: cargo build --workspace --features quorate-sim-tests/shell");
    }
    check("quorate-shell-sim.txt", &mut Session::new());
}

#[test]
fn all_commands_and_their_flags_are_used() {
    require_quorate();
    if lists::is_writing() {
        let mut names = lists::of_tools();
        for name in SIMULATORS {
            names.extend(lists::of_simulator(&lists::simulator(name), name));
        }
        lists::write("commands.txt", &names);
    }
    let mut listed = lists::names("commands.txt");
    let mut used_names = used("session.txt", &listed);
    for name in SIMULATORS {
        used_names.extend(used(&format!("{name}.txt"), &listed));
    }
    let variables = listed.iter().filter_map(|name| name.strip_prefix("ctl --"));
    let variables: BTreeSet<String> = variables
        .map(|flag| format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_")))
        .collect();
    listed.extend(variables);
    lists::assert_all(&listed, &used_names, "names are not used");
}
