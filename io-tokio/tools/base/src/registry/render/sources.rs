//! The texts of templates, kept in memory so that a half-written one is never rendered.
//!
//! Invariants
//! - A pipe is read once.
//! - Without SIGHUP, a text is replaced only by one that has stayed the same for [`QUIET`], in a
//!   file that no process has open for writing.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::jinja::rewrite;

/// Time without changes after which a file counts as complete.
const QUIET: Duration = Duration::from_secs(5);
/// Interval at which a file is read while it is being written, and the most of these reads.
const READ_INTERVAL: Duration = Duration::from_millis(50);
const READS_MAX: usize = 200;
/// Most files that are kept. Their names may come from keys.
const FILES_MAX: usize = 10_000;

/// A file's text as it is compiled, nothing if it does not exist, or why it cannot be used.
type Content = Result<Option<String>, String>;

struct Source {
    content: Content,
    is_pipe: bool,
    /// Another content that the file has, and since when that is known.
    next: Option<(Content, Instant)>,
}

#[derive(Default)]
pub(super) struct Sources(Mutex<BTreeMap<PathBuf, Source>>);

impl Sources {
    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Source>> {
        self.0.lock().expect("one thread uses it")
    }

    /// Returns the kept content of a file, which is read at its first use.
    pub(super) fn get(&self, path: &Path) -> Content {
        let mut files = self.files();
        if files.len() >= FILES_MAX && !files.contains_key(path) {
            return Err(format!("more than {FILES_MAX} files were included; SIGHUP forgets them"));
        }
        let source = files.entry(path.into()).or_insert_with(|| {
            let is_pipe = fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir());
            let content = if is_pipe { read(path) } else { read_complete(path) };
            Source { content, is_pipe, next: None }
        });
        source.content.clone()
    }

    /// Has all files read again at their next use.
    pub(super) fn forget(&self) {
        self.files().retain(|_, source| source.is_pipe);
    }

    /// Looks for changed files, and takes those that are complete.
    pub(super) fn refresh(&self) {
        for (path, source) in self.files().iter_mut().filter(|(_, source)| !source.is_pipe) {
            let content = read(path);
            let seen = source.next.take().filter(|(seen, _)| *seen == content);
            let since = seen.map_or_else(Instant::now, |(_, since)| since);
            if content == source.content {
                continue;
            }
            if since.elapsed() >= QUIET && !has_writer(path) {
                info!(template = %path.display(), "the template has changed");
                source.content = content;
            } else {
                source.next = Some((content, since));
            }
        }
    }

    /// Whether a file has a change that is not taken yet.
    pub(super) fn is_changing(&self) -> bool {
        self.files().values().any(|source| source.next.is_some())
    }
}

fn read(path: &Path) -> Content {
    match fs::read_to_string(path) {
        Ok(text) => {
            // An editor's byte order mark is no part of the text.
            let text = rewrite(&path.to_string_lossy(), text.trim_start_matches('\u{feff}'));
            text.map(Some).map_err(|error| error.to_string())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Reads a file once its writer has closed it. A script may keep a complete one open, so a quiet
/// file is taken as it is.
fn read_complete(path: &Path) -> Content {
    let is_recent = || {
        let age = fs::metadata(path).ok()?.modified().ok()?.elapsed().ok()?;
        Some(age < QUIET)
    };
    let mut was_open = false;
    for _ in 0..READS_MAX {
        let content = read(path);
        let is_recent = is_recent() == Some(true);
        if !(is_recent && has_writer(path)) && read(path) == content {
            if was_open && !is_recent {
                warn!(template = %path.display(), "the template is still open, but does not grow");
            }
            return content;
        }
        if !std::mem::replace(&mut was_open, true) {
            info!(template = %path.display(), "waiting for the program that writes the template");
        }
        std::thread::sleep(READ_INTERVAL);
    }
    Err(format!("{} keeps changing; try again when it is complete", path.display()))
}

/// Whether a process that this user can see has the file open for writing.
fn has_writer(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let list = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let mut descriptors = list("/proc".into()).flat_map(|process| list(process.path().join("fd")));
    // The mode of such a link is the mode in which the file was opened.
    descriptors.any(|link| {
        fs::read_link(link.path()).is_ok_and(|target| target == path)
            && link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0)
    })
}
