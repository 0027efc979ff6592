//! A learner as a read replica.

use domain::base::iana::Rtype;

use super::{CHEAP_PASSWORDS, Tools, WEB};
use crate::support::{Cluster, Options, require_quorate};

/// A login waits for the disks of both members, and by default gets only two seconds.
const SLOW_LOGIN: &[&str] = &["--dial-timeout=3m"];

#[test]
fn learner_serves_watches_and_logins_only_with_the_flag() {
    require_quorate();
    let mut cluster = Cluster::start_with(1, &Options::with_flags(&[CHEAP_PASSWORDS]));
    let mut learner = cluster.prepare_joiner(1);
    let mut voter = Tools::new(&cluster);
    voter.run(&format!("ctl member add m1 --learner --peer-urls {}", learner.peer_url()));
    learner.join(&cluster.members);
    learner.start();
    let mut replica = Tools::at(&learner.url());
    voter.put("web/a", r#"{"host":"192.0.2.1"}"#);
    replica.discover("").process.wait_for_log("rpc not supported for learner");

    learner.replace_flag("learner-serves-watches", "true");
    learner.restart();
    voter.run("ctl user add root:old");
    voter.run("ctl auth enable");
    let line = "ctl user passwd root --interactive=false --user root:old --dial-timeout 3m";
    let mut change = voter.start(line, &[]);
    change.enter("new");
    change.assert_success();
    assert!(!replica.output("ctl get a --consistency s --user root:old", &[]).status.success());
    for tools in [&mut voter, &mut replica] {
        tools.log_in("root:new");
    }
    let discover = replica.discover("");
    let watch = replica.start("ctl watch k --rev 1", SLOW_LOGIN);
    discover.expect_metric("connected", 1);
    voter.put("web/b", r#"{"host":"192.0.2.2"}"#);
    voter.run("ctl put k v");
    discover.expect(WEB, Rtype::A, &["192.0.2.1", "192.0.2.2"]);
    assert_eq!(watch.next_lines(3), ["PUT", "k", "v"]);
    for line in ["ctl put k w", "ctl get k", "ctl lease grant 5"] {
        let said = replica.fail(line, SLOW_LOGIN);
        assert!(said.contains("rpc not supported for learner"), "{line}: {said}");
    }
    cluster.members[0].kill();
    discover.expect_metric("connected", 0);
    assert!(!replica.output("ctl services", &[]).status.success());
}
