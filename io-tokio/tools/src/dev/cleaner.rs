//! A second process that cleans up after `quorate dev`, which cannot do that when it is killed.
//!
//! ```text
//!   cleaner -> dev   the path of the folder that it has created, and a zero byte
//!   dev -> cleaner   the process ID of the command, and a newline
//!   end of the pipe  the cleaner kills the command, removes the folder, and ends
//! ```

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate_io_tokio::embed::temporary;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// The running cleaner. Dropping it waits until it has cleaned up.
pub(super) struct Cleaner {
    child: Child,
    pub(super) folder: PathBuf,
}

impl Cleaner {
    pub(super) fn start() -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["dev", "--cleaner"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        // Test runners kill whole process groups.
        let mut cleaner = Self { child: command.process_group(0).spawn()?, folder: PathBuf::new() };
        let mut path = Vec::new();
        let output = cleaner.child.stdout.take().expect("its output is a pipe");
        BufReader::new(output).read_until(0, &mut path)?;
        if path.pop() != Some(0) {
            return Err(io::Error::other("set TMPDIR to a folder that can be written"));
        }
        cleaner.folder = OsString::from_vec(path).into();
        Ok(cleaner)
    }

    /// Names the process that must not outlive this one.
    pub(super) fn watch(&mut self, process: Option<u32>) {
        if let (Some(pipe), Some(process)) = (&mut self.child.stdin, process) {
            // If somebody has killed the cleaner, the tests can still run.
            let _ = writeln!(pipe, "{process}");
        }
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        // This closes the pipe first. The cleaner prints its own errors.
        let _ = self.child.wait();
    }
}

/// Is the cleaner. Blocking.
pub(super) fn run() -> io::Result<()> {
    let folder = temporary::folder(None).map_err(io::Error::other)?;
    let mut output = io::stdout();
    output.write_all(&[folder.path().as_os_str().as_bytes(), &[0]].concat())?;
    output.flush()?;
    // Unlike its ID, a descriptor of a process never comes to mean another one.
    let open = |id: String| pidfd_open(Pid::from_raw(id.parse().ok()?)?, PidfdFlags::empty()).ok();
    let command = io::stdin().lines().map_while(Result::ok).filter_map(open).last();
    if let Some(command) = command {
        // Usually it has ended.
        let _ = pidfd_send_signal(command, Signal::KILL);
    }
    folder.close()
}
