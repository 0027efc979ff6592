//! Machines that run with `--join` and `--secret-file`, and a client with issued files.

use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::api::Api;
use super::load::Load;
use super::offline::{ctl, outcome, text};
use super::pki::Issued;
use super::secured::{TlsPort, flag, shown};
use super::{Cluster, Member, Options, assert_eventually, history, program, wait_for_some};

/// A secret file, and a client's files from it.
pub(crate) struct Secret {
    pub(crate) file: PathBuf,
    pub(crate) authority: PathBuf,
    pub(crate) client: Issued,
    dir: TempDir,
}

impl Secret {
    pub(crate) fn new() -> Self {
        super::require_quorate();
        let dir = TempDir::with_prefix("secret").unwrap();
        let [file, authority, cert, key] =
            ["quorate.secret", "ca.crt", "tls.crt", "tls.key"].map(|name| dir.path().join(name));
        let secret = Self { file, authority, client: Issued { cert, key }, dir };
        secret.run(&["new"]).unwrap();
        secret.issue(&["--user=root"]);
        secret
    }

    /// Runs `quorate secret` on the file.
    pub(crate) fn run(&self, words: &[&str]) -> Result<String, String> {
        outcome(Command::new(program()).arg("secret").args(words).arg(&self.file))
    }

    /// Replaces the client's files.
    pub(crate) fn issue(&self, flags: &[&str]) {
        self.run(&[&["issue", "--out", text(self.dir.path())], flags].concat()).unwrap();
    }

    pub(crate) fn flag(&self) -> String {
        flag("secret-file", &self.file)
    }

    /// The variables with which etcdctl uses the client's files.
    pub(crate) fn variables(&self) -> Vec<(String, String)> {
        shown(&self.authority, &self.client)
    }

    pub(crate) fn port(&self, member: &Member) -> TlsPort {
        TlsPort::new(member.client, &self.authority, &self.client)
    }

    /// Runs `quorate ctl` with the secret.
    pub(crate) fn ctl(&self, member: &Member, words: &str) -> Result<String, String> {
        ctl(&member.url(), &format!("{} {words}", self.flag()))
    }
}

/// Machines with equal flags, but for name, folder and ports.
pub(crate) struct Machines {
    pub(crate) cluster: Cluster,
    pub(crate) secret: Secret,
}

impl Machines {
    /// Prepares `count` machines, of which `--join` has the first `listed`.
    pub(crate) fn new(listed: usize, count: usize, flags: &[&str]) -> Self {
        let secret = Secret::new();
        let mut cluster = Cluster::prepare(0, &Options::with_flags(flags).and(&[secret.flag()]));
        cluster.members = (0..count).map(|number| cluster.prepare_joiner(number)).collect();
        let list: Vec<_> = cluster.members[..listed].iter().map(|it| it.peer.to_string()).collect();
        for member in &mut cluster.members {
            member.replace_flag("join", &list.join(","));
            std::fs::write(member.points.join("short-start"), "").unwrap();
        }
        Self { cluster, secret }
    }

    /// Starts these machines, and waits until they serve.
    pub(crate) fn start(&mut self, machines: &[usize]) {
        machines.iter().for_each(|at| self[*at].spawn());
        machines.iter().for_each(|at| self[*at].wait_until_ready());
    }

    /// Kills a machine's process, and empties its disk.
    pub(crate) fn wipe(&mut self, at: usize) {
        self[at].kill();
        std::fs::remove_dir_all(&self[at].data_dir).unwrap();
    }

    /// Repeats a command of `quorate ctl` until it succeeds: on a busy machine, leaders change.
    #[track_caller]
    pub(crate) fn ctl(&self, at: usize, words: &str) -> String {
        wait_for_some(words, || self.secret.ctl(&self[at], words).ok())
    }

    pub(crate) fn status(&self, at: usize) -> Value {
        // Each call costs a process and a handshake, beside many members.
        super::let_pass(Duration::from_millis(200));
        serde_json::from_str(&self.ctl(at, "cluster status -w json")).unwrap()
    }

    /// The ID of the member at a machine's address, as that machine knows it.
    pub(crate) fn id(&self, at: usize) -> String {
        let api = Api::impatient(self.secret.port(&self[at]));
        format!("{:x}", wait_for_some("a status", || api.status().ok()?.header).member_id)
    }

    /// Waits until what the cluster does next has this text.
    #[track_caller]
    pub(crate) fn wait_for_next(&self, at: usize, text: &str) {
        let next = || self.status(at)["next"].to_string();
        assert_eventually(&None, || Some(next()).filter(|next| !next.contains(text)));
    }

    /// Waits until exactly these machines are the wanted voters, and healthy.
    #[track_caller]
    pub(crate) fn wait_for_voters(&self, voters: &[usize]) {
        let mut expected: Vec<String> = voters.iter().map(|at| self[*at].peer_url()).collect();
        expected.sort();
        assert_eventually(&Ok(expected), || {
            let status = self.status(voters[0]);
            let members = status["members"].as_array().unwrap().iter();
            let voters = members.filter(|it| it["role"] == "voter" || it["role"] == "leader");
            let mut urls: Vec<_> =
                voters.filter_map(|it| Some(it["peerURLs"][0].as_str()?.into())).collect();
            urls.sort();
            if status["isSettled"] == true { Ok(urls) } else { Err(status.to_string()) }
        });
    }

    pub(crate) fn ports(&self) -> Vec<TlsPort> {
        self.cluster.members.iter().map(|member| self.secret.port(member)).collect()
    }

    /// Starts clients on the first machines, which go on to the next after a failure.
    pub(crate) fn load(&self, clients: u64) -> Load {
        let load = Load::start(&self.ports(), clients, Duration::from_millis(20));
        load.wait_for_acks(5);
        load
    }

    /// Stops the clients, and checks their history against that of each of these voters.
    pub(crate) fn check(&self, load: Load, voters: &[usize]) {
        load.wait_for_acks(5);
        let operations = load.stop();
        eprintln!("longest pause of a client: {:?}", history::longest_pause(&operations));
        for at in voters {
            let api = Api::new(self.secret.port(&self[*at]));
            let changes = wait_for_some("the history", || {
                api.changes_until(api.range_all(false).ok()?.header?.revision).ok()
            });
            history::check(&operations, &changes);
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.cluster.dir()
    }
}

impl Index<usize> for Machines {
    type Output = Member;

    fn index(&self, at: usize) -> &Member {
        &self.cluster.members[at]
    }
}

impl IndexMut<usize> for Machines {
    fn index_mut(&mut self, at: usize) -> &mut Member {
        &mut self.cluster.members[at]
    }
}
