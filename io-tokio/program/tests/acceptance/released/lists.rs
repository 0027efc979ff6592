//! The lists of names, how a new release writes them, and whether all names are used.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::program;
use crate::support::round::workspace;

/// Programs inside the server's executable.
const TOOLS: [&str; 5] = ["bench", "ctl", "grpc-proxy", "gateway", "utl"];
/// Maximum indentation of a flag in a help text. Continued descriptions are indented further.
const FLAG_INDENT_MAX: usize = 6;

/// Path of a file in `released/`.
pub(super) fn path(file: &str) -> PathBuf {
    workspace().join("io-tokio/program/tests/acceptance/released").join(file)
}

pub(super) fn read(file: &str) -> String {
    std::fs::read_to_string(path(file)).unwrap_or_default()
}

/// The lines of a list.
pub(super) fn names(file: &str) -> BTreeSet<String> {
    read(file).lines().map(str::to_owned).collect()
}

/// Whether the lists are to be renewed.
pub(super) fn is_writing() -> bool {
    std::env::var_os("QUORATE_WRITE_RELEASED").is_some_and(|value| value == "1")
}

/// Writes a sorted list.
pub(super) fn write(file: &str, names: &BTreeSet<String>) {
    let text: String = names.iter().map(|name| format!("{name}\n")).collect();
    std::fs::write(path(file), text).expect("a folder of this repository");
}

/// Asserts that everything in a list of the release was found.
pub(super) fn assert_all(listed: &BTreeSet<String>, found: &BTreeSet<String>, what: &str) {
    assert!(!listed.is_empty(), "an empty list");
    let missing: Vec<&str> = listed.difference(found).map(String::as_str).collect();
    assert!(missing.is_empty(), "{} {what}:\n{}", missing.len(), missing.join("\n"));
}

/// Path of a simulator beside the server under test, named after it.
pub(super) fn simulator(name: &str) -> PathBuf {
    let server = program();
    let own = server.file_name().expect("a program").to_string_lossy().into_owned();
    server.with_file_name(own + name.trim_start_matches("quorate"))
}

/// Names of all commands and flags of the tools, from their help texts: `ctl get --prefix`.
pub(super) fn of_tools() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for tool in TOOLS {
        collect(&program(), &[tool], tool, &mut names);
    }
    names
}

/// Like `of_tools`, for a simulator.
pub(super) fn of_simulator(program: &Path, name: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    collect(program, &[], name, &mut names);
    names
}

/// Names of the server's flags.
pub(super) fn of_server() -> BTreeSet<String> {
    flags(&help(&program(), &["--help"])).iter().map(|it| it.replace("--", "")).collect()
}

/// Adds a command, its flags, and everything below it.
fn collect(program: &Path, words: &[&str], name: &str, names: &mut BTreeSet<String>) {
    let text = help(program, &[words, &["--help"]].concat());
    let below = commands(&text);
    let mut own = flags(&text);
    if below.contains("options") {
        own.extend(flags(&help(program, &[words, &["options"]].concat())));
    }
    // Some help texts repeat the flags of the commands above.
    let above: Vec<&str> = name.match_indices(' ').map(|(end, _)| &name[..end]).collect();
    own.retain(|flag| !above.iter().any(|above| names.contains(&format!("{above} {flag}"))));
    names.insert(name.to_owned());
    names.extend(own.iter().map(|flag| format!("{name} {flag}")));
    for command in &below {
        if command == "help" {
            names.insert(format!("{name} help"));
            continue;
        }
        collect(program, &[words, &[command]].concat(), &format!("{name} {command}"), names);
    }
}

fn help(program: &Path, words: &[&str]) -> String {
    let output = Command::new(program).args(words).output().expect("a program");
    String::from_utf8(output.stdout).expect("text")
}

/// The commands in a help text.
fn commands(help: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut title = "";
    for line in help.lines().filter(|line| !line.is_empty()) {
        match line.strip_prefix("  ") {
            None => title = line.trim_end_matches(':'),
            Some(row) if title.ends_with("ommands") => {
                found.extend(row.split(' ').next().map(str::to_owned));
            }
            Some(_) => {}
        }
    }
    found
}

/// The flags in a help text, short and long.
fn flags(help: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in help.lines() {
        let row = line.trim_start();
        if line.len() - row.len() <= FLAG_INDENT_MAX {
            let words = row.split([' ', ',', '=', '[']);
            let flags = words.filter(|word| !word.is_empty()).take_while(|it| it.starts_with('-'));
            found.extend(flags.map(str::to_owned));
        }
    }
    found.retain(|flag| !matches!(flag.as_str(), "-h" | "--help"));
    found
}

/// The names in a list that a command line uses.
pub(super) fn used(listed: &BTreeSet<String>, words: &[String]) -> Vec<String> {
    let mut command = words[0].clone();
    let mut used = vec![command.clone()];
    for word in words[1..].iter().take_while(|word| *word != "--") {
        let below = format!("{command} {word}");
        if !word.starts_with('-') {
            if listed.contains(&below) {
                used.push(below.clone());
                command = below;
            }
            continue;
        }
        let flag = word.split('=').next().unwrap_or_default();
        let ends = command.match_indices(' ').map(|(end, _)| end).chain([command.len()]);
        let owners = ends.map(|end| format!("{} {flag}", &command[..end]));
        used.extend(owners.filter(|name| listed.contains(name)));
    }
    used
}
