//! Declares commands and flags.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::command_line::connection_args::ConnectionArgs;
use crate::command_line::flags::{Operands, duration};
use crate::command_line::help::Group;

/// The groups of commands in the help text.
pub(super) const GROUPS: &[Group] = &[
    ("Key-value commands", &["mixed", "put", "range", "txn-mixed", "txn-put"]),
    ("Watch commands", &["watch", "watch-get", "watch-latency"]),
    ("Lease commands", &["lease-keepalive"]),
    ("Application commands", &["kubernetes"]),
    ("Cluster commands", &["failover"]),
    ("Utility commands", &["help", "options"]),
];

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    about = "Load generator for etcd and Quorate.",
    infer_subcommands = true,
    disable_help_flag = true,
    disable_help_subcommand = true
)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) reach: ConnectionArgs,
    #[command(flatten)]
    pub(super) size: Size,
    #[command(flatten)]
    pub(super) output: Output,
    /// write to the default endpoint without a question
    #[arg(long, global = true)]
    pub(super) yes: bool,
    /// help for the command
    #[arg(short, long, global = true, hide = true)]
    pub(super) help: bool,
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

/// The amount of load, for all commands.
#[derive(Args, Clone, Debug)]
pub(super) struct Size {
    /// concurrent clients, each with one operation at a time
    #[arg(long, global = true, default_value_t = 1)]
    pub(super) clients: u64,
    /// connections, shared by the clients
    #[arg(long, global = true, default_value_t = 1)]
    pub(super) conns: u64,
    /// threads of the load generator (one per processor if 0)
    #[arg(long, global = true, default_value_t = 0)]
    pub(super) threads: u64,
    /// time limit of the run (none if 0s)
    #[arg(long, global = true, default_value = "0s", value_parser = duration)]
    pub(super) duration: Duration,
    /// connect only to the leader
    #[arg(long, global = true)]
    pub(super) target_leader: bool,
}

/// The content and the files of the report.
#[derive(Args, Clone, Debug)]
pub(super) struct Output {
    /// print numbers with all digits
    #[arg(long, global = true)]
    pub(super) precise: bool,
    /// also print statistics for each second
    #[arg(long, global = true)]
    pub(super) sample: bool,
    /// write the report as JSON to this file
    #[arg(long, global = true, default_value = "")]
    pub(super) json: String,
    /// draw the report as SVG to this file
    #[arg(long, global = true, default_value = "")]
    pub(super) svg: String,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Puts keys
    Put(Put),
    /// Reads a key, or a range of keys [key, end-range)
    Range(Range),
    /// Puts several keys in each transaction
    TxnPut(TxnPut),
    /// Reads ranges and puts keys, in transactions
    TxnMixed(TxnMixed),
    /// Reads and puts keys
    Mixed(Mixed),
    /// Creates watches, and puts the watched keys
    Watch(Watch),
    /// Measures the delay of watch events of one key
    WatchLatency(WatchLatency),
    /// Reads a key while many watches replay old events
    WatchGet(WatchGet),
    /// Keeps leases alive
    LeaseKeepalive(LeaseKeepalive),
    /// Writes, watches, lists and compacts as a Kubernetes control plane does
    Kubernetes(Kubernetes),
    /// Starts three members, and measures how long writes stall when their leader fails
    Failover(Failover),
    /// Lists the global flags
    Options(Operands),
    /// Help about any command
    Help(Operands),
}

/// The number of operations, and their rate.
#[derive(Args, Clone, Debug)]
pub(super) struct Amount {
    /// total operations (no limit if 0)
    #[arg(long, default_value_t = 10_000)]
    pub(super) total: u64,
    /// maximum number of operations per second (no limit if 0)
    #[arg(long, default_value_t = 0)]
    pub(super) rate: u64,
}

/// The keys and values that are put.
#[derive(Args, Clone, Debug)]
pub(super) struct Pairs {
    /// bytes per key
    #[arg(long, default_value_t = 8)]
    pub(super) key_size: u64,
    /// bytes per value
    #[arg(long, default_value_t = 8)]
    pub(super) val_size: u64,
    /// number of different keys
    #[arg(long, default_value_t = 1)]
    pub(super) key_space_size: u64,
    /// use the keys in order, not at random
    #[arg(long)]
    pub(super) sequential_keys: bool,
}

/// Flags of `failover`.
#[derive(Args, Debug)]
pub(super) struct Failover {
    /// program of the members, such as etcd (this one if empty)
    #[arg(long, default_value = "")]
    pub(super) server: String,
    /// flag for the members, such as --election-timeout=500; may be repeated
    #[arg(long)]
    pub(super) server_flag: Vec<String>,
    /// leaders that are killed, and as many that are frozen
    #[arg(long, default_value_t = 20)]
    pub(super) trials: u64,
}

/// Flags of `put`.
#[derive(Args, Debug)]
pub(super) struct Put {
    #[command(flatten)]
    pub(super) amount: Amount,
    #[command(flatten)]
    pub(super) pairs: Pairs,
}

/// Operands and flags of `range`.
#[derive(Args, Debug)]
pub(super) struct Range {
    #[command(flatten)]
    pub(super) amount: Amount,
    /// consistency of reads: l(inearizable) or s(erializable)
    #[arg(long, default_value = "l")]
    pub(super) consistency: String,
    /// maximum number of keys per answer (no limit if 0)
    #[arg(long, default_value_t = 0)]
    pub(super) limit: i64,
    /// request only the number of keys
    #[arg(long)]
    pub(super) count_only: bool,
    #[arg(value_name = "<key> [end-range]")]
    pub(super) operands: Vec<OsString>,
}

/// Flags of `txn-put`.
#[derive(Args, Debug)]
pub(super) struct TxnPut {
    #[command(flatten)]
    pub(super) amount: Amount,
    #[command(flatten)]
    pub(super) pairs: Pairs,
    /// puts per transaction
    #[arg(long, default_value_t = 1)]
    pub(super) txn_ops: u64,
}

/// Flags of `mixed`.
#[derive(Args, Debug)]
pub(super) struct Mixed {
    #[command(flatten)]
    pub(super) amount: Amount,
    #[command(flatten)]
    pub(super) pairs: Pairs,
    /// consistency of reads: l(inearizable) or s(erializable)
    #[arg(long, default_value = "l")]
    pub(super) consistency: String,
    /// reads per put
    #[arg(long, default_value = "1", value_parser = ratio)]
    pub(super) rw_ratio: f64,
}

/// Flags of `txn-mixed`, which reads ranges.
#[derive(Args, Debug)]
pub(super) struct TxnMixed {
    #[command(flatten)]
    pub(super) mixed: Mixed,
    /// end of the ranges to read (after the last key if empty)
    #[arg(long, default_value = "")]
    pub(super) end_key: String,
    /// maximum number of keys per answer
    #[arg(long, default_value_t = 1_000)]
    pub(super) limit: i64,
}

/// Flags of `watch`.
#[derive(Args, Debug)]
pub(super) struct Watch {
    /// watch streams
    #[arg(long, default_value_t = 10)]
    pub(super) streams: u64,
    /// watches per stream
    #[arg(long, default_value_t = 100)]
    pub(super) watch_per_stream: u64,
    /// number of watched keys
    #[arg(long, default_value_t = 1)]
    pub(super) watched_key_total: u64,
    /// total puts
    #[arg(long, default_value_t = 1_000)]
    pub(super) put_total: u64,
    /// maximum number of puts per second (no limit if 0)
    #[arg(long, default_value_t = 0)]
    pub(super) put_rate: u64,
    /// bytes per key
    #[arg(long, default_value_t = 32)]
    pub(super) key_size: u64,
    /// use the keys in order, not at random
    #[arg(long)]
    pub(super) sequential_keys: bool,
}

/// Flags of `watch-latency`.
#[derive(Args, Debug)]
pub(super) struct WatchLatency {
    /// watch streams
    #[arg(long, default_value_t = 10)]
    pub(super) streams: u64,
    /// watches per stream
    #[arg(long, default_value_t = 10)]
    pub(super) watchers_per_stream: u64,
    /// include the previous value in events
    #[arg(long)]
    pub(super) prevkv: bool,
    /// total puts
    #[arg(long, default_value_t = 1_000)]
    pub(super) put_total: u64,
    /// maximum number of puts per second (no limit if 0)
    #[arg(long, default_value_t = 100)]
    pub(super) put_rate: u64,
    /// bytes of the key
    #[arg(long, default_value_t = 32)]
    pub(super) key_size: u64,
    /// bytes per value
    #[arg(long, default_value_t = 32)]
    pub(super) val_size: u64,
}

/// Flags of `watch-get`.
#[derive(Args, Debug)]
pub(super) struct WatchGet {
    /// total watches
    #[arg(long, default_value_t = 10_000)]
    pub(super) watchers: u64,
    /// watch streams, shared by the watches
    #[arg(long, default_value_t = 1)]
    pub(super) streams: u64,
    /// old events that each watch replays
    #[arg(long, default_value_t = 8)]
    pub(super) events: u64,
}

/// Flags of `lease-keepalive`; each client has one lease.
#[derive(Args, Debug)]
pub(super) struct LeaseKeepalive {
    #[command(flatten)]
    pub(super) amount: Amount,
}

/// Flags of `kubernetes`.
#[derive(Args, Debug)]
pub(super) struct Kubernetes {
    /// nodes, each of which renews its lease every 10 s
    #[arg(long, default_value_t = 1_000)]
    pub(super) nodes: u64,
    /// pods of 5 to 20 kB on each node
    #[arg(long, default_value_t = 9)]
    pub(super) pods_per_node: u64,
    /// interval of compactions, which drop the history of all keys in the cluster
    #[arg(long, default_value = "15s", value_parser = duration)]
    pub(super) compact_interval: Duration,
    /// repeat with more nodes until the cluster does not hold the load
    #[arg(long)]
    pub(super) search: bool,
    /// growth of the nodes between the runs of --search, in percent
    #[arg(long, default_value_t = 25)]
    pub(super) step: u64,
}

/// Parses a ratio.
fn ratio(word: &str) -> Result<f64, String> {
    let number = word.parse::<f64>().ok().filter(|ratio| ratio.is_finite() && *ratio >= 0.0);
    number.ok_or_else(|| format!("{word} is not a number of 0 or more"))
}
