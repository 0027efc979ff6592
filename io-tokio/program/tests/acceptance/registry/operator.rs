//! Maintenance of instances, and the permissions of readers.

use domain::base::iana::Rtype;

use super::{Tools, WEB, both_in_long_runs};
use crate::support::Cluster;

#[test]
fn maintenance_takes_instances_out_of_service_and_back() {
    let cluster = Cluster::start(1);
    let tools = Tools::new(&cluster);
    tools.put("web/a", r#"{"host":"192.0.2.1","port":80}"#);
    tools.put("web/b", r#"{"host":"192.0.2.2","port":80}"#);
    tools.run("ctl put db/1 192.0.2.1:5432");
    let sources = "--source skydns --source go-zero:db";
    let discover = tools.discover(sources);
    assert!(tools.fail("ctl maintenance on 192.0.2.1:81", &[]).contains("no instance"));
    let said = tools.run(&format!("ctl maintenance on b.{WEB} --reason disk"));
    assert_eq!(said, format!("192.0.2.2:80 is in maintenance\n  b.{WEB}\n"));
    discover.expect(WEB, Rtype::A, &["192.0.2.1"]);
    assert_eq!(discover.metric("maintenance_instances"), 1);
    tools.expect_addresses(&["192.0.2.1:80"]);
    let all = tools.run(&format!("ctl services --all --zone example.test {sources}"));
    assert!(all.starts_with("db.example.test, 1, 192.0.2.1:5432, 10, 100, , served\n"), "{all}");
    assert!(all.ends_with("192.0.2.2:80, 10, 100, , maintenance: disk\n"), "{all}");
    assert_eq!(all, tools.run(&format!("ctl services --all --discover {}", discover.http)));

    let output = tools.output("ctl maintenance on 192.0.2.1", &[]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("has no other instance"));
    discover.expect("db.example.test", Rtype::A, &["NXDOMAIN"]);
    assert_eq!(tools.run("ctl maintenance list"), "192.0.2.1, \n192.0.2.2:80, disk\n");
    assert!(tools.fail("ctl maintenance off 192.0.2.1:80", &[]).contains("but 192.0.2.1 is"));
    tools.run("ctl maintenance on 192.0.2.2:80");
    assert!(tools.run("ctl maintenance list -w json").contains(r#""192.0.2.2:80":"disk""#));
    tools.put("host", r#"{"host":"192.0.2.9"}"#);
    tools.put("api/a", r#"{"host":"host.example.test","port":80}"#);
    assert!(tools.fail("ctl maintenance on 192.0.2.9", &[]).contains("the name host.example.test"));
    assert!(tools.fail("ctl maintenance on", &[]).contains("missing argument: <address>"));
    tools.run("ctl maintenance off 192.0.2.1");
    tools.run("ctl maintenance off 192.0.2.2:80");
    discover.expect(WEB, Rtype::A, &["192.0.2.1", "192.0.2.2"]);
}

#[test]
fn reader_needs_only_its_zone_and_notices_a_new_permission() {
    for cluster in both_in_long_runs() {
        let mut root = Tools::new(&cluster);
        let mut reader = Tools::new(&cluster);
        root.put("web/a", r#"{"host":"192.0.2.1"}"#);
        for line in [
            "user add root:a",
            "user add dns:b",
            "role add dns",
            "role grant-permission dns read /skydns/test/example/ --prefix",
            "user grant-role dns dns",
            "auth enable",
        ] {
            root.run(&format!("ctl {line}"));
        }
        root.log_in("root:a");
        reader.log_in("dns:b");
        let servers = ["", "--source skydns:/skydns/test/example/"].map(|it| reader.discover(it));
        servers.iter().for_each(|it| it.expect_metric("connected", 1));
        root.put("web/b", r#"{"host":"192.0.2.2"}"#);
        root.run("ctl maintenance on 192.0.2.1");
        for discover in &servers {
            discover.expect(WEB, Rtype::A, &["192.0.2.1", "192.0.2.2"]);
            discover.process.wait_for_log("maintenance has no effect here");
        }
        assert_eq!(reader.run("ctl services --zone example.test").lines().count(), 2);
        let other = "discover --zone other.test --listen-dns 0";
        assert!(reader.fail(other, &[]).contains("denied for /skydns/test/other/"));
        root.run("ctl role grant-permission dns readwrite /quorate/maintenance/ --prefix");
        servers.iter().for_each(|discover| discover.expect(WEB, Rtype::A, &["192.0.2.2"]));
        reader.run("ctl maintenance off 192.0.2.1");
        assert_eq!(reader.run("ctl maintenance list"), "");
    }
}
