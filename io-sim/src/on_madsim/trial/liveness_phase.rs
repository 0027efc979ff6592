//! The second half of a run: faults are over within a quorum, and the cluster must recover, as in
//! `world`.
//!
//! The plan names that quorum; the other members are lost for good. In this order, the quorum must
//! elect a leader, serve all clients, and "settle": its members must be equal, and watchers up to
//! date.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use madsim::net::NetSim;
use madsim::time::sleep;
use quorate_core::ids::MemberId;

use super::faults::cut_link;
use super::{Phase, Trial};
use crate::on_madsim::host::now;
use crate::world::liveness_checks;
use crate::world::observe::{Observation, Outcome, Verdict, Violation};
use crate::world::rng::{Purpose, Rng};

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// The trial ended early because of a violation.
struct Over;

/// Waits until the faults end, and then checks that the cluster recovers.
pub(super) async fn conduct(trial: &Arc<Trial>) {
    // The observer already has the violation.
    let _ = try_conduct(trial).await;
}

async fn try_conduct(trial: &Arc<Trial>) -> Result<(), Over> {
    let faults_end_at = trial.plan.healing();
    poll_until(trial, u64::MAX, "healing", || {
        (now() >= faults_end_at).then_some(()).ok_or_else(String::new)
    })
    .await?;
    heal(trial);
    let timeout = trial.plan.shape.election_ms * 1_000_000;
    poll_until(trial, now() + 10 * timeout, "leader", || check_leader(trial)).await?;
    begin_serving(trial);
    poll_until(trial, now() + liveness_checks::TIMEOUT, "served", || check_served(trial)).await?;
    poll_until(trial, now() + liveness_checks::TIMEOUT, "settled", || check_settled(trial)).await?;
    trial.state().phase = Phase::Resting;
    let until = now() + liveness_checks::longest_lease_time(&trial.plan.shape);
    let no_leases = || match now() < until && has_leases(trial) {
        true => Err(String::new()),
        false => Ok(()),
    };
    poll_until(trial, u64::MAX, "leases", no_leases).await?;
    poll_until(trial, now() + liveness_checks::TIMEOUT, "settled", || check_equal(trial)).await?;
    let open: Vec<_> = trial.state().open.keys().copied().collect();
    open.into_iter().for_each(|call| trial.conclude(call, &Outcome::Unknown));
    trial.observer.tell(|| Observation::Finished { quorum: quorum(trial) });
    Ok(())
}

/// Repeats `check` until it succeeds. If it still fails at the time `until`, reports a liveness
/// violation of `oracle`.
async fn poll_until(
    trial: &Trial,
    until: u64,
    oracle: &'static str,
    check: impl Fn() -> Result<(), String>,
) -> Result<(), Over> {
    while !trial.is_over() {
        match check() {
            Ok(()) => return Ok(()),
            Err(what) if now() >= until => {
                trial.observer.object(Violation { verdict: Verdict::Liveness, oracle, what });
            }
            Err(_) => sleep(CHECK_EVERY).await,
        }
    }
    Err(Over)
}

fn quorum(trial: &Trial) -> Vec<MemberId> {
    trial.inside().map(|member| MemberId(member as u64 + 1)).collect()
}

/// Ends all faults within the quorum.
fn heal(trial: &Arc<Trial>) {
    trial.state().phase = Phase::Healed;
    let net = NetSim::current();
    net.update_config(|config| config.packet_loss_rate = 0.0);
    let crowd = trial.crowd.id();
    for (one, other) in trial.cluster.pairs() {
        net.unclog_link(trial.cluster.node(one), trial.cluster.node(other));
    }
    for member in 0..trial.cluster.members() {
        let node = trial.cluster.node(member);
        net.unclog_link(node, crowd);
        net.unclog_link(crowd, node);
        if trial.plan.quorum >> member & 1 == 1 {
            heal_member(trial, member);
        } else {
            lose_member(trial, member);
        }
    }
    trial.observer.tell(|| Observation::Healed { quorum: quorum(trial) });
}

fn heal_member(trial: &Trial, member: usize) {
    let (id, must_start) = {
        let host = &mut *trial.cluster.cluster_members[member].host.lock();
        let was_hung = host.disk.pace.is_hung();
        host.disk.pace.heal();
        host.lag = (0, 0);
        host.planned_crash = None;
        host.disk.failing = None;
        host.resting = None;
        (host.id(), was_hung || !host.is_up())
    };
    trial.observer.tell(|| Observation::Resumed { member: id });
    trial.cluster.resume(member);
    if must_start {
        trial.cluster.restart(member);
    }
}

/// Stops a member outside the quorum for good, or isolates it for good.
fn lose_member(trial: &Arc<Trial>, member: usize) {
    let node = trial.cluster.node(member);
    let members = (0..trial.cluster.members()).map(|other| trial.cluster.node(other));
    for other in members.chain([trial.crowd.id()]).filter(|&other| other != node) {
        cut_link(trial, node, other, u64::MAX);
        cut_link(trial, other, node, u64::MAX);
    }
    let mut rng = Rng::new(trial.plan.seed, Purpose::Step, member as u64);
    if rng.below(2) == 0 {
        trial.cluster.kill(member);
    }
}

fn check_leader(trial: &Trial) -> Result<(), String> {
    let role = |member: usize| trial.cluster.cluster_members[member].host.lock().role;
    let roles: Vec<_> = trial.inside().map(role).collect();
    liveness_checks::check_leader(&roles, &quorum(trial))
}

/// Every worker puts some keys; together they put all keys.
fn begin_serving(trial: &Trial) {
    let mut state = trial.state();
    let workers = state.owed.len();
    for key in 0..trial.plan.shape.keys {
        state.owed[key as usize % workers].push(key);
    }
}

fn check_served(trial: &Trial) -> Result<(), String> {
    liveness_checks::check_served(trial.state().final_writes.len(), &trial.plan.shape)
}

fn check_equal(trial: &Trial) -> Result<(), String> {
    let applied = |member: usize| trial.cluster.cluster_members[member].host.lock().applied;
    liveness_checks::check_equal(&trial.inside().map(applied).collect::<Vec<_>>(), &quorum(trial))
}

fn check_settled(trial: &Trial) -> Result<(), String> {
    check_equal(trial)?;
    let state = trial.state();
    state.watchers.iter().enumerate().try_for_each(|(number, watcher)| {
        let watcher = watcher.lock().unwrap_or_else(PoisonError::into_inner);
        liveness_checks::check_watcher(number, &watcher, &state.final_writes)
    })
}

/// Whether any member still has a lease.
fn has_leases(trial: &Trial) -> bool {
    let leases = |member: usize| {
        let host = trial.cluster.cluster_members[member].host.lock();
        host.view.as_ref().map_or(0, |view| view.facts().leases)
    };
    trial.inside().any(|member| leases(member) > 0)
}
