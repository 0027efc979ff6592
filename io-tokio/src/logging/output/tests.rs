use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

use super::*;
use crate::mutex::Mutex;

fn open(path: &Path, megabytes_max: Option<u64>) -> Output {
    let rotation = megabytes_max.map(|it| Rotation { megabytes_max: it, ..Rotation::default() });
    Output::open(&LogOutput::File(path.to_owned()), rotation).unwrap()
}

fn line_of(bytes: usize) -> Vec<u8> {
    [b"x".repeat(bytes - 1), b"\n".to_vec()].concat()
}

/// The sizes of a folder's files, in the order of their names.
fn sizes(folder: &Path) -> Vec<u64> {
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::metadata(path).unwrap().len()).collect()
}

#[test]
fn full_file_is_rotated_between_lines_also_behind_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let links = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.log");
    let link = links.path().join("link");
    fs::write(&path, "from before\n").unwrap();
    symlink(&path, &link).unwrap();
    let mut output = open(&link, Some(1));
    for _ in 0..11 {
        output.write_line(&line_of(100_000)).unwrap();
    }
    assert_eq!(sizes(dir.path()), [1_000_012, 100_000]);
    assert_eq!(fs::read_link(&link).unwrap(), path);
}

#[test]
fn rotation_that_fails_is_reported_once_and_loses_no_line() {
    static REPORTS: AtomicUsize = AtomicUsize::new(0);
    let dir = tempfile::tempdir().unwrap();
    // With a time in it, this name would be too long.
    let mut output = open(&dir.path().join("x".repeat(250)), Some(1));
    output.on_failed_rotation = |_| _ = REPORTS.fetch_add(1, Ordering::Relaxed);
    (0..3).for_each(|_| output.write_line(&line_of(900_000)).unwrap());
    assert_eq!((sizes(dir.path()), REPORTS.load(Ordering::Relaxed)), (vec![2_700_000], 1));
}

#[test]
fn truncated_file_is_not_rotated_early() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.log");
    let mut output = open(&path, Some(1));
    output.write_line(&line_of(900_000)).unwrap();
    fs::write(&path, "").unwrap();
    output.write_line(&line_of(900_000)).unwrap();
    assert_eq!(sizes(dir.path()), [900_000]);
}

#[test]
fn file_that_was_moved_or_deleted_is_created_again() {
    for megabytes_max in [None, Some(1)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut output = open(&path, megabytes_max);
        fs::rename(&path, dir.path().join("moved")).unwrap();
        for line in [b"one\n", b"two\n"] {
            output.write_line(line).unwrap();
            assert_eq!(fs::read(&path).unwrap(), line);
            fs::remove_file(&path).unwrap();
        }
        dir.close().unwrap();
        assert!(output.write_line(b"lost\n").is_err());
    }
}

#[test]
fn rotation_keeps_owner_and_mode() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.log");
    let access = || fs::metadata(&path).map(|it| (it.uid(), it.gid(), it.mode())).unwrap();
    let mut output = open(&path, Some(1));
    assert_eq!(access().2 & 0o777, 0o600);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    // Only root can do this; for others, the owner is this process's anyway.
    let _ = chown(&path, Some(12_345), Some(23_456));
    let expected = access();
    (0..2).for_each(|_| output.write_line(&line_of(900_000)).unwrap());
    assert_eq!((sizes(dir.path()).len(), access()), (2, expected));
}

#[test]
fn half_object_from_a_crash_is_cut_off_and_other_text_is_kept() {
    for (found, expected, cut_lines) in [
        ("{}\n{\"time\":\"20", "{}\n{}\n", 1),
        ("{\"whole\":1}", "{\"whole\":1}\n{}\n", 0),
        ("notes", "notes\n{}\n", 0),
        ("{}\n", "{}\n{}\n", 0),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, found).unwrap();
        let mut output = open(file.path(), None);
        output.write_line(b"{}\n").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), expected);
        assert_eq!(output.poll_cut_lines(), cut_lines);
    }
}

#[test]
fn line_is_finished_later_in_a_file_that_can_only_grow() {
    let file = memfd_create("log", MemfdFlags::ALLOW_SEALING).unwrap();
    fcntl_add_seals(&file, SealFlags::SHRINK).unwrap();
    let path = PathBuf::from(format!("/dev/fd/{}", file.as_raw_fd()));
    let mut output = open(&path, None);
    let room = Arc::new(Mutex::new(2));
    output.room = Some(Arc::clone(&room));
    output.write_line(b"first\n").unwrap();
    *room.lock() = 2;
    assert!(output.write_line(b"dropped\n").is_err());
    *room.lock() = 100;
    output.write_line(b"last\n").unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "first\nlast\n");
}
