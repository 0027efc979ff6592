//! Commands and flags, declared once.
//!
//! clap parses them, not the server's own parser: etcdutl uses the library pflag, whose syntax is
//! clap's (two dashes before long names, one before short ones, flags anywhere, abbreviated
//! commands). `command_line::flags` adds the differences.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::command_line::flags::duration;

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    name = super::QUORATE_UTL,
    about = "Tool for snapshots and for the data directories of stopped members.",
    infer_subcommands = true,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub(super) struct Arguments {
    /// Time to wait for a file that another process uses; 0 waits forever.
    #[arg(long, global = true, default_value = "10s", value_parser = duration)]
    pub(super) timeout: Duration,
    /// Output format: fields, json, protobuf, simple or table.
    #[arg(short, long, global = true, default_value = "simple")]
    pub(super) write_out: String,
    #[command(subcommand)]
    pub(super) command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Saves, restores or describes snapshots.
    Snapshot {
        #[command(subcommand)]
        command: Snapshot,
    },
    /// Prints the hash of all keys and their history.
    Hashkv {
        /// Snapshot, etcd database, or data directory of a stopped member.
        #[arg(value_name = "filename")]
        file: PathBuf,
        /// Last revision to hash; 0 for the newest.
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
    /// Shows which prefixes and keys fill a snapshot.
    Usage(super::usage::Prefixes),
    /// Frees unused space in a stopped member's store.
    Defrag {
        /// Data directory of the member.
        #[arg(long)]
        data_dir: PathBuf,
    },
    /// Checks whether a stopped member's data has a given storage version.
    Migrate {
        /// Data directory of the member.
        #[arg(long)]
        data_dir: PathBuf,
        /// Storage version, as X.Y.
        #[arg(long)]
        target_version: String,
        /// Accepted and ignored: no migration can be forced.
        #[arg(long)]
        force: bool,
    },
    /// Reads and verifies all data of a stopped member.
    Check {
        /// Data directory of the member.
        data_dir: PathBuf,
        #[command(flatten)]
        log: LogFolder,
    },
    /// Makes a stopped member the only one, after the majority is lost for good.
    Recover {
        /// Data directory of the member.
        data_dir: PathBuf,
        #[command(flatten)]
        log: LogFolder,
        /// Print the plan and what to check first; change nothing.
        #[arg(long)]
        dry_run: bool,
        /// Do not raise the revision. Lost revisions are then used again, unnoticed by watchers.
        #[arg(long)]
        keep_revisions: bool,
    },
    /// Converts the data of a stopped etcd member to Quorate's format.
    Adopt {
        /// Data directory of the member, of etcd 3.4 to 3.7.
        etcd_dir: PathBuf,
        #[command(flatten)]
        log: LogFolder,
        /// New data directory. By default, converts in place and keeps etcd's data as member.etcd.
        #[arg(long)]
        data_dir: Option<PathBuf>,
    },
    /// Prints the version of this tool.
    Version,
    /// Prints a shell completion script, or writes manual pages.
    Completion {
        /// bash, zsh, fish or powershell; or `man` and a directory.
        words: Vec<OsString>,
    },
}

/// The flag for a log outside the data directory.
#[derive(Args, Debug)]
pub(super) struct LogFolder {
    /// Directory of its Raft log, if that is outside the data directory.
    #[arg(long)]
    wal_dir: Option<OsString>,
}

impl LogFolder {
    /// The directory of the log of this member. An empty flag counts as not given, as in etcd.
    pub(super) fn of(&self, data_dir: &Path) -> PathBuf {
        match self.wal_dir.as_deref().filter(|given| !given.is_empty()) {
            Some(given) => PathBuf::from(given),
            None => data_dir.join("member").join("wal"),
        }
    }
}

/// Commands on snapshots.
#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Saves a snapshot of a stopped member, with all entries of its log.
    Save {
        /// New snapshot file.
        #[arg(value_name = "filename")]
        file: PathBuf,
        /// Data directory of the member.
        #[arg(long)]
        data_dir: PathBuf,
        #[command(flatten)]
        log: LogFolder,
    },
    /// Prints hash, revision, number of keys and size of a snapshot.
    Status {
        /// Snapshot file.
        #[arg(value_name = "filename")]
        file: PathBuf,
    },
    /// Restores a snapshot to a new data directory.
    Restore(Restore),
}

/// How to restore a snapshot.
#[derive(Args, Debug)]
pub(super) struct Restore {
    /// Snapshot file.
    #[arg(value_name = "filename")]
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) destination: Destination,
    /// Do not verify the checksum; copied database files have none.
    #[arg(long)]
    pub(super) skip_hash_check: bool,
    /// Number to add to the newest revision.
    #[arg(long, default_value_t = 0)]
    pub(super) bump_revision: u64,
    /// Mark all older revisions as compacted; required with --bump-revision.
    #[arg(long)]
    pub(super) mark_compacted: bool,
}

/// The member that a restore creates.
#[derive(Args, Debug)]
pub(crate) struct Destination {
    /// New data directory; named after the member if not given.
    #[arg(long, default_value = "")]
    pub(super) data_dir: String,
    /// Directory of the Raft log; below the data directory if not given.
    #[arg(long, default_value = "")]
    pub(super) wal_dir: String,
    /// Members of the new cluster, as name=URL, separated by commas.
    #[arg(long, default_value = "default=http://localhost:2380")]
    pub(super) initial_cluster: String,
    /// Name of the new cluster; tells clusters with equal URLs apart.
    #[arg(long, default_value = "etcd-cluster")]
    pub(super) initial_cluster_token: String,
    /// Peer URLs of this member.
    #[arg(long, default_value = "http://localhost:2380")]
    pub(super) initial_advertise_peer_urls: String,
    /// Name of this member.
    #[arg(long, default_value = "default")]
    pub(super) name: String,
    /// Accepted and ignored: no file is mapped into memory.
    #[arg(long, default_value_t = 10 << 30)]
    pub(super) initial_memory_map_size: u64,
}
