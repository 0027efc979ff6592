//! `quorate bench`: a load generator for servers with etcd's API. The comparison with etcd in
//! `benches/` uses the same code.
//!
//! ```text
//! $ quorate bench put --clients=64 --conns=8 --total=100000 --val-size=256 --svg=put.svg
//! $ quorate bench range greeting --consistency=s --duration=10s
//! $ quorate bench watch-latency --streams=10 --watchers-per-stream=10
//!
//! words ──cli──> job ──> bench_run: schedules operations ──> threads ──> connections ──> a server
//!                                                              └─ work: the requests of a client
//!                        stats, time_series: latencies and errors ──report──> text, JSON, SVG
//! ```
//!
//! Commands and flags have the names of etcd's `benchmark` tool; `mixed`, `kubernetes`,
//! `failover`, `--duration`, `--threads`, `--json` and `--svg` are ours.
//!
//! Invariants
//! - Memory does not grow with the number of operations: latencies are in histograms.
//! - Latency is measured from the call to its answer. With `--rate`, the delay of calls that wait
//!   for a free client is not included, as in etcd's tool.
//! - Interrupted runs report their results until then.
//! - Errors are counted by message.
//!
//! Deliberately absent: `--compact-interval` and `--check-hashkv` of `put`; `stm`; and `mvcc`,
//! which measures etcd's storage package without a server.
//!
//! See etcd v3.7.1 `tools/benchmark/cmd/`, `pkg/report/report.go`

use quorate_io_tokio::client::{self, Direct};

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_bench::*;

mod bench_run;
mod cli;
mod drive;
mod failover;
mod job;
mod keys;
mod kubernetes;
#[doc(hidden)]
pub mod members;
mod named_cluster;
mod noise;
mod progress;
mod report;
mod session;
mod stats;
mod target;
mod time_series;
pub mod watch;
pub mod work;

pub use bench_run::{BenchRun, RunLimits};
pub use drive::{Load, Step, Work, drive, on_threads};
pub use keys::{Keys, spread};
pub use kubernetes::ControlPlane;
pub use noise::noise;
pub use stats::Stats;
pub use target::Target;

pub(crate) use session::declared;
pub use session::{called, main};

/// A connection that is ready for calls.
pub type Connection = client::Connection<Direct>;

/// A result, or an error text.
pub type Outcome<T> = Result<T, String>;
