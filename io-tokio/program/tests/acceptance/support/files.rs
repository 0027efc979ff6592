//! Files and disks: walks and copies of folders, small file systems, and data that fills them.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_test_harness::ignore;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

pub(crate) const MIB: u64 = 1 << 20;

/// Incompressible bytes, different for each seed.
pub(crate) fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let word = |n: u64| quorate_core::rng::sample(seed, 9, 0, n).to_le_bytes();
    (0..bytes as u64 / 8).map(word).collect::<Vec<_>>().into_flattened()
}

/// A path and everything below it, in order. A running member may remove any of them.
pub(crate) fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.flat_map(|entry| tree(&entry.path())).collect();
    paths.push(path.to_owned());
    paths.sort();
    paths
}

/// All files below a folder, in order.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    tree(folder).into_iter().filter(|path| path.is_file()).collect()
}

/// Replaces `to` by a copy of a folder, with its modes and the holes in its files.
pub(crate) fn copy_folder(from: &Path, to: &Path) {
    fs::remove_dir_all(to).ok();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Allocated bytes below a folder: in all other files, and in journals, whose size is fixed.
pub(crate) fn used(folder: &Path) -> (u64, u64) {
    let is_journal = |path: &PathBuf| path.extension().is_some_and(|it| it == "jnl");
    let (journals, others) = files(folder).into_iter().partition(is_journal);
    let bytes = |paths: Vec<PathBuf>| {
        paths.iter().flat_map(fs::metadata).map(|file| file.blocks() * 512).sum()
    };
    (bytes(others), bytes(journals))
}

/// A small file system in memory, which exists until this is dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    pub(crate) fn mount(at: &Path, bytes: u64) -> Self {
        fs::create_dir_all(at).expect("a folder");
        let size = format!("size={bytes}");
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(at).output();
        if !mount.is_ok_and(|it| it.status.success()) {
            ignore("no right to mount a tmpfs");
        }
        Self(at.to_path_buf())
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let disk = statvfs(&self.0).expect("a file system");
        disk.f_bavail * disk.f_frsize
    }

    /// Takes all but so many of the free bytes, as another program would.
    pub(crate) fn fill_until(&self, free_bytes: u64) {
        let ballast = File::options().create(true).append(true).open(self.0.join("ballast"));
        let ballast = ballast.expect("a file");
        let end = ballast.metadata().expect("an open file").len();
        let surplus = self.free_bytes() - free_bytes;
        fallocate(&ballast, FallocateFlags::empty(), end, surplus).expect("room for it");
    }

    /// Gives back what `fill_until` has taken.
    pub(crate) fn make_room(&self) {
        fs::remove_file(self.0.join("ballast")).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The unmount is lazy, because the member may still have open files.
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}
