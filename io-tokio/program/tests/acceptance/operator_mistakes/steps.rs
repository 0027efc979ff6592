//! How each step is done, and how the operator recovers from a mistake.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::hosts::{ELECTION_TIMEOUT, Hosts};
use super::plan::{Mistake, Program, Step};
use crate::support::files::copy_folder;
use crate::support::offline::{Tool, text};
use crate::support::{Stopwatch, program, wait_for};

/// Election timeouts for which the operator watches a member after a mistake. A member that founds
/// a cluster waits a few of them first, and must get the time to do harm.
const WATCHED_TIMEOUTS: u32 = 8;
/// Time before that, after which a member that has not opened its data is taken to wait for peers.
const OPENING: Duration = Duration::from_secs(5);

/// The program for late rollbacks.
pub(super) fn older_release() -> Option<PathBuf> {
    std::env::var_os("QUORATE_MISTAKES_OLDER").map(PathBuf::from)
}

pub(super) fn apply(hosts: &mut Hosts, step: Step) {
    match step {
        Step::Kill { host } => {
            hosts.member(host).kill();
            hosts.wait_for_acks(1);
            hosts.member(host).spawn();
        }
        Step::Restart { host } => {
            hosts.stop(host);
            hosts.member(host).spawn();
        }
        Step::MoveLeader { host } => hosts.move_leader(host),
        Step::Replace { old, new, program, late } => {
            if let Some(late) = late {
                hosts.member(late).kill();
            }
            hosts.join(new, program);
            if let Some(late) = late {
                hosts.move_leader(new);
                hosts.member(late).spawn();
                hosts.wait_until_all_serve();
            }
            hosts.remove(old);
        }
        Step::ReplaceInPlace { host } => hosts.replace_in_place(host),
        Step::Mistake { host, mistake, is_prompt } => {
            prepare(hosts, host, mistake);
            // A member that forgot entries and votes before a new leader has them loses those that
            // only one other member had. With an old copy, nothing tells it so.
            if !is_prompt || mistake == Mistake::OldCopy {
                hosts.wait_for_acks(1);
            }
            hosts.member(host).spawn();
            recover(hosts, host);
        }
    }
}

/// Stops the member, and leaves its flags and directory as the mistake does.
fn prepare(hosts: &mut Hosts, host: usize, mistake: Mistake) {
    match mistake {
        Mistake::WipedDisk => hosts.wipe(host),
        Mistake::ForgottenExisting => {
            hosts.remove(host);
            hosts.wipe(host);
            hosts.add_learner(host);
            hosts.list_members(host, "new");
        }
        Mistake::LoneRestore { lists_all } => {
            let file = hosts.save_snapshot(host);
            hosts.wipe(host);
            if lists_all {
                hosts.list_members(host, "new");
            }
            let member = hosts.member(host);
            let flags = [
                "name",
                "data-dir",
                "initial-cluster",
                "initial-cluster-token",
                "initial-advertise-peer-urls",
            ]
            .map(|name| format!("--{name}={}", member.flag(name).expect("a flag of every member")));
            let flags = flags.each_ref().map(String::as_str);
            Tool::of_server().run(&[&["snapshot", "restore", text(&file)], &flags[..]].concat());
        }
        Mistake::OldCopy => {
            let data_dir = hosts.member(host).data_dir.clone();
            let copy = data_dir.with_extension("copy");
            hosts.stop(host);
            copy_folder(&data_dir, &copy);
            hosts.member(host).spawn();
            hosts.wait_until_all_serve();
            hosts.wait_for_acks(1);
            hosts.wipe(host);
            fs::rename(copy, data_dir).expect("a free name");
        }
        Mistake::AddedAgain { keeps_data } => {
            // Killed first, so that its data do not know of the removal.
            hosts.member(host).kill();
            hosts.remove(host);
            if !keeps_data {
                hosts.wipe(host);
            }
            hosts.add_learner(host);
        }
        Mistake::LateRollback => {
            hosts.stop(host);
            hosts.member(host).program = older_release().expect("the plan asked for it");
            hosts.member(host).spawn();
            serves_soon(hosts, host);
            hosts.stop(host);
            hosts.member(host).program = program();
        }
    }
}

/// Watches a member that was just started, and returns whether it serves.
fn serves_soon(hosts: &mut Hosts, host: usize) -> bool {
    let member = hosts.member(host);
    let begun = Stopwatch::start();
    wait_for("the member to open its data", || {
        let has_opened = member.log().contains("starting local member");
        has_opened || !member.is_running() || begun.has_reached(OPENING)
    });
    hosts.serves_within(host, WATCHED_TIMEOUTS * ELECTION_TIMEOUT)
}

/// Leaves the member alone if it serves soon. Otherwise removes it, and adds it with right flags.
fn recover(hosts: &mut Hosts, host: usize) {
    if serves_soon(hosts, host) {
        return eprintln!("         it serves again");
    }
    let state = if hosts.member(host).is_running() { "does not serve" } else { "has ended" };
    eprintln!("         it {state}, and is replaced");
    hosts.member(host).kill();
    hosts.remove(host);
    hosts.join(host, Program::Quorate);
}
