//! Limits on one namespace of a real Kubernetes API server leave the others alone.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::background::repeat_during;
use crate::support::following::Following;
use crate::support::kube::Kube;
use crate::support::machines::Machines;
use crate::support::wait_for;

/// No controller makes the service accounts that pods would need.
const NO_ACCOUNTS: &str = "--disable-admission-plugins=ServiceAccount";

fn pods(namespace: &str) -> String {
    format!("api/v1/namespaces/{namespace}/pods")
}

/// The pod has a node, so its deletion begins with a put.
fn create_pod(kube: Kube, namespace: &str, name: &str) -> Result<String, String> {
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": name}, "spec": spec}).to_string();
    kube.call(&pods(namespace), &["--json", &pod])
}

/// Returns the errors of the namespace that has limits.
fn misbehave_during(kube: Kube, work: impl FnOnce()) -> Vec<String> {
    let mut number = 0;
    let misbehave = || {
        number += 1;
        let watch = format!("{}?watch=1&resourceVersion=2&timeoutSeconds=1", pods("noisy"));
        let created = create_pod(kube, "noisy", &format!("p{number}"));
        [created, kube.call(&pods("noisy"), &[]), kube.call(&watch, &[])]
    };
    let outcomes = repeat_during(Duration::ZERO, misbehave, work);
    outcomes.into_iter().flatten().filter_map(Result::err).collect()
}

/// Makes each kind of call for a pod, and sees its events on a watch.
fn live_a_life(kube: Kube, watch: &Following, name: &str) {
    let path = format!("{}/{name}", pods("quiet"));
    create_pod(kube, "quiet", name).unwrap();
    kube.call(&path, &[]).unwrap();
    for list in [pods("quiet"), "api/v1/pods".into()] {
        assert!(kube.call(&list, &[]).unwrap().contains(name), "{list}");
    }
    kube.call(&format!("{path}?gracePeriodSeconds=0"), &["-X", "DELETE"]).unwrap();
    let mut kinds = Vec::new();
    while kinds.last().is_none_or(|kind| kind != "DELETED") {
        let event: Value = serde_json::from_str(&watch.next_line().expect("a watch")).unwrap();
        assert_eq!(event["object"]["metadata"]["name"], name, "{event}");
        kinds.push(event["type"].clone());
    }
    assert_eq!(kinds[0], "ADDED");
}

#[test]
#[ignore = "needs kube-apiserver: .ci/release installs it"]
fn limit_on_one_namespace_fails_nothing_in_another_across_restarts() {
    let mut machines = Machines::new(3, 3, &[]);
    machines.start(&[0, 1, 2]);
    let (first_server, kube) = Kube::start(&machines, &[NO_ACCOUNTS]);
    ["quiet", "noisy"].into_iter().for_each(|name| kube.create_namespace(name));
    create_pod(kube, "noisy", "old").unwrap();
    let bounds = "--calls-per-second 1 --bytes-per-second 1kB --watches 0 --stored-bytes 100";
    machines.ctl(0, &format!("limit set noisy --for-prefix /registry/pods/noisy/ {bounds}"));
    drop(first_server);

    // With its cache, the server lists and watches all namespaces at once. Without, it passes each
    // watch on, over one stream.
    for cache in ["--watch-cache=true", "--watch-cache=false"] {
        let (_server, kube) = Kube::start(&machines, &[NO_ACCOUNTS, cache]);
        let watch = Following::start(kube.curl(&format!("{}?watch=1", pods("quiet")), &[]));
        let errors = misbehave_during(kube, || {
            live_a_life(kube, &watch, "first");
            for at in 0..3 {
                machines[at].restart();
                machines.wait_for_voters(&[0, 1, 2]);
                live_a_life(kube, &watch, &format!("after-restart-{at}"));
            }
        });
        assert!(!errors.is_empty(), "the limit was never reached");
    }

    let (_server, kube) = Kube::start(&machines, &[NO_ACCOUNTS]);
    let old = format!("{}/old", pods("noisy"));
    create_pod(kube, "noisy", "new").expect_err("the namespace is full");
    assert!(kube.call(&old, &["-X", "DELETE"]).unwrap().contains("deletionTimestamp"));
    kube.call(&format!("{old}?gracePeriodSeconds=0"), &["-X", "DELETE"]).unwrap();
    let keys = || machines.ctl(0, "get --prefix --keys-only /registry/pods/");
    wait_for("the end of the pod", || !keys().contains("/noisy/old"));
}
