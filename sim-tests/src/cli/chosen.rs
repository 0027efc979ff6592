//! The schedule a command works on: drawn from a seed, or read from a file.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_io_sim::world::{Plan, Schedule, Shape};
use quorate_sim_tests::scenario::{Scenario, shape};

use super::{about, say_error, warnings};

/// The flags that change what a seed means.
#[derive(Debug, Default, Args)]
pub(super) struct Sizes {
    /// Length of the fault phase, in simulated seconds; if not given, each seed chooses 10 to 150.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of members, 1 to 9; if not given, each seed chooses 1 to 7.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
    /// Run without faults; by default three members for 60 seconds.
    #[arg(long)]
    calm: bool,
    /// Set, reach and remove limits for clients in every seed; by default in one of seven.
    #[arg(long)]
    limits: bool,
}

impl Sizes {
    /// The schedule of a seed.
    pub(super) fn draw<S: Scenario>(&self, seed: u64) -> Schedule {
        let nodes = Shape::R3.nodes;
        let seconds = Shape::R3.seconds;
        let usual = shape(self.nodes.unwrap_or(nodes), self.seconds.unwrap_or(seconds));
        let mut drawn = match self.calm {
            true => Schedule::new(Plan::calm(seed, usual), Vec::new()),
            false => Schedule::draw(seed, self.nodes, self.seconds),
        };
        if self.limits {
            drawn.add_limits();
        }
        Schedule::new(S::restrict(drawn.plan), drawn.setup)
    }

    /// These flags as they were given, each after a space.
    pub(super) fn flags(&self) -> String {
        let flag = |name, value: Option<u64>| value.map(|value| format!(" --{name} {value}"));
        let calm = self.calm.then(|| " --calm".to_owned());
        let limits = self.limits.then(|| " --limits".to_owned());
        [flag("seconds", self.seconds), flag("nodes", self.nodes), calm, limits]
            .into_iter()
            .flatten()
            .collect()
    }
}

#[derive(Debug, Args)]
pub(super) struct Chosen {
    /// Seed to run.
    #[arg(required_unless_present = "schedule")]
    seed: Option<u64>,
    /// Schedule file to run instead of a seed.
    #[arg(long, conflicts_with = "seed")]
    schedule: Option<PathBuf>,
    #[command(flatten)]
    sizes: Sizes,
}

impl Chosen {
    /// The seed, or else the schedule's file, in words.
    pub(super) fn name(&self) -> String {
        let file = || self.schedule.clone().unwrap_or_default().display().to_string();
        self.seed.map_or_else(file, |seed| format!("seed {seed}"))
    }

    /// The name of a page about the schedule: that of its file, or else of its seed.
    pub(super) fn page_name(&self) -> PathBuf {
        let stem = self.schedule.as_ref().and_then(|path| path.file_stem());
        let seed = format!("seed_{}", self.seed.unwrap_or_default());
        let mut name = stem.map_or(seed.into(), OsString::from);
        name.push(".html");
        name.into()
    }

    /// Draws the schedule from the seed, or reads its file.
    pub(super) fn load<S: Scenario>(&self) -> Result<Schedule, io::Error> {
        let Some(path) = &self.schedule else {
            return Ok(self.sizes.draw::<S>(self.seed.unwrap_or_default()));
        };
        let text = std::fs::read_to_string(path).map_err(|error| about(path, error))?;
        let schedule = Schedule::read(&text).map_err(|error| about(path, error))?;
        let Sizes { seconds, nodes, calm, limits } = self.sizes;
        if seconds.is_some() || nodes.is_some() || calm {
            say_error("warning: --seconds, --nodes and --calm do not change a schedule file");
        }
        if limits {
            say_error("warning: --limits does not change a schedule file");
        }
        for warning in warnings::list(&schedule) {
            say_error(&format!("warning: {}: {warning}", path.display()));
        }
        Ok(schedule)
    }

    /// Whether the schedule is read from this file.
    pub(super) fn is_in(&self, path: &Path) -> bool {
        let own = self.schedule.as_ref().and_then(|own| own.canonicalize().ok());
        own.is_some() && own == path.canonicalize().ok()
    }
}
