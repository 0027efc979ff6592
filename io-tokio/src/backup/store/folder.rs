//! Stores a backup's objects as files. Only their owner can read them, because they contain the
//! users' secrets. Each *timeline*, the objects of one cluster's history, has its own folder.

use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use quorate_core::disk_budget::Work;

use super::{NoObject, ObjectVisitor, is_timeline};
use crate::backup::envelope::OBJECT_BYTES_MAX;
use crate::disk::budget::SpaceClaim;

/// The maximum depth of listed folders. Other people's trees may be huge, and links may form a
/// cycle.
const DEPTH_MAX: usize = 3;
/// Separates an object's name from a random number in the name of its temporary file.
const DRAFT: char = '#';

/// The folder that a `file://` URL names. It need not exist.
#[derive(Clone, Debug)]
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    pub(super) fn list(
        &self,
        folder: Option<&str>,
        visit: ObjectVisitor<'_>,
    ) -> Result<(), String> {
        self.walk(&folder.map(|it| format!("{it}/")).unwrap_or_default(), visit)
    }

    fn walk(&self, folder: &str, visit: ObjectVisitor<'_>) -> Result<(), String> {
        self.each_entry(folder, &mut |name, found| {
            let path = format!("{folder}{name}");
            let is_draft = name.rsplit_once(DRAFT).is_some_and(|it| it.1.parse::<u64>().is_ok());
            if found.is_dir() && folder.matches('/').count() < DEPTH_MAX {
                // Other people's folders, such as lost+found, need not be readable.
                let walked = self.walk(&(path + "/"), visit);
                return if folder.is_empty() && is_timeline(name) { walked } else { Ok(()) };
            }
            if found.is_file() && !is_draft {
                let time = found.modified().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
                visit(&path, found.len(), time.map_or(0, |it| it.as_millis() as u64));
            }
            Ok(())
        })
    }

    pub(super) fn folders(&self, note: &mut dyn FnMut(&str)) -> Result<(), String> {
        self.each_entry("", &mut |name, found| {
            if found.is_dir() {
                note(name);
            }
            Ok(())
        })
    }

    /// Visits what a folder has, with links followed.
    fn each_entry(
        &self,
        folder: &str,
        visit: &mut dyn FnMut(&str, &Metadata) -> Result<(), String>,
    ) -> Result<(), String> {
        let path = self.0.join(folder);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(failed("list", &path))?,
        };
        for entry in entries {
            let entry = entry.map_err(failed("list", &path))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_link = || entry.file_type().is_ok_and(|it| it.is_symlink());
            match fs::metadata(entry.path()) {
                Ok(found) => visit(&name, &found)?,
                // It was deleted meanwhile, or is a link to nothing.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) if !is_timeline(&name) && (folder.is_empty() || is_link()) => {}
                Err(error) => return Err(failed("read", &entry.path())(error)),
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, path: &str) -> Result<Result<Bytes, NoObject>, String> {
        let path = self.0.join(path);
        let read = || {
            let found = fs::metadata(&path)?;
            // A pipe would block the reader.
            if !found.is_file() {
                return Ok(Err(NoObject::Missing));
            }
            if found.len() > OBJECT_BYTES_MAX as u64 {
                return Ok(Err(NoObject::TooLarge));
            }
            let mut object = Vec::with_capacity(found.len() as usize);
            File::open(&path)?.take(OBJECT_BYTES_MAX as u64).read_to_end(&mut object)?;
            io::Result::Ok(Ok(object.into()))
        };
        match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Err(NoObject::Missing)),
            outcome => outcome.map_err(failed("read", &path)),
        }
    }

    pub(super) fn put(&self, path: &str, object: &[u8]) -> Result<(), String> {
        let draft = self.0.join(format!("{path}{DRAFT}{}", rand::random::<u64>()));
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        create(folder).map_err(failed("create", folder))?;
        // Earlier releases left a timeline's folder and files readable by everyone. Only the
        // folder's owner can correct that, so a failure is ignored.
        let mode = fs::metadata(folder).map_or(0, |it| it.permissions().mode());
        if folder != self.0 && mode & 0o007 != 0 {
            let _ = fs::set_permissions(folder, Permissions::from_mode(mode & !0o007));
        }
        let claim = SpaceClaim::begin(Work::Diagnostics, folder, object.len() as u64);
        let _claim = claim.map_err(|refusal| refusal.to_string())?;
        let write = || {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&draft)?;
            file.write_all(object)?;
            file.sync_all()?;
            // Some mounted buckets upload a file only when it is closed.
            drop(file);
            fs::rename(&draft, &path)?;
            File::open(folder)?.sync_all()
        };
        write().inspect_err(|_| _ = fs::remove_file(&draft)).map_err(failed("write", &path))
    }

    pub(super) fn delete(&self, paths: &[String]) -> Result<(), String> {
        let mut outcome = Ok(());
        for path in paths.iter().map(|path| self.0.join(path)) {
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != ErrorKind::NotFound
            {
                outcome = Err(failed("delete", &path)(error));
            }
        }
        outcome
    }
}

/// Creates a folder and those above it, durably.
fn create(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent().filter(|_| !folder.is_dir()) else { return Ok(()) };
    create(parent)?;
    // With `recursive`, it is no error if another thread has just created the folder.
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    // The parent of the backup's folder may be unreadable.
    File::open(parent).map_or(Ok(()), |parent| parent.sync_all())
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => "; run as the user that owns the backup",
            _ => "",
        };
        format!("cannot {verb} {}: {error}{advice}", path.display())
    }
}
