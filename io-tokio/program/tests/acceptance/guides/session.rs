//! Follows a page in a shell, as its reader does.
//!
//! ```text
//! dir/bin       programs under the names that the page uses
//! dir/system    stands for / in paths such as /var/lib/quorate and /etc/quorate
//! dir/work      the current directory, with the folders of a checkout that pages name
//! dir/out       what the session printed
//! ```
//!
//! All commands of a page are one session of bash. It continues when the lines that the page shows
//! below a command have been printed, also by a program in the background.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::page::{self, Entered};
use crate::support::round::workspace;
use crate::support::{free_addr, program};

/// Timeout of a command and its output.
const COMMAND_WITHIN: Duration = Duration::from_secs(90);
/// Printed before each command, with its number.
const BEGIN: &str = "=== command ";
/// Printed after each command, with its exit code.
const END: &str = "=== exit code ";
/// Folders of the system that a page may name.
const FOLDERS: [&str; 4] = ["/etc/", "/srv/", "/usr/local/", "/var/lib/"];
/// Hosts that pages name. All become this machine.
const HOSTS: [&str; 5] = ["127.0.0.1", "localhost", "10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// Programs and files that a page needs.
#[derive(Default)]
pub(super) struct Setup {
    programs: Vec<(&'static str, PathBuf)>,
    given: String,
    checks: String,
}

impl Setup {
    /// Blocks to run before those of the page.
    pub(super) fn given(mut self, blocks: &str) -> Self {
        self.given += blocks;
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

/// The text with free ports and folders.
fn on_this_machine(text: &str, root: &Path) -> String {
    let mut free = BTreeMap::new();
    let mut text = text.to_owned();
    for host in HOSTS {
        let is_remote = host.starts_with("10.");
        let (mut rest, mut replaced) = (&*text, String::new());
        while let Some((before, after)) = rest.split_once(&format!("{host}:")) {
            let digits = after.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(after.len());
            let (port, after) = after.split_at(digits);
            let key = (if is_remote { host } else { "" }, port.to_owned());
            let port = free.entry(key).or_insert_with(|| free_addr().port().to_string());
            let host = if is_remote { HOSTS[0] } else { host };
            write!(replaced, "{before}{host}:{port}").unwrap();
            rest = after;
        }
        text = replaced + rest;
        if is_remote {
            text = text.replace(host, HOSTS[0]);
        }
    }
    for folder in FOLDERS {
        text = text.replace(folder, &format!("{}{folder}", root.display()));
    }
    text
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
        let path = ["system/usr/local/bin", "system/usr/bin", "bin"];
        let path = path.map(|folder| dir.path().join(folder).display().to_string()).join(":");
        let out = File::create(dir.path().join("out")).unwrap();
        let shell = Command::new("bash")
            .args(["-c", script])
            .current_dir(dir.path().join("work"))
            .env("PATH", format!("{path}:{}", std::env::var("PATH").unwrap()))
            .env("ROOT", dir.path().join("system"))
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
        let begun = Instant::now();
        let Entered { command, printed } = entered;
        loop {
            let out = fs::read(self.dir.path().join("out")).unwrap();
            let out = String::from_utf8_lossy(&out);
            let part = out.split_once(&format!("{BEGIN}{number}\n")).map_or("", |(_, part)| part);
            let code = part.lines().find_map(|line| line.strip_prefix(END));
            let is_printed = |expected: &&String| part.lines().any(|line| is_like(line, expected));
            let missing = printed.iter().find(|expected| !is_printed(expected));
            let is_refused = printed.iter().any(|line| line.starts_with("Error: "));
            let page = &self.page;
            if let Some(code) = code {
                assert_eq!(code != "0", is_refused, "{page}: {command}\nexit code {code}\n{part}");
                if missing.is_none() {
                    break;
                }
            }
            let is_over =
                begun.elapsed() > COMMAND_WITHIN || self.shell.try_wait().unwrap().is_some();
            assert!(!is_over, "{page}: {command}\n{missing:?} is not in\n{part}");
            thread::sleep(Duration::from_millis(10));
        }
        self.shell.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The session may have left members running.
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
        if thread::panicking() {
            let logs = "tail -n 5 *log* ../system/etc/quorate/*.log 2>/dev/null";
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
    for folder in ["bin", "work", "system/usr/local/bin"] {
        fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    for (name, program) in [("quorate", program())].iter().chain(&setup.programs) {
        symlink(program, dir.path().join("bin").join(name)).unwrap();
    }
    for name in ["docs", "io-tokio"] {
        symlink(workspace().join(name), dir.path().join("work").join(name)).unwrap();
    }
    dir
}

/// Runs the commands of a page. Fails at the first one that fails or prints something else. Only a
/// command whose output begins with `Error: ` on the page must fail.
pub(super) fn follow(page: &str, setup: &Setup) {
    let dir = place(setup);
    let text = format!("{}\n{}\n{}", setup.given, page::read(page), setup.checks);
    let text = on_this_machine(&text, &dir.path().join("system"));
    let entered: Vec<Entered> =
        page::blocks(&text).iter().flat_map(page::Block::commands).collect();
    assert!(!entered.is_empty(), "{page} shows no commands");
    let mut script = "exec 3<&0 </dev/null\n".to_owned();
    for (number, Entered { command, .. }) in entered.iter().enumerate() {
        let end = format!("printf '\\n{END}%s\\n' $?\nread -r <&3");
        writeln!(script, "echo '{BEGIN}{number}'\n{command}\n{end}").unwrap();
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
