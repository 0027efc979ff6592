//! The tests of Kubernetes' storage layer.
//!
//! Every Kubernetes API server stores its objects with the module `k8s.io/apiserver`. Its tests
//! start an embedded etcd. This test replaces one file in a copy of the module by
//! `apiserver/test_server.go`, which starts the server under test instead, and changes nothing
//! else.

use std::fs;
use std::process::Command;

use crate::support::round::script;
use crate::support::{go, program};

const MODULE: &str = "k8s.io/apiserver@v0.37.2";

#[test]
#[ignore = "takes minutes to build and run: .ci/release does that"]
fn kubernetes_storage_tests_pass() {
    let module = go::module(MODULE, &go::Changes::default());
    let storage = module.join("pkg/storage");
    let server = storage.join("etcd3/testserver/test_server.go");
    fs::copy(script("apiserver/test_server.go"), server).expect("a file of ours");
    for package in ["etcd3", "storagebackend/factory", "cacher"] {
        let tests = go::build(&module, &format!("pkg/storage/{package}"));
        let mut tests = Command::new(tests);
        tests.args(["-test.short", "-test.timeout=10m"]).current_dir(storage.join(package));
        go::run(tests.env("QUORATE_ACCEPT_SERVER", program()));
    }
}
