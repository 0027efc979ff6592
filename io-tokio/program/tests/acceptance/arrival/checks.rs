//! `migrate` names what would go wrong before etcd stops, and what has gone wrong afterwards. A
//! member does not start empty beside etcd's data.

use std::fs;
use std::process::Command;

use super::site::Site;
use super::styles::Style;
use crate::support::files::tree;
use crate::support::offline::{Tool, ctl, ctl_all, outcome, text};
use crate::support::secured::{Pki, as_client, flag};
use crate::support::{
    Cluster, Member, find_optional_client, free_addr, program, reference_etcd, wire,
};

const IN_PLACE: &str = "migrate --in-place";

/// A single etcd with one key that `migrate` has seen, and that is stopped.
fn examined() -> Site {
    let mut site = Site::start(Style::Bare);
    site.ctl("put greeting hello");
    let printed = site.ctl(IN_PLACE);
    let advice = format!("to do: set --data-dir={},", text(&site.cluster.members[0].data_dir));
    assert!(printed.contains(&advice), "{printed}");
    site.stop_all();
    site.cluster.members[0].program = program();
    site
}

#[track_caller]
fn assert_refuses(member: &mut Member, advice: &str) {
    let log = member.fail_to_start();
    assert!(log.contains(advice), "{log}");
}

#[test]
fn member_serves_etcds_default_directory_or_refuses_to_start() {
    let mut site = examined();
    let member = &mut site.cluster.members[0];
    let data = member.data_dir.clone();
    let folder = member.working_dir.clone().unwrap();
    let flags = member.flags.clone();
    assert_refuses(member, "`quorate utl adopt` makes it Quorate's");
    for is_adopted in [false, true] {
        if is_adopted {
            Tool::ours().run(&["adopt", text(&data)]);
        }
        for (wrong, advice) in [
            (folder.join("new"), "m0.etcd has data of etcd"),
            (folder.clone(), "m0.etcd has data of etcd"),
            (data.join("member"), "set --data-dir to its parent"),
        ] {
            member.replace_flag("data-dir", text(&wrong));
            assert_refuses(member, advice);
        }
    }
    member.flags = flags;
    fs::rename(data.join("member"), folder.join("away")).unwrap();
    assert_refuses(member, "has etcd's data in member.etcd, but no member");
    fs::rename(folder.join("away"), data.join("member")).unwrap();
    member.start();
    assert_eq!(site.ctl("get greeting"), "greeting\nhello\n");
    assert!(site.ctl(IN_PLACE).contains("checked: m0 has etcd's cluster ID, revision, hash,"));
    let database = data.join("member/snap/db");
    let (_, error) = Tool::ours().fail(&["snapshot", "status", text(&database)]);
    assert!(error.contains("`quorate utl snapshot save` writes one"), "{error}");
}

#[test]
fn member_that_differs_from_etcd_does_not_count_as_done() {
    let mut site = examined();
    let member = &mut site.cluster.members[0];
    let flags = member.flags.clone();
    let folder = member.working_dir.take().unwrap();
    Tool::ours().run(&["adopt", text(&member.data_dir)]);
    let restart = |site: &mut Site, more: &[(&str, &str)]| {
        let member = &mut site.cluster.members[0];
        member.kill();
        member.flags.clone_from(&flags);
        more.iter().for_each(|(name, value)| member.replace_flag(name, value));
        member.start();
    };
    let [adopted, empty, other] = ["m0.etcd", "empty", "other"].map(|it| folder.join(it));
    restart(&mut site, &[("data-dir", text(&other)), ("initial-cluster-token", "other")]);
    site.refusal(IN_PLACE, "answers where etcd had cluster");
    restart(&mut site, &[("data-dir", text(&empty))]);
    site.refusal(IN_PLACE, "m0 has revision 1, but etcd had 2");
    site.ctl("put greeting other");
    site.refusal(IN_PLACE, "m0 has other keys than etcd had");
    site.ctl("put greeting third");
    site.ctl("compact 3");
    site.refusal(IN_PLACE, "m0 had other data than etcd at an earlier run");
    let adopted = ("data-dir", text(&adopted));
    restart(&mut site, &[adopted, ("listen-metrics-urls", &format!("http://{}", free_addr()))]);
    site.refusal(IN_PLACE, "m0 listens on");
    restart(&mut site, &[adopted, ("max-txn-ops", "64")]);
    site.refusal(IN_PLACE, "m0 has --max-txn-ops=64, but etcd had 128");
    restart(&mut site, &[adopted]);
    site.ctl("user add root:word");
    site.ctl("auth enable");
    site.refusal("--user root:word migrate", "has authentication on, but etcd had it off");
    site.ctl("--user root:word auth disable");
    assert!(site.ctl(IN_PLACE).contains("next: nothing"));
    restart(&mut site, &[("data-dir", text(&folder.join("later")))]);
    site.refusal(IN_PLACE, "the cluster has revision 1, but etcd had 2");
}

#[test]
fn member_folder_that_is_a_link_is_not_adopted_in_place() {
    let site = examined();
    let data = site.cluster.members[0].data_dir.clone();
    let disk = data.with_extension("disk");
    fs::rename(data.join("member"), &disk).unwrap();
    std::os::unix::fs::symlink(&disk, data.join("member")).unwrap();
    let (_, error) = Tool::ours().fail(&["adopt", text(&data)]);
    assert!(error.contains("is a link"), "{error}");
}

#[test]
fn first_check_names_obstacles_in_a_file_and_changes_nothing() {
    let mut site = Site::prepare(Style::Bare, 7);
    let member = &mut site.cluster.members[0];
    let file = member.log_path.with_extension("yaml");
    member.config_file = Some(file.clone());
    member.replace_flag("listen-client-http-urls", &format!("http://{}", free_addr()));
    member.replace_flag("experimental-max-learners", "2");
    member.start();
    let data = member.data_dir.clone();
    let settings = fs::read_to_string(&file).unwrap();
    let files = tree(&data);
    let printed = site.ctl(IN_PLACE);
    for row in ["rename it to max-learners", "both listen on", "Quorate needs about"] {
        assert!(printed.contains(row), "{printed}");
    }
    assert_eq!(tree(&data), files);
    for (line, obstacle) in [
        ("data-dir: elsewhere", "but its settings name"),
        ("listen-metrics-urls: http://127.0.0.1:1", "Quorate would on 127.0.0.1:1"),
        ("client-cert-auth: false", "etcd ignores client-cert-auth at the top of its file"),
        ("logger: capnslog", "Quorate would refuse its settings"),
        ("auth-token: jwt,priv-key=none,sign-method=ES256", "Quorate cannot use a file"),
    ] {
        fs::write(&file, format!("{settings}{line}\n")).unwrap();
        assert!(site.refusal(IN_PLACE, obstacle).contains("DO FIRST"));
    }
    fs::write(&file, settings).unwrap();
    fs::create_dir(data.join("member.etcd")).unwrap();
    site.refusal(IN_PLACE, "is left of an earlier adoption");
    fs::remove_dir(data.join("member.etcd")).unwrap();
    assert_eq!(site.migrate().len(), 1);
}

#[test]
fn neither_program_starts_adopted_data_with_the_log_of_etcd() {
    let mut site = Site::prepare(Style::Debian, 4);
    let member = &mut site.cluster.members[0];
    let log = member.log_path.with_extension("wal.d");
    member.replace_flag("wal-dir", text(&log));
    member.start();
    site.ctl("put greeting hello");
    let member = &mut site.cluster.members[0];
    member.stop();
    let (_, error) = Tool::ours().fail(&["adopt", text(&member.data_dir)]);
    assert!(error.contains("set etcd's --wal-dir"), "{error}");
    Tool::ours().run(&["adopt", text(&member.data_dir), "--wal-dir", text(&log)]);
    assert_refuses(member, "member/snap");
    member.program = program();
    let files = tree(&log);
    let own = member.data_dir.join("member/wal");
    assert_refuses(member, "is etcd's, and lacks all writes since the adoption");
    fs::rename(&own, log.with_extension("own")).unwrap();
    assert_refuses(member, "is etcd's, and lacks all writes since the adoption");
    assert_eq!(tree(&log), files);
    member.replace_flag("wal-dir", text(&log.with_extension("own")));
    member.start();
    assert_eq!(site.ctl("get greeting"), "greeting\nhello\n");
}

#[test]
fn old_etcd_whose_history_is_all_compacted_is_compared() {
    let mut site = Site::prepare(Style::Patroni, 4);
    site.cluster.start_all();
    site.ctl("put greeting hello");
    site.ctl("compact --physical 2");
    assert_eq!(site.migrate().len(), 3);
}

#[test]
fn new_member_is_compared_with_the_variables_of_etcd() {
    let mut site = Site::prepare(Style::Debian, 7);
    site.cluster.members[0].replace_flag("max-txn-ops", "512");
    site.cluster.members[0].replace_flag("auto-compaction-retention", "8");
    site.cluster.start_all();
    let mut new = site.cluster.prepare_joiner(1);
    let added = site.ctl(&format!("migrate --name m1 --peer-urls {} --do", new.peer_url()));
    for flag in ["--max-txn-ops=512", "--election-timeout=", "--auto-compaction-retention=8"] {
        assert!(added.contains(flag), "{added}");
    }
    new.join(&site.cluster.members);
    new.start();
    site.refusal("migrate --do", "--max-txn-ops is 128 on m1 and 512 on m0");
}

#[test]
fn paths_are_those_outside_the_container_of_etcd() {
    let unshare = find_optional_client("unshare");
    if outcome(Command::new(&unshare).args(["--mount", "true"])).is_err() {
        quorate_test_harness::ignore("no right to mount");
    }
    let mut site = Site::prepare(Style::Debian, 7);
    let member = &mut site.cluster.members[0];
    let [volume, inside] = ["volume", "inside"].map(|it| member.log_path.with_extension(it));
    [&volume, &inside].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    member.replace_flag("data-dir", text(&inside.join("data")));
    let etcd = member.program.clone();
    let script = member.log_path.with_extension("sh");
    let [from, to, etcd, unshare] = [&volume, &inside, &etcd, &unshare].map(|path| text(path));
    let line = format!("exec {unshare} --mount sh -c 'mount --bind {from} {to} && exec {etcd}'");
    fs::write(&script, line).unwrap();
    member.env.push(("BASH_ENV".into(), text(&script).into()));
    member.program = crate::support::find_client("bash");
    member.start();
    let printed = site.ctl(IN_PLACE);
    assert!(printed.contains(&format!("quorate utl adopt {from}/data\n")), "{printed}");
}

#[test]
fn keys_of_the_old_api_stop_the_migration_until_it_is_off() {
    let mut site = Site::prepare(Style::Debian, 4);
    let member = &mut site.cluster.members[0];
    member.replace_flag("enable-v2", "true");
    member.start();
    site.ctl("put greeting hello");
    let address = site.cluster.members[0].client;
    assert_eq!(wire::ask(address, "PUT /v2/keys/service?value=1", "", b"").0, 201);
    site.refusal("migrate", "or use --all-at-once");
    site.refusal("migrate --all-at-once", "serves keys through the API v2");
    let member = &mut site.cluster.members[0];
    member.stop();
    let copy = member.log_path.with_extension("copy");
    let (_, notes) =
        Tool::ours().run(&["adopt", text(&member.data_dir), "--data-dir", text(&copy)]);
    assert!(notes.contains("written keys through etcd's API v2"), "{notes}");
    member.replace_flag("enable-v2", "false");
    member.start();
    assert_eq!(site.migrate().len(), 1);
}

#[test]
fn adoption_needs_no_exchange_of_folders_and_can_be_interrupted() {
    let strace = find_optional_client("strace");
    let mut site = examined();
    let data = site.cluster.members[0].data_dir.clone();
    let mut adopt = Command::new(strace);
    adopt.args([
        "-f",
        "-o",
        "/dev/null",
        "-e",
        "trace=renameat2",
        "-e",
        "inject=renameat2:error=EINVAL",
    ]);
    outcome(adopt.arg(program()).args(["utl", "adopt", text(&data)])).unwrap();
    // The state between its two steps.
    fs::create_dir(data.join("member.adopting")).unwrap();
    fs::rename(data.join("member"), data.join("member.adopting/member")).unwrap();
    assert_refuses(&mut site.cluster.members[0], "run it again");
    Tool::ours().run(&["adopt", text(&data)]);
    assert!(!data.join("member.adopting").exists());
    site.cluster.members[0].start();
    assert_eq!(site.ctl("get greeting"), "greeting\nhello\n");
}

#[test]
fn certificate_without_a_name_is_a_user_without_permissions_as_in_etcd() {
    let pki = Pki::new();
    let nameless = pki.authority.issue("nameless", &as_client(12, ""));
    let calls = ["endpoint health", "endpoint status", "member list", "lease grant 60"];
    let refused = ["get key", "put key 1", "watch key", "user list", "defrag"];
    let answers = |cluster: Cluster| {
        let url = cluster.endpoints();
        let files = |client: &crate::support::pki::Issued| {
            let files =
                [("cacert", &pki.authority.cert()), ("cert", &client.cert), ("key", &client.key)];
            files.map(|(name, path)| flag(name, path)).join(" ")
        };
        let root = files(&pki.client);
        ctl_all(
            &url,
            &[&format!("{root} user add root --no-password"), &format!("{root} auth enable")],
        );
        let ask = |words: &str| ctl(&url, &format!("{} {words}", files(&nameless)));
        calls.iter().for_each(|words| _ = ask(words).expect(words));
        refused.map(|words| ask(words).expect_err(words).contains("permission denied"))
    };
    let [of_etcd, ours] = reference_etcd::start_both(&reference_etcd::find(), &pki.flags());
    assert_eq!(answers(ours), answers(of_etcd));
}
