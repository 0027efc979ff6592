//! This module has the calls that only Linux offers. Elsewhere, they refuse or do nothing.
//!
//! Files in `/proc` are also read elsewhere, by code that does without them.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "other.rs")]
mod system;

use std::net::SocketAddr;
use std::path::PathBuf;

pub use system::*;

/// Another process of this machine. Its paths are those that it sees itself.
pub struct Process {
    pub pid: i32,
    /// Its arguments, without the program.
    pub words: Vec<String>,
    pub variables: Vec<(String, String)>,
    pub working_dir: PathBuf,
    pub open_files: Vec<PathBuf>,
    /// The addresses of its listening TCP sockets.
    pub listeners: Vec<SocketAddr>,
}

/// A folder of a device, and the path at which a process sees it.
pub struct Mount {
    pub folder: PathBuf,
    pub seen_at: PathBuf,
}
