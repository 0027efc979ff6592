//! Replaces the rendered file: a new one is checked and renamed, then the program reloads.
//!
//! Invariant: after any error the file is the old one, if there was one.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tempfile::NamedTempFile;
use tracing::info;

use crate::command_line::flags::duration;
use crate::registry::shell;

/// Most links that are followed to the file.
const LINKS_MAX: usize = 40;

/// The file, and the commands around its replacement.
#[derive(Args, Debug)]
pub(super) struct Output {
    /// file to write; an existing one keeps its owner and mode
    pub(super) file: PathBuf,
    /// shell command that must accept the new file, which is its "$1", before that is used
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// shell command to run after each change; if it fails, the old file is put back
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// time limit of each of these commands
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    exec_timeout: Duration,
    /// Whether the program may not have loaded the file as it is.
    #[arg(skip)]
    is_reload_due: bool,
}

impl Output {
    /// Gives the file this text, if it has another.
    pub(super) async fn replace(&mut self, text: &[u8]) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot write {}: {error}", self.file.display());
        let path = follow_links(&self.file).map_err(failed)?;
        let old = read(&path).map_err(failed)?;
        let like = old.as_ref().map(|(_, metadata)| metadata);
        let is_changed = old.as_ref().is_none_or(|(old, _)| old != text);
        if is_changed {
            let new = prepare(&path, text, like).map_err(failed)?;
            self.run("--check", self.check.as_deref(), new.path()).await?;
            rename(new, &path).map_err(failed)?;
            info!(file = %self.file.display(), "wrote the file");
        } else if !self.is_reload_due {
            return Ok(());
        }
        let reloaded = self.run("--reload", self.reload.as_deref(), &self.file).await;
        self.is_reload_due = reloaded.is_err();
        match (reloaded, &old) {
            (Err(why), Some((old, _))) if is_changed => {
                let restored = prepare(&path, old, like).and_then(|old| rename(old, &path));
                Err(restored.map_or_else(failed, |()| "the old file is back".into()) + "; " + &why)
            }
            (reloaded, _) => reloaded,
        }
    }

    async fn run(&self, flag: &str, line: Option<&str>, file: &Path) -> Result<(), String> {
        let Some(line) = line else { return Ok(()) };
        let ran = shell::run(line, Some(file), self.exec_timeout).await;
        ran.map_err(|why| format!("the command of {flag} failed: {why}"))
    }
}

/// The absolute path of the file that links lead to. It need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { break };
        path = path.with_file_name("").join(target);
    }
    Ok(path)
}

fn read(path: &Path) -> io::Result<Option<(Vec<u8>, Metadata)>> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => Ok(Some((fs::read(path)?, metadata))),
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes a hidden file beside the path. It has the same ending, by which some checks go.
fn prepare(path: &Path, text: &[u8], like: Option<&Metadata>) -> io::Result<NamedTempFile> {
    let mut ending = std::ffi::OsString::from(".");
    ending.push(path.extension().unwrap_or("new".as_ref()));
    let mode = Permissions::from_mode(if like.is_some() { 0o600 } else { 0o666 });
    let mut builder = tempfile::Builder::new();
    let builder = builder.prefix(".quorate-").suffix(&ending).permissions(mode);
    let mut file = builder.tempfile_in(path.with_file_name(""))?;
    file.write_all(text)?;
    if let Some(old) = like {
        fchown(&file, Some(old.uid()), Some(old.gid()))
            .map_err(|error| io::Error::other(format!("its owner cannot be kept: {error}")))?;
        file.as_file().set_permissions(old.permissions())?;
    }
    file.as_file().sync_all()?;
    Ok(file)
}

fn rename(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.persist(path)?;
    // The file is in place, so the reload must follow even if its name is not durable yet.
    let _ = File::open(path.with_file_name("")).and_then(|folder| folder.sync_all());
    Ok(())
}
