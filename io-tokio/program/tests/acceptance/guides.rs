//! Runs every command in the pages for users and compares the output. Also checks that
//! `docs/compatibility.md` matches what the other tests compare.
//!
//! All blocks of a page marked `console` are one shell session. Lines that begin with `$` are
//! commands, and the lines below must be printed; `...` stands for any text. Addresses and paths
//! are replaced by free ones. A block whose first line is a comment with a path is that file.
//!
//! `guides/given/` has what a page takes for granted, such as a running member. Programs that need
//! root, systemd or a long build are replaced by those in `guides/stand_ins/`. What is not run is
//! listed in `guides/inventory.rs`.

mod inventory;
mod page;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use quorate_test_harness::missing;

use crate::support::round::workspace;
use crate::support::{find_client, reference_etcd};
use session::{Setup, follow};

/// Declares a test for each page, and the list of all.
macro_rules! pages {
    ($($test:ident $page:literal $body:block)*) => {
        const PAGES: &[&str] = &[$($page),*];
        $(
            #[test]
            fn $test() {
                follow($page, &$body);
            }
        )*
    };
}

pages! {
    readme "README.md" {
        Setup::default().given(include_str!("guides/given/defaults.md")).stand_in("cargo")
    }
    backups "docs/backups.md" {
        find_client("etcdctl");
        let settings = page::read("io-tokio/packaging/systemd/quorate.yaml");
        Setup::default()
            .given(&format!("```\n# /etc/quorate/quorate.yaml\n{settings}```\n"))
            .given(include_str!("guides/given/service.md"))
            .stand_in("systemctl")
    }
    cluster "docs/cluster.md" { Setup::default() }
    console "docs/console.md" {
        Setup::default()
            .given(include_str!("guides/given/defaults.md"))
            .checked_by(include_str!("guides/given/console_after.md"))
    }
    debian "docs/debian.md" {
        find_client("dpkg-deb");
        Setup::default()
            .given(&other_machine("b", "10.0.0.2"))
            .given(&other_machine("c", "10.0.0.3"))
            .given(include_str!("guides/given/package.md"))
            .checked_by(include_str!("guides/given/package_after.md"))
            .stand_in("apt-get")
            .stand_in("systemctl")
    }
    examples "docs/examples/README.md" {
        find_client("etcdctl");
        Setup::default().given(include_str!("guides/given/member.md"))
    }
    failures "docs/failures.md" { Setup::default() }
    gateway "docs/gateway.md" {
        Setup::default().given(include_str!("guides/given/members.md"))
    }
    install "docs/install.md" {
        find_client("dpkg-deb");
        Setup::default().stand_in("cargo")
    }
    migration "docs/migration.md" {
        let etcd = reference_etcd::find();
        let etcdutl = etcd.with_file_name("etcdutl");
        if !etcdutl.is_file() {
            missing("no etcdutl beside the etcd to compare with");
        }
        Setup::default().program("etcd", etcd).program("etcdutl", etcdutl)
    }
    bench "docs/bench.md" {
        Setup::default().given(include_str!("guides/given/member.md"))
    }
    tls "docs/tls.md" {
        find_client("etcdctl");
        find_client("openssl");
        Setup::default()
    }
    tuning "docs/tuning.md" { Setup::default() }
    upgrade "docs/upgrade.md" { Setup::default() }
    users "docs/users.md" {
        Setup::default().given(include_str!("guides/given/passwords.md"))
    }
}

/// The settings of another machine, made of the first one's in `docs/debian.md` as the page says.
fn other_machine(name: &str, address: &str) -> String {
    let blocks = page::blocks(&page::read("docs/debian.md"));
    let path = "/etc/quorate/quorate.yaml";
    let first = blocks.iter().find(|block| block.path() == Some(path)).unwrap();
    let line = |line: &String| match line.starts_with("initial-cluster:") {
        true => line.clone(),
        false => line
            .replace("name: a", &format!("name: {name}"))
            .replace("10.0.0.1", address)
            .replace(",http://127.0.0.1:2379", "")
            .replace("quorate.yaml", &format!("{name}.yaml"))
            .replace("member-data", &format!("{name}-data")),
    };
    format!("```\n{}\n```\n", first.lines.iter().map(line).collect::<Vec<_>>().join("\n"))
}

/// The version in a file: the text after `before`, up to a delimiter.
fn version_in(file: &str, before: &str) -> String {
    let path = workspace().join("io-tokio/program/tests/acceptance").join(file);
    let text = fs::read_to_string(path).unwrap();
    let (_, after) = text.split_once(before).unwrap_or_else(|| panic!("{file}: {before}"));
    let is_end = |letter: char| letter.is_whitespace() || letter == '"';
    after.split(is_end).next().unwrap().to_owned()
}

/// Number of tested authorization cases for each call, by service.
fn situations() -> BTreeMap<&'static str, BTreeMap<&'static str, usize>> {
    let mut all: BTreeMap<_, BTreeMap<_, usize>> = BTreeMap::new();
    let mut call = None;
    for line in include_str!("auth_matrix/rows.txt").lines() {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            call = name.split_once('/');
        } else if !line.is_empty() && !line.starts_with('#') && !line.starts_with("before ") {
            let (service, method) = call.unwrap();
            *all.entry(service).or_default().entry(method).or_default() += 1;
        }
    }
    all
}

/// Number of lines that begin with `start`, and of different words after it.
fn count(text: &str, start: &str) -> (usize, usize) {
    let asked: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(start)).collect();
    let first = |line: &&str| line.split(' ').next().unwrap_or_default().to_owned();
    (asked.len(), asked.iter().map(first).collect::<BTreeSet<_>>().len())
}

const INTRODUCTION: &str = "\
# Compatibility

Each run of the tests compares Quorate with a real etcd 3.7.4, and tries clients that others wrote.
`io-tokio/program/tests/acceptance/guides.rs` writes this page, and fails when it is stale. Known differences
are in [differences.md](differences.md).

## Calls

The tests send these requests to both servers, as fourteen callers with simple tokens and as
thirteen with signed ones: without a token, with a wrong and an expired one, and with
every shape of rights. Beside them random requests (`compat/random.rs`) compare whole answers.

| Service | Calls, and how many requests of each |
|---|---|
";

fn table() -> String {
    let mut table = INTRODUCTION.to_owned();
    for (service, calls) in situations() {
        let calls: Vec<String> =
            calls.iter().map(|(call, count)| format!("{call} {count}")).collect();
        writeln!(table, "| {service} | {} |", calls.join(", ")).unwrap();
    }
    let (requests, paths) = count(include_str!("gateway.txt"), "> POST ");
    let ctl = include_str!("ctl.txt").lines();
    let is_command = |line: &&str| !line.is_empty() && !line.starts_with(['#', '?']);
    let commands = ctl.filter(is_command).filter(|line| !line.starts_with("env ")).count();
    writeln!(
        table,
        "\n## Tools and clients\n\n| What | Compared or run |\n|---|---|\n\
         | JSON gateway | {requests} requests to {paths} paths, answers to the byte |\n\
         | etcdctl 3.7 | {commands} command lines, to it and to `quorate ctl` |\n\
         | end-to-end tests of etcd itself ([but for](../io-tokio/program/tests/acceptance/e2e.rs)) | {} |\n\
         | storage tests of Kubernetes' API server | {} |\n\
         | clientv3 of Go | {} |\n| etcd-client of Rust | {} |\n| etcd3 of Node | {} |\n\
         | aetcd of Python | {} |\n| etcd3 of Python | {} |\n| etcd3gw of Python | {} |\n\
         | Patroni, which decides who leads a PostgreSQL cluster | {} |",
        version_in("e2e.rs", "go.etcd.io/etcd/tests/v3@"),
        version_in("apiserver.rs", "k8s.io/apiserver@"),
        version_in("go/go.mod", "go.etcd.io/etcd/client/v3 "),
        version_in("etcd_client/Cargo.toml", "etcd-client = { version = \""),
        version_in("node/package.json", "\"etcd3\": \""),
        version_in("python/requirements.txt", "aetcd=="),
        version_in("python/requirements-etcd3.txt", "etcd3=="),
        version_in("python/requirements.txt", "etcd3gw=="),
        version_in("python/requirements.txt", "patroni=="),
    )
    .unwrap();
    let help = Command::new(env!("CARGO_BIN_EXE_quorate")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let flags = help.lines().filter(|line| line.trim_start().starts_with("--")).count();
    let silent = fs::read_to_string(workspace().join("docs/flags.md")).unwrap();
    let silent = silent.lines().filter(|line| line.starts_with("| `--")).count();
    writeln!(
        table,
        "\n## Flags\n\n`quorate --help` lists {flags}; {silent} of etcd's flags are accepted and \
         change nothing ([why](flags.md)).",
    )
    .unwrap();
    table
}

/// `QUORATE_WRITE_TABLE=1` updates the table.
#[test]
fn the_table_of_compatibility_is_what_is_tested() {
    let path = workspace().join("docs/compatibility.md");
    if std::env::var_os("QUORATE_WRITE_TABLE").is_some() {
        fs::write(&path, table()).unwrap();
    }
    assert_eq!(fs::read_to_string(path).unwrap_or_default(), table());
}
