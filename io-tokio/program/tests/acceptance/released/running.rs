//! A program in the background.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::wait_for_some;

/// A running program. When dropped, it is killed with all its children.
pub(super) struct Running {
    child: Child,
    output: File,
    /// Kept open: some programs end with their input.
    _stdin: ChildStdin,
}

impl Running {
    /// Starts a program, and types this.
    pub(super) fn start(mut command: Command, typed: &[u8]) -> Self {
        let output = tempfile::tempfile().expect("a temporary file");
        let copy = || output.try_clone().expect("a second handle");
        command.stdin(Stdio::piped()).stdout(copy()).stderr(copy()).process_group(0);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut stdin = child.stdin.take().expect("a piped stdin");
        // A program that fails early does not read its input.
        let _ = stdin.write_all(typed);
        Self { child, output, _stdin: stdin }
    }

    /// Everything that it has printed.
    pub(super) fn output(&self) -> String {
        let length = self.output.metadata().expect("an open file has a length").len();
        let mut text = vec![0; usize::try_from(length).expect("a short output")];
        // Reading at an offset does not move the position for writing.
        self.output.read_exact_at(&mut text, 0).expect("a file can be read");
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Whether it has ended by itself.
    pub(super) fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("our own child").is_some()
    }

    /// Waits until it has printed this text, or anything if the text is empty. Returns the whole
    /// output if it ends before.
    pub(super) fn wait_for(&mut self, text: &str) -> Result<(), String> {
        wait_for_some(&format!("the output {text:?}"), || {
            let has_ended = self.has_ended();
            let output = self.output();
            let is_printed = output.contains(text) && !output.is_empty();
            if has_ended { Some(Err(output)) } else { is_printed.then_some(Ok(())) }
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            kill_process_group(Pid::from_child(&self.child), Signal::KILL).expect("our children");
            self.child.wait().expect("our own child");
        }
    }
}
