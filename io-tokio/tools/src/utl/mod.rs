//! The offline tool, for snapshots and for data directories of stopped members.
//!
//! ```text
//! $ quorate utl snapshot status backup.db          the same as: etcdutl snapshot status backup.db
//! 54cc6ea0, 64, 41, 156 kB, 3.7.0
//! $ quorate utl snapshot restore backup.db --data-dir new
//! $ quorate utl snapshot save backup.db --data-dir default.quorate
//! $ quorate utl adopt default.etcd                 converts an etcd member's data
//! $ quorate utl check default.quorate              verifies all data of a stopped member
//! $ quorate utl recover default.quorate --dry-run  plans to continue without the other members
//! ```
//!
//! Called as `etcdutl`, it does the same. It has that tool's commands, flags and formats.
//!
//! Invariants
//! - All input is validated before anything is written: a refusal leaves nothing behind.
//! - An interrupted command leaves nothing that a server starts from, and can be run again.
//! - Input files are never changed. A data directory is locked while it is in use.
//! - Exit codes are etcdutl's: 1 for failures, 4 for an output format that a command does not
//!   support, 128 for contradicting flags.
//!
//! See etcd v3.7.1 `etcdutl/`

pub(crate) mod adopt;
mod check;
mod cli;
mod directory;
mod owner;
mod print;
mod recover;
mod restore;
mod save;
mod source;
mod status;
mod usage;

use std::process::ExitCode;

use clap::CommandFactory as _;
use quorate_core::recovery::Revisions;
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::version;

pub(crate) use cli::Destination;
pub(crate) use restore::{NewMember, raise};
pub(crate) use save::save_rows;

use cli::{Arguments, Command, Snapshot};

use crate::command_line::format::Format;
use crate::command_line::{self, Failure};
use crate::past::is_json;

/// The name of etcd's own tool.
const ETCDUTL: &str = "etcdutl";
/// Our own.
const QUORATE_UTL: &str = "quorate utl";

/// Returns the words for this tool, if it was called; the first is its name.
pub fn called(program: &str, words: &[String]) -> Option<Vec<String>> {
    if program.rsplit('/').next() == Some(ETCDUTL) {
        return Some([&[ETCDUTL.to_owned()], words].concat());
    }
    let (first, rest) = words.split_first()?;
    (first == "utl").then(|| [&[QUORATE_UTL.to_owned()], rest].concat())
}

/// The declared commands and flags, under one of the tool's names.
pub(crate) fn declared(name: &'static str) -> clap::Command {
    command_line::flags::as_go(Arguments::command().name(name))
}

/// Runs the tool; the first word is its name.
pub fn main(words: &[String]) -> ExitCode {
    quorate_io_tokio::logging::capture_store_errors();
    let called = match words.first().map(String::as_str) {
        Some(ETCDUTL) => Called::Etcd,
        _ => Called::Quorate,
    };
    let args = match command_line::flags::parse::<Arguments>(words, called) {
        Ok(args) => args,
        Err(error) => return command_line::flags::print_usage(&error),
    };
    match run(args, called).and_then(|text| command_line::print(text.as_bytes())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.end(),
    }
}

/// Runs a command and returns what to print.
fn run(args: Arguments, called: Called) -> Result<String, Failure> {
    let timeout = args.timeout;
    let format = || Format::parse(&args.write_out);
    match args.command {
        Command::Snapshot { command: Snapshot::Status { file } } => {
            print::render(&status::status(&file, timeout)?, format()?)
        }
        Command::Snapshot { command: Snapshot::Save { file, data_dir, log } } => {
            save::save(&file, &data_dir, &log.of(&data_dir), timeout)
        }
        Command::Snapshot { command: Snapshot::Restore(flags) } => {
            restore::restore(&flags, timeout, called)
        }
        Command::Hashkv { file, rev } => {
            print::render(&status::hash_kv(&file, rev, timeout)?, format()?)
        }
        Command::Usage(flags) => usage::usage(flags, is_json(&args.write_out)?, timeout),
        Command::Defrag { data_dir } => directory::defragment(&data_dir, timeout),
        Command::Migrate { data_dir, target_version, force } => {
            directory::migrate(&data_dir, &target_version, force, timeout)
        }
        Command::Check { data_dir, log } => check::check(&data_dir, &log.of(&data_dir), timeout),
        Command::Adopt { etcd_dir, log, data_dir } => {
            adopt::adopt(&etcd_dir, &log.of(&etcd_dir), data_dir.as_deref(), timeout)
        }
        Command::Recover { data_dir, log, dry_run, keep_revisions } => {
            let revisions = if keep_revisions { Revisions::Kept } else { Revisions::Raised };
            recover::recover(&data_dir, &log.of(&data_dir), dry_run, revisions, timeout)
        }
        Command::Completion { words } => {
            let name = if called == Called::Etcd { ETCDUTL } else { QUORATE_UTL };
            crate::completion::complete(&declared(name), &words)
        }
        Command::Version => {
            let etcd = version::ETCD;
            let api = version::minor(version::ETCD);
            Ok(format!("etcdutl version: {etcd}\nAPI version: {api}\n"))
        }
    }
}

#[cfg(test)]
mod tests;
