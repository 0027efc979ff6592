//! Gives the adopted files the owner and the modes that etcd's have.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use quorate_core::error::StorageFault;
use quorate_io_tokio::disk::fault;

use crate::command_line::Failure;

/// Owner and modes of the new files.
pub(super) struct Access {
    uid: u32,
    gid: u32,
    folder_mode: u32,
    file_mode: u32,
}

impl Access {
    /// The modes of etcd's data, and its owner; or the owner of `data_dir`, if that exists.
    pub(super) fn of(etcd_dir: &Path, data_dir: Option<&Path>) -> Result<Self, Failure> {
        let metadata = |path: &Path| fs::metadata(path).map_err(|e| fault("cannot read", path, &e));
        let member = etcd_dir.join("member");
        let folder = metadata(&member)?;
        let file = metadata(&member.join("snap").join("db"))?;
        let owner = match data_dir.filter(|it| it.exists()) {
            Some(data_dir) => metadata(data_dir)?,
            None => folder.clone(),
        };
        Ok(Self {
            uid: owner.uid(),
            gid: owner.gid(),
            folder_mode: folder.mode(),
            file_mode: file.mode(),
        })
    }

    /// Applies this to a path and everything below it. Only root can give files to others; anybody
    /// else is told to.
    pub(super) fn give(&self, path: &Path) -> Result<(), StorageFault> {
        let Self { uid, gid, .. } = self;
        match self.apply(path) {
            Err((path, error)) if error.kind() == ErrorKind::PermissionDenied => {
                eprintln!(
                    "cannot change the owner of {}: {error}; run `chown -R {uid}:{gid}` on the \
                     data directory as root before you start the server",
                    path.display()
                );
                Ok(())
            }
            outcome => outcome.map_err(|(path, error)| fault("cannot change", &path, &error)),
        }
    }

    fn apply(&self, path: &Path) -> Result<(), (PathBuf, io::Error)> {
        let failed = |error| (path.to_owned(), error);
        let found = fs::metadata(path).map_err(failed)?;
        let mode = if found.is_dir() { self.folder_mode } else { self.file_mode };
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(failed)?;
        if found.is_dir() {
            for entry in fs::read_dir(path).map_err(failed)? {
                self.apply(&entry.map_err(failed)?.path())?;
            }
        }
        if found.uid() != self.uid || found.gid() != self.gid {
            chown(path, Some(self.uid), Some(self.gid)).map_err(failed)?;
        }
        Ok(())
    }
}
