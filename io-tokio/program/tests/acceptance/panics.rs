//! Background work that panics begins again or ends the member, and is counted.

use crate::support::{Cluster, Options, assert_eventually, require_quorate, wait_for};

#[test]
fn loops_and_jobs_begin_again_after_a_panic() {
    require_quorate();
    let mut cluster = Cluster::prepare(2, &Options::with_flags(&["--corrupt-check-time=100ms"]));
    let audit = cluster.dir().join("audit.log");
    let member = &mut cluster.members[0];
    member.replace_flag("audit-log", &audit.display().to_string());
    member.replace_flag("audit-write-prefix", "key");
    let names = ["audit log", "log-files", "peer stream", "batching", "certificates", "scrub"];
    let _panics = names.map(|name| member.hold(&format!("panic-{name}")));
    cluster.start_prepared();
    let member = &cluster.members[0];
    assert_eventually(&6.0, || member.metric("quorate_background_panics_total"));
    member.api().put_until_acked("key", b"value");
    member.hold("scrub").wait_until_reached();
    wait_for("an audited call", || std::fs::read_to_string(&audit).unwrap().contains("Put"));
}

#[test]
fn member_ends_when_a_task_that_it_needs_panics() {
    require_quorate();
    let mut cluster = Cluster::prepare(1, &Options::default());
    let member = &mut cluster.members[0];
    for name in ["life", "serving"] {
        let _panic = member.hold(&format!("panic-{name}"));
        member.spawn();
        assert_eq!(member.wait_for_exit().code(), Some(1));
        assert!(member.log().contains(&format!(r#""work":"{name}""#)), "{}", member.log());
    }
}
