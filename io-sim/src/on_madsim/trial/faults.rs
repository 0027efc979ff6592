//! Injects the plan's faults, with madsim's API where it has one.
//!
//! The plan has the timed faults that a seed has chosen. `rest` is the duration of a fault in
//! nanoseconds, sets of members are bit masks, and to "cut" a link is to lose its messages.

use std::sync::Arc;
use std::time::Duration;

use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::{NodeId, spawn};
use madsim::time::sleep;
use quorate_core::ids::MemberId;
use quorate_core::member::ReplicaInput;

use super::{Phase, Trial};
use crate::on_madsim::host::now;
use crate::world::observe::Observation;
use crate::world::plan::Fault;
use crate::world::turns::PlannedCrash;

/// Interval between checks for members that stopped by themselves.
const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Starts the tasks that inject the faults and restart members.
pub(super) fn start(trial: &Arc<Trial>) {
    spawn(inject_all(trial.clone()));
    spawn(restart_stopped_members(trial.clone()));
}

async fn inject_all(trial: Arc<Trial>) {
    for timed_fault in trial.plan.faults.clone() {
        sleep_until(timed_fault.at).await;
        if trial.state().phase != Phase::Faults || trial.is_over() {
            return;
        }
        if inject(&trial, timed_fault.fault) {
            *trial.state().fired.entry(timed_fault.fault.word()).or_default() += 1;
        }
    }
}

async fn sleep_until(at: u64) {
    let rest = at.saturating_sub(now());
    if rest > 0 {
        sleep(Duration::from_nanos(rest)).await;
    }
}

/// Restarts members that stopped by themselves.
async fn restart_stopped_members(trial: Arc<Trial>) {
    loop {
        for member in 0..trial.cluster.members() {
            let rest = trial.cluster.cluster_members[member].host.lock().resting.take();
            if let Some(rest) = rest {
                start_after(&trial, member, rest);
            }
        }
        sleep(RESTART_POLL_INTERVAL).await;
    }
}

/// Restarts a member after a pause, unless it is up by then or must stay down.
fn start_after(trial: &Arc<Trial>, member: usize, rest: u64) {
    let trial = trial.clone();
    spawn(async move {
        sleep(Duration::from_nanos(rest)).await;
        let is_up = trial.cluster.cluster_members[member].host.lock().is_up();
        if !is_up && !trial.is_lost(member) {
            trial.cluster.restart(member);
        }
    });
}

/// Injects a fault. Returns false if it has no target, or is not supported here.
fn inject(trial: &Arc<Trial>, fault: Fault) -> bool {
    let members = trial.cluster.members();
    let number = |node: u64| (node % members as u64) as usize;
    match fault {
        Fault::Crash { node, outputs, rest } => {
            crash_after(trial, Some(number(node)), outputs, rest)
        }
        Fault::CrashLeader { outputs, rest } => {
            crash_after(trial, trial.cluster.leader(), outputs, rest)
        }
        Fault::CrashAll { rest } => {
            (0..members).filter(|&member| crash_after(trial, Some(member), 0, rest)).count() > 0
        }
        Fault::Pause { node, rest, frozen } => pause(trial, Some(number(node)), rest, frozen),
        Fault::PauseLeader { rest, frozen } => pause(trial, trial.cluster.leader(), rest, frozen),
        Fault::Cut { from, to, both, rest } => cut(trial, from, to, both == 1, rest),
        Fault::IsolateLeader { way, rest } => {
            let Some(leader) = trial.cluster.leader() else { return false };
            let one = 1 << leader;
            let others = !(1 << leader);
            // `way` 0 cuts both directions, 1 only that to the leader, 2 only that from it.
            let (from, to) = if way == 1 { (others, one) } else { (one, others) };
            cut(trial, from, to, way == 0, rest)
        }
        Fault::Clog { from, to, rest } => {
            cut(trial, 1 << number(from), 1 << number(to), false, rest)
        }
        Fault::CutClients { node, way, rest } => {
            let crowd = trial.crowd.id();
            let member = trial.cluster.node(number(node));
            // `way` 0 loses requests and responses, 1 only requests, 2 only responses.
            if way != 2 {
                cut_link(trial, crowd, member, rest);
            }
            if way != 1 {
                cut_link(trial, member, crowd, rest);
            }
            true
        }
        Fault::Reset { .. }
        | Fault::Misroute { .. }
        | Fault::ReplaceDisk { .. }
        | Fault::LoseRows { .. }
        | Fault::FillDisk { .. }
        | Fault::Starve { .. }
        | Fault::RewriteFiles { .. }
        | Fault::Damage { .. } => false,
        Fault::LagApply { node, step, rest } => {
            let host = &mut *trial.cluster.cluster_members[number(node)].host.lock();
            host.lag = (step, now().saturating_add(rest));
            true
        }
        Fault::TurnClock { node, pace } => {
            let drift = (pace as i64 - 1_000_000).clamp(-500_000, 500_000);
            let host = &mut *trial.cluster.cluster_members[number(node)].host.lock();
            host.clock.turn(now(), drift as i32);
            true
        }
        Fault::MoveLeader { node } => {
            let Some(leader) = trial.cluster.leader() else { return false };
            let to = Some(MemberId(number(node) as u64 + 1));
            let host = &mut *trial.cluster.cluster_members[leader].host.lock();
            host.requests.push(ReplicaInput::TransferLeader { to, why: "a test" });
            true
        }
        Fault::SlowDisk { node, .. }
        | Fault::StallDisk { node, .. }
        | Fault::StallStore { node, .. }
        | Fault::HangDisk { node, .. }
        | Fault::FailSync { node, .. } => harm_disk(trial, number(node), fault),
    }
}

fn crash_after(trial: &Arc<Trial>, member: Option<usize>, outputs: u64, rest: u64) -> bool {
    let is_up = |member: &usize| trial.cluster.cluster_members[*member].host.lock().is_up();
    let Some(member) = member.filter(is_up) else { return false };
    if outputs > 0 {
        trial.cluster.cluster_members[member].host.lock().planned_crash =
            Some(PlannedCrash { outputs, rest });
        return true;
    }
    trial.cluster.kill(member);
    start_after(trial, member, rest);
    true
}

fn pause(trial: &Arc<Trial>, member: Option<usize>, rest: u64, frozen: u64) -> bool {
    let Some(number) = member else { return false };
    let (id, run) = {
        let host = trial.cluster.cluster_members[number].host.lock();
        if !host.is_up() {
            return false;
        }
        (host.id(), host.run())
    };
    trial.observer.tell(|| Observation::Paused { member: id, is_frozen: frozen == 1 });
    trial.cluster.pause(number);
    let trial = trial.clone();
    spawn(async move {
        sleep(Duration::from_nanos(rest)).await;
        let host = &mut *trial.cluster.cluster_members[number].host.lock();
        if host.is_up() && host.run() == run && trial.state().phase == Phase::Faults {
            let still = if frozen == 1 { rest } else { 0 };
            host.clock.stood_still(now(), still);
            trial.observer.tell(|| Observation::Resumed { member: id });
            trial.cluster.resume(number);
        }
    });
    true
}

fn cut(trial: &Arc<Trial>, from: u64, to: u64, both: bool, rest: u64) -> bool {
    let has = |set: u64, member: usize| set >> member & 1 == 1;
    let mut is_any = false;
    for (a, b) in trial.cluster.pairs().filter(|&(a, b)| a != b && has(from, a) && has(to, b)) {
        is_any = true;
        let a = trial.cluster.node(a);
        let b = trial.cluster.node(b);
        cut_link(trial, a, b, rest);
        if both {
            cut_link(trial, b, a, rest);
        }
    }
    is_any
}

/// Cuts a link one way for some time. Of several cuts, the one that ends last counts.
pub(super) fn cut_link(trial: &Arc<Trial>, from: NodeId, to: NodeId, rest: u64) {
    let until = now().saturating_add(rest);
    let mut state = trial.state();
    let before = state.cuts.entry((from, to)).or_default();
    *before = until.max(*before);
    drop(state);
    NetSim::current().clog_link(from, to);
    if rest == u64::MAX {
        return;
    }
    let trial = trial.clone();
    spawn(async move {
        sleep(Duration::from_nanos(rest)).await;
        let state = trial.state();
        if state.phase == Phase::Faults && state.cuts.get(&(from, to)) <= Some(&now()) {
            NetSim::current().unclog_link(from, to);
        }
    });
}

fn harm_disk(trial: &Arc<Trial>, member: usize, fault: Fault) -> bool {
    let shared = trial.cluster.cluster_members[member].host.clone();
    if !shared.lock().is_up() {
        return false;
    }
    shared.lock().disk.harm(fault, now(), trial.plan.healing());
    if let Fault::SlowDisk { rest, .. } = fault {
        spawn(async move {
            sleep(Duration::from_nanos(rest)).await;
            shared.lock().disk.pace.slow_down(100);
        });
    } else if let Fault::HangDisk { rest, .. } = fault {
        spawn(replace_disk(trial.clone(), member, rest));
    }
    true
}

/// Replaces a hung disk: operations that hung are lost.
async fn replace_disk(trial: Arc<Trial>, member: usize, rest: u64) {
    sleep(Duration::from_nanos(rest)).await;
    let was_hung = {
        let pace = &mut trial.cluster.cluster_members[member].host.lock().disk.pace;
        let was_hung = pace.is_hung();
        pace.heal();
        was_hung
    };
    if was_hung && !trial.is_lost(member) {
        Handle::current().kill(trial.cluster.node(member));
        start_after(&trial, member, rest / 10);
    }
}
