//! The server's flags. Each member in `servers.txt` starts four times: with flags, with variables,
//! with a YAML file, and with one whose keys are nested. A quick run starts only those in
//! `ALWAYS_IN_ALL_WAYS` more than once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use quorate_io_tokio::units::parse_duration;
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use super::lists;
use super::running::Running;
use crate::support::dns::NameServer;
use crate::support::secured::{Pki, shown};
use crate::support::{Cluster, READY, free_addr, is_quick, program, require_quorate};

/// An unknown name. The server must complain about it, and about no other.
const UNKNOWN: &str = "no-such-flag";

/// The members that have most of the flags.
const ALWAYS_IN_ALL_WAYS: [&str; 2] = ["plain", "certificates"];

/// Flags and their values.
type Flags = Vec<(String, String)>;

/// How the server is given its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    CommandLine,
    Environment,
    File,
    NestedFile,
}

use Source::{CommandLine, Environment, File, NestedFile};

/// The members of `servers.txt` by name.
fn members() -> BTreeMap<String, Flags> {
    let mut members = BTreeMap::<String, Flags>::new();
    let mut name = String::new();
    for line in lists::read("servers.txt").lines() {
        if let Some(title) = line.strip_prefix("## ") {
            title.clone_into(&mut name);
        } else if let Some((flag, value)) = line.split_once('=').filter(|_| !line.starts_with('#'))
        {
            members.entry(name.clone()).or_default().push((flag.to_owned(), value.to_owned()));
        }
    }
    members
}

/// Starts a member of `servers.txt` in all ways. `known` replaces words in its values.
fn start(name: &str, known: &[(&str, String)], env: &[(String, String)]) {
    require_quorate();
    let flags = members().remove(name).expect("a member in servers.txt");
    let nested = nested_keys();
    let has_nested = flags.iter().any(|(flag, _)| nested.contains_key(flag));
    let ways = if is_quick() && !ALWAYS_IN_ALL_WAYS.contains(&name) { 1 } else { usize::MAX };
    for source in [CommandLine, Environment, File, NestedFile].into_iter().take(ways) {
        if source == NestedFile && !has_nested {
            continue;
        }
        let dir = TempDir::with_prefix("released").expect("a temporary directory");
        let mut values =
            vec![("$dir", dir.path().display().to_string()), ("$token", format!("{source:?}"))];
        for port in ["$client", "$peer", "$http", "$metrics", "$collector"] {
            values.push((port, free_addr().to_string()));
        }
        values.extend(known.iter().cloned());
        let filled = flags.iter().map(|(flag, value)| {
            let fill = |text: String, (word, value): &(&str, String)| text.replace(word, value);
            (flag.clone(), values.iter().fold(value.clone(), fill))
        });
        let mut command = command(source, &filled.collect(), dir.path());
        command.current_dir(dir.path()).envs(env.iter().cloned());
        let mut server = Running::start(command, b"");
        if let Err(output) = server.wait_for(READY) {
            panic!("{name} by {source:?} does not serve:\n{output}");
        }
        assert_no_complaint(source, &server.output(), &flags);
    }
}

/// The server with these flags, and with one that it does not know if it may ignore that.
fn command(source: Source, flags: &Flags, dir: &Path) -> Command {
    let mut command = Command::new(program());
    match source {
        CommandLine => {
            command.args(flags.iter().map(|(flag, value)| format!("--{flag}={value}")));
        }
        Environment => {
            command.env(variable(UNKNOWN), "1");
            command.envs(flags.iter().map(|(flag, value)| (variable(flag), value)));
        }
        File | NestedFile => {
            let text = if source == File { yaml(flags) } else { nested(flags).to_string() };
            let path = dir.join("settings.yaml");
            std::fs::write(&path, text).expect("a folder of ours");
            match source {
                File => command.arg("--config-file").arg(path),
                _ => command.env("ETCD_CONFIG_FILE", path),
            };
        }
    }
    command
}

fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

/// A value as it is written in files: durations in nanoseconds.
fn value(text: &str) -> Value {
    let has_unit = text.ends_with(|it: char| it.is_ascii_alphabetic());
    match (text, parse_duration(text).filter(|_| has_unit)) {
        (_, Some(duration)) => json!(u64::try_from(duration.as_nanos()).expect("a short time")),
        ("true" | "false", _) => json!(text == "true"),
        _ => text.parse::<i64>().map_or_else(|_| json!(text), |number| json!(number)),
    }
}

fn yaml(flags: &Flags) -> String {
    let mut text = format!("{UNKNOWN}: 1\n");
    for (flag, word) in flags {
        writeln!(text, "{flag}: {}", value(word)).expect("a text");
    }
    text
}

/// Nested keys by flag, such as `client-transport-security.cert-file` for `cert-file`.
fn nested_keys() -> BTreeMap<String, String> {
    let names = lists::names("keys.txt");
    let pairs = names.iter().map(|line| line.split_once(' ').expect("a key and its flag"));
    pairs.map(|(key, flag)| (flag.to_owned(), key.to_owned())).collect()
}

/// The contents of a file with nested keys, as JSON, which is YAML as well.
fn nested(flags: &Flags) -> Value {
    let keys = nested_keys();
    let mut root = Map::new();
    root.insert(UNKNOWN.to_owned(), json!(1));
    for (flag, word) in flags {
        let key = keys.get(flag).unwrap_or(flag);
        let parts: Vec<&str> = key.split('.').collect();
        let (last, above) = parts.split_last().expect("a name");
        let mut map = &mut root;
        for part in above {
            let inner = map.entry(*part).or_insert_with(|| json!({}));
            map = inner.as_object_mut().expect("a map");
        }
        map.insert((*last).to_owned(), value(word));
    }
    Value::Object(root)
}

/// Asserts that the log calls none of these flags unknown, in the words with which it mentions the
/// one that is.
fn assert_no_complaint(source: Source, log: &str, flags: &Flags) {
    let keys = nested_keys();
    let name_of = |flag: &str| match source {
        CommandLine => flag.to_owned(),
        Environment => variable(flag),
        File => flag.to_owned(),
        NestedFile => keys.get(flag).map_or(flag, String::as_str).to_owned(),
    };
    if source == CommandLine {
        // An unknown flag would have ended the start.
        return;
    }
    let parsed = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let messages: BTreeSet<String> =
        parsed.filter_map(|line| line["msg"].as_str().map(str::to_owned)).collect();
    let unknown = name_of(UNKNOWN);
    let error_output = messages.iter().find(|message| message.contains(&unknown));
    let error_output = error_output.unwrap_or_else(|| panic!("nothing about {unknown} in\n{log}"));
    for (flag, _) in flags {
        let same = error_output.replace(&unknown, &name_of(flag));
        assert!(!messages.contains(&same), "{source:?}: {same}");
    }
}

#[test]
fn member_accepts_all_flags() {
    start("plain", &[], &[]);
}

#[test]
fn member_accepts_all_certificate_flags() {
    let pki = Pki::new();
    std::fs::write(pki.path("list"), pki.authority.revoke(&[99])).expect("a folder of ours");
    start("certificates", &[("$pki", pki.dir.path().display().to_string())], &[]);
}

#[test]
fn member_generates_its_own_certificates() {
    start("own certificates", &[], &[]);
}

#[test]
fn member_finds_cluster_by_discovery_service() {
    let pki = Pki::new();
    let service = Cluster::start_with(1, &pki.options());
    for source in [CommandLine, Environment, File, NestedFile] {
        let key = format!("/_etcd/registry/{source:?}/_config/size");
        let mut put = Command::new(program());
        put.args(["ctl", "--endpoints", &service.endpoints(), "put", &key, "1"]);
        put.envs(shown(&pki.authority.cert(), &pki.client));
        assert!(put.output().expect("a client").status.success());
    }
    let known = [
        ("$pki", pki.dir.path().display().to_string()),
        ("$service", service.members[0].client.to_string()),
    ];
    start("discovery", &known, &[]);
}

#[test]
fn member_finds_cluster_by_dns() {
    let server = NameServer::start();
    let peer = free_addr();
    server.put("_etcd-server-blue._tcp.example.test", &[peer.port()]);
    start("records", &[("$known", peer.to_string())], &[server.variable()]);
}

#[test]
fn all_flags_of_the_server_are_used() {
    require_quorate();
    if lists::is_writing() {
        lists::write("flags.txt", &lists::of_server());
    }
    let mut used: BTreeSet<String> =
        members().into_values().flatten().map(|(flag, _)| flag).collect();
    let flags: BTreeSet<String> = nested_keys().into_keys().collect();
    lists::assert_all(&flags, &used, "names are not used");
    // `start` uses the first, `is_quorate` the second.
    used.extend(["config-file", "version"].map(str::to_owned));
    lists::assert_all(&lists::names("flags.txt"), &used, "names are not used");
}
