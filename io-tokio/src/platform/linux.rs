//! The calls of Linux.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use procfs::net::TcpState;
use procfs::process::{FDTarget, all_processes};
use rustix::fs::{AtFlags, CWD, FallocateFlags, StatxAttributes, StatxFlags, fallocate, statx};
use rustix::io::Errno;
use rustix::process::{Signal, getpid, set_child_subreaper, set_parent_process_death_signal};
use rustix_libc_wrappers::process::SignalExt as _;

use super::{Mount, Process};

/// The errors of bad blocks that other systems lack: of the target, the device and the file system.
pub(crate) const OWN_BLOCK_ERRORS: [Errno; 3] = [Errno::REMOTEIO, Errno::BADE, Errno::UCLEAN];

/// The numbers of signals that other systems lack, and that would end a process: SIGPWR, and those
/// of real time that no C library reserves.
pub(crate) fn own_signals() -> impl Iterator<Item = i32> {
    [Signal::POWER.as_raw()].into_iter().chain(35..=64)
}

/// Transparent huge pages make a small heap occupy many times its size.
pub fn avoid_huge_pages() {
    // An error is harmless.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Makes this process the parent of each descendant whose own parent ends.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Lets the kernel kill this process when its parent ends.
pub fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// All signals, with those of real time.
pub fn signals() -> impl Iterator<Item = Signal> {
    (1..=Signal::rt_max().as_raw()).filter_map(Signal::from_raw)
}

pub fn is_mount_point(path: &Path) -> bool {
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Reserves the blocks for so many bytes, if the file system can. The file's length stays.
pub fn reserve_space(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes) {
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The processes that have such a file open, among those that this user may examine.
pub fn processes_with(is_wanted: fn(&Path) -> bool) -> Vec<Process> {
    let all = all_processes().into_iter().flatten().flatten();
    all.filter_map(|process| examine(&process, is_wanted)).collect()
}

fn examine(process: &procfs::process::Process, is_wanted: fn(&Path) -> bool) -> Option<Process> {
    let mut open_files = Vec::new();
    let mut sockets = BTreeSet::new();
    for descriptor in process.fd().ok()?.flatten() {
        match descriptor.target {
            FDTarget::Path(path) => open_files.push(path),
            FDTarget::Socket(inode) => _ = sockets.insert(inode),
            _ => {}
        }
    }
    if !open_files.iter().any(|path| is_wanted(path)) {
        return None;
    }
    let tcp = process.tcp().into_iter().chain(process.tcp6()).flatten();
    let listening = tcp.filter(|it| it.state == TcpState::Listen && sockets.contains(&it.inode));
    let text = |word: OsString| word.to_string_lossy().into_owned();
    let variables = process.environ().ok()?.into_iter();
    Some(Process {
        pid: process.pid,
        words: read_words(process.pid)?,
        variables: variables.map(|(name, value)| (text(name), text(value))).collect(),
        working_dir: process.cwd().ok()?,
        open_files,
        listeners: listening.map(|socket| socket.local_address).collect(),
    })
}

/// The library would leave out empty arguments, which are values of flags.
fn read_words(pid: i32) -> Option<Vec<String>> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(String::from_utf8_lossy(&line).split_terminator('\0').skip(1).map(Into::into).collect())
}

/// The mounts that a process sees.
pub fn mounts(pid: i32) -> Vec<Mount> {
    let found = procfs::process::Process::new(pid).and_then(|process| process.mountinfo());
    let all = found.into_iter().flatten();
    all.map(|mount| Mount { folder: mount.root.into(), seen_at: mount.mount_point }).collect()
}
