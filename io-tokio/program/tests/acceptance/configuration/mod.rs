//! Compares with a real etcd which values of flags, variables and files are taken, and which value
//! that is.
//!
//! ```text
//! rows.rs        snapshot-count   both: 600 0x258 ...   neither: 6e2 ...   quorate: '600'
//! documents.rs   whole files
//! ```
//!
//! No server starts completely: `member` in its data directory is a file, which both servers find
//! only after they have logged their settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use serde_json::{Map, Value};
use tempfile::TempDir;

use crate::support::{is_quorate, program, reference_etcd, require_quorate};

mod documents;
mod rows;

use rows::Row;

/// Flags that every server gets, unless they are tested.
const BASE: [(&str, &str); 7] = [
    ("name", "m0"),
    ("listen-client-urls", "http://127.0.0.1:0"),
    ("advertise-client-urls", "http://127.0.0.1:1"),
    ("listen-peer-urls", "http://127.0.0.1:0"),
    ("initial-advertise-peer-urls", "http://127.0.0.1:1"),
    ("initial-cluster", "m0=http://127.0.0.1:1"),
    ("data-dir", "data"),
];
/// The log message with the settings.
const STARTING: &str = "starting an etcd server";
/// Settings in the log whose values differ between the servers.
const UNLIKE: [&str; 7] = [
    "caller",
    "etcd-version",
    "git-sha",
    "go-version",
    "max-cpu-available",
    "quorate-version",
    "ts",
];

/// Flags with their values.
type Flags = Vec<(String, String)>;

/// Settings, by the place where they are written.
#[derive(Clone, Debug)]
enum Settings {
    CommandLine(Flags),
    Environment(Flags),
    /// Keys of a file, with values as they are typed there.
    Keys(Flags),
    /// A whole file.
    File(Vec<u8>),
}

/// The settings that a server took, as far as its log has them, or the output with which it refused
/// them.
type Answer = Result<Map<String, Value>, String>;

/// Settings for both servers, and whether etcd and Quorate take them.
struct Case {
    settings: Settings,
    is_taken: [bool; 2],
}

/// Both servers, and a directory to run them in.
struct Servers {
    programs: [PathBuf; 2],
    dir: TempDir,
    files: AtomicUsize,
}

impl Servers {
    fn find() -> Self {
        let dir = TempDir::with_prefix("configuration").unwrap();
        std::fs::create_dir(dir.path().join("data")).unwrap();
        std::fs::write(dir.path().join("data/member"), "").unwrap();
        Self { programs: [reference_etcd::find(), program()], dir, files: AtomicUsize::new(0) }
    }

    /// Asserts that both servers answer all cases as expected.
    fn assert_all(&self, cases: &[Case]) {
        let next = AtomicUsize::new(0);
        let wrong = Mutex::new(Vec::new());
        let work = || {
            while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                wrong.lock().unwrap().extend(self.compare(case));
            }
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(work);
            }
        });
        let wrong = wrong.into_inner().unwrap();
        assert!(wrong.is_empty(), "{} differences:\n{}", wrong.len(), wrong.join("\n"));
    }

    /// Describes how the answers differ from the expected ones.
    fn compare(&self, case: &Case) -> Option<String> {
        let answers = [0, 1].map(|which| self.ask(&self.programs[which], case));
        let is_taken = answers.each_ref().map(Result::is_ok);
        let settings = match &case.settings {
            Settings::File(file) => String::from_utf8_lossy(file).into_owned(),
            settings => format!("{settings:?}"),
        };
        let [etcd, quorate] = case.is_taken;
        let expected = [etcd, if is_quorate() { quorate } else { etcd }];
        if is_taken != expected {
            let refusals = answers.map(|answer| answer.err().unwrap_or_default()).join("\n");
            return Some(format!(
                "taken by etcd and Quorate: {is_taken:?}, expected {expected:?}\n{refusals}\n\
                 {settings}\n"
            ));
        }
        let [Ok(etcd), Ok(quorate)] = answers else { return None };
        let text = |value: &Value| match value {
            Value::Array(values) => {
                let words: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
                words.join(",")
            }
            Value::String(text) => text.clone(),
            value => value.to_string(),
        };
        let differs = |name: &&String| match (&etcd[*name], quorate.get(*name)) {
            (there, Some(here)) => !UNLIKE.contains(&name.as_str()) && text(there) != text(here),
            (_, None) => false,
        };
        let name = etcd.keys().find(differs)?;
        let there = &etcd[name];
        let here = &quorate[name];
        Some(format!("{name} is {there} in etcd, {here} here\n{settings}\n"))
    }

    fn ask(&self, program: &Path, case: &Case) -> Answer {
        let mut command = Command::new(program);
        let is_ours = |(name, _): &(String, String)| name.starts_with("ETCD_");
        for (name, _) in std::env::vars().filter(is_ours) {
            command.env_remove(name);
        }
        let flag = |(name, value): (&str, &str)| format!("--{name}={value}");
        match &case.settings {
            Settings::CommandLine(flags) => {
                command.args(rest(flags).map(flag));
                command.args(flags.iter().map(|(name, value)| flag((name, value))));
            }
            Settings::Environment(flags) => {
                command.args(rest(flags).map(flag));
                command.envs(flags.iter().map(|(name, value)| {
                    (format!("ETCD_{}", name.to_uppercase().replace('-', "_")), value)
                }));
            }
            Settings::Keys(flags) => {
                let quoted = rest(flags).map(|(name, value)| (name, format!("'{value}'")));
                let typed = flags.iter().map(|(name, value)| (name.as_str(), value.clone()));
                self.name_file(&mut command, yaml(quoted.chain(typed)).as_bytes());
            }
            Settings::File(content) => self.name_file(&mut command, content),
        }
        let output = command.current_dir(self.dir.path()).stdin(Stdio::null()).output().unwrap();
        read(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat()))
    }

    /// Writes a file and makes the server read it.
    fn name_file(&self, command: &mut Command, content: &[u8]) {
        let name = format!("{}.yml", self.files.fetch_add(1, Ordering::Relaxed));
        std::fs::write(self.dir.path().join(&name), content).unwrap();
        command.arg("--config-file").arg(name);
    }
}

/// The necessary flags that are not among `flags`.
fn rest(flags: &[(String, String)]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let is_free = |name: &str| flags.iter().all(|(given, _)| given != name);
    BASE.into_iter().filter(move |(name, _)| is_free(name))
}

/// Reads a server's output.
fn read(output: &str) -> Answer {
    let log = || output.lines().filter_map(|line| serde_json::from_str::<Map<_, _>>(line).ok());
    if let Some(settings) = log().find(|line| line.get("msg") == Some(&STARTING.into())) {
        return Ok(settings);
    }
    // The messages about the file `member`.
    let has_tried = ["cannot access member directory", "cannot create data/member"];
    match has_tried.iter().any(|message| output.contains(message)) {
        true => Ok(Map::new()),
        false => Err(output.chars().take(300).collect()),
    }
}

/// Writes a file with flags in the places where etcd has them.
fn yaml<'a>(settings: impl Iterator<Item = (&'a str, String)>) -> String {
    let nested =
        include_str!("../released/keys.txt").lines().filter_map(|line| line.split_once(' '));
    let places: BTreeMap<&str, &str> = nested.map(|(place, flag)| (flag, place)).collect();
    let placed: BTreeMap<&str, String> =
        settings.map(|(flag, value)| (places.get(flag).copied().unwrap_or(flag), value)).collect();
    let mut text = String::new();
    let mut open = Vec::new();
    for (place, value) in placed {
        let mut maps: Vec<&str> = place.split('.').collect();
        let key = maps.pop().unwrap_or_default();
        let shared = open.iter().zip(&maps).take_while(|(one, other)| one == other).count();
        for (depth, map) in maps.iter().enumerate().skip(shared) {
            writeln!(text, "{}{map}:", "  ".repeat(depth)).unwrap();
        }
        writeln!(text, "{}{key}: {value}", "  ".repeat(maps.len())).unwrap();
        open = maps;
    }
    text
}

/// Makes the cases of all rows. Values that both take are given to all flags at once.
fn cases(place: fn(Flags) -> Settings, rows: &[Row]) -> Vec<Case> {
    let rounds = rows.iter().map(|row| row.both.len()).max().unwrap_or_default();
    let together = |round: usize| {
        let taken = rows.iter().filter(|row| !row.both.is_empty());
        let flags = taken.flat_map(|row| {
            let value = row.both[round % row.both.len()];
            row.flags.split_whitespace().map(move |flag| (flag.to_owned(), value.to_owned()))
        });
        Case { settings: place(flags.collect()), is_taken: [true, true] }
    };
    let mut cases: Vec<Case> = (0..rounds).map(together).collect();
    for row in rows {
        let flags: Vec<&str> = row.flags.split_whitespace().collect();
        for (values, is_taken) in
            [(row.neither, [false, false]), (row.quorate, [false, true]), (row.etcd, [true, false])]
        {
            // Every flag and every value comes once, not every pair of them.
            let count = if values.is_empty() { 0 } else { flags.len().max(values.len()) };
            cases.extend((0..count).map(|at| {
                let flag = flags[at % flags.len()];
                let value = values[at % values.len()];
                Case { settings: place(vec![(flag.to_owned(), value.to_owned())]), is_taken }
            }));
        }
    }
    cases
}

fn compare(place: fn(Flags) -> Settings, groups: &[&[Row]]) {
    let servers = Servers::find();
    let cases: Vec<Case> = groups.iter().flat_map(|rows| cases(place, rows)).collect();
    servers.assert_all(&cases);
}

#[test]
#[release_tier(covered_by = "io-tokio/src/cli/tests.rs")]
fn flags_accept_the_same_values_as_etcd() {
    compare(Settings::CommandLine, rows::WORDS);
}

#[test]
fn variables_accept_the_same_values_as_etcd() {
    // An empty variable is unset for both.
    let servers = Servers::find();
    let mut cases: Vec<Case> =
        rows::WORDS.iter().flat_map(|rows| cases(Settings::Environment, rows)).collect();
    cases.retain(|case| case.is_taken == [true, true]);
    servers.assert_all(&cases);
}

#[test]
#[release_tier(covered_by = "io-tokio/src/cli/file.rs")]
fn file_keys_accept_the_same_values_as_etcd() {
    compare(Settings::Keys, rows::KEYS);
}

#[test]
fn files_are_read_as_etcd_reads_them() {
    let servers = Servers::find();
    let case = |(content, is_taken)| Case { settings: Settings::File(content), is_taken };
    servers.assert_all(&documents::all().into_iter().map(case).collect::<Vec<_>>());
}

/// Text that looks like something else is taken as it was typed.
#[test]
fn names_are_read_verbatim() {
    require_quorate();
    let servers = Servers::find();
    for text in ["01", "1.10", "1e3", "0x10", "1_0", "yes", "n", "2024-01-01", "1:30", ".inf"] {
        let settings = ["name", "initial-cluster-token"].map(|it| (it.to_owned(), text.to_owned()));
        let case = Case { settings: Settings::Keys(settings.to_vec()), is_taken: [false, true] };
        let found = servers.ask(&servers.programs[1], &case).unwrap();
        assert_eq!((&found["name"], &found["initial-cluster-token"]), (&text.into(), &text.into()));
    }
}

#[test]
fn every_flag_is_compared() {
    require_quorate();
    let output = Command::new(program()).arg("--help").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let flags =
        text.lines().filter_map(|line| line.strip_prefix("  --")?.split_whitespace().next());
    let compared: BTreeSet<&str> = rows::WORDS
        .iter()
        .copied()
        .flatten()
        .flat_map(|row| row.flags.split_whitespace())
        .collect();
    let missing: Vec<&str> = flags
        .filter(|flag| !compared.contains(flag) && !rows::NOT_COMPARED.contains(flag))
        .collect();
    assert!(missing.is_empty(), "add a row for {missing:?}");
}
