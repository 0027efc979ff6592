//! `limit quota` stops no writes unless it is forced.

use crate::support::offline::{ctl, ctl_all};
use crate::support::{Cluster, Options, require_quorate, wait_for};

fn assert_refused(url: &str, words: &str, part: &str) {
    let error = ctl(url, words).expect_err(words);
    assert!(error.contains(part) && error.contains("--force"), "{words}: {error}");
}

#[test]
fn quota_that_could_stop_writes_needs_force() {
    require_quorate();
    let mut cluster = Cluster::prepare(3, &Options::steady(&["--quota-backend-bytes=9000000"]));
    cluster.members[2].replace_flag("quota-backend-bytes", "50000");
    cluster.start_prepared();
    let url = cluster.members[0].url();
    let small = cluster.members[2].url();
    ctl_all(&url, &["limit quota 20MB", &format!("put a {}", "v".repeat(100_000))]);
    wait_for("the size", || ctl(&url, "limit").unwrap().contains(" kB of 20 MB quota"));

    let flag = format!("50 kB, the --quota-backend-bytes of {},", cluster.members[2].name);
    assert_refused(&url, "limit quota default", &flag);
    assert_refused(&url, "limit quota 101kB", "would stop all writes");
    ctl_all(&small, &["put b 1"]);

    cluster.members[2].stop();
    wait_for("a leader", || ctl(&url, "put b 2").is_ok());
    assert_refused(&url, "limit quota default", "are not known");
    assert_refused(&url, "limit quota 10MB", "are not known");
    ctl_all(&url, &["limit quota 30MB", "limit quota default --force", "limit quota 1kB --force"]);
    assert!(ctl(&url, "put b 3").unwrap_err().contains("database space exceeded"));
}
