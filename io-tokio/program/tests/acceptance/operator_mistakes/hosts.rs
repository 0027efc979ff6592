//! Four hosts with mutual TLS and a client each, and what an operator can do with them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use rustix::process::Signal;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::plan::{Founding, MEMBERS, Program};
use crate::linked;
use crate::support::api::{Api, SHORT_TIMEOUT};
use crate::support::load::Load;
use crate::support::offline::{Tool, text};
use crate::support::secured::{Pki, loopback_name, shown};
use crate::support::watchers::Watchers;
use crate::support::{
    Cluster, DEADLINE, Member, Options, Stopwatch, history, program, wait_for, wait_for_some,
};

pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);
/// Time after SIGTERM at which a member is killed. etcd waits several seconds for open watches.
const STOP_MAX: Duration = Duration::from_secs(1);
/// Pause of clients after each call.
const PAUSE: Duration = Duration::from_millis(50);

/// The hosts. Their numbers are those of `cluster.members`.
pub(crate) struct Hosts {
    /// `None` once the history is checked.
    clients: Option<(Load, Watchers)>,
    cluster: Cluster,
    /// The hosts that are in the cluster.
    members: BTreeSet<usize>,
    apis: Vec<Api>,
    etcd: PathBuf,
    pki: Pki,
}

fn flags(founding: &Founding) -> Vec<String> {
    let timeout = ELECTION_TIMEOUT.as_millis();
    let mut flags = vec![
        format!("--election-timeout={timeout}"),
        format!("--heartbeat-interval={}", timeout / 8),
        // Otherwise etcd refuses changes for five seconds after each new connection.
        "--strict-reconfig-check=false".to_owned(),
    ];
    if founding.has_short_log {
        flags.extend(["--snapshot-count=40", "--snapshot-catchup-entries=20"].map(str::to_owned));
    }
    flags
}

impl Hosts {
    /// Starts the clients and the cluster, and waits until all members serve.
    pub(crate) fn found(founding: &Founding, etcd: &Path) -> Self {
        let name = loopback_name();
        let pki = Pki::for_hosts(&[&name, "localhost"]);
        let options = Options { flags: [pki.flags(), flags(founding)].concat() };
        let mut cluster = Cluster::prepare(MEMBERS + 1, &options);
        cluster.members.iter_mut().for_each(|member| member.advertise_as(&name));
        let ports: Vec<_> = cluster.members.iter().map(|member| pki.port(member.client)).collect();
        let founders = if founding.is_grown { 1 } else { MEMBERS };
        let members = (0..founders).collect();
        let apis = ports.iter().cloned().map(Api::new).collect();
        let mut hosts = Self { clients: None, cluster, members, apis, etcd: etcd.into(), pki };
        for (host, program) in founding.programs.into_iter().enumerate().take(founders) {
            hosts.list_members(host, "new");
            hosts.start(host, program);
        }
        hosts.wait_until_all_serve();
        let load = Load::pinned(&ports, PAUSE);
        for (host, program) in founding.programs.into_iter().enumerate().skip(founders) {
            hosts.join(host, program);
        }
        hosts.clients = Some((load, Watchers::start(&ports, MEMBERS)));
        hosts
    }

    pub(crate) fn member(&mut self, host: usize) -> &mut Member {
        &mut self.cluster.members[host]
    }

    /// `quorate ctl` with the client's certificate, for the members on these hosts.
    pub(crate) fn ctl(&self, hosts: impl IntoIterator<Item = usize>) -> Command {
        let urls: Vec<String> =
            hosts.into_iter().map(|it| self.cluster.members[it].url()).collect();
        let mut command = Command::new(program());
        command.envs(shown(&self.pki.authority.cert(), &self.pki.client));
        command.args(["ctl", "--endpoints", &urls.join(",")]);
        command.env("XDG_STATE_HOME", self.cluster.dir());
        command
    }

    fn start(&mut self, host: usize, kind: Program) {
        let path = if kind == Program::Etcd { self.etcd.clone() } else { program() };
        self.member(host).program = path;
        self.member(host).spawn();
    }

    /// Stops a member as a service manager does.
    pub(super) fn stop(&mut self, host: usize) {
        let member = self.member(host);
        let begun = Stopwatch::start();
        if member.is_running() {
            member.signal(Signal::TERM);
        }
        wait_for("the end", || !member.is_running() || begun.has_reached(STOP_MAX));
        member.kill();
    }

    /// Kills a host's process, and deletes its data.
    pub(super) fn wipe(&mut self, host: usize) {
        let member = self.member(host);
        member.kill();
        if member.data_dir.exists() {
            fs::remove_dir_all(&member.data_dir).expect("a folder of this test");
        }
    }

    /// Names the present members in a host's flags, with this `--initial-cluster-state`.
    pub(super) fn list_members(&mut self, host: usize, state: &str) {
        let all = self.members.iter().map(|host| self.cluster.members[*host].initial());
        let all = all.collect::<Vec<_>>().join(",");
        self.member(host).replace_flag("initial-cluster", &all);
        self.member(host).replace_flag("initial-cluster-state", state);
    }

    /// The other members that run.
    fn others(&mut self, host: usize) -> Vec<usize> {
        let members = self.members.clone().into_iter();
        members.filter(|other| *other != host && self.member(*other).is_running()).collect()
    }

    fn call<T>(
        &self,
        at: usize,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.apis[at].call(SHORT_TIMEOUT, call)
    }

    /// Tries something at each of these members in turn, until it succeeds.
    fn retry<T>(
        &self,
        what: &str,
        at: &[usize],
        attempt: impl Fn(usize) -> Result<T, Status>,
    ) -> T {
        let mut turns = at.iter().cycle();
        let mut last = String::new();
        wait_for_some(what, || {
            let at = turns.next().expect("a member that runs");
            let report = |status: &Status| {
                if std::mem::replace(&mut last, status.message().to_owned()) != status.message() {
                    eprintln!("         {what}: m{at} says {}", status.message());
                }
            };
            attempt(*at).inspect_err(report).ok()
        })
    }

    /// The member with a host's URL, as the member `at` lists it.
    fn listed(&self, at: usize, host: usize) -> Result<Option<pb::Member>, Status> {
        let request = pb::MemberListRequest { linearizable: true };
        let list = self.call(at, async |it| ClusterClient::new(it).member_list(request).await)?;
        let url = self.cluster.members[host].peer_url();
        Ok(list.members.into_iter().find(|member| member.peer_ur_ls.contains(&url)))
    }

    /// Adds a host as a learner, and waits until all members that run know it: a new etcd ends if
    /// it asks one that does not.
    pub(super) fn add_learner(&mut self, host: usize) {
        let others = self.others(host);
        let url = self.member(host).peer_url();
        let request = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };
        for at in others {
            self.retry("adding a learner", &[at], |at| {
                if self.listed(at, host)?.is_some() {
                    return Ok(());
                }
                let add = async |it| ClusterClient::new(it).member_add(request.clone()).await;
                self.call(at, add).map(drop)
            });
        }
        self.members.insert(host);
    }

    /// Removes a host's member, and ends its process.
    pub(super) fn remove(&mut self, host: usize) {
        for at in self.others(host) {
            self.retry("removing a member", &[at], |at| {
                let Some(member) = self.listed(at, host)? else { return Ok(()) };
                let request = pb::MemberRemoveRequest { id: member.id };
                self.call(at, async |it| ClusterClient::new(it).member_remove(request).await)
                    .map(drop)
            });
        }
        self.member(host).kill();
        self.members.remove(&host);
    }

    /// Makes a host a new voting member, without a mistake.
    pub(super) fn join(&mut self, host: usize, program: Program) {
        self.wipe(host);
        self.add_learner(host);
        self.list_members(host, "existing");
        self.start(host, program);
        assert!(self.serves_within(host, DEADLINE), "m{host} does not serve");
    }

    /// Stops etcd, adopts its directory, and starts Quorate with the same flags.
    pub(crate) fn replace_in_place(&mut self, host: usize) {
        let data_dir = self.member(host).data_dir.clone();
        wait_for("the adoption", || {
            self.stop(host);
            let output = Tool::of_server().output(&["adopt", text(&data_dir)]);
            if !output.status.success() {
                let error = String::from_utf8_lossy(&output.stderr);
                assert!(error.contains("and run adopt again"), "{error}");
                eprintln!("         {}", error.trim());
                self.member(host).spawn();
                self.wait_until_all_serve();
            }
            output.status.success()
        });
        self.start(host, Program::Quorate);
    }

    pub(crate) fn move_leader(&mut self, host: usize) {
        let others = self.others(host);
        self.retry("moving the leader", &others, |at| {
            let status = self.status(host)?;
            let target_id = status.header.unwrap_or_default().member_id;
            if status.leader == target_id {
                return Ok(());
            }
            let request = pb::MoveLeaderRequest { target_id };
            self.call(at, async |it| MaintenanceClient::new(it).move_leader(request).await)
                .map(drop)
        });
    }

    /// Saves a member's snapshot, and returns the file.
    pub(super) fn save_snapshot(&self, host: usize) -> PathBuf {
        let file = self.cluster.dir().join("snapshot.db");
        let timeout = format!("--dial-timeout={}s", DEADLINE.as_secs());
        let output = self.ctl([host]).args(["snapshot", "save", text(&file), &timeout]).output();
        let output = output.expect("the program starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        file
    }

    fn status(&self, at: usize) -> Result<pb::StatusResponse, Status> {
        self.call(at, async |it| MaintenanceClient::new(it).status(pb::StatusRequest {}).await)
    }

    /// The revision of a linearizable read.
    fn revision(&self, at: usize) -> Result<i64, Status> {
        let request = pb::RangeRequest { key: "probe".into(), ..pb::RangeRequest::default() };
        let answer = self.call(at, async |it| KvClient::new(it).range(request).await)?;
        Ok(answer.header.unwrap_or_default().revision)
    }

    /// Whether a host serves as the voting member that `at` lists for it. Promotes a learner.
    fn serves(&self, at: usize, host: usize) -> Result<bool, Status> {
        let listed = self.listed(at, host)?.expect("a member");
        let status = self.status(host)?;
        if status.header.unwrap_or_default().member_id != listed.id {
            return Ok(false);
        }
        if listed.is_learner && status.leader != 0 {
            let request = pb::MemberPromoteRequest { id: listed.id };
            self.call(at, async |it| ClusterClient::new(it).member_promote(request).await)?;
        }
        let known = self.revision(at)?;
        // A member with a history of its own may lead itself, and be ahead.
        let has_same_leader = self.status(at)?.leader == status.leader;
        Ok(self.revision(host)? >= known && has_same_leader)
    }

    /// Waits until a host serves. Returns false if it does not in time, or its process ends.
    pub(super) fn serves_within(&mut self, host: usize, within: Duration) -> bool {
        let others = Some(self.others(host)).filter(|others| !others.is_empty());
        let mut turns = others.unwrap_or(vec![host]).into_iter().cycle();
        let begun = Stopwatch::start();
        wait_for_some(&format!("m{host} to serve"), || {
            let serves = self.serves(turns.next()?, host).unwrap_or(false);
            (serves || begun.has_reached(within) || !self.member(host).is_running())
                .then_some(serves)
        })
    }

    pub(crate) fn wait_until_all_serve(&mut self) {
        for host in self.members.clone() {
            assert!(self.serves_within(host, DEADLINE), "m{host} does not serve");
        }
    }

    /// See [`Load::wait_for_acks`].
    pub(crate) fn wait_for_acks(&self, count: usize) {
        self.clients.as_ref().expect("clients run").0.wait_for_acks(count);
    }

    /// Stops the clients and checks all that they were told.
    pub(crate) fn check(mut self) {
        self.wait_for_acks(1);
        let (load, watchers) = self.clients.take().expect("clients run");
        let operations = load.stop();
        let members: Vec<usize> = self.members.iter().copied().collect();
        let last = self.retry("a read", &members, |at| self.revision(at));
        let histories = members.iter().map(|at| {
            let mut changes = self.retry("a watch", &[*at], |at| self.apis[at].changes_until(last));
            // A write that its client gave up may still have taken effect since.
            changes.retain(|revision, _| *revision <= last);
            changes
        });
        let histories: Vec<history::Changes> = histories.collect();
        assert!(histories.iter().all(|it| *it == histories[0]), "members have different histories");
        history::check(&operations, &histories[0]);
        watchers.end(&histories[0]);
        for member in &self.cluster.members {
            let log = fs::read_to_string(&member.log_path).unwrap_or_default();
            let panic = log.lines().find(|it| it.contains("panicked") || it.starts_with("panic: "));
            assert_eq!(panic, None, "{}", member.name);
        }
    }
}

impl Drop for Hosts {
    /// Keeps the whole logs of a failed round: the cause is often several starts ago.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let name = self.cluster.dir().file_name().unwrap_or_default();
        let folder = Path::new(linked().kept_files).join(name);
        // The failure that is being reported matters more than a missing log.
        let _ = fs::create_dir_all(&folder);
        for member in &self.cluster.members {
            let _ = fs::copy(&member.log_path, folder.join(format!("{}.log", member.name)));
        }
        eprintln!("the members' logs are in {}", folder.display());
    }
}
