//! Follows a page in a shell, as its reader does.
//!
//! ```text
//! dir/bin       programs under the names that the page uses
//! dir/a, dir/b  stand for / of each machine, in paths such as /var/lib/quorate
//! dir/work      the current directory, with the folders of a checkout that pages name
//! dir/out       what the session printed
//! ```
//!
//! All commands of a page are one session of bash. It continues when the lines that the page shows
//! below a command have been printed, also by a program in the background.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::inventory::listed;
use super::machines::{MACHINES, Machine, Network};
use super::page::{self, Entered};
use crate::support::round::workspace;
use crate::support::{assert_eventually, let_pass, program};

/// Printed before each command, with its number and that of the attempt.
const BEGIN: &str = "=== command ";
/// Printed after each command, with its exit code.
const END: &str = "=== exit code ";
/// Commands that a reader repeats while the cluster is not ready for them.
const REPEATED: [&str; 9] = [
    "cat audit.log",
    "curl -s http://127.0.0.1:8000/",
    "dig ",
    "quorate backup verify",
    "quorate ctl cluster ",
    "quorate ctl endpoint health",
    "quorate ctl member ",
    "quorate ctl migrate",
    "quorate ctl services",
];
/// The beginning of each session. Descriptor 3 tells it when to go on.
const PREAMBLE: &str = "\
exec 3<&0 </dev/null
wait_for_all() { local job; for job; do wait $job || return; done; }
";

/// Programs and files that a page needs.
#[derive(Default)]
pub(super) struct Setup {
    programs: Vec<(&'static str, PathBuf)>,
    given: String,
    checks: String,
    /// Texts of the page, and what the test reads in their place.
    replacements: Vec<(&'static str, String)>,
}

impl Setup {
    /// Blocks to run before those of the page.
    pub(super) fn given(mut self, blocks: &str) -> Self {
        self.given += blocks;
        self
    }

    /// Blocks to run before the section with this heading.
    pub(super) fn given_before(self, heading: &'static str, blocks: &str) -> Self {
        self.replacing(heading, &format!("{blocks}\n{heading}"))
    }

    /// A placeholder that the reader fills in, and the command that prints its value.
    pub(super) fn placeholder(self, name: &'static str, command: &str) -> Self {
        self.replacing(name, &format!("$({command})"))
    }

    /// A text of the page that must be another in the test.
    pub(super) fn replacing(mut self, text: &'static str, by: &str) -> Self {
        self.replacements.push((text, by.to_owned()));
        self
    }

    /// Blocks to run after those of the page.
    pub(super) fn checked_by(mut self, blocks: &str) -> Self {
        self.checks += blocks;
        self
    }

    /// A program that the page uses beside `quorate`, and its name there.
    pub(super) fn program(mut self, name: &'static str, path: PathBuf) -> Self {
        self.programs.push((name, path));
        self
    }

    /// A program of `stand_ins/`.
    pub(super) fn stand_in(self, name: &'static str) -> Self {
        let folder = workspace().join("io-tokio/program/tests/acceptance/guides/stand_ins");
        self.program(name, folder.join(name))
    }
}

/// Whether a printed line matches the expected one, in which `...` stands for any text.
fn is_like(printed: &str, expected: &str) -> bool {
    let mut parts = expected.split("...");
    let Some(mut rest) = printed.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let mut is_open = false;
    for part in parts {
        is_open = part.is_empty();
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    is_open || rest.is_empty()
}

/// A shell with the folders of a page. Its processes end with it.
struct Session {
    page: String,
    dir: TempDir,
    shell: Child,
}

impl Session {
    fn start(page: &str, dir: TempDir, script: &str) -> Self {
        let root = MACHINES[0].root(dir.path());
        let path = [root.join("usr/local/bin"), root.join("usr/bin"), dir.path().join("bin")];
        let path = path.map(|folder| folder.display().to_string()).join(":");
        let out = File::create(dir.path().join("out")).unwrap();
        let shell = Command::new("bash")
            .args(["-c", script])
            .current_dir(dir.path().join("work"))
            .env("PATH", format!("{path}:{}", std::env::var("PATH").unwrap()))
            .env("ROOT", root)
            .env("XDG_STATE_HOME", dir.path())
            .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
            // Otherwise the script for the Debian package builds the simulator, for minutes.
            .env("QUORATE_SIM", "/bin/true")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(out.try_clone().unwrap())
            .stderr(out)
            .spawn();
        Self { page: page.to_owned(), dir, shell: shell.unwrap() }
    }

    /// Waits until a command has ended and all its lines are printed, then lets the next one begin.
    fn await_command(&mut self, number: usize, entered: &Entered) {
        let Entered { command, printed, .. } = entered;
        let is_repeated = REPEATED.iter().any(|start| command.starts_with(start));
        let mut attempt = 1;
        assert_eventually(&None, || {
            let out = fs::read(self.dir.path().join("out")).unwrap();
            let out = String::from_utf8_lossy(&out);
            let begin = format!("{BEGIN}{number}.{attempt}\n");
            let part = out.split_once(&begin).map_or("", |(_, part)| part);
            let code = part.lines().find_map(|line| line.strip_prefix(END));
            let is_printed = |expected: &&String| part.lines().any(|line| is_like(line, expected));
            let missing = printed.iter().find(|expected| !is_printed(expected));
            let is_refused = printed.iter().any(|line| line.starts_with("Error: "));
            let is_as_shown = code.is_some_and(|code| (code != "0") == is_refused);
            if is_as_shown && missing.is_none() {
                return None;
            }
            let page = &self.page;
            assert!(code.is_none() || is_as_shown || is_repeated, "{page}: {command}\n{part}");
            let problem = format!("{page}: {command}\nmissing: {missing:?}\n{part}");
            assert!(self.shell.try_wait().unwrap().is_none(), "{problem}");
            if is_repeated && code.is_some() {
                let_pass(Duration::from_millis(200));
                attempt += 1;
                writeln!(self.shell.stdin.as_ref().unwrap(), "{attempt}").unwrap();
            }
            Some(problem)
        });
        writeln!(self.shell.stdin.as_ref().unwrap()).unwrap();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The session may have left members running.
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
        if thread::panicking() {
            let logs = "tail -n 5 *log* ../?/run/*.log 2>/dev/null";
            let work = self.dir.path().join("work");
            // Without the shell there are no logs to show.
            if let Ok(logs) = Command::new("sh").args(["-c", logs]).current_dir(work).output() {
                eprintln!("{}", String::from_utf8_lossy(&logs.stdout));
            }
        }
    }
}

/// The folders of a session.
fn place(setup: &Setup) -> TempDir {
    let dir = TempDir::with_prefix("guide").unwrap();
    for folder in ["bin", "work"] {
        fs::create_dir(dir.path().join(folder)).unwrap();
    }
    for machine in MACHINES {
        fs::create_dir_all(machine.root(dir.path()).join("usr/local/bin")).unwrap();
    }
    for (name, program) in [("quorate", program())].iter().chain(&setup.programs) {
        symlink(program, dir.path().join("bin").join(name)).unwrap();
    }
    for name in ["docs", "io-tokio"] {
        symlink(workspace().join(name), dir.path().join("work").join(name)).unwrap();
    }
    dir
}

/// A command as bash runs it here. With several machines it runs on all at once.
fn localize(entered: &Entered, network: &mut Network<'_>) -> String {
    let Some(remark) = &entered.on else {
        return network.localize(&entered.command, MACHINES[0]);
    };
    let mut script = "started=\n".to_owned();
    for machine in Machine::named_in(remark) {
        let command = match remark.contains("likewise") {
            true => machine.adapt(&entered.command),
            false => entered.command.clone(),
        };
        let command = network.localize(&command, machine);
        let root = network.root(machine);
        let root = root.display();
        writeln!(script, "(export ROOT={root}\n{command}\n) & started+=\" $!\"").unwrap();
    }
    script + "wait_for_all $started"
}

/// Runs the commands of a page. Fails at the first one that fails or prints something else. Only a
/// command whose output begins with `Error: ` on the page must fail.
pub(super) fn follow(page: &str, setup: &Setup) {
    let dir = place(setup);
    let mut text = page::read(page);
    for (old, new) in &setup.replacements {
        assert!(text.contains(old), "{page} does not have {old}");
        text = text.replace(old, new);
    }
    let text = format!("{}\n{text}\n{}", setup.given, setup.checks);
    let blocks = page::blocks(&text).into_iter().filter(|block| listed(page, block).is_none());
    let mut entered: Vec<Entered> = blocks.flat_map(|block| block.commands()).collect();
    assert!(!entered.is_empty(), "{page} shows no commands");
    let mut network = Network::new(dir.path());
    let mut script = PREAMBLE.to_owned();
    for (number, entered) in entered.iter_mut().enumerate() {
        let command = localize(entered, &mut network);
        let begin = format!("attempt=1\nwhile [ $attempt ]; do\necho {BEGIN}{number}.$attempt");
        let end = format!("printf '\\n{END}%s\\n' $?\nread -r attempt <&3\ndone");
        writeln!(script, "{begin}\n{command}\n{end}").unwrap();
        let machine = entered.on.as_ref().map_or(MACHINES[0], |on| Machine::named_in(on)[0]);
        for line in &mut entered.printed {
            *line = network.localize(line, machine);
        }
    }
    let mut session = Session::start(page, dir, &script);
    for (number, entered) in entered.iter().enumerate() {
        session.await_command(number, entered);
    }
}

#[test]
fn expected_lines_may_have_gaps() {
    let cases = [
        ("OK", "OK", true),
        ("OKAY", "OK", false),
        ("Member 12 promoted in cluster 7", "Member ... promoted in cluster ...", true),
        ("Member 12 added to cluster 7", "Member ... promoted in cluster ...", false),
        ("x ends", "... ends", true),
        ("x ends not", "... ends", false),
    ];
    for (printed, expected, is_alike) in cases {
        assert_eq!(is_like(printed, expected), is_alike, "{printed} {expected}");
    }
}
