//! `quorate ctl cluster retire`.

use std::process::Command;

use crate::support::Stopwatch;
use crate::support::api::Api;
use crate::support::machines::Machines;
use crate::support::round::{assert_steps_with, go_client};

/// etcd's client writes and reads back throughout, and ends the test at its first failed call.
#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn all_machines_are_retired_for_new_ones_and_no_call_fails() {
    let mut client = Command::new(go_client());
    let mut machines = Machines::new(3, 6, &[]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let Machines { cluster, secret } = &mut machines;
    client.env("CA_FILE", &secret.authority);
    client.env("CERT_FILE", &secret.client.cert).env("KEY_FILE", &secret.client.key);
    assert_steps_with(client, cluster, &["a_steady_load"], |_, cluster| {
        let since = Stopwatch::start();
        cluster.members[3..].iter_mut().for_each(|new| new.spawn());
        cluster.members[3..].iter_mut().for_each(|new| new.wait_until_ready());
        for old in &mut cluster.members[..3] {
            secret.ctl(old, &format!("cluster retire {}", old.name)).unwrap();
            old.kill();
        }
        eprintln!("three machines are retired {since} after the start of the new ones");
    });
    machines.wait_for_voters(&[3, 4, 5]);
    // Each put has the number of those before it, so none was lost or applied twice.
    let api = Api::new(machines.secret.port(&machines[3]));
    for key in ["load/0", "load/1"] {
        let last = &api.get_at(key, 0).unwrap().kvs[0];
        assert_eq!(last.value, (last.version - 1).to_string());
    }
}

#[test]
#[release_tier(covered_by = "io-sim/src/world/join/steps.rs")]
fn retired_machine_needs_a_spare_and_stays_out_until_it_is_readmitted() {
    let mut machines = Machines::new(1, 2, &[]);
    machines.start(&[0]);
    machines.wait_for_voters(&[0]);
    machines.ctl(0, "put key kept");
    let retire = format!("cluster retire {}", machines[0].name);
    let refusal = machines.secret.ctl(&machines[0], &format!("{retire} --wait=0s")).unwrap_err();
    assert!(refusal.contains("no spare can take the vote"), "{refusal}");
    machines.start(&[1]);
    machines.secret.ctl(&machines[0], &retire).unwrap();
    machines[0].wait_for_log("it is retired from cluster");
    machines.wait_for_voters(&[1]);
    assert_eq!(machines.ctl(1, "member list").lines().count(), 1);
    machines.ctl(1, &format!("{retire} --undo"));
    assert_eq!(machines.ctl(0, "get key --print-value-only").trim(), "kept");
}
