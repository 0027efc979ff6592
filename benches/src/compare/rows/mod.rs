//! Measures the rows of the table in groups, each on its own server.
//!
//! ```text
//! group: round 1: quorate, etcd, floor, baseline    round 2: ...    next group
//!           └ empty directory, start, fill, measure ── figures ──> table, CSV, plots
//! ```

mod basic;
mod connections;
mod expiry;
mod failover;
mod kubernetes;
mod lists;
mod many;
mod overwrites;
mod pages;
mod slow;
mod tls;
mod upkeep;
mod values;
mod versions;
mod watches;
mod zookeeper;

use std::sync::Arc;
use std::time::Duration;

use indicatif::ProgressBar;
use quorate_tools::bench::work::Lines;
use quorate_tools::bench::{Connection, Load, RunLimits, Stats};

use crate::Outcome;
use crate::cli::{Args, Flavour};
use crate::data::{connection_count, drive_calls};
use crate::figure::{Figure, Metric};
use crate::measure::{SETTLED_AFTER, Seen, mib, window};
use crate::row::Row;
use crate::servers::{Cluster, Program, Setup};
use crate::sizes::Sizes;

/// Measurements on one server, from its start to its end.
pub(crate) struct Group {
    pub(crate) name: &'static str,
    /// The rows to which it contributes.
    pub(crate) rows: &'static [Row],
    /// Whether one round is the default, because filling the server takes longer than measuring it.
    pub(crate) is_long: bool,
    /// Whether it makes sense with these flags and this number of members.
    is_possible: fn(&Args, u8) -> bool,
    /// Whether a server supports it.
    pub(crate) is_for: fn(Flavour) -> bool,
    pub(crate) run: Measure,
}

type Measure = fn(&mut Run<'_>) -> Outcome<()>;

/// All groups, the shortest first.
pub(crate) const GROUPS: &[Group] = &[
    Group { is_for: Flavour::speaks_grpc, ..short("basic", basic::ROWS, basic::run) },
    Group {
        // A quick run leaves the load curve out.
        is_possible: |args, _| !args.quick || args.rows.contains(&Row::Load),
        is_for: Flavour::speaks_grpc,
        ..short("load", &[Row::Load], basic::run_load)
    },
    short("pages", &[Row::PagedList], pages::run),
    Group {
        is_for: Flavour::speaks_grpc,
        ..short("connections", &[Row::Connections], connections::run)
    },
    short("kubernetes", &[Row::Kubernetes], kubernetes::run),
    Group { is_for: Flavour::speaks_grpc, ..short("values", &[Row::LargeValues], values::run) },
    Group {
        is_possible: |_, members| members == 3,
        is_for: |flavour| matches!(flavour, Flavour::Quorate | Flavour::Etcd | Flavour::Floor),
        ..short("tls", &[Row::TlsPuts], tls::run)
    },
    Group {
        is_possible: |_, members| members == 3,
        ..short("watched", &[Row::WatchedPuts], tls::run_watched)
    },
    short("small store", &[Row::SmallStore], basic::run_small_store),
    Group {
        is_possible: |_, members| members == 3,
        is_for: |flavour| matches!(flavour, Flavour::Quorate | Flavour::Zookeeper),
        ..short("zookeeper", &[Row::Zookeeper], zookeeper::run)
    },
    Group {
        is_possible: |_, members| members == 3,
        ..long("failover", &[Row::Failover], failover::run)
    },
    long("lists", &[Row::FullList], lists::run),
    long("a million keys", &[Row::Count, Row::Memory, Row::StartAndDisk], many::run),
    long("expiry", &[Row::Leases], expiry::run),
    long("upkeep", &[Row::Maintenance], upkeep::run),
    long("watches", &[Row::Memory], watches::run),
    Group {
        // Several members on one machine share a disk, so their start times would mean nothing.
        is_possible: |_, members| members == 1,
        ..long("versions", &[Row::StartAndDisk], versions::run)
    },
    Group {
        // A slow disk among fewer than three members also slows the quorum.
        is_possible: |_, members| members > 2,
        // etcd maps its file into memory, which these simulated disks do not support.
        is_for: |flavour| flavour == Flavour::Quorate,
        ..long("slow", &[Row::Slow], slow::run)
    },
    Group {
        is_possible: |_, members| members == 1,
        ..long("overwrites", &[Row::Overwrites], overwrites::run)
    },
    Group {
        is_possible: |args, members| members == 1 && args.sizes().most_keys.is_some(),
        // Its targets are not ratios, and etcd would take very long.
        is_for: |flavour| flavour == Flavour::Quorate,
        ..long("ten million keys", &[Row::Memory, Row::StartAndDisk], many::run_ten_million)
    },
];

/// A group for Quorate and etcd.
const fn short(name: &'static str, rows: &'static [Row], run: Measure) -> Group {
    let is_for = |flavour| matches!(flavour, Flavour::Quorate | Flavour::Etcd);
    Group { name, rows, is_long: false, is_possible: |_, _| true, is_for, run }
}

const fn long(name: &'static str, rows: &'static [Row], run: Measure) -> Group {
    Group { is_long: true, ..short(name, rows, run) }
}

impl Group {
    /// Whether the group was requested, for this number of members.
    pub(crate) fn is_wanted(&self, args: &Args, members: u8) -> bool {
        (self.is_possible)(args, members) && self.rows.iter().any(|row| args.wants(*row))
    }
}

/// One group with one server, in one round.
pub(crate) struct Run<'a> {
    pub(crate) args: &'a Args,
    pub(crate) program: &'a Program,
    pub(crate) members: u8,
    pub(crate) round: u32,
    pub(crate) figures: &'a mut Vec<Figure>,
    pub(crate) bar: &'a ProgressBar,
}

impl Run<'_> {
    fn sizes(&self) -> Sizes {
        self.args.sizes()
    }

    fn flavour(&self) -> Flavour {
        self.program.flavour
    }

    fn start(&self) -> Outcome<Cluster> {
        self.start_with(Setup::Usual)
    }

    fn start_with(&self, setup: Setup) -> Outcome<Cluster> {
        self.show("starts");
        Cluster::start(self.program, self.members, &self.args.out_dir(), setup)
    }

    fn show(&self, what: &str) {
        let name = self.flavour().name();
        let round = self.round;
        self.bar.set_message(format!("round {round} {name} {what}"));
    }

    fn limits(&self) -> RunLimits {
        let Sizes { warm, measured, .. } = self.sizes();
        RunLimits { warm, lasts: Some(measured), ..RunLimits::default() }
    }

    /// So many clients, on the usual number of connections.
    fn load(&self, clients: usize, cluster: &Cluster) -> Load {
        Load::new(clients, connection_count(clients, cluster.client_addrs.len()), self.args.threads)
    }

    fn note(&mut self, row: Row, case: &str, metric: Metric, value: f64) {
        if !self.args.wants(row) {
            return;
        }
        let members = self.members;
        let round = self.round;
        let flavour = self.flavour();
        self.figures.push(Figure {
            members,
            round,
            flavour,
            row,
            case: case.to_owned(),
            metric,
            value,
        });
    }

    /// Measures clients that all make these calls, and notes the figures.
    fn measure_calls(
        &mut self,
        row: Row,
        name: &str,
        cluster: &Cluster,
        load: &Load,
        calls: Arc<Lines>,
    ) -> Outcome<()> {
        self.show(name);
        let target = cluster.target()?;
        let seen = window(cluster, self.limits(), |it| drive_calls(&target, load, it, calls))?;
        self.note_window(row, name, &seen, &seen.tracks[0])
    }

    /// Notes all figures of a window for these operations.
    fn note_window(&mut self, row: Row, case: &str, seen: &Seen, stats: &Stats) -> Outcome<()> {
        if stats.ops() == 0 {
            let server = self.flavour().name();
            return Err(format!("{server} finished no {case} within the window").into());
        }
        let thousands = stats.ops() as f64 / 1_000.0;
        self.note(row, case, Metric::Cpu, seen.cpu_seconds / thousands);
        self.note(row, case, Metric::Rate, stats.ops() as f64 / seen.seconds);
        self.note(row, case, Metric::P50, stats.micros_at(0.5));
        let tail = if row == Row::WatchFanOut { Metric::Lag99 } else { Metric::P99 };
        self.note(row, case, tail, stats.micros_at(0.99));
        self.note(row, case, Metric::P999, stats.micros_at(0.999));
        Ok(())
    }

    /// Notes how much memory an empty server needs for what `open` returns, while that is idle.
    fn note_idle<T>(
        &mut self,
        row: Row,
        case: &str,
        cluster: &Cluster,
        open: impl AsyncFnOnce(Connection) -> Outcome<T>,
    ) -> Outcome<()> {
        std::thread::sleep(SETTLED_AFTER);
        let before = cluster.rss_kib()?;
        self.show(case);
        let after = cluster.ask(async |connection| {
            let _held = open(connection).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            cluster.rss_kib()
        })?;
        self.note(row, case, Metric::Growth, mib(after.saturating_sub(before)));
        Ok(())
    }

    fn note_rss(&mut self, row: Row, case: &str, cluster: &Cluster) -> Outcome<()> {
        let resident = mib(cluster.rss_kib()?);
        self.note(row, case, Metric::RssMib, resident);
        self.note(row, case, Metric::AnonymousMib, mib(cluster.anonymous_kib()?));
        Ok(())
    }
}
