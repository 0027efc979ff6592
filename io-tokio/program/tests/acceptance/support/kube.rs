//! A real API server of Kubernetes on a cluster with a secret, and curl as its client.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use super::following::Following;
use super::machines::Machines;
use super::offline::outcome;
use super::round::workspace;
use super::secured::flag;
use super::{find_at, find_client, free_addr, wait_for};

/// The client of an API server.
#[derive(Clone, Copy)]
pub(crate) struct Kube(SocketAddr);

impl Kube {
    /// Starts a server, which runs until the first result is dropped.
    pub(crate) fn start(machines: &Machines, flags: &[&str]) -> (Following, Self) {
        // Calls may come from other threads, which must not look for programs.
        find_client("curl");
        let program = workspace().join("target/kube-apiserver/bin/kube-apiserver");
        let secret = &machines.secret;
        let address = free_addr();
        let users = machines.dir().join("users");
        fs::write(&users, "token,admin,admin,system:masters\n").unwrap();
        let mut server = Command::new(find_at(program, "no kube-apiserver"));
        server.args([
            format!("--etcd-servers={}", machines.cluster.endpoints()),
            flag("etcd-cafile", &secret.authority),
            flag("etcd-certfile", &secret.client.cert),
            flag("etcd-keyfile", &secret.client.key),
            format!("--secure-port={}", address.port()),
            flag("cert-dir", &machines.dir().join("certificates")),
            flag("token-auth-file", &users),
            flag("service-account-key-file", &secret.client.cert),
            flag("service-account-signing-key-file", &secret.client.key),
            format!("--service-account-issuer=https://{address}"),
        ]);
        server.args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"]);
        server.args(["--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/16"]);
        server.args(flags);
        let server = Following::start(server);
        let kube = Self(address);
        wait_for("the API server", || kube.call("readyz", &[]).is_ok());
        (server, kube)
    }

    pub(crate) fn curl(self, path: &str, flags: &[&str]) -> Command {
        let mut call = Command::new("curl");
        call.args(["-sSNk", "--fail-with-body", "--noproxy", "*", "--oauth2-bearer", "token"]);
        call.args(flags).arg(format!("https://{}/{path}", self.0));
        call
    }

    pub(crate) fn call(self, path: &str, flags: &[&str]) -> Result<String, String> {
        outcome(&mut self.curl(path, flags))
    }

    pub(crate) fn create_namespace(self, name: &str) {
        let object = format!(r#"{{"metadata": {{"name": "{name}"}}}}"#);
        self.call("api/v1/namespaces", &["--json", &object]).expect(name);
    }
}
