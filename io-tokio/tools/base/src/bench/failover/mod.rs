//! `quorate bench failover`: starts three members with mutual TLS, and ends or freezes their leader
//! again and again, while clients call the other two.

mod clients;
mod cluster;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::time::Duration;

use clap::parser::ValueSource;
use rustix::process::Signal;
use serde::Serialize;

use self::cluster::Cluster;
use super::Outcome;
use super::cli::Failover;
use crate::command_line::progress::{self, Progress};
use crate::command_line::{Failure, signals};

const FAULTS: [(&str, Signal); 2] = [("SIGKILL", Signal::KILL), ("SIGSTOP", Signal::STOP)];
const TRIALS_MAX: u64 = 10_000;

/// The trials with one fault.
#[derive(Debug, Default, Serialize)]
struct Trials {
    /// The longest time between two acknowledged writes in each trial.
    gaps_ms: Vec<f64>,
    /// Failed calls, ended watches and expired leases, by message.
    errors: BTreeMap<String, u64>,
}

/// The trials by the name of their fault.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<&'static str, Trials>);

/// Refuses flags that are meant for a cluster that runs already.
pub(super) fn check(
    flags: &Failover,
    root: &clap::Command,
    words: &[OsString],
) -> Result<(), Failure> {
    if !(1..=TRIALS_MAX).contains(&flags.trials) {
        return Err(Failure::usage(format!("--trials is {}; set 1 to {TRIALS_MAX}", flags.trials)));
    }
    // Without the variables of `quorate ctl`, which are no mistake.
    let Ok(typed) = root.clone().try_get_matches_from(words) else { return Ok(()) };
    let is_typed = |it: &&clap::Arg| {
        typed.value_source(it.get_id().as_str()) == Some(ValueSource::CommandLine)
    };
    let mut given = root.get_arguments().filter(is_typed).filter_map(clap::Arg::get_long);
    given.find(|name| !["json", "yes"].contains(name)).map_or(Ok(()), |name| {
        Err(Failure::usage(format!("failover has its own members and clients; leave --{name} out")))
    })
}

/// Runs the trials, up to an interrupt.
pub(super) async fn run(flags: &Failover) -> Result<Results, Failure> {
    let mut ended = signals::ended()?.or_hung_up()?;
    let mut results = Results::default();
    let mut cluster = Cluster::prepare(flags).map_err(Failure::new)?;
    let outcome = tokio::select! {
        biased;
        () = ended.wait() => Ok(()),
        outcome = try_all(&mut cluster, flags.trials, &mut results) => outcome,
    };
    cluster.end().await;
    match outcome {
        Ok(()) if results.0.is_empty() => Err(Failure::new("interrupted before the first result")),
        outcome => outcome.map(|()| results).map_err(Failure::new),
    }
}

async fn try_all(cluster: &mut Cluster, count: u64, results: &mut Results) -> Outcome<()> {
    let mut progress = Progress::new("leaders replaced", FAULTS.len() * count as usize);
    for (name, signal) in (0..count).flat_map(|_| FAULTS) {
        let mut errors = Vec::new();
        let is_first = !results.0.contains_key(name);
        let extra = if is_first { clients::LEASE_OUTLASTED } else { Duration::ZERO };
        let gap = loop {
            let leader = cluster.complete().await?;
            let (gap, more) = clients::run(cluster, leader, signal, extra).await?;
            errors.extend(more);
            if let Some(gap) = gap {
                cluster.kill(leader).await;
                break gap;
            }
            progress::write("the leader has changed without a fault: repeating this trial\n");
        };
        let trials = results.0.entry(name).or_default();
        trials.gaps_ms.push(gap.as_secs_f64() * 1e3);
        for (text, count) in errors {
            *trials.errors.entry(text).or_default() += count;
        }
        progress.advance(1);
    }
    Ok(())
}

impl Results {
    pub(super) fn to_json(&self) -> String {
        format!("{:#}\n", serde_json::json!(self.0))
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Longest gap between acknowledged writes, in ms:\n")?;
        writeln!(f, "  Leader gets  Trials     Best   Median    Worst   Errors")?;
        for (name, Trials { gaps_ms, errors }) in &self.0 {
            let mut gaps = gaps_ms.clone();
            let count = gaps_ms.len();
            gaps.sort_by(f64::total_cmp);
            let median = f64::midpoint(gaps[(count - 1) / 2], gaps[count / 2]);
            let best = gaps[0];
            let worst = gaps[count - 1];
            let errors = errors.values().sum::<u64>();
            writeln!(f, "  {name:11} {count:7} {best:8.0} {median:8.0} {worst:8.0} {errors:8}")?;
        }
        for (name, trials) in self.0.iter().filter(|(_, trials)| !trials.errors.is_empty()) {
            writeln!(f, "\nErrors after {name}:")?;
            trials.errors.iter().try_for_each(|(text, count)| writeln!(f, "  [{count}] {text}"))?;
        }
        Ok(())
    }
}
