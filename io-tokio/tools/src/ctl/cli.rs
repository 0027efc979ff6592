//! Declares commands and flags once; parsing, help, completions and manual pages use them.
//!
//! Every command accepts any number of operands and checks the count itself, because etcdctl has
//! a separate error text for each command. Under our own name, `command_line::mistakes` first
//! refuses more operands than the usage shows.

use clap::{Parser, Subcommand};

use super::{auth, check, election, endpoint, get, lease, lock, member, migrate, mirror};
use super::{cluster, delete, limit, log_level, past, put, role, top, txn, usage, user, watch};
use crate::client::Globals;
use crate::command_line::flags::{Operands, Usage as _};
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
            "clients",
            "cluster",
            "defrag",
            "downgrade",
            "endpoint",
            "limit",
            "log-level",
            "member",
            "migrate",
            "move-leader",
            "snapshot",
            "top",
            "usage",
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
    History(past::History),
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
    #[command(operands = "<transferee-member-id>")]
    MoveLeader(Operands),
    /// Prints the version of this tool
    Version(Operands),
    /// Lists, adds, removes and changes members
    Member {
        #[command(subcommand)]
        command: Option<member::Arguments>,
    },
    /// Shows and resizes a cluster that runs with --join
    // Before `clients`, this abbreviation had one meaning.
    #[command(alias = "cl")]
    Cluster {
        #[command(subcommand)]
        command: Option<cluster::Arguments>,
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
    // In etcdctl no other command begins with these letters.
    #[command(alias = "lo")]
    Lock(lock::Arguments),
    /// Takes part in an election, or observes one
    Elect(election::Arguments),
    /// Turns authentication on and off
    Auth {
        #[command(subcommand)]
        command: Option<auth::Arguments>,
    },
    /// Adds, deletes and changes users
    // In etcdctl no other command begins with these letters.
    #[command(aliases = ["u", "us"])]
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
    #[command(operands = "[bash|zsh|fish|powershell] or man <directory>")]
    Completion(Operands),
    /// Validates, starts or cancels a downgrade of the cluster
    Downgrade {
        #[command(subcommand)]
        command: Option<member::Downgrade>,
    },
    /// Replaces the members one by one, from etcd to Quorate or back
    #[command(long_about = migrate::ABOUT)]
    Migrate(migrate::Arguments),
    /// Lists the global flags
    Options(Operands),
    /// Shows a cluster live: alarms, members, lag, rates, slow requests, clients
    Top(top::Arguments),
    /// Shows which prefixes and keys fill the store
    #[command(long_about = usage::USAGE_ABOUT)]
    Usage(usage::Prefixes),
    /// Lists the heaviest clients of the whole cluster
    #[command(long_about = usage::CLIENTS_ABOUT)]
    Clients(usage::Clients),
    /// Limits users, addresses and prefixes, and sets the store's quota
    Limit {
        #[command(subcommand)]
        command: Option<limit::Arguments>,
    },
    /// Shows the log level of endpoints, or sets it until they restart
    LogLevel(log_level::Arguments),
    /// Help about any command
    #[command(alias = "h", operands = "[command]")]
    Help(Operands),
}
