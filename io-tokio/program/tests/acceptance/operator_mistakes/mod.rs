//! Operators' actions and mistakes on real members of Quorate and etcd, with mutual TLS and host
//! names, under load. A round starts a cluster and applies a few random steps. After a mistake the
//! member may refuse to start or stop serving, and the operator corrects it. No acknowledged write
//! may be lost, and all members must have served one history.
//!
//! ```text
//! QUORATE_MISTAKES_ROUNDS=100   number of rounds
//! QUORATE_MISTAKES_SEED=7       seed of the first round; each has its own
//! QUORATE_MISTAKES_OLDER=path   an older release of Quorate, to roll members back to
//! ```
//!
//! A seed decides programs, flags and steps. It does not decide timing.

mod hosts;
mod plan;
mod steps;
mod with_join;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::support::{Stopwatch, number_from, reference_etcd, require_quorate};
pub(crate) use hosts::Hosts;
pub(crate) use plan::{Founding, Program};
use plan::{Mistake, Plan, Step};

fn run(plan: &Plan, etcd: &Path) {
    let begun = Stopwatch::start();
    eprintln!("  {:?}", plan.founding);
    let mut hosts = Hosts::found(&plan.founding, etcd);
    for step in &plan.steps {
        eprintln!("  {begun} {step:?}");
        steps::apply(&mut hosts, *step);
        hosts.wait_until_all_serve();
    }
    hosts.check();
}

#[test]
#[release_tier(covered_by = "sim-tests/src/oracle/history.rs")]
fn random_actions_and_mistakes_lose_nothing() {
    require_quorate();
    let etcd = reference_etcd::find();
    run_rounds(|seed| run(&Plan::draw(seed, steps::older_release().is_some()), &etcd));
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/mod.rs")]
fn clusters_with_join_outlive_random_mistakes() {
    require_quorate();
    run_rounds(with_join::run);
}

fn run_rounds(round: impl Fn(u64)) {
    let first = number_from("QUORATE_MISTAKES_SEED", 1);
    let seeds = first..first + number_from("QUORATE_MISTAKES_ROUNDS", 2);
    let fails = |seed: &u64| {
        eprintln!("round {seed}:");
        catch_unwind(AssertUnwindSafe(|| round(*seed))).is_err()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "the rounds with these seeds failed: {failed:?}");
}

/// Its flags name no other member, and yield the ID of the cluster that it founded.
#[test]
fn wiped_first_node_beside_etcd_founds_no_second_cluster() {
    require_quorate();
    let etcd = reference_etcd::find();
    let programs = [Program::Quorate, Program::Etcd, Program::Etcd];
    let founding = Founding { programs, is_grown: true, has_short_log: false };
    let wipe = Step::Mistake { host: 0, mistake: Mistake::WipedDisk, is_prompt: false };
    run(&Plan { founding, steps: vec![wipe] }, &etcd);
}
