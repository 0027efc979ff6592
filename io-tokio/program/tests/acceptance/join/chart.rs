//! The manifests of the Helm chart, and the commands of its jobs. `.ci/release chart` installs it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::machines::Machines;
use crate::support::offline::outcome;
use crate::support::round::workspace;
use crate::support::{find_at, program, require_quorate};

const VALUES: &str = "backup.url=s3://b/new,backup.retention=1h,backup.secretName=keys,\
    backup.keySecretName=key,restore.from=s3://b/old,restore.at=2026-03-01T09:41:00Z,\
    restore.timeline=a1,recover.enabled=true,recover.member=store-1,recover.force=true,\
    monitoring.podMonitor=true,storage.className=fast,extraArgs={--console},\
    certificateHosts={example.test},resources.limits.memory=1.5G,commonLabels.team=a,\
    podLabels.tier=b,extraEnv[0].name=TZ,extraVolumes[0].name=more,extraVolumeMounts[0].name=more,\
    affinity.nodeAffinity.rule=c,priorityClassName=high,service.type=NodePort";

fn chart() -> PathBuf {
    workspace().join("io-tokio/packaging/helm/quorate")
}

fn helm(words: &str, chart: &Path) -> Result<String, String> {
    let helm = workspace().join("target/helm/bin/helm");
    let mut helm = Command::new(find_at(helm, "no Helm: .ci/clients installs it with micromamba"));
    outcome(helm.args(words.split(' ')).arg(chart))
}

/// The arguments of each container.
fn arguments(yaml: &str) -> Vec<Vec<String>> {
    let word = |line: &str| serde_json::from_str(line.trim().strip_prefix("- ")?).ok();
    yaml.split("args:\n").skip(1).map(|list| list.lines().map_while(word).collect()).collect()
}

#[test]
fn chart_passes_lint_and_refuses_wrong_values() {
    helm("lint --strict", &chart()).unwrap();
    helm(&format!("lint --strict --set {VALUES}"), &chart()).unwrap();
    for (wrong, reason) in [
        ("size=0", "schema"),
        ("replicaCount=5", "schema"),
        ("restore.timeline=a1", "need restore.from"),
        ("resources.limits.memory=600m", "at least 576Mi"),
    ] {
        let refusal = helm(&format!("template --set {wrong}"), &chart()).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn values_become_arguments_that_the_program_knows() {
    require_quorate();
    let yaml = helm(&format!("template store --set {VALUES}"), &chart()).unwrap();
    for expected in ["--memory-limit-bytes=1350000000", "--restore-from=s3://b/old", "OnDelete"] {
        assert!(yaml.contains(expected), "{expected}");
    }
    let containers = arguments(&yaml);
    assert_eq!(containers.len(), 4);
    for words in containers {
        outcome(Command::new(program()).args(words).arg("--help")).unwrap();
    }
}

#[test]
fn two_dependencies_share_no_name_or_selector() {
    let folder = tempfile::tempdir().unwrap();
    let parent = folder.path().join("app");
    helm("create", &parent).unwrap();
    std::os::unix::fs::symlink(chart(), parent.join("charts/quorate")).unwrap();
    let dependencies = ["locks", "config", "unused"].map(|alias| {
        format!("- {{name: quorate, version: '*', alias: {alias}, condition: {alias}.enabled}}\n")
    });
    let head = "apiVersion: v2\nname: app\nversion: 1.0.0\ndependencies:\n".to_owned();
    fs::write(parent.join("Chart.yaml"), head + &dependencies.concat()).unwrap();
    let values = "global.a=b,unused.enabled=false,locks.nameOverride=a,config.fullnameOverride=b";
    let yaml = helm(&format!("template app --set {values}"), &parent).unwrap().replace('"', "");
    let mut objects = BTreeSet::new();
    for object in yaml.split("\nkind: ").skip(1) {
        let name = object.lines().find_map(|line| line.strip_prefix("  name: "));
        assert!(objects.insert((object.lines().next(), name)), "{object}");
    }
    for name in ["app-a", "b"] {
        let labels = format!("app.kubernetes.io/name: quorate, app.kubernetes.io/instance: {name}");
        assert!(yaml.contains(&format!("selector: {{{labels}}}")), "{name}");
    }
}

#[test]
fn resize_without_a_cluster_passes_only_if_no_machine_leaves() {
    require_quorate();
    let resize = |words: &str| {
        let words = format!("ctl --secret-file=/no/such/file cluster resize {words}");
        outcome(Command::new(program()).args(words.split(' ')))
    };
    // The resolver needs no name server to know that a name with an empty label does not exist.
    resize("3 --optional-without=no..host").unwrap();
    resize("0 --optional-without=no..host").unwrap_err();
    resize("3").unwrap_err();
    let refusal = resize("3 --optional-without=no..host,localhost").unwrap_err();
    assert!(refusal.contains("localhost exists, and may have a vote"), "{refusal}");
}

#[test]
fn resize_refuses_if_the_staying_voter_is_down() {
    let mut machines = Machines::new(3, 3, &[]);
    machines.start(&[0, 1, 2]);
    machines.wait_for_voters(&[0, 1, 2]);
    let name = machines[0].name.clone();
    machines[0].kill();
    machines.wait_for_next(1, &format!("replaces {name}"));
    let resize = format!("cluster resize 1 --staying={name}");
    let refusal = machines.secret.ctl(&machines[1], &resize).unwrap_err();
    assert!(refusal.contains("keeps its vote"), "{refusal}");
    assert_eq!(machines.status(1)["votersWanted"], 3);
}
