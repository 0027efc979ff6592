//! The line that says what a cluster with `--join` does next.

use super::start;
use crate::support::browser::Browser;
use crate::support::offline::ctl;
use crate::support::wait_for;

#[test]
fn next_step_is_shown() {
    let mut browser = Browser::start();
    let (mut cluster, consoles) = start(1);
    let member = &mut cluster.members[0];
    member.replace_flag("join", &member.peer_url());
    member.replace_flag("election-timeout", "1000");
    member.restart();
    browser.open(&format!("http://{}/console/", consoles[0]));
    browser.wait_for_text("#plan", "Voters: 1 of 1. The cluster has nothing to do.");
    wait_for("a new size", || ctl(&member.url(), "cluster resize 3").is_ok());
    browser.wait_for_text("#plan", "Voters: 1 of 3. The cluster adds a voter, once there is");
}
