//! The Helm chart. Its pods are processes here, each with a loopback address and a folder.

use std::net::Ipv4Addr;
use std::process::Command;

use crate::support::machines::{Machines, Secret};
use crate::support::offline::{outcome, text};
use crate::support::round::workspace;
use crate::support::wire::get;
use crate::support::{Cluster, Options, find_at, program, wait_for};

const DOMAIN: &str = "store-members.default.svc.cluster.local";

fn helm(words: &[&str]) -> Result<String, String> {
    let helm = workspace().join("target/helm/bin/helm");
    let mut helm = Command::new(find_at(helm, "no Helm: .ci/clients installs it with micromamba"));
    outcome(helm.args(words).arg(workspace().join("io-tokio/packaging/helm/quorate")))
}

fn address(pod: usize) -> Ipv4Addr {
    let [high, low] = (std::process::id() as u16).to_be_bytes();
    Ipv4Addr::new(127, high | 128, low, pod as u8 + 1)
}

/// The arguments in a template, with the names and paths of this test.
fn arguments(machines: &Machines, template: &str, size: usize, pod: usize) -> Vec<String> {
    let backup = machines.dir().join("backup");
    let values = format!("size={size},backup.url=file://{},backup.retention=1h", backup.display());
    let template = format!("templates/{template}");
    let words = ["template", "store", "-n", "default", "--set", &values, "--show-only", &template];
    let yaml = helm(&words).unwrap();
    let list = yaml.lines().find_map(|line| line.strip_prefix("  join: ")).unwrap_or_default();
    let mut yaml = yaml.replace("$(JOIN)", list.trim_matches('"'));
    for (name, here) in [
        ("$(POD)", format!("store-{pod}")),
        ("0.0.0.0", address(pod).to_string()),
        ("store.default.svc:", format!("{}:", address(pod))),
        ("/etc/quorate/quorate.secret", text(&machines.secret.file).into()),
        ("/var/lib/quorate", text(&machines[pod].data_dir).into()),
    ] {
        yaml = yaml.replace(name, &here);
    }
    for pod in 0..size {
        yaml = yaml.replace(&format!("store-{pod}.{DOMAIN}"), &address(pod).to_string());
    }
    let lines = yaml.split_once("args:\n").unwrap().1.lines();
    lines.map_while(|line| serde_json::from_str(line.trim().strip_prefix("- ")?).ok()).collect()
}

#[test]
fn chart_passes_lint_and_refuses_unknown_values() {
    let all = "backup.secretName=keys,monitoring.podMonitor=true,storage.className=fast,\
               extraArgs={--console},certificateHosts={example.test}";
    helm(&["lint", "--strict"]).unwrap();
    helm(&["lint", "--strict", "--set", all]).unwrap();
    for wrong in ["size=0", "replicaCount=5"] {
        assert!(helm(&["template", "--set", wrong]).unwrap_err().contains("schema"), "{wrong}");
    }
}

#[test]
fn rendered_arguments_form_a_cluster_and_scale() {
    let secret = Secret::new();
    let options = Options::with_flags(&[&secret.flag()]);
    let cluster = Cluster::prepare_at(&[0, 1, 2, 3, 4].map(address), &options);
    let (mut machines, mut load) = (Machines { cluster, secret }, None);
    for (before, size) in [(0, 3), (3, 5), (5, 3)] {
        let job = arguments(&machines, "resize.yaml", size, 0);
        wait_for("the job", || before == 0 || outcome(Command::new(program()).args(&job)).is_ok());
        (size..before).for_each(|pod| _ = machines[pod].stop());
        for pod in before..size {
            machines[pod].flags = arguments(&machines, "members.yaml", size, pod);
            machines[pod].spawn();
        }
        machines.wait_for_voters(&Vec::from_iter(0..size));
        wait_for("the probe", || get((address(size - 1), 2381).into(), "/readyz").0 == 200);
        load.get_or_insert_with(|| machines.load(3));
    }
    machines[0].kill();
    machines.wait_for_next(1, "replaces store-0");
    let job = arguments(&machines, "resize.yaml", 1, 1);
    let refusal = outcome(Command::new(program()).args(job)).unwrap_err();
    assert!(refusal.contains("keeps its vote"), "{refusal}");
    assert_eq!(machines.status(1)["votersWanted"], 3);
    machines[0].start();
    machines.check(load.unwrap(), &[0, 1, 2]);
}
