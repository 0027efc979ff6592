//! Mixed clusters that cannot work are refused, with the reason, before a member of Quorate votes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::tools::run_until;
use super::{assert_equal_hashes, joiner, start_etcds_with};
use crate::members::{add_learner, promote};
use crate::support::ctl::Ctl;
use crate::support::offline::{ctl_command, outcome};
use crate::support::{
    Cluster, Member, Options, assert_eventually, find_optional_client, is_quick, reference_etcd,
    wait_for, wire,
};

/// A setting of a member.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setting {
    None,
    Flag(&'static str, &'static str),
    /// Only a tool on the machine of an etcd sees its variables.
    Variable(&'static str, &'static str),
}

const SLOW: Setting = Setting::Variable("ETCD_ELECTION_TIMEOUT", "2000");

impl Setting {
    fn give(self, member: &mut Member) {
        match self {
            Self::None => {}
            Self::Flag(name, value) => member.replace_flag(name, value),
            Self::Variable(name, value) => member.env.push((name.to_owned(), value.to_owned())),
        }
    }
}

/// Starts `m0`, which runs etcd, and the learner `m1`, which runs Quorate.
pub(super) fn start(of_etcd: Setting, of_quorate: Setting) -> (Cluster, Ctl) {
    let mut cluster = Cluster::prepare(1, &Options::default());
    cluster.members[0].program = reference_etcd::find();
    of_etcd.give(&mut cluster.members[0]);
    cluster.members[0].start();
    let ctl = Ctl::newest(&cluster);
    let mut learner = cluster.prepare_joiner(1);
    of_quorate.give(&mut learner);
    start_learner(&ctl, &mut cluster, learner);
    (cluster, ctl)
}

fn start_learner(ctl: &Ctl, cluster: &mut Cluster, mut learner: Member) {
    add_learner(ctl, cluster, &mut learner);
    learner.start();
    cluster.members.push(learner);
}

/// Runs `migrate --do` until it prints these words.
fn migrate_until(cluster: &Cluster, words: &str) {
    run_until(&cluster.members[0].url(), "migrate --do", words);
}

fn is_still_learner(cluster: &Cluster) -> bool {
    cluster.members[1].api().status().expect("it serves").is_learner
}

/// Each case has a setting of etcd, one of Quorate, and the reason that `migrate` gives.
fn assert_not_promoted(cases: &[(Setting, Setting, &str)]) {
    let count = if is_quick() { 1 } else { cases.len() };
    for (of_etcd, of_quorate, reason) in &cases[..count] {
        let (cluster, _) = start(*of_etcd, *of_quorate);
        migrate_until(&cluster, &format!("cannot continue the migration: {reason}"));
        assert!(is_still_learner(&cluster), "{of_etcd:?}, {of_quorate:?}");
    }
}

#[test]
fn learner_with_other_flags_than_etcd_is_not_promoted() {
    let two = Setting::Variable("ETCD_MAX_LEARNERS", "2");
    assert_not_promoted(&[
        (Setting::Flag("election-timeout", "2000"), Setting::None, "--election-timeout is"),
        (SLOW, Setting::None, "--election-timeout is"),
        (Setting::None, SLOW, "--election-timeout is"),
        (Setting::Flag("max-learners", "2"), Setting::None, "--max-learners is"),
        (Setting::None, two, "--max-learners is 2 on m1, and m0 does not show its own"),
    ]);
    let (cluster, _) = start(SLOW, SLOW);
    migrate_until(&cluster, "done: promote m1");
}

/// Returns a command whose program sees no other process, as if it ran on another machine.
fn on_another_machine(command: &Command) -> Command {
    let mut unshare = Command::new(find_optional_client("unshare"));
    unshare.args(["--pid", "--fork", "--mount-proc"]);
    unshare.arg(command.get_program()).args(command.get_args());
    unshare.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    unshare
}

#[test]
#[release_tier(covered_by = "mixed::refusals::learner_with_other_flags_than_etcd_is_not_promoted")]
fn leases_reveal_the_election_timeout_of_an_etcd_on_another_machine() {
    if outcome(&mut on_another_machine(&Command::new("true"))).is_err() {
        quorate_test_harness::ignore("no right to create a namespace of processes");
    }
    let refusal = "cannot continue the migration: the shortest lease, in seconds, is";
    for (of_etcd, of_quorate) in [(SLOW, Setting::None), (Setting::None, SLOW)] {
        let (cluster, _) = start(of_etcd, of_quorate);
        let migrate = ctl_command(&cluster.members[0].url(), "migrate --do");
        assert_eventually(&refusal.to_owned(), || {
            let (Ok(printed) | Err(printed)) = outcome(&mut on_another_machine(&migrate));
            if printed.contains(refusal) { refusal.to_owned() } else { printed }
        });
        assert!(is_still_learner(&cluster), "{of_etcd:?}, {of_quorate:?}");
    }
}

#[test]
fn learner_that_would_refuse_clients_of_etcd_is_not_promoted() {
    let unsigned = Setting::Flag("auth-token", "simple");
    assert_not_promoted(&[
        (
            Setting::Variable("ETCD_QUOTA_BACKEND_BYTES", "8000000000"),
            Setting::None,
            "--quota-backend-bytes is 2147483648 on m1 and 8000000000 on m0",
        ),
        (
            Setting::Flag("max-request-bytes", "5000000"),
            Setting::None,
            "--max-request-bytes is 1572864 on m1 and 5000000 on m0",
        ),
        (unsigned, Setting::Flag("auth-token", ""), "--auth-token is  on m1 and simple on m0"),
    ]);
}

/// A copy of etcd that reports an older patch of its minor version, and that version.
fn with_older_version(etcd: &Path, dir: &Path) -> (PathBuf, String) {
    let banner = Command::new(etcd).arg("--version").output().expect("etcd runs").stdout;
    let banner = String::from_utf8_lossy(&banner);
    let version = banner.split_whitespace().nth(2).expect("a version");
    let (minor, patch) = version.rsplit_once('.').expect("three numbers");
    // The text in the program must keep its length.
    let older = match patch.len() {
        1 => format!("{minor}.0"),
        _ => "3.6.10".to_owned(),
    };
    let copy = dir.join("older-etcd");
    // The shell opens the copy. A process that another test starts would inherit a file of ours,
    // and a program that is open for writing cannot be run.
    let mut sed = Command::new("sh");
    sed.args(["-c", r#"exec sed "$0" "$1" >"$2""#]);
    sed.env("LC_ALL", "C").arg(format!("s/{}/{older}/g", version.replace('.', "[.]"))).arg(etcd);
    assert!(sed.arg(&copy).status().expect("sed runs").success());
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o755)).unwrap();
    (copy, older)
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/src/ctl/migrate/step.rs")]
fn older_patch_of_etcd_is_refused_by_migrate_and_by_members() {
    let etcd = reference_etcd::find();
    let mut cluster = Cluster::prepare(1, &Options::default());
    let (older, version) = with_older_version(&etcd, cluster.dir());
    cluster.members[0].program = older;
    cluster.members[0].start();
    let reason = format!("etcd version {version} applies some entries differently");
    migrate_until(&cluster, &format!("cannot continue the migration: m0: {reason}"));
    let ctl = Ctl::newest(&cluster);
    let mut learner = cluster.prepare_joiner(1);
    add_learner(&ctl, &cluster, &mut learner);
    let log = learner.fail_to_start();
    assert!(
        log.contains(&format!(r#"cannot join an etcd cluster of version \"{version}"#)),
        "{log}"
    );
}

#[test]
fn messages_from_an_older_patch_of_etcd_are_refused() {
    let cluster = Cluster::start(1);
    let send = |version: &str| {
        let header = format!("X-Server-Version: {version}\r\n");
        wire::ask(cluster.members[0].peer, "POST /raft", &header, b"")
    };
    let (code, text) = send("3.6.13");
    assert!(code == 412 && text.contains("upgrade it to 3.6.14 or later"), "{code}: {text}");
    let (code, text) = send("3.6.14");
    assert_eq!((code, text.trim()), (412, "cluster ID mismatch"));
}

#[test]
fn members_whose_hashes_are_missing_do_not_count_as_equal() {
    let (cluster, ctl) = start_etcds_with(3, &Options::calm(&["--bcrypt-cost=4"]));
    let url = cluster.members[0].url();
    for user in ["root", "reader"] {
        ctl.run(&["user", "add", &format!("{user}:secret")]);
    }
    ctl.run(&["user", "grant-role", "root", "root"]);
    ctl.run(&["auth", "enable"]);
    run_until(&url, "--user root:secret migrate", "next: add a member");
    run_until(&url, "--user reader:secret migrate", "the members' keys cannot be compared: m");
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/src/ctl/migrate/step.rs")]
fn learner_is_not_promoted_during_corrupt_alarm() {
    let (cluster, _) = start(Setting::None, Setting::None);
    let alarm = json!({ "action": "ACTIVATE", "memberID": "1", "alarm": "CORRUPT" }).to_string();
    let request = "POST /v3/maintenance/alarm";
    assert_eq!(wire::ask(cluster.members[0].client, request, "", alarm.as_bytes()).0, 200);
    migrate_until(&cluster, "cannot continue the migration: an alarm is raised");
    assert!(is_still_learner(&cluster));
}

/// Nothing shows that etcd allows two learners, and the member of Quorate refuses the second.
#[test]
#[release_tier(covered_by = "core/tests/all/state_machine/etcd_members.rs")]
fn member_stops_before_its_quorum_would_differ() {
    let two = Setting::Variable("ETCD_MAX_LEARNERS", "2");
    let (mut cluster, ctl) = start(two, Setting::None);
    let mut second = joiner(&cluster, 2, &cluster.members[0].program);
    two.give(&mut second);
    // A new etcd ends if it asks a member that does not know it.
    cluster.members[1].kill();
    start_learner(&ctl, &mut cluster, second);
    cluster.members[1].spawn();
    promote(&ctl, &cluster.members[2]);
    cluster.members[1].wait_for_exit();
    assert!(cluster.members[1].log().contains("--max-learners had no room here"), "it says why");
    cluster.members[0].api().put_until_acked("the others", b"go on");
}

/// etcd leaves such a password in the entry, also if it will refuse the entry.
#[test]
fn password_for_passwordless_user_stops_no_member() {
    let (cluster, ctl) = start(Setting::None, Setting::None);
    let add = |name: &str| {
        let add = json!({ "name": name, "password": "x", "options": { "no_password": true } });
        let request = "POST /v3/auth/user/add";
        wire::ask(cluster.members[0].client, request, "", add.to_string().as_bytes()).0
    };
    assert_eq!(add("root"), 200);
    assert_caught_up(&cluster);
    ctl.run(&["user", "add", "admin:pw"]);
    ctl.run(&["user", "grant-role", "admin", "root"]);
    ctl.run(&["auth", "enable"]);
    assert_eq!(add("without a login"), 400);
    ctl.run(&["--user=admin:pw", "auth", "disable"]);
    assert_caught_up(&cluster);
}

#[test]
fn ignored_fields_and_deep_transactions_stop_no_member() {
    let many = Setting::Flag("max-txn-ops", "1000");
    let (cluster, _) = start(many, Setting::None);
    crate::etcd_log_replay::matrix::write_unusually(&cluster);
    assert_equal_hashes(&cluster);
}

#[test]
fn role_that_etcd_may_order_differently_is_logged() {
    let (cluster, ctl) = start(Setting::None, Setting::None);
    let warnings = || cluster.members[1].log().matches("a role may differ on members").count();
    let grant =
        |end: u8| ctl.run(&["role", "grant-permission", "r", "read", "a", &format!("b{end}")]);
    ctl.run(&["role", "add", "r"]);
    (0..12).for_each(|end| drop(grant(end)));
    assert_caught_up(&cluster);
    assert_eq!(warnings(), 0);
    grant(12);
    wait_for("the warning", || warnings() == 1);
}

/// Waits until the member of Quorate has applied all that etcd has.
fn assert_caught_up(cluster: &Cluster) {
    let applied = |member: &Member| Some(member.api().status().ok()?.raft_applied_index);
    let wanted = applied(&cluster.members[0]).expect("etcd serves");
    wait_for("the member of Quorate to apply etcd's entries", || {
        applied(&cluster.members[1]) >= Some(wanted)
    });
}
