//! Pages whose tables come from the program and from other tests. The text above [`MARKER`] is
//! written by hand; `QUORATE_WRITE_TABLE=1` renews the rest.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use super::inventory::output;
use super::page::read;
use crate::support::round::workspace;

const MARKER: &str = "<!-- A test generates the rest of this page: see CONTRIBUTING.md. -->\n";

fn assert_is_current(page: &str, generated: &str) {
    let text = read(page);
    let (head, found) = text.split_once(MARKER).unwrap_or_else(|| panic!("{page}: no {MARKER}"));
    if std::env::var_os("QUORATE_WRITE_TABLE").is_some() {
        fs::write(workspace().join(page), format!("{head}{MARKER}{generated}")).unwrap();
    } else {
        assert_eq!(found, generated, "{page} is stale: run this test with QUORATE_WRITE_TABLE=1");
    }
}

/// The version in a file: the text after `before`, up to a delimiter.
fn version_in(file: &str, before: &str) -> String {
    let path = workspace().join("io-tokio/program/tests/acceptance").join(file);
    let text = fs::read_to_string(path).unwrap();
    let (_, after) = text.split_once(before).unwrap_or_else(|| panic!("{file}: {before}"));
    let is_end = |letter: char| letter.is_whitespace() || letter == '"';
    after.split(is_end).next().unwrap().to_owned()
}

/// A row for each service, with the calls that the table of permissions sends to both servers.
fn services() -> String {
    let mut services: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in include_str!("../auth_matrix/rows.txt").lines() {
        let name = line.strip_prefix('[').and_then(|line| line.strip_suffix(']'));
        if let Some((service, call)) = name.and_then(|name| name.split_once('/')) {
            services.entry(service).or_default().push(call);
        }
    }
    let mut table = "\n## Supported calls\n\n| Service | Calls |\n|---|---|\n".to_owned();
    for (service, mut calls) in services {
        calls.sort_unstable();
        calls.dedup();
        writeln!(table, "| `{service}` | {} |", calls.join(", ")).unwrap();
    }
    table
}

/// Programs that tests run: name, the file that has the version, and the text before it.
const CLIENTS: [(&str, &str, &str); 9] = [
    ("Go: `clientv3`", "go/go.mod", "go.etcd.io/etcd/client/v3 "),
    ("Rust: `etcd-client`", "etcd_client/Cargo.toml", "etcd-client = { version = \""),
    ("Node: `etcd3`", "node/package.json", "\"etcd3\": \""),
    ("Python: `aetcd`", "python/requirements.txt", "aetcd=="),
    ("Python: `etcd3`", "python/requirements-etcd3.txt", "etcd3=="),
    ("Python: `etcd3gw`", "python/requirements.txt", "etcd3gw=="),
    ("Patroni", "python/requirements.txt", "patroni=="),
    (
        "storage tests of Kubernetes' API server (before each release)",
        "apiserver/mod.rs",
        "k8s.io/apiserver@",
    ),
    ("etcd's end-to-end tests (before each release)", "e2e.rs", "go.etcd.io/etcd/tests/v3@"),
];

#[test]
fn compatibility_page_lists_tested_calls_and_clients() {
    let mut tables = services() + "\n## Tested clients\n\n| Client | Version |\n|---|---|\n";
    for (name, file, before) in CLIENTS {
        writeln!(tables, "| {name} | {} |", version_in(file, before)).unwrap();
    }
    assert_is_current("docs/compatibility.md", &tables);
}

/// The flags of a section of `--help`: name, default and description.
fn flags_in(section: &str) -> Vec<[&str; 3]> {
    let flags = section.split("\n  --").skip(1).map(|flag| {
        let (name, rest) = flag.split_once(" '").unwrap();
        let (default, help) = rest.split_once("'\n").unwrap();
        [name, default, help.trim()]
    });
    flags.collect()
}

/// A sentence of `--help` in Markdown: flags become code.
fn markdown(help: &str) -> String {
    let word = |word: &str| {
        let flag = word.trim_end_matches([',', ';', '.', ':']);
        // A quote ends a whole command.
        let is_flag = word.starts_with("--") && !flag.ends_with('\'');
        if is_flag { word.replace(flag, &format!("`{flag}`")) } else { word.into() }
    };
    help.split(' ').map(word).collect::<Vec<String>>().join(" ").replace('|', "\\|")
}

/// `--help` prints the server's table of flags, and then those without effect.
#[test]
fn flag_reference_lists_every_flag_of_the_server() {
    let help = output("--help");
    let sections = help.split("\n\n").skip_while(|section| !section.starts_with("Member:"));
    let sections: Vec<&str> = sections.collect();
    let (ignored, sections) = sections.split_last().unwrap();
    let mut tables = String::new();
    for section in sections {
        let (title, _) = section.split_once(':').unwrap();
        writeln!(tables, "\n## {title}\n\n| Flag | Default | Meaning |\n|---|---|---|").unwrap();
        for [name, default, help] in flags_in(section) {
            let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
            writeln!(tables, "| `--{name}` | {default} | {} |", markdown(help)).unwrap();
        }
    }
    tables += "\n## Flags without effect\n\n| Flags | Why |\n|---|---|\n";
    for flags in flags_in(ignored).chunk_by(|[.., one], [.., next]| one == next) {
        let names: Vec<String> = flags.iter().map(|[name, ..]| format!("`--{name}`")).collect();
        writeln!(tables, "| {} | {} |", names.join(", "), markdown(flags[0][2])).unwrap();
    }
    assert_is_current("docs/flag-reference.md", &tables);
}
