//! A background program: its output is read line by line, and it is killed with all its children.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use super::{DEADLINE, assert_eventually};

/// A running program. When dropped, it is killed with all its children.
pub(crate) struct Following {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
    error_output: File,
    is_over: bool,
}

impl Following {
    /// Starts a program in its own process group.
    pub(crate) fn start(mut command: Command) -> Self {
        let error_output = tempfile::tempfile().expect("a temporary file");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        command.stderr(error_output.try_clone().expect("a second handle"));
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let stdout = child.stdout.take().expect("a piped stdout");
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { stdin: child.stdin.take(), child, lines, error_output, is_over: false }
    }

    /// The next line of output; `None` if the program has ended.
    pub(crate) fn next_line(&self) -> Option<String> {
        match self.lines.recv_timeout(DEADLINE) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("no line within {DEADLINE:?}; its stderr: {}", self.error_output())
            }
        }
    }

    /// The next `count` lines of output.
    pub(crate) fn next_lines(&self, count: usize) -> Vec<String> {
        let mut got = Vec::new();
        while got.len() < count {
            let Some(line) = self.next_line() else {
                panic!("it ended after the lines {got:?}; its stderr: {}", self.error_output());
            };
            got.push(line);
        }
        got
    }

    /// Asserts that it prints nothing for this long.
    pub(crate) fn assert_silent(&self, how_long: Duration) {
        if let Ok(line) = self.lines.recv_timeout(how_long) {
            panic!("nothing should have been printed, not {line:?}");
        }
    }

    /// Writes a line to its input.
    pub(crate) fn enter(&mut self, line: &str) {
        let stdin = self.stdin.as_mut().expect("its stdin is open");
        writeln!(stdin, "{line}").expect("it reads its input");
    }

    /// Everything that it has written to stderr.
    pub(crate) fn error_output(&self) -> String {
        let length = self.error_output.metadata().expect("an open file has a length").len();
        let mut text = vec![0; usize::try_from(length).expect("a short error_output")];
        // Reading at an offset does not move the position for writing.
        self.error_output.read_exact_at(&mut text, 0).expect("a file can be read");
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Waits until it has written this text to stderr.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        assert_eventually(&None, || Some(self.error_output()).filter(|log| !log.contains(text)));
    }

    /// Asks it to stop, which it must do with success.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        self.assert_success();
    }

    /// Waits for its end, which must be a success.
    #[track_caller]
    pub(crate) fn assert_success(&mut self) {
        assert!(self.wait().success(), "{}", self.error_output());
    }

    /// Sends a signal to it and all its children.
    pub(crate) fn signal(&self, signal: Signal) {
        if !self.is_over {
            kill_process_group(Pid::from_child(&self.child), signal).expect("our own children");
        }
    }

    /// Waits for the end of a program whose output has ended.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().expect("our own child");
        self.is_over = true;
        status
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        self.wait();
    }
}
