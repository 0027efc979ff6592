//! The functions of `linux.rs` for other systems, such as macOS.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::Signal;

use super::{Mount, Process};

pub(crate) const OWN_BLOCK_ERRORS: [Errno; 0] = [];

pub(crate) fn own_signals() -> impl Iterator<Item = i32> {
    std::iter::empty()
}

pub fn avoid_huge_pages() {}

/// Without this, a command's processes could outlive the lock or the name that they work under.
pub fn adopt_orphans() -> io::Result<()> {
    Err(io::Error::new(ErrorKind::Unsupported, "this needs Linux; run it in a container"))
}

/// The process outlives a parent that is killed.
pub fn die_with_parent() -> io::Result<()> {
    Ok(())
}

pub fn signals() -> impl Iterator<Item = Signal> {
    (1..32).filter_map(Signal::from_named_raw)
}

pub fn is_mount_point(_: &Path) -> bool {
    false
}

pub fn reserve_space(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}

pub fn processes_with(_: fn(&Path) -> bool) -> Vec<Process> {
    Vec::new()
}

pub fn mounts(_: i32) -> Vec<Mount> {
    Vec::new()
}
