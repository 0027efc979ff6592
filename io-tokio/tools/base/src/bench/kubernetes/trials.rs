//! Runs the load once, or with more and more nodes until the cluster does not hold it.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::verdict::Verdict;
use super::{CREATOR_CLIENTS, ClusterShape, ControlPlane, TRACKS};
use crate::bench::cli::{Kubernetes, Size};
use crate::bench::job::{Job, Plan};
use crate::bench::report::Report;
use crate::bench::{Load, RunLimits, Target};
use crate::command_line::Failure;

const DURATION_DEFAULT: Duration = Duration::from_secs(60);
/// One transaction creates as many objects as a node has, and servers limit its size.
const PODS_PER_NODE_MAX: u64 = 50;
const NODES_MAX: u64 = 1_000_000;
/// There are enough clients for the writes of this fraction (1/5) of a second, so that a slow
/// answer does not hold back the next calls.
const IN_FLIGHT_PART: u64 = 5;

/// The runs that the command line asks for.
pub(in crate::bench) struct Trials {
    first: ClusterShape,
    /// The growth from one run to the next, in percent; `None` for a single run.
    step: Option<u64>,
    size: Size,
}

/// The report of the run that counts, and the line that follows it.
pub(in crate::bench) type Conclusion<'a> = (Report<'a>, Verdict);

impl Trials {
    pub(in crate::bench) fn of(args: &Kubernetes, size: &Size) -> Result<Self, Failure> {
        let Kubernetes { nodes, pods_per_node, compact_interval, step, .. } = *args;
        let limits =
            [("nodes", nodes, NODES_MAX), ("pods-per-node", pods_per_node, PODS_PER_NODE_MAX)];
        for (flag, number, most) in limits.into_iter().chain([("step", step, 1_000)]) {
            if !(1..=most).contains(&number) {
                return Err(Failure::usage(format!("--{flag} is {number}; set 1 to {most}")));
            }
        }
        if compact_interval.is_zero() {
            return Err(Failure::usage("--compact-interval is 0; set more, such as 15s"));
        }
        let first = ClusterShape { nodes, pods_per_node, compact_interval };
        Ok(Self { first, step: args.search.then_some(step), size: size.clone() })
    }

    /// Returns the last run that was held; or the one that ended the search, if it was the first or
    /// the cluster did something wrong.
    pub(in crate::bench) fn run<'a>(
        &self,
        runtime: &Runtime,
        target: &Target,
        run_plan: impl Fn(&Plan, Load) -> Result<Report<'a>, Failure>,
    ) -> Result<Conclusion<'a>, Failure> {
        let mut shape = self.first;
        let mut held = None;
        loop {
            let plane = runtime.block_on(ControlPlane::survey(shape, target));
            let (report, verdict) =
                self.try_once(plane.map_err(Failure::connection)?, target, &run_plan)?;
            let Some(step) = self.step else { return Ok((report, verdict)) };
            eprintln!("{verdict}");
            shape.nodes += (shape.nodes * step).div_ceil(100);
            if verdict.holds() && shape.nodes <= NODES_MAX && !report.is_interrupted {
                held = Some((report, verdict));
            } else {
                let counts = verdict.holds() || verdict.violation.is_some();
                return Ok(held.filter(|_| !counts).unwrap_or((report, verdict)));
            }
        }
    }

    fn try_once<'a>(
        &self,
        plane: Arc<ControlPlane>,
        target: &Target,
        run_plan: impl Fn(&Plan, Load) -> Result<Report<'a>, Failure>,
    ) -> Result<Conclusion<'a>, Failure> {
        let shape = plane.shape;
        let run_plan = |plan: Plan, clients: u64| {
            let conns = self.size.conns.max(target.count() as u64);
            run_plan(&plan, plan.load(&Size { clients, conns, ..self.size.clone() })?)
        };
        let terms = RunLimits { total: Some(shape.nodes), ..RunLimits::default() };
        let job = Job::Founding(Arc::clone(&plane));
        if run_plan(Plan { job, tracks: &["creation"], terms }, CREATOR_CLIENTS)?.is_interrupted {
            return Err(Failure::new("interrupted while the objects were created"));
        }
        let lasts = Some(self.size.duration).filter(|it| !it.is_zero()).unwrap_or(DURATION_DEFAULT);
        let terms =
            RunLimits { lasts: Some(lasts), rate: Some(shape.rate()), ..Default::default() };
        let clients = self.size.clients.max(CREATOR_CLIENTS + shape.rate() / IN_FLIGHT_PART);
        let plan = Plan { job: Job::Kubernetes(Arc::clone(&plane)), tracks: &TRACKS, terms };
        let mut report = run_plan(plan, clients)?;
        // The checks after the load do not count.
        report.seconds = report.seconds.min(lasts.as_secs_f64());
        let tracks: Vec<_> = report.tracks.iter().map(|(_, stats)| stats.clone()).collect();
        let verdict = Verdict::of(shape, &tracks, report.seconds, plane.violation.get().copied());
        Ok((report, verdict))
    }
}
