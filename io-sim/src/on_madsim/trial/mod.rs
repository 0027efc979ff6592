//! Runs a plan of `world` on madsim: with the same calls, faults and oracles, but another scheduler
//! and another network.
//!
//! `world` is the project's own simulator, and a plan has the faults and calls that a seed has
//! chosen. A trial is one run of a plan. The plan's `quorum` is the set of members that are healthy
//! once faults end; the others are lost for good.
//!
//! ```text
//!   Plan --+-- calls   --> workers, watchers, lease clients: a task each, on one node
//!          +-- faults  --> madsim's kill, pause, clog; the host's disk and clock
//!          `-- profile --> loss and latency of madsim's network, configuration of members
//!   Observation --> the observer, as in `world`;   liveness phase --> recovery checks
//! ```
//!
//! Not supported, and left out: broken connections, misdelivered and duplicate messages (datagrams
//! have no connections, and madsim neither copies nor misdelivers), failed or late snapshot
//! transfers, slow readers of watches, slow turns, refusals under load, membership changes and auth
//! changes. A clogged link loses messages. Nothing takes less than a millisecond, because madsim
//! rounds up.

mod clients;
mod faults;
mod liveness_phase;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::task::NodeId;
use quorate_core::member::Config;

use super::cluster::{Cluster, ClusterSetup};
use super::host::{ObserverHandle, now};
use super::wire::CLIENT_PORT;
use crate::world::client::watcher::Watcher;
use crate::world::member_config::config_of;
use crate::world::observe::{CallId, ClientId, Observation, Observer, Outcome, Verdict, Violation};
use crate::world::plan::{ClientCall, Plan, Shape};
use crate::world::run::message_of;

/// The result of a trial.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// Time at the end, in nanoseconds.
    pub ended_at: u64,
    /// Number of calls that got an answer.
    pub answered: u64,
    /// Number of faults that were injected, by kind.
    pub fired: BTreeMap<&'static str, u64>,
}

/// Removes from the plan what is not supported here, so that both simulators can run it.
#[must_use]
pub fn fit(mut plan: Plan) -> Plan {
    // No operator clears alarms here, or revokes leases that outlive the run.
    let needs_operator =
        |call: &ClientCall| matches!(call, ClientCall::Extreme { .. } | ClientCall::Alarm { .. });
    plan.client_calls.retain(|planned_call| !needs_operator(&planned_call.client_call));
    let quorum = plan.quorum & ((1 << plan.shape.nodes) - 1);
    let shape = Shape { spares: 0, users: 0, quota_bytes: 0, ..plan.shape };
    Plan { shape, quorum, member_changes: Vec::new(), auth_changes: Vec::new(), ..plan }
}

/// Runs a plan prepared by [`fit`] once. If a member panics, the run ends with a violation.
pub fn run(plan: &Plan, oracle: Box<dyn Observer + Send>) -> Report {
    let mut config = madsim::Config::default();
    config.net.packet_loss_rate = plan.fault_profile.drop as f64 / (1_u64 << 32) as f64;
    let latency = Duration::from_micros(plan.fault_profile.peer_us);
    config.net.send_latency = latency..2 * latency + Duration::from_micros(1);
    let state = Arc::new(Mutex::new(TrialState::default()));
    let observer = ObserverHandle::to(oracle);
    let runtime = Runtime::with_seed_and_config(plan.seed, config);
    let ended = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(conduct(plan.clone(), observer.clone(), state.clone()));
    }));
    let panicked = ended.err().map(|panic| Violation {
        verdict: Verdict::Crash,
        oracle: "panic",
        what: message_of(panic.as_ref()),
    });
    let violation = panicked.or_else(|| observer.violation());
    let state = state.lock().unwrap_or_else(PoisonError::into_inner);
    Report {
        violation,
        ended_at: state.ended_at,
        answered: state.answered,
        fired: state.fired.clone(),
    }
}

/// The phase of a trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Faults are being injected.
    #[default]
    Faults,
    /// Faults are over within the quorum.
    Healed,
    /// All clients are idle.
    Resting,
}

/// The state of a trial.
#[derive(Default)]
struct TrialState {
    phase: Phase,
    last_call: u64,
    last_stream: u64,
    /// Calls without an outcome, with their clients.
    open: BTreeMap<CallId, ClientId>,
    answered: u64,
    fired: BTreeMap<&'static str, u64>,
    /// The lease clients' leases.
    leases: Vec<i64>,
    watchers: Vec<Arc<Mutex<Watcher>>>,
    /// Keys that each worker must put before the run may end.
    owed: Vec<Vec<u64>>,
    final_writes: BTreeMap<u64, i64>,
    /// End of each link's cut.
    cuts: BTreeMap<(NodeId, NodeId), u64>,
    ended_at: u64,
}

/// A running trial.
struct Trial {
    plan: Plan,
    cluster: Cluster,
    /// The node of all clients.
    crowd: NodeHandle,
    observer: ObserverHandle,
    state: Arc<Mutex<TrialState>>,
}

async fn conduct(plan: Plan, observer: ObserverHandle, state: Arc<Mutex<TrialState>>) {
    // In `world`, a schedule's setup chooses the settings below. A bare plan has none, so the
    // server's defaults apply.
    let mut config = config_of(&plan, 0);
    let shipped = Config::shipped();
    config.has_fast_failover = shipped.has_fast_failover;
    config.leader_priority = shipped.leader_priority;
    config.append_delay = shipped.append_delay;
    config.shared_log_bytes_max = shipped.shared_log_bytes_max;
    let members = plan.shape.nodes as usize;
    let drift_ppm = plan.fault_profile.drift_ppm as u32;
    let setup = ClusterSetup { members, drift_ppm, config, ..ClusterSetup::default() };
    let cluster = Cluster::start_watched(&setup, plan.seed, &observer);
    let handle = Handle::current();
    let crowd = handle.create_node().name("clients");
    let crowd = crowd.ip(Ipv4Addr::new(10, 80, 0, 1).into()).build();
    let trial = Arc::new(Trial { plan, cluster, crowd, observer, state });
    clients::start(&trial);
    faults::start(&trial);
    liveness_phase::conduct(&trial).await;
    trial.state().ended_at = now();
    trial.end().await;
}

impl Trial {
    /// No caller holds the lock across an await.
    fn state(&self) -> MutexGuard<'_, TrialState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether there was a violation.
    fn is_over(&self) -> bool {
        self.observer.violation().is_some()
    }

    fn is_lost(&self, member: usize) -> bool {
        self.state().phase != Phase::Faults && self.plan.quorum >> member & 1 == 0
    }

    /// The members of the plan's quorum, which are healthy once faults end.
    fn inside(&self) -> impl Iterator<Item = usize> + use<> {
        let quorum = self.plan.quorum;
        (0..self.cluster.members()).filter(move |member| quorum >> member & 1 == 1)
    }

    fn address(&self, member: usize) -> SocketAddr {
        SocketAddr::new(self.cluster.cluster_members[member].ip.into(), CLIENT_PORT)
    }

    /// The number of the next call.
    fn next_call(&self) -> CallId {
        let mut state = self.state();
        state.last_call += 1;
        CallId(state.last_call)
    }

    /// Ends a call with an outcome, unless it already has one.
    fn conclude(&self, call: CallId, outcome: &Outcome) {
        let mut state = self.state();
        let Some(client) = state.open.remove(&call) else { return };
        state.answered += u64::from(*outcome != Outcome::Unknown);
        drop(state);
        self.observer.tell(|| Observation::Returned { client, call, outcome: outcome.clone() });
    }

    /// Stops everything, so that no memory leaks.
    async fn end(&self) {
        self.observer.close();
        for member in 0..self.cluster.members() {
            self.cluster.kill(member);
        }
        Handle::current().kill(self.crowd.id());
        madsim::time::sleep(Duration::from_millis(2)).await;
    }
}
