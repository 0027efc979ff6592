//! Makes reads of a member's files fail with an I/O error, through a preloaded library.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_test_harness::ignore;

use super::{Cluster, Member, program};

/// The link that `BAD_BLOCKS` names has a pattern of paths as its target.
const SOURCE: &str = r#"
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int descriptor) {
    char pattern[256] = "", link[64], path[4096] = "";
    if (readlink(getenv("BAD_BLOCKS"), pattern, sizeof pattern - 1) < 0) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0 || fnmatch(pattern, path, 0)) return 0;
    errno = EIO;
    return 1;
}

ssize_t read(int descriptor, void *buffer, size_t length) {
    return fails(descriptor) ? -1 : syscall(SYS_read, descriptor, buffer, length);
}

ssize_t pread64(int descriptor, void *buffer, size_t length, off_t offset) {
    return fails(descriptor) ? -1 : syscall(SYS_pread64, descriptor, buffer, length, offset);
}
"#;

/// Loads the library into all members, from their next start on.
pub(crate) fn prepare(cluster: &mut Cluster) {
    let libraries = Command::new("ldd").arg(program()).output().unwrap().stdout;
    if String::from_utf8_lossy(&libraries).contains("statically linked") {
        ignore("a static program loads no library");
    }
    let [source, library] = ["bad_blocks.c", "bad_blocks.so"].map(|name| cluster.dir().join(name));
    fs::write(&source, SOURCE).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
    assert!(compile.status().unwrap().success());
    for member in &mut cluster.members {
        for (name, path) in [("LD_PRELOAD", &library), ("BAD_BLOCKS", &link(member))] {
            member.env.push((name.into(), path.display().to_string()));
        }
    }
}

fn link(member: &Member) -> PathBuf {
    member.data_dir.with_extension("bad-blocks")
}

/// Files that stay unreadable until this is dropped.
#[must_use = "dropping it makes the files readable"]
pub(crate) struct BadBlocks(PathBuf);

impl BadBlocks {
    /// Takes a shell pattern of paths below `member/`, in which `*` also matches slashes.
    pub(crate) fn at(member: &Member, pattern: &str) -> Self {
        std::os::unix::fs::symlink(format!("*/member/{pattern}"), link(member)).unwrap();
        Self(link(member))
    }

    /// Affects only the present generation of the store, so that a repair gets sound blocks.
    pub(crate) fn in_store(member: &Member, pattern: &str) -> Self {
        let entries = fs::read_dir(member.data_dir.join("member/store")).unwrap().flatten();
        let numbers = entries.flat_map(|entry| {
            let name = entry.file_name();
            u64::from_str_radix(&name.to_string_lossy(), 16)
        });
        Self::at(member, &format!("store/{:016x}/{pattern}", numbers.max().unwrap()))
    }
}

impl Drop for BadBlocks {
    fn drop(&mut self) {
        // The cluster's folder may be gone.
        fs::remove_file(&self.0).ok();
    }
}
