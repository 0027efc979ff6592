//! Changes a set of files together.
//!
//! ```text
//!   write new versions --> check --> save old ones --> install all --> reload
//!                                          '------put back <--fails--------'
//! ```
//!
//! Invariants
//! - After an error the files are the old ones. If none existed, the new ones stay, because the
//!   program may need them to start.
//! - Everything that takes space is written before the first file changes.
//! - After a kill, the journal has the next process put the old files back, and reload.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::file::{Age, Owner, Target, Version, parse_mode, parse_owner, resolve, scratch_folder};
use super::journal::{Entry, Journal};
use crate::command_line::flags::duration;
use crate::command_line::signals;
use crate::registry::shell;

/// Pause after an error, unless keys change earlier.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the new files are in place before a failed reload is repeated.
const RETRY_OVERLAP: Duration = Duration::from_millis(400);

/// The flags for the files, and the commands around their replacement.
#[derive(Args, Debug)]
pub(super) struct OutputArgs {
    /// shell command that must accept the new files, which are its "$1", "$2"..., before their use
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// shell command to run after each change; if it fails, the old files are put back
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// time limit of each of these commands
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    exec_timeout: Duration,
    /// octal mode of new files, once for all or once for each [default: 666 without the umask]
    #[arg(long, value_name = "MODE", value_parser = parse_mode)]
    mode: Vec<u32>,
    /// owner of new files, once for all or once for each. Existing files keep owner and mode
    #[arg(long, value_name = "USER[:GROUP]", value_parser = parse_owner)]
    owner: Vec<Owner>,
    /// overwrite existing files instead of renaming new ones, as is done for mount points
    #[arg(long)]
    in_place: bool,
}

pub(super) struct Output<'a> {
    flags: &'a OutputArgs,
    targets: Vec<Target>,
    journal: PathBuf,
    /// Whether the last reload failed, so that the program may not have loaded the files.
    has_reload_failed: bool,
    /// The time that the last check took.
    check_time: Duration,
}

/// A file that gets another text.
struct Change<'a> {
    target: &'a Target,
    old: Option<Vec<u8>>,
    text: &'a str,
}

impl<'a> Output<'a> {
    pub(super) fn new(flags: &'a OutputArgs, files: &[PathBuf]) -> Result<Self, String> {
        for (flag, count) in [("--mode", flags.mode.len()), ("--owner", flags.owner.len())] {
            if count > 1 && count != files.len() {
                return Err(format!("give {flag} once for all files, or once for each"));
            }
        }
        let first = files.first().map(|file| resolve(file)).unwrap_or_default();
        let prefix = format!(".quorate-{:08x}", crc32c::crc32c(first.as_os_str().as_bytes()));
        let target = |(at, name): (usize, &PathBuf)| Target {
            name: name.clone(),
            mode: flags.mode.get(at).or(flags.mode.first()).copied(),
            owner: flags.owner.get(at).or(flags.owner.first()).copied().unwrap_or_default(),
            is_in_place: flags.in_place,
            prefix: format!("{prefix}-{at}"),
        };
        let targets: Vec<_> = files.iter().enumerate().map(target).collect();
        for target in targets.iter().filter(|target| target.differs_from_flags()) {
            let file = target.name.display();
            warn!(%file, "the file keeps its mode and owner; the flags are for new files");
        }
        let journal = scratch_folder(&first).join(prefix + ".journal");
        Ok(Self { flags, targets, journal, has_reload_failed: false, check_time: Duration::ZERO })
    }

    /// A name of the set, which stays the same when files are added behind the first.
    pub(super) fn name(&self) -> String {
        let first = self.targets.first().and_then(|first| std::path::absolute(&first.name).ok());
        first.unwrap_or_default().to_string_lossy().into()
    }

    /// The time of the next attempt after an error.
    ///
    /// Files of separate processes may only fit together, as a certificate and its key do. All
    /// processes repeat a failed reload at the same times of the clock, so the new files meet.
    pub(super) fn retry_at(&self) -> Instant {
        let lead = self.check_time + RETRY_OVERLAP;
        let pause = match self.has_reload_failed {
            true => RETRY_OVERLAP + until_common_retry(lead + RETRY_OVERLAP),
            false => RETRY_INTERVAL,
        };
        Instant::now() + pause
    }

    /// Undoes the change of a process that was killed.
    pub(super) async fn recover(&self) -> Result<(), String> {
        if self.journal.exists() { self.lock().await.map(drop) } else { Ok(()) }
    }

    /// Gives the files these texts, if they have others.
    pub(super) async fn replace(&mut self, texts: &[String]) -> Result<(), String> {
        if !self.has_reload_failed && !self.journal.exists() && self.changes(texts)?.is_empty() {
            return Ok(());
        }
        let journal = self.lock().await?;
        let mut attempt = Attempt {
            check_time: self.check_time,
            has_reload_failed: self.has_reload_failed,
            is_journal_needed: journal.was_left,
        };
        let outcome = self.change(texts, &journal, &mut attempt).await;
        self.has_reload_failed = attempt.has_reload_failed;
        self.check_time = attempt.check_time;
        if outcome.is_err() && attempt.is_journal_needed {
            return outcome;
        }
        outcome.and(journal.remove().map_err(|error| self.journal_error(&error)))
    }

    async fn change(
        &self,
        texts: &[String],
        journal: &Journal,
        attempt: &mut Attempt,
    ) -> Result<(), String> {
        let (began, changes) = (Instant::now(), self.changes(texts)?);
        let new = self.check(&changes).await?;
        attempt.check_time = began.elapsed();
        let entry = |it: &Change<'_>| Entry { path: identity(it.target), old: it.old.clone() };
        let entries: Vec<_> = changes.iter().map(entry).collect();
        let (is_first, mut old) = (self.is_first(&entries), self.prepare_old(&entries)?);
        journal.save(entries).map_err(|error| self.journal_error(&error))?;
        // From here on, a signal lets the change finish.
        signals::ended().map_err(|failure| failure.text)?;
        let mut outcome =
            changes.iter().zip(new).enumerate().try_for_each(|(at, (change, new))| {
                let (file, is_in_place) = (change.target.name.display(), new.is_in_place);
                new.install().map_err(|error| {
                    // A failed rename has changed nothing, and the later files are untouched.
                    old.truncate(at + usize::from(is_in_place));
                    change.target.error(&error)
                })?;
                info!(%file, in_place = is_in_place, "wrote the file");
                Ok(())
            });
        if outcome.is_ok() && (!changes.is_empty() || journal.was_left || self.has_reload_failed) {
            outcome = self.reload().await;
            attempt.has_reload_failed = outcome.is_err();
            if is_first && outcome.is_err() {
                old.clear();
                attempt.is_journal_needed = true;
            }
        }
        let Err(why) = outcome else { return Ok(()) };
        let said = ["", "the old file is back; ", "the old files are back; "][old.len().min(2)];
        if let Err(error) = put_back(old) {
            attempt.is_journal_needed = true;
            return Err(format!("{why}; an old file is not back: {error}"));
        }
        journal.save(Vec::new()).map_err(|it| format!("{why}; {}", self.journal_error(&it)))?;
        Err(format!("{said}{why}"))
    }

    fn changes<'b>(&'b self, texts: &'b [String]) -> Result<Vec<Change<'b>>, String> {
        let mut changes = Vec::new();
        for (target, text) in self.targets.iter().zip(texts) {
            let old = target.read().map_err(|error| target.error(&error))?;
            if old.as_deref() != Some(text.as_bytes()) {
                changes.push(Change { target, old, text });
            }
        }
        Ok(changes)
    }

    /// Writes the new versions, and has them checked together with the unchanged files.
    async fn check(&self, changes: &[Change<'_>]) -> Result<Vec<Version>, String> {
        let prepare = |Change { target, text, .. }: &Change<'_>| {
            target.prepare(text.as_bytes(), Age::New).map_err(|error| target.error(&error))
        };
        let versions = changes.iter().map(prepare).collect::<Result<Vec<_>, _>>()?;
        let newest =
            |target: &Target| match changes.iter().position(|it| it.target.name == target.name) {
                Some(at) => versions[at].temporary.to_path_buf(),
                None => resolve(&target.name),
            };
        if !changes.is_empty() {
            self.run("--check", self.flags.check.as_deref(), newest).await?;
        }
        Ok(versions)
    }

    async fn reload(&self) -> Result<(), String> {
        let rest = until_common_retry(Duration::ZERO);
        if self.has_reload_failed && rest <= RETRY_OVERLAP * 2 {
            sleep(rest).await;
        }
        self.run("--reload", self.flags.reload.as_deref(), |target| target.name.clone()).await
    }

    async fn run(
        &self,
        flag: &str,
        line: Option<&str>,
        path: impl Fn(&Target) -> PathBuf,
    ) -> Result<(), String> {
        let Some(line) = line else { return Ok(()) };
        let paths: Vec<_> = self.targets.iter().map(path).collect();
        let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
        let ran = shell::run(line, &paths, self.flags.exec_timeout).await;
        ran.map_err(|why| format!("the command of {flag} failed: {why}"))
    }

    /// Takes the journal, and first undoes the change that it records.
    async fn lock(&self) -> Result<Journal, String> {
        let failed = |error| self.journal_error(&error);
        // The other process may need this long for its two commands.
        let within = self.flags.exec_timeout.saturating_mul(2).saturating_add(RETRY_INTERVAL);
        let mut journal = Journal::lock(&self.journal, within).await.map_err(failed)?;
        self.targets.iter().for_each(Target::remove_versions);
        let mut entries = journal.load().map_err(failed)?;
        if !entries.is_empty() {
            if self.is_first(&entries) {
                entries.clear();
            }
            put_back(self.prepare_old(&entries)?)?;
            journal.save(Vec::new()).map_err(failed)?;
            warn!(put_back = entries.len(), "the last change was interrupted, and is repeated");
        }
        Ok(journal)
    }

    /// Whether none of the files existed before this change.
    fn is_first(&self, entries: &[Entry]) -> bool {
        entries.iter().filter(|entry| entry.old.is_none()).count() == self.targets.len()
    }

    /// Writes the old versions of those entries that belong to this set.
    fn prepare_old(&self, entries: &[Entry]) -> Result<Vec<OldFile<'_>>, String> {
        let mut files = Vec::new();
        for target in &self.targets {
            if let Some(Entry { old, .. }) = entries.iter().find(|it| it.path == identity(target)) {
                let version = old.as_ref().map(|old| target.prepare(old, Age::Old)).transpose();
                files.push(OldFile { target, version: version.map_err(|it| target.error(&it))? });
            }
        }
        Ok(files)
    }

    fn journal_error(&self, error: &io::Error) -> String {
        format!("cannot write the journal {}: {error}", self.journal.display())
    }
}

/// What an attempt to change the files has found out, even if it failed.
struct Attempt {
    check_time: Duration,
    has_reload_failed: bool,
    /// Whether the next process must reload or put files back.
    is_journal_needed: bool,
}

/// The way back for one file. It has no version if it did not exist.
struct OldFile<'a> {
    target: &'a Target,
    version: Option<Version>,
}

/// Puts all files back, also those after one that fails.
fn put_back(files: Vec<OldFile<'_>>) -> Result<(), String> {
    let mut outcome = Ok(());
    for OldFile { target, version } in files {
        let restored = version.map_or_else(|| target.remove(), Version::install);
        outcome = outcome.and(restored.map_err(|error| target.error(&error)));
    }
    outcome
}

fn identity(target: &Target) -> Vec<u8> {
    resolve(&target.name).as_os_str().as_bytes().into()
}

/// The time from `ahead` of now until the clock shows a multiple of the retry interval.
fn until_common_retry(ahead: Duration) -> Duration {
    let then = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + ahead;
    RETRY_INTERVAL - Duration::from_nanos((then.as_nanos() % RETRY_INTERVAL.as_nanos()) as u64)
}
