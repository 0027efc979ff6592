//! Measures the rows of the table in scenes, each on its own server.
//!
//! ```text
//! scene: round 1: quorate, etcd, floor, baseline    round 2: ...    next scene
//!           └ empty directory, start, fill, measure ── figures ──> table, CSV, plots
//! ```
//!
//! | Scene | Rows |
//! |---|---|
//! | basic | W1 to W6, W10 to W12, W13 without ending leases, idle memory |
//! | load | the curve of latency over load |
//! | pages, lists | W7, W8 |
//! | many, most | W9; memory of W15 and start of W16, with a million keys and with ten |
//! | expiry, upkeep | the rest of W13, W14 |
//! | watches, versions | the rest of W15 and of W16 |
//! | values, connections, kubernetes | W17, W18, W19 |
//! | slow | a slow disk in one of three members |

mod basic;
mod connections;
mod expiry;
mod kubernetes;
mod lists;
mod many;
mod pages;
mod slow;
mod upkeep;
mod values;
mod versions;
mod watches;

use std::sync::Arc;

use indicatif::ProgressBar;
use quorate_tools::bench::work::{Lines, Script};
use quorate_tools::bench::{Load, RunLimits, Stats, drive};

use crate::Outcome;
use crate::cli::{Args, Flavour};
use crate::figure::{Figure, Metric};
use crate::measure::{Seen, mib, window};
use crate::row::Row;
use crate::servers::{Cluster, Program};
use crate::sizes::Sizes;

/// A group of measurements on one server, from its start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scene {
    Basic,
    Load,
    Pages,
    Lists,
    Many,
    Expiry,
    Upkeep,
    Watches,
    Versions,
    Values,
    Connections,
    Kubernetes,
    Slow,
    Most,
}

impl Scene {
    /// All scenes, the shortest first.
    pub(crate) const ALL: [Self; 14] = [
        Self::Basic,
        Self::Load,
        Self::Pages,
        Self::Connections,
        Self::Kubernetes,
        Self::Values,
        Self::Lists,
        Self::Many,
        Self::Expiry,
        Self::Upkeep,
        Self::Watches,
        Self::Versions,
        Self::Slow,
        Self::Most,
    ];

    const fn rows(self) -> &'static [Row] {
        use Row::{
            Load, Slow, W1, W2, W3, W4, W5, W6, W7, W8, W9, W10, W11, W12, W13, W14, W15, W16, W17,
            W18, W19,
        };
        match self {
            Self::Basic => &[W1, W2, W3, W4, W5, W6, W10, W11, W12, W13, W15],
            Self::Load => &[Load],
            Self::Pages => &[W7],
            Self::Lists => &[W8],
            Self::Many => &[W9, W15, W16],
            Self::Expiry => &[W13],
            Self::Upkeep => &[W14],
            Self::Watches => &[W15],
            Self::Versions => &[W16],
            Self::Values => &[W17],
            Self::Connections => &[W18],
            Self::Kubernetes => &[W19],
            Self::Slow => &[Slow],
            Self::Most => &[W15, W16],
        }
    }

    /// Whether one round is the default, because filling the server takes longer than measuring it.
    pub(crate) const fn is_long(self) -> bool {
        !matches!(
            self,
            Self::Basic
                | Self::Load
                | Self::Pages
                | Self::Values
                | Self::Connections
                | Self::Kubernetes
        )
    }

    /// Whether the scene was requested, for this number of members.
    pub(crate) fn is_wanted(self, args: &Args, members: u8) -> bool {
        let is_possible = match self {
            Self::Most => members == 1 && args.sizes().most_keys.is_some(),
            // Several members on one machine share a disk, so their start times would mean nothing.
            Self::Versions => members == 1,
            // A slow disk among fewer than three members also slows the quorum.
            Self::Slow => members > 2,
            // A quick run leaves the load curve out.
            Self::Load => !args.quick || args.rows.contains(&Row::Load),
            _ => true,
        };
        is_possible && self.rows().iter().any(|row| args.wants(*row))
    }

    /// Whether this server supports the scene.
    pub(crate) const fn is_for(self, flavour: Flavour) -> bool {
        match self {
            Self::Basic | Self::Load | Self::Values | Self::Connections => true,
            // Its targets are not ratios, and etcd would take very long.
            Self::Most => matches!(flavour, Flavour::Quorate),
            // etcd maps its file into memory, which these simulated disks do not support.
            Self::Slow => matches!(flavour, Flavour::Quorate),
            _ => !flavour.is_floor(),
        }
    }

    /// Runs the scene.
    pub(crate) fn play(self, stage: &mut Stage<'_>) -> Outcome<()> {
        match self {
            Self::Basic => basic::play(stage),
            Self::Load => basic::play_load(stage),
            Self::Pages => pages::play(stage),
            Self::Lists => lists::play(stage),
            Self::Many => many::play(stage),
            Self::Most => many::play_most(stage),
            Self::Expiry => expiry::play(stage),
            Self::Upkeep => upkeep::play(stage),
            Self::Watches => watches::play(stage),
            Self::Versions => versions::play(stage),
            Self::Values => values::play(stage),
            Self::Connections => connections::play(stage),
            Self::Kubernetes => kubernetes::play(stage),
            Self::Slow => slow::play(stage),
        }
    }
}

/// One scene with one server, in one round.
pub(crate) struct Stage<'a> {
    pub(crate) args: &'a Args,
    pub(crate) program: &'a Program,
    pub(crate) members: u8,
    pub(crate) round: u32,
    pub(crate) figures: &'a mut Vec<Figure>,
    pub(crate) bar: &'a ProgressBar,
}

impl Stage<'_> {
    fn sizes(&self) -> Sizes {
        self.args.sizes()
    }

    fn flavour(&self) -> Flavour {
        self.program.flavour
    }

    fn start(&self) -> Outcome<Cluster> {
        self.say("starts");
        Cluster::start(self.program, self.members, &self.args.out_dir())
    }

    fn say(&self, what: &str) {
        let (name, round) = (self.flavour().name(), self.round);
        self.bar.set_message(format!("round {round} {name} {what}"));
    }

    fn limits(&self) -> RunLimits {
        let Sizes { warm, measured, .. } = self.sizes();
        RunLimits { warm, lasts: Some(measured), ..RunLimits::default() }
    }

    fn note(&mut self, row: Row, case: &str, metric: Metric, value: f64) {
        if !self.args.wants(row) {
            return;
        }
        self.figures.push(Figure {
            members: self.members,
            round: self.round,
            flavour: self.program.flavour,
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
        self.say(name);
        let target = cluster.target()?;
        let seen = window(cluster, self.limits(), |bench_run| {
            drive(&target, load, bench_run, move |line, _| Script::new(line, &calls))
        })?;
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
        let tail = if row == Row::W12 { Metric::Lag99 } else { Metric::P99 };
        self.note(row, case, tail, stats.micros_at(0.99));
        self.note(row, case, Metric::P999, stats.micros_at(0.999));
        Ok(())
    }

    fn note_rss(&mut self, row: Row, case: &str, cluster: &Cluster) -> Outcome<()> {
        let resident = mib(cluster.rss_kib()?);
        self.note(row, case, Metric::RssMib, resident);
        Ok(())
    }
}
