//! One rendered file: a new version is written beside it, gets its attributes, and is renamed.
//!
//! That cannot be done to a mount point, in a folder that is not writable, or for another owner.
//! Such a file is overwritten, in steps that never leave it empty.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};

use nix::unistd::{Group, User};
use quorate_io_tokio::platform::{is_mount_point, reserve_space};
use rustix::fs::{Access, XattrFlags, access, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use tempfile::TempPath;

/// Most links that are followed to the file.
const LINKS_MAX: usize = 40;
/// Linux's limit for an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;
/// The kernel computes or drops these attributes when the content changes.
const CONTENT_ATTRIBUTES: [&[u8]; 3] = [b"security.capability", b"security.evm", b"security.ima"];

/// The user and group of a new file. Each is this process's if it is not given.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Owner {
    user: Option<u32>,
    group: Option<u32>,
}

/// A file of the command line.
pub(super) struct Target {
    pub(super) name: PathBuf,
    pub(super) mode: Option<u32>,
    pub(super) owner: Owner,
    pub(super) is_in_place: bool,
}

/// A complete text in a hidden file, which is removed unless it is installed.
pub(super) struct Version {
    pub(super) temporary: TempPath,
    path: PathBuf,
    pub(super) is_in_place: bool,
}

/// The two versions that exist during a change.
#[derive(Clone, Copy)]
pub(super) enum Age {
    Old,
    New,
}

impl Target {
    pub(super) fn error(&self, error: &io::Error) -> String {
        format!("cannot write {}: {error}", self.name.display())
    }

    /// The path of its journal, which is the same in any set of files.
    pub(super) fn journal(&self) -> PathBuf {
        let path = resolve(&self.name);
        scratch_folder(&path).join(prefix(&path) + ".journal")
    }

    /// The content, if the file exists.
    pub(super) fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::metadata(&self.name) {
            Ok(metadata) if metadata.is_file() => fs::read(&self.name).map(Some),
            Ok(_) => Err(io::Error::other("it is not a regular file; --dry-run prints the text")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the file exists with another mode or owner than a new one would get.
    pub(super) fn differs_from_flags(&self) -> bool {
        fs::metadata(&self.name).is_ok_and(|it| {
            let Owner { user, group } = self.owner;
            [(self.mode, it.mode() & 0o7777), (user, it.uid()), (group, it.gid())]
                .iter()
                .any(|(wanted, actual)| wanted.is_some_and(|wanted| wanted != *actual))
        })
    }

    /// Writes a version, with the attributes of the file or else those of the flags.
    pub(super) fn prepare(&self, text: &[u8], age: Age) -> io::Result<Version> {
        let path = resolve(&self.name);
        let old = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let is_file_writable = is_writable(&path);
        // A rename can replace neither a mount point nor a file in a folder that is read-only.
        let must_keep_inode = old.is_some() && (self.is_in_place || is_mount_point(&path));
        let mut is_in_place =
            must_keep_inode || (is_file_writable && !is_writable(&path.with_file_name("")));
        let folder = if is_in_place { scratch_folder(&path) } else { path.with_file_name("") };
        let temporary = folder.join(temporary_name(&path, age));
        // Nobody else may open it before it has its owner and mode.
        let mode = if old.is_some() || self.mode.is_some() { 0o600 } else { 0o666 };
        let mut file = create(&temporary, mode)?;
        let temporary = TempPath::try_from_path(temporary)?;
        file.write_all(text)?;
        if let Some(old) = &old {
            match copy_attributes(old, &file) {
                Err(error) if is_file_writable && error.kind() != ErrorKind::StorageFull => {
                    is_in_place = true;
                }
                kept => kept.map_err(|error| {
                    io::Error::other(format!("its owner and attributes cannot be kept: {error}"))
                })?,
            }
        } else {
            fchown(&file, self.owner.user, self.owner.group)
                .map_err(|error| io::Error::other(format!("--owner cannot be set: {error}")))?;
            self.mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))?;
        }
        file.sync_all()?;
        Ok(Version { temporary, path, is_in_place })
    }

    /// Removes the versions that a killed process has left.
    pub(super) fn remove_versions(&self) {
        let path = resolve(&self.name);
        for folder in [path.with_file_name(""), scratch_folder(&path)] {
            for age in [Age::Old, Age::New] {
                // A version that stays makes `prepare` fail, which reports it.
                let _ = fs::remove_file(folder.join(temporary_name(&path, age)));
            }
        }
    }

    /// Removes the file, and leaves the links to it.
    pub(super) fn remove(&self) -> io::Result<()> {
        let path = resolve(&self.name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => sync_folder(&path),
        }
        Ok(())
    }
}

/// The beginning of the names of a file's hidden files. The next process finds them by it.
fn prefix(path: &Path) -> String {
    format!(".quorate-{:08x}", crc32c::crc32c(path.as_os_str().as_bytes()))
}

/// Some checks go by the ending, so a new version has the file's. An old one must not be found by a
/// program that reloads all files with that ending.
fn temporary_name(path: &Path, age: Age) -> OsString {
    let mut name = OsString::from(prefix(path));
    match age {
        Age::Old => name.push(".old"),
        Age::New => name.extend(["-new.".as_ref(), path.extension().unwrap_or("new".as_ref())]),
    }
    name
}

impl Version {
    /// Makes this the content of the file.
    pub(super) fn install(self) -> io::Result<()> {
        if self.is_in_place {
            let text = fs::read(&self.temporary)?;
            // The file may need its space.
            drop(self.temporary);
            return overwrite(&self.path, text);
        }
        self.temporary.persist(&self.path).map_err(|failed| match failed.error.kind() {
            // Linux tells a mount point by `statx` only since 5.8.
            ErrorKind::ResourceBusy => io::Error::other("it is mounted; use --in-place"),
            _ => failed.error,
        })?;
        sync_folder(&self.path);
        Ok(())
    }
}

/// Parses the value of `--mode`.
pub(super) fn parse_mode(word: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(word, 8).ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| "write an octal mode, such as 640".into())
}

/// Parses the value of `--owner`.
pub(super) fn parse_owner(word: &str) -> Result<Owner, String> {
    let (user, group) = word.split_once(':').unwrap_or((word, ""));
    if word.is_empty() || word.ends_with(':') {
        return Err("write USER, USER:GROUP or :GROUP".into());
    }
    let id = |kind: &str, name: &str, known: Option<u32>| match known.or(name.parse().ok()) {
        None if !name.is_empty() => Err(format!("there is no {kind} {name}; give a name or an ID")),
        id => Ok(id),
    };
    let user_id = User::from_name(user).ok().flatten().map(|it| it.uid.as_raw());
    let group_id = Group::from_name(group).ok().flatten().map(|it| it.gid.as_raw());
    Ok(Owner { user: id("user", user, user_id)?, group: id("group", group, group_id)? })
}

/// The absolute path of the file that links lead to. It need not exist.
pub(super) fn resolve(path: &Path) -> PathBuf {
    let mut path = std::path::absolute(path).unwrap_or_default();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { break };
        path = path.with_file_name("").join(target);
    }
    match (path.with_file_name("").canonicalize(), path.file_name()) {
        (Ok(folder), Some(name)) => folder.join(name),
        _ => path,
    }
}

/// The file's folder, or a temporary one if that is read-only, as in many containers.
fn scratch_folder(path: &Path) -> PathBuf {
    let own = path.with_file_name("");
    let folders = [own.clone(), std::env::temp_dir(), "/dev/shm".into()];
    folders.into_iter().find(|folder| is_writable(folder)).unwrap_or(own)
}

/// Creates a file that must not exist.
pub(super) fn create(path: &Path, mode: u32) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(mode).open(path)
}

/// Tries to make a name durable. The name is in use already, so a failure must not stop the reload.
pub(super) fn sync_folder(path: &Path) {
    let _ = File::open(path.with_file_name("")).and_then(|folder| folder.sync_all());
}

fn is_writable(path: &Path) -> bool {
    access(path, Access::WRITE_OK).is_ok()
}

fn overwrite(path: &Path, mut text: Vec<u8>) -> io::Result<()> {
    // A file that could not be overwritten needs no way back either.
    if fs::read(path)? == text {
        return Ok(());
    }
    let file = File::options().write(true).open(path)?;
    let bytes = text.len();
    let old_bytes = file.metadata()?.len() as usize;
    // A full disk must fail before the first byte has changed.
    reserve_space(&file, bytes.max(1) as u64)?;
    // Until the file is cut, a reader finds empty lines in place of the rest of the old text.
    text.resize(bytes.max(old_bytes), b'\n');
    file.write_all_at(&text, 0)?;
    file.set_len(bytes as u64)?;
    file.sync_all()
}

/// Copies the owner, the mode and the extended attributes, which include the access list.
fn copy_attributes(old: &File, new: &File) -> io::Result<()> {
    let metadata = old.metadata()?;
    fchown(new, Some(metadata.uid()), Some(metadata.gid()))?;
    let wanted = attributes(old)?;
    let inherited = attributes(new)?;
    for name in inherited.keys().filter(|name| !wanted.contains_key(*name)) {
        fremovexattr(new, &name[..])?;
    }
    // `user.` comes before `system.`, because the access list may take the right to write away.
    for (name, value) in wanted.iter().rev().filter(|it| inherited.get(it.0) != Some(it.1)) {
        fsetxattr(new, &name[..], value, XattrFlags::empty())?;
    }
    new.set_permissions(metadata.permissions())
}

fn attributes(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut names = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
    let bytes = match flistxattr(file, &mut names[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        listed => listed?,
    };
    let names = names[..bytes].split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty() && !CONTENT_ATTRIBUTES.contains(name));
    let read = |name: &[u8]| {
        let bytes = fgetxattr(file, name, &mut value[..])?;
        Ok((name.to_vec(), value[..bytes].to_vec()))
    };
    names.map(read).collect()
}
