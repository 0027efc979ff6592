//! Self-preservation on ordinary days: instances that are known to be gone are not answered.

use domain::base::iana::Rtype;
use rustix::process::Signal;

use super::{Tools, WEB, both, resolve};
use crate::support::api::Api;
use crate::support::following::Following;
use crate::support::{Cluster, assert_eventually};

/// Registers an instance for each host number.
fn register<const N: usize>(tools: &Tools, hosts: [u8; N]) -> [Following; N] {
    hosts.map(|n| tools.start(&format!("register {WEB} 192.0.2.{n}:80 --ttl 10"), &[]))
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/mod.rs")]
fn dead_host_leaves_and_only_the_loss_of_most_is_preserved() {
    for cluster in both() {
        let tools = Tools::new(&cluster);
        let discover = tools.discover("");
        let hosts = [[1, 2, 3], [4, 5, 6], [7, 8, 9]].map(|host| register(&tools, host));
        discover.expect_metric("instances", 9);
        let [first, second, third] = hosts;
        drop(third);
        assert_eventually(&6, || resolve(discover.dns, WEB, Rtype::A).len());
        assert_eq!(discover.metric("preserving"), 0);

        drop((first, second));
        discover.expect_metric("instances", 0);
        let listed = tools.run(&format!("ctl services --discover {}", discover.http));
        assert!(listed.contains("192.0.2.1:80, 10, 100, , preserved\n"), "{listed}");
        let _replacement = register(&tools, [10]);
        discover.expect(WEB, Rtype::A, &["192.0.2.10"]);
        discover.process.wait_for_log("self-preservation ended");
    }
}

#[test]
fn revoked_instances_leave_however_many() {
    for cluster in both() {
        let tools = Tools::new(&cluster);
        let api = Api::new(cluster.members[0].client);
        let discover = tools.discover("--source go-zero:web");
        let leases = [1, 2, 3, 4].map(|n| {
            let lease = api.grant(600).unwrap();
            tools.run(&format!("ctl put web/{n} 192.0.2.{n}:80 --lease {lease:x}"));
            lease
        });
        discover.expect_metric("instances", 4);
        leases.iter().for_each(|lease| drop(tools.run(&format!("ctl lease revoke {lease:x}"))));
        discover.expect(WEB, Rtype::A, &["NXDOMAIN"]);
    }
}

#[test]
#[release_tier(covered_by = "io-tokio/tools/base/src/registry/tests/mod.rs")]
fn instances_that_vanish_while_discover_is_stopped_do_not_return() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    let registers = register(&tools, [1, 2, 3]);
    let mut discover = tools.discover("");
    discover.expect_metric("instances", 3);
    discover.process.stop();
    registers.iter().for_each(|register| register.signal(Signal::TERM));
    assert_eventually(&"found 0 leases\n".to_owned(), || tools.run("ctl lease list"));
    let discover = tools.discover("");
    discover.expect_metric("connected", 1);
    assert_eq!(resolve(discover.dns, WEB, Rtype::A), ["NXDOMAIN"]);
}
