//! Declares commands and flags once; parsing, help, completions and manual pages use them.
//!
//! Every command accepts any number of operands and checks the count itself, because etcdctl has
//! a separate error text for each command.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::{auth, check, election, endpoint, get, lease, lock, member, migrate, mirror};
use super::{delete, past, put, role, top, txn, user, watch};
use crate::command_line::connection_args::ConnectionArgs;
use crate::command_line::flags::duration;
use crate::command_line::help::Group;
use crate::registry::{maintenance, services};

/// The groups of commands in the help text.
pub(super) const GROUPS: &[Group] = &[
    (
        "Key-value commands",
        &[
            "compaction",
            "del",
            "diff",
            "get",
            "history",
            "lease",
            "maintenance",
            "put",
            "services",
            "txn",
            "undo",
            "watch",
        ],
    ),
    (
        "Cluster maintenance commands",
        &[
            "alarm",
            "defrag",
            "downgrade",
            "endpoint",
            "member",
            "migrate",
            "move-leader",
            "snapshot",
            "top",
        ],
    ),
    ("Concurrency commands", &["elect", "lock"]),
    ("Authentication commands", &["auth", "role", "user"]),
    ("Utility commands", &["check", "completion", "help", "make-mirror", "options", "version"]),
];

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    about = "Command-line client for etcd and Quorate.",
    infer_subcommands = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) globals: Globals,
    /// help for the command
    #[arg(short, long, global = true, hide = true)]
    pub(super) help: bool,
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

/// Global flags; each can also be set in the environment.
#[derive(Args, Clone, Debug)]
pub(crate) struct Globals {
    #[command(flatten)]
    pub(super) reach: ConnectionArgs,
    /// print all settings to standard error
    #[arg(long, global = true)]
    pub(super) debug: bool,
    /// output format: fields, json, protobuf, simple or table
    #[arg(short, long, global = true, default_value = "simple")]
    pub(super) write_out: String,
    /// print keys, values and ids in hexadecimal
    #[arg(long, global = true)]
    pub(super) hex: bool,
    /// time limit of short commands, without connecting
    #[arg(long, global = true, default_value = "5s", value_parser = duration)]
    pub(super) command_timeout: Duration,
}

/// The global flags for other tools, whose help leaves out those about output.
#[derive(Args, Debug)]
#[command(next_help_heading = "The cluster, as for `quorate ctl`; also from ETCDCTL_ variables")]
#[command(mut_arg("write_out", |it| it.hide(true)), mut_arg("hex", |it| it.hide(true)))]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    globals: Globals,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Gets a key, or a range of keys
    Get(get::Arguments),
    /// Sets the value of a key
    #[command(long_about = put::ABOUT)]
    Put(put::Arguments),
    /// Deletes a key, or a range of keys [key, range_end)
    Del(delete::Arguments),
    /// Runs several requests in one transaction
    #[command(long_about = txn::ABOUT)]
    Txn(txn::Arguments),
    /// Deletes the history before a revision
    Compaction(put::Compaction),
    /// Prints changes of keys as they happen
    Watch(watch::Arguments),
    /// Lists the changes of keys since the last compaction
    History(past::SelectionArgs),
    /// Shows how keys differ between two revisions
    Diff(past::Diff),
    /// Puts keys back as they were at a revision
    #[command(long_about = past::UNDO_ABOUT)]
    Undo(past::Undo),
    /// Lists the instances of registered services
    Services(services::Arguments),
    /// Takes instances of services out of service, and back
    Maintenance {
        #[command(subcommand)]
        command: Option<maintenance::Arguments>,
    },
    /// Grants, revokes, lists and renews leases
    #[command(subcommand_required = false)]
    Lease {
        #[command(subcommand)]
        command: Option<lease::Arguments>,
    },
    /// Lists and disarms alarms
    Alarm {
        #[command(subcommand)]
        command: Option<endpoint::Alarm>,
    },
    /// Frees unused space in the members' stores
    Defrag(endpoint::Defrag),
    /// Prints health, status and hashes of endpoints
    Endpoint {
        #[command(flatten)]
        scope: endpoint::Scope,
        #[command(subcommand)]
        command: Option<endpoint::Arguments>,
    },
    /// Transfers leadership to another member
    MoveLeader(member::MoveLeader),
    /// Prints the version of this tool
    Version(Rest),
    /// Lists, adds, removes and changes members
    Member {
        #[command(subcommand)]
        command: Option<member::Arguments>,
    },
    /// Saves a snapshot of a member
    // In etcdctl no other command begins with this letter.
    #[command(alias = "s")]
    Snapshot {
        #[command(subcommand)]
        command: Option<endpoint::Snapshot>,
    },
    /// Copies keys to another cluster, and keeps copying changes
    MakeMirror(mirror::Arguments),
    /// Holds a lock, while a command runs or until a signal
    Lock(lock::Arguments),
    /// Takes part in an election, or observes one
    Elect(election::Arguments),
    /// Turns authentication on and off
    Auth {
        #[command(subcommand)]
        command: Option<auth::Arguments>,
    },
    /// Adds, deletes and changes users
    // In etcdctl no other command begins with this letter.
    #[command(alias = "u")]
    User {
        #[command(subcommand)]
        command: Option<user::Arguments>,
    },
    /// Adds, deletes and changes roles
    Role {
        #[command(subcommand)]
        command: Option<role::Arguments>,
    },
    /// Measures the speed and the memory use of a cluster
    Check {
        #[command(subcommand)]
        command: Option<check::Arguments>,
    },
    /// Prints a shell completion script, or writes manual pages
    Completion(Completion),
    /// Validates, starts or cancels a downgrade of the cluster
    Downgrade {
        #[command(subcommand)]
        command: Option<member::Downgrade>,
    },
    /// Replaces the members one by one, from etcd to Quorate or back
    #[command(long_about = migrate::ABOUT)]
    Migrate(migrate::Arguments),
    /// Lists the global flags
    Options(Rest),
    /// Shows a cluster live: members, lag, rates, slow requests, watches, leases
    Top(top::Arguments),
    /// Help about any command
    #[command(alias = "h")]
    Help(Help),
}

/// Operands of a command that takes none; they are ignored.
#[derive(Args, Debug)]
pub(super) struct Rest {
    #[arg(value_name = "")]
    pub(super) words: Vec<OsString>,
}

/// The command whose help to print.
#[derive(Args, Debug)]
pub(super) struct Help {
    #[arg(value_name = "[command]")]
    pub(super) words: Vec<OsString>,
}

/// The shell, or the directory of manual pages.
#[derive(Args, Debug)]
pub(super) struct Completion {
    #[arg(value_name = "[bash|zsh|fish|powershell] or man <directory>")]
    pub(super) words: Vec<OsString>,
}
