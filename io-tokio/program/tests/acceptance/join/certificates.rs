//! The names in a member's certificate, an open client port, and the files of clients.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_test_harness::ignore;
use tempfile::TempDir;

use crate::support::following::Following;
use crate::support::machines::{Machines, Secret};
use crate::support::offline::{ctl, outcome, text};
use crate::support::secured::{Pki, flag};
use crate::support::{Cluster, find_client, find_optional_client, free_addr, program, wait_for};

/// Whether curl trusts the server at that address under that name.
fn is_trusted(secret: &Secret, authority: &Path, name: &str, address: &str) -> bool {
    let mut curl = Command::new(find_client("curl"));
    curl.args(["-s", "--noproxy", "*", "--cacert", text(authority)]);
    curl.args(["--cert", text(&secret.client.cert), "--key", text(&secret.client.key)]);
    curl.args(["--connect-to", &format!("::{address}"), &format!("https://{name}/version")]);
    outcome(&mut curl).is_ok()
}

#[test]
fn certificate_has_the_names_of_its_machine() {
    let secret = Secret::new();
    let dir = TempDir::with_prefix("names").unwrap();
    let client = free_addr();
    let peer = free_addr();
    let hosts = format!(
        "{} first.listed.test alias.test grün.test # remark.test\n\
         127.0.1.1 box.full.test box\n192.0.2.1 other.test\n",
        peer.ip()
    );
    fs::write(dir.path().join("hosts"), hosts).unwrap();
    let on_machine = || {
        let script = "hostname box && mount --bind hosts /etc/hosts && exec \"$0\" \"$@\"";
        let mut command = Command::new(find_optional_client("unshare"));
        command.args(["-rmu", "sh", "-c", script]).arg(program()).current_dir(&dir);
        command
    };
    if outcome(on_machine().arg("--version")).is_err() {
        ignore("no namespace for mounts and the host name");
    }
    let mut command = on_machine();
    command.arg(secret.flag()).arg("--initial-voters=1");
    command.arg(format!("--join=first.listed.test:{}", peer.port()));
    command.arg(format!("--listen-peer-urls=https://{peer}"));
    command.arg(format!("--listen-client-urls=https://{client}"));
    let member = Following::start(command);
    member.wait_for_log("ready to serve");
    let has = |name| is_trusted(&secret, &secret.authority, name, &client.to_string());
    assert_eq!(["box", "box.listed.test", "box.full.test", "alias.test"].map(has), [true; 4]);
    assert_eq!(["other.test", "remark.test"].map(has), [false; 2]);
}

#[test]
fn open_client_port_is_reported_until_the_advice_is_followed() {
    const OPEN: &str = "open to everybody";
    let pki = Pki::new();
    let own = [flag("cert-file", &pki.member.cert), flag("key-file", &pki.member.key)];
    let mut machines = Machines::new(1, 1, &[&own[0], &own[1]]);
    machines.start(&[0]);
    let url = machines[0].url();
    let status =
        |flags: &str| ctl(&url, &format!("cluster status --insecure-skip-tls-verify{flags}"));
    let log = machines[0].log();
    assert!(log.lines().any(|line| line.contains("\"warn\"") && line.contains(OPEN)), "{log}");
    wait_for("the remark", || status("").is_ok_and(|said| said.contains(&format!("m0 is {OPEN}"))));

    let authority = machines.secret.authority.clone();
    machines[0].replace_flag("client-cert-auth", "true");
    machines[0].replace_flag("trusted-ca-file", text(&authority));
    machines[0].restart();
    let client = &machines.secret.client;
    let said = status(&format!(" {} {}", flag("cert", &client.cert), flag("key", &client.key)));
    assert!(!said.unwrap().contains(OPEN) && !machines[0].log().contains(OPEN));
}

/// Java's `keytool` reads only the first certificate of a file.
#[test]
fn next_authority_has_a_file_of_its_own() {
    let secret = Secret::new();
    secret.run(&["add"]).unwrap();
    secret.issue(&["--user=root"]);
    let next = secret.authority.with_file_name("ca-next.crt");
    assert_eq!(fs::read_to_string(&next).unwrap().matches("BEGIN CERTIFICATE").count(), 1);
    secret.run(&["switch"]).unwrap();
    let cluster = Cluster::start_steady(1, &[&secret.flag()]);
    assert!(is_trusted(&secret, &next, "localhost", &cluster.members[0].client.to_string()));
}

#[test]
fn commands_write_all_of_their_files_or_none() {
    let secret = Secret::new();
    for (words, first, blocked) in [
        (&["secret", "issue", text(&secret.file), "--user=app", "--out"][..], "tls.crt", "tls.key"),
        (&["ctl", "completion", "man"], "quorate-ctl.1", "quorate-utl.1"),
    ] {
        let out = TempDir::with_prefix("files").unwrap();
        fs::write(out.path().join(first), "old").unwrap();
        fs::create_dir(out.path().join(blocked)).unwrap();
        let error = outcome(Command::new(program()).args(words).arg(out.path())).unwrap_err();
        assert!(error.contains(blocked), "{error}");
        assert_eq!(fs::read_to_string(out.path().join(first)).unwrap(), "old");
        assert_eq!(fs::read_dir(&out).unwrap().count(), 2);
    }
}
