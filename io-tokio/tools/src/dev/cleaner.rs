//! A second process that cleans up after `quorate dev`, which cannot do that when it is killed.
//!
//! ```text
//!   cleaner -> dev   the path of the folder that it has created, and a zero byte
//!   end of the pipe  the cleaner removes the folder, and ends
//! ```

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate_io_tokio::embed::temporary;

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
    io::copy(&mut io::stdin(), &mut io::sink())?;
    folder.close()
}
