//! `history`, `diff` and `undo`: from a live store, also etcd's, and from the backup.

use super::{Backup, contents};
use crate::support::offline::{self, ctl_all};
use crate::support::{Cluster, find_client, let_pass, reference_etcd, require_quorate};

pub(super) fn ctl(cluster: &Cluster, words: &str) -> Result<String, String> {
    offline::ctl(&cluster.endpoints(), words)
}

fn run_all(cluster: &Cluster, commands: &[&str]) {
    ctl_all(&cluster.endpoints(), commands);
}

fn on_both(flags: &[&str], test: fn(&Cluster)) {
    require_quorate();
    let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
    reference_etcd::start_both(&reference_etcd::find(), &flags).iter().for_each(test);
}

#[test]
fn history_and_diff_show_what_is_not_compacted() {
    on_both(&[], |cluster| {
        assert_eq!(ctl(cluster, "history k/a").unwrap(), "");
        run_all(cluster, &["put k/a 1", "put k/b x\ty", "put k/a 2", "del k/b", "put other 0"]);
        let all = [
            "revision 2  put \"k/a\" \"1\"\n",
            "revision 3  put \"k/b\" \"x\\ty\"\n",
            "revision 4  put \"k/a\" \"2\"\n",
            "revision 5  delete \"k/b\"\n",
        ];
        assert_eq!(ctl(cluster, "history k/ --prefix").unwrap(), all.concat());
        assert_eq!(ctl(cluster, "history */b --pattern").unwrap(), [all[1], all[3]].concat());
        let diff = "- \"k/a\" \"1\"\n+ \"k/a\" \"2\"\n- \"k/b\" \"x\\ty\"\n";
        assert_eq!(ctl(cluster, "diff k/ --prefix --from-rev 3").unwrap(), diff);
        assert_eq!(ctl(cluster, "diff k/b --from-rev 2 --to-rev 5").unwrap(), "");
        run_all(cluster, &["compaction 4"]);
        assert_eq!(ctl(cluster, "history k/ --prefix").unwrap(), all[1..].concat());
        assert!(ctl(cluster, "diff k/a --from-rev 3").unwrap_err().contains("`quorate backup`"));
        // The abbreviations that were unique before these commands.
        run_all(cluster, &["u list", "h"]);
    });
}

/// Debian's etcd 3.4 reports progress before it has sent older events.
#[test]
fn history_waits_for_an_old_etcd() {
    require_quorate();
    let cluster = Cluster::start_program(&find_client("etcd"), 1, &[]);
    run_all(&cluster, &["put a 1", "put a 2", "put other 0"]);
    for pause in 0..12 {
        // The calls arrive at different moments of etcd's cycle of 100 ms.
        let_pass(std::time::Duration::from_millis(9 * pause));
        assert_eq!(ctl(&cluster, "history a").unwrap().lines().count(), 2);
    }
}

#[test]
fn undo_keeps_later_changes_and_ended_leases_apart() {
    on_both(&[], |cluster| {
        let api = cluster.members[0].api();
        let [lives, ends] = [(); 2].map(|()| format!("{:x}", api.grant(600).unwrap()));
        let leased = [format!("put d 4 --lease {lives}"), format!("put e 5 --lease {ends}")];
        run_all(cluster, &["put a 1", "put b 2", "put c 3", &leased[0], &leased[1]]);
        run_all(cluster, &["del a d --range", "del d", "put b 9", "put new 9"]);
        run_all(cluster, &[&format!("lease revoke {ends}")]);
        let plan = "restore  \"a\"\nrevert   \"b\"\nrestore  \"c\"\nrestore  \"d\"\n\
            leave    \"e\": its lease has ended\ndelete   \"new\"\n\
            to put back: 5, conflicts: 0, left out: 1 (--ended-leases includes them)\n\
            nothing is written yet; to do it, add: --until-rev 11 --do\n";
        assert_eq!(ctl(cluster, "undo  --prefix --to-rev 6").unwrap(), plan);
        assert_eq!(contents(cluster), "b=9 new=9");
        run_all(cluster, &["put c mine"]);
        let done = ctl(cluster, "undo  --prefix --to-rev 6 --until-rev 11 --do").unwrap_err();
        assert!(done.contains("conflict \"c\": it has changed after revision 11"), "{done}");
        assert_eq!(contents(cluster), "a=1 b=2 c=mine d=4");
        assert_eq!(format!("{:x}", api.get_at("d", 0).unwrap().kvs[0].lease), lives);
        let again = "undo  --prefix --to-rev 6 --only-deleted --ended-leases --do";
        assert_eq!(ctl(cluster, again).unwrap(), "restore  \"e\"\nput back: 1, conflicts: 0\n");
        assert_eq!(ctl(cluster, again).unwrap(), "put back: 0, conflicts: 0\n");
        run_all(cluster, &["del c"]);
        let late = ctl(cluster, "undo c --to-rev 6 --until-rev 12 --do").unwrap_err();
        assert!(late.contains("conflict \"c\""), "{late}");
    });
}

#[test]
fn large_undo_fits_the_servers_limits() {
    on_both(&["--max-txn-ops=50", "--max-request-bytes=200000"], |cluster| {
        let api = cluster.members[0].api();
        for batch in 0..30 {
            let value = vec![b'v'; if batch < 5 { 5_000 } else { 9 }];
            let key = |number| (format!("/registry/pods/shop/{batch}-{number}"), value.clone());
            api.put_all((0..30).map(key)).unwrap();
        }
        run_all(cluster, &["put /registry/namespaces/shop 1"]);
        let before = contents(cluster);
        run_all(cluster, &["put /registry/pods/shop2/a 1", "del / --prefix"]);
        let done = ctl(cluster, "undo --namespace shop --to-rev 33 --do").unwrap();
        assert!(done.ends_with("put back: 901, conflicts: 0\n"));
        assert!(contents(cluster) == before);
    });
}

#[test]
fn undo_never_overwrites_a_write_that_it_has_not_seen() {
    require_quorate();
    let cluster = Cluster::start_steady(1, &[]);
    let api = cluster.members[0].api();
    for batch in 0..20 {
        api.put_all((0..100).map(|it| (format!("k{batch:02}{it:02}"), b"old".into()))).unwrap();
    }
    run_all(&cluster, &["del k --prefix"]);
    // Only a deleted key is put back, so this one is left whether the plan sees it or not.
    let done = std::thread::scope(|scope| {
        let undo = scope.spawn(|| ctl(&cluster, "undo k --prefix --to-rev 21 --only-deleted --do"));
        while api.get_at("k0000", 0).unwrap().kvs.is_empty() && !undo.is_finished() {}
        api.put("k1999", b"mine".into()).unwrap();
        undo.join().unwrap()
    });
    let kv = api.get_at("k1999", 0).unwrap().kvs.remove(0);
    assert_eq!((&kv.value[..], api.range_all(false).unwrap().count), (&b"mine"[..], 2_000));
    assert_eq!(done.is_err_and(|it| it.contains("conflict \"k1999\"")), kv.version == 1);
}

#[test]
fn backup_knows_who_deleted_a_key_and_puts_it_back() {
    let (_folder, backup) = Backup::temporary();
    let cluster = backup.start(1, &["--bcrypt-cost=4"]);
    run_all(&cluster, &["put k/a 1", "put k/b 2", "user add root:pw", "user grant-role root root"]);
    run_all(
        &cluster,
        &["auth enable", "del k/ --prefix --user root:pw", "compaction 4 --user root:pw"],
    );
    backup.wait_until_it_has(4);
    let history = backup.run("history", &["k/b"]).unwrap();
    let lines: Vec<Vec<&str>> = history.lines().map(|line| line.split("  ").collect()).collect();
    let [put, delete] = &lines[..] else { panic!("{history}") };
    assert_eq!((put[0], put[2]), ("revision 3", "put \"k/b\" \"2\""));
    assert_eq!((delete[0], delete[2], delete[3]), ("revision 4", "by \"root\"", "delete \"k/b\""));
    let endpoints = cluster.endpoints();
    let undo = ["k/", "--prefix", "--at", put[1], "--do", "--endpoints", &endpoints];
    assert!(backup.run("undo", &undo).unwrap_err().contains("user name is empty"));
    backup.run("undo", &[&undo[..], &["--user=root:pw"]].concat()).unwrap();
    assert_eq!(ctl(&cluster, "get k/ --prefix --user root:pw").unwrap(), "k/a\n1\nk/b\n2\n");
    backup.run("verify", &["--live", "--endpoints", &endpoints, "--user=root:pw"]).unwrap();
}
