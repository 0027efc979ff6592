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
//! - After a kill, the journals have the next process put the old files back, and reload.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::file::{Age, Owner, Target, Version, parse_mode, parse_owner, resolve};
use super::journal::{Entry, Journals};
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
    /// shell command that must accept the new files, which are its "$1", "$2"...; may be repeated
    #[arg(long, value_name = "COMMAND")]
    check: Vec<String>,
    /// shell command to run after each change; may be repeated. If one fails, the old files are
    /// put back
    #[arg(long, value_name = "COMMAND")]
    reload: Vec<String>,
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
    /// Whether the last reload failed, so that the program may not have loaded the files.
    has_reload_failed: bool,
    /// The time that the last check took.
    check_time: Duration,
}

/// A file that gets another text.
struct Change<'a> {
    /// Its position in the set.
    at: usize,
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
        let target = |(at, name): (usize, &PathBuf)| Target {
            name: name.clone(),
            mode: flags.mode.get(at).or(flags.mode.first()).copied(),
            owner: flags.owner.get(at).or(flags.owner.first()).copied().unwrap_or_default(),
            is_in_place: flags.in_place,
        };
        let targets: Vec<_> = files.iter().enumerate().map(target).collect();
        for target in targets.iter().filter(|target| target.differs_from_flags()) {
            let file = target.name.display();
            warn!(%file, "the file keeps its mode and owner; the flags are for new files");
        }
        Ok(Self { flags, targets, has_reload_failed: false, check_time: Duration::ZERO })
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
        if !self.has_journal() {
            return Ok(());
        }
        // Their owner may have been alive, and have finished.
        let journals = self.lock().await?;
        if journals.was_left() { Ok(()) } else { journals.remove() }
    }

    fn has_journal(&self) -> bool {
        self.targets.iter().any(|target| target.journal().exists())
    }

    /// Gives the files these texts, if they have others.
    pub(super) async fn replace(&mut self, texts: &[String]) -> Result<(), String> {
        if !self.has_reload_failed && !self.has_journal() && self.changes(texts)?.is_empty() {
            return Ok(());
        }
        let journals = self.lock().await?;
        let mut attempt = Attempt {
            check_time: self.check_time,
            has_reload_failed: self.has_reload_failed,
            is_journal_needed: journals.was_left(),
        };
        let outcome = self.change(texts, &journals, &mut attempt).await;
        self.has_reload_failed = attempt.has_reload_failed;
        self.check_time = attempt.check_time;
        if outcome.is_err() && attempt.is_journal_needed {
            return outcome;
        }
        outcome.and(journals.remove())
    }

    async fn change(
        &self,
        texts: &[String],
        journals: &Journals,
        attempt: &mut Attempt,
    ) -> Result<(), String> {
        let began = Instant::now();
        let changes = self.changes(texts)?;
        let new = self.check(&changes).await?;
        attempt.check_time = began.elapsed();
        let prepare = |it: &Change<'_>| OldFile::prepare(&self.targets[it.at], it.old.as_deref());
        let mut old = changes.iter().map(prepare).collect::<Result<Vec<_>, _>>()?;
        let is_first = changes.iter().filter(|it| it.old.is_none()).count() == self.targets.len();
        if !is_first {
            journals.save(changes.iter().zip(&new).map(|(change, new)| {
                (change.at, Entry::new(change.old.clone(), change.text, new.is_in_place))
            }))?;
        }
        // From here on, a signal lets the change finish.
        signals::ended().map_err(|failure| failure.text)?;
        let mut reloaded = 0;
        let mut outcome =
            changes.iter().zip(new).enumerate().try_for_each(|(at, (change, new))| {
                let file = change.target.name.display();
                let is_in_place = new.is_in_place;
                new.install().map_err(|error| {
                    // A failed rename has changed nothing, and the later files are untouched.
                    old.truncate(at + usize::from(is_in_place));
                    change.target.error(&error)
                })?;
                info!(%file, in_place = is_in_place, "wrote the file");
                Ok(())
            });
        if outcome.is_ok() && (!changes.is_empty() || journals.was_left() || self.has_reload_failed)
        {
            outcome = self.reload(&mut reloaded).await;
            attempt.has_reload_failed = outcome.is_err();
            if is_first && outcome.is_err() {
                old.clear();
                attempt.is_journal_needed = true;
            }
        }
        let Err(why) = outcome else { return Ok(()) };
        let state = ["", "the old file is back; ", "the old files are back; "][old.len().min(2)];
        // Programs that have loaded the new files must load the old ones again.
        let again = &self.flags.reload[..if old.is_empty() { 0 } else { reloaded }];
        if let Err(error) = put_back(old) {
            attempt.is_journal_needed = true;
            return Err(format!("{why}; an old file is not back: {error}"));
        }
        if let Err(error) = self.run("--reload", again, |it| it.name.clone(), &mut 0).await {
            attempt.is_journal_needed = true;
            return Err(format!("{state}{why}; with the old ones, {error}"));
        }
        journals.clear().map_err(|error| format!("{why}; {error}"))?;
        Err(format!("{state}{why}"))
    }

    fn changes<'b>(&'b self, texts: &'b [String]) -> Result<Vec<Change<'b>>, String> {
        let mut changes = Vec::new();
        for (at, (target, text)) in self.targets.iter().zip(texts).enumerate() {
            let old = target.read().map_err(|error| target.error(&error))?;
            if old.as_deref() != Some(text.as_bytes()) {
                changes.push(Change { at, target, old, text });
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
            self.run("--check", &self.flags.check, newest, &mut 0).await?;
        }
        Ok(versions)
    }

    async fn reload(&self, passed: &mut usize) -> Result<(), String> {
        let rest = until_common_retry(Duration::ZERO);
        if self.has_reload_failed && rest <= RETRY_OVERLAP * 2 {
            sleep(rest).await;
        }
        self.run("--reload", &self.flags.reload, |target| target.name.clone(), passed).await
    }

    /// Runs the lines until one fails, and counts those that pass.
    async fn run(
        &self,
        flag: &str,
        lines: &[String],
        path: impl Fn(&Target) -> PathBuf,
        passed: &mut usize,
    ) -> Result<(), String> {
        let paths: Vec<_> = self.targets.iter().map(path).collect();
        let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
        for line in lines {
            let ran = shell::run(line, &paths, self.flags.exec_timeout).await;
            let which = if lines.len() > 1 { format!(" {line:?}") } else { String::new() };
            ran.map_err(|why| format!("the command{which} of {flag} failed: {why}"))?;
            *passed += 1;
        }
        Ok(())
    }

    /// Takes the journals, and first undoes the change that they record.
    async fn lock(&self) -> Result<Journals, String> {
        // The other process may need this long for its commands.
        let count = (self.flags.check.len() + self.flags.reload.len()).max(2) as u32;
        let within = self.flags.exec_timeout.saturating_mul(count).saturating_add(RETRY_INTERVAL);
        let paths: Vec<_> = self.targets.iter().map(Target::journal).collect();
        let journals = Journals::lock(&paths, within).await?;
        self.targets.iter().for_each(Target::remove_versions);
        if !journals.was_left() {
            return Ok(journals);
        }
        let entries = journals.load()?;
        let mut old = Vec::new();
        for (target, entry) in self.targets.iter().zip(&entries) {
            let Some(entry) = entry else { continue };
            let content = target.read().map_err(|error| target.error(&error))?;
            if content.is_some_and(|content| entry.has_written(&content)) {
                old.push(OldFile::prepare(target, entry.old.as_deref())?);
            }
        }
        if entries.iter().any(Option::is_some) {
            warn!(put_back = old.len(), "the last change was interrupted, and is repeated");
        }
        put_back(old)?;
        journals.clear().map(|()| journals)
    }
}

/// The findings of an attempt to change the files, which count even if it failed.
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

impl<'a> OldFile<'a> {
    fn prepare(target: &'a Target, old: Option<&[u8]>) -> Result<Self, String> {
        let version = old.map(|old| target.prepare(old, Age::Old)).transpose();
        Ok(Self { target, version: version.map_err(|error| target.error(&error))? })
    }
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

/// The time from `ahead` of now until the clock shows a multiple of the retry interval.
fn until_common_retry(ahead: Duration) -> Duration {
    let then = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + ahead;
    RETRY_INTERVAL - Duration::from_nanos((then.as_nanos() % RETRY_INTERVAL.as_nanos()) as u64)
}
