//! `quorate backup`: reads what members with `--backup-url` have written. It needs only the bucket.
//!
//! ```text
//! $ quorate backup status  URL                       the spans that can be restored
//! $ quorate backup restore URL --at '10m ago' --data-dir new
//! $ quorate backup verify  URL --live
//! $ quorate backup history URL /config --prefix      who changed what, and when
//! $ quorate backup undo    URL /config --prefix --at 09:41
//! $ quorate backup base                              asks the leader for a new base
//! ```
//!
//! Invariants
//! - It never writes to the bucket.
//! - It gives the state that was asked for, or an error; never an older one in its place, nor
//!   that of another cluster.

mod cluster;
mod past;
mod restore;
mod status;
mod verify;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_core::backup::{Bodies, Wanted};
use quorate_io_tokio::backup::Location;
use quorate_io_tokio::backup::restore::{Archive, Caller, time};
use quorate_io_tokio::cli::Called;

use self::cluster::Cluster;
use crate::command_line::mistakes::match_words;
use crate::command_line::progress::Progress;
use crate::command_line::{Failure, flags};

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "quorate backup",
    about = "Restores, checks and searches the backup that members write to --backup-url.",
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Shows the spans of revisions and time that can be restored, and their gaps.
    Status(status::Arguments),
    /// Restores a state to a new data directory, or to a snapshot file.
    Restore(restore::Arguments),
    /// Reads every object, and checks that none is missing.
    Verify(verify::Arguments),
    /// Lists the changes of keys, with their times and users.
    History(past::History),
    /// Puts keys of the running cluster back to a state in the backup.
    Undo(past::Undo),
    /// Makes the leader of the running cluster write a new base now.
    Base(cluster::Base),
}

/// The operand and flags that name a backup.
#[derive(Args, Debug)]
struct Source {
    /// The members' --backup-url: file:///DIRECTORY or s3://BUCKET/PREFIX.
    url: String,
    /// The members' key, if the backup is encrypted.
    #[arg(long, value_name = "FILE")]
    backup_key_file: Option<PathBuf>,
    /// The timeline to read, as `status` names it; needed only if several could be meant.
    #[arg(long, value_name = "ID")]
    timeline: Option<String>,
}

impl Source {
    fn open(&self) -> Result<Archive, Failure> {
        let location = Location::parse(&self.url).map_err(Failure::usage)?;
        let key_file = self.backup_key_file.as_deref();
        let timeline = self.timeline.as_deref();
        Ok(Archive::open(&location, key_file, timeline, &Caller::Command(with_progress))?)
    }
}

fn with_progress(bodies: Bodies, total: usize) -> Bodies {
    let mut progress = Progress::new("objects read", total);
    Box::new(bodies.inspect(move |_| progress.advance(1)))
}

/// The flags that name a state.
#[derive(Args, Debug)]
struct PointInTimeFlags {
    /// The state of this revision.
    #[arg(long, visible_alias = "to-rev", value_name = "N", conflicts_with = "at")]
    rev: Option<i64>,
    /// The state at this time: 2026-03-01T09:41:00Z, '2026-03-01 09:41', 09:41 or '10m ago'.
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// The state after this entry, as a restore names it for other members; overrides --rev, --at.
    #[arg(long, value_name = "N")]
    entry: Option<u64>,
}

impl PointInTimeFlags {
    fn wanted(&self) -> Result<Wanted, Failure> {
        let at = self.at.as_deref().map(time::parse).transpose().map_err(Failure::usage)?;
        let exact = self.entry.map(Wanted::Entry).or(self.rev.map(Wanted::Revision));
        Ok(exact.or(at.map(Wanted::Time)).unwrap_or(Wanted::Newest))
    }
}

/// The declaration, for completions and manual pages.
pub(crate) fn declared() -> clap::Command {
    flags::as_go(Arguments::command())
}

/// Runs the tool. The first word is its name.
pub(crate) fn main(words: &[OsString]) -> ExitCode {
    quorate_io_tokio::logging::capture_store_errors();
    let words = [&["quorate backup".into()], &words[1..]].concat();
    let parsed = match_words(&declared(), &words, Called::Quorate);
    let parsed = parsed.and_then(|it| Ok((Arguments::from_arg_matches(&it)?.command, it)));
    let (command, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return flags::print_usage(&error),
    };
    let cluster = || Cluster::new(matches.subcommand().map_or(&matches, |(_, below)| below));
    let done = match command {
        Command::Status(args) => status::status(&args),
        Command::Restore(args) => restore::restore(&args),
        Command::Verify(args) => verify::verify(&args, cluster),
        Command::History(args) => past::history(&args),
        Command::Undo(args) => cluster().and_then(|it| past::undo(&args, &it)),
        Command::Base(_) => cluster().and_then(|it| cluster::base(&it)),
    };
    done.map_or_else(|failure| failure.end(), |()| ExitCode::SUCCESS)
}
