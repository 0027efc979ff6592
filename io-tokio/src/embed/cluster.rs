//! Several members in one process, for tests that make them fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use quorate_core::member::Facts;
use tempfile::TempDir;
use tokio::sync::watch;

use super::builder::PEER_URLS;
use super::launch::Launch;
use super::links::Links;
use super::reserved_port::ReservedPort;
use super::{Builder, Error, Server, Stopped, temporary};
use crate::address::Address;
use crate::driver::CoreHandle;
use crate::member::StopMode;

/// Time in which the wanted leader must be elected.
const ELECTION_MAX: Duration = Duration::from_secs(30);
/// Interval at which the members' status is polled during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A throw-away cluster on loopback ports, whose members can be killed and cut off.
///
/// Members are numbered from 0, and keep their ports as long as the cluster lives. A method panics
/// if there is no member of that number. Dropping the cluster stops all members and removes their
/// data. Waiting for a leader needs a tokio runtime with timers.
#[derive(Debug)]
pub struct Cluster {
    members: Vec<Member>,
    isolated: watch::Sender<BTreeSet<Address>>,
    /// Dropped after the members.
    _folder: TempDir,
}

#[derive(Debug)]
struct Member {
    /// `None` while it is killed.
    server: Option<Server>,
    launch: Launch,
    peer_port: ReservedPort,
}

impl Cluster {
    /// Starts that many members, and waits until all serve clients.
    ///
    /// # Errors
    /// The size is 0, or a member cannot start.
    pub async fn start(size: usize) -> Result<Self, Error> {
        Self::start_with(size, Server::builder()).await
    }

    /// Like [`start`](Self::start), with the flags of that builder for each member. If it has a
    /// data directory, the cluster's temporary folder is created in there.
    ///
    /// # Errors
    /// Also if the flags are wrong, or name URLs or members.
    pub async fn start_with(size: usize, builder: Builder) -> Result<Self, Error> {
        if size == 0 {
            return Err(Error::Settings("a cluster needs one or more members".to_owned()));
        }
        if builder.names_peers() || ["listen-", "advertise-"].iter().any(|it| builder.has(it)) {
            let why = "a cluster chooses its members' URLs; use Server::builder() without any";
            return Err(Error::Settings(why.to_owned()));
        }
        let folder = temporary::folder(builder.data_dir.as_deref())?;
        let ports: Vec<_> = (0..size).map(|_| ReservedPort::new()).collect::<Result<_, _>>()?;
        let listed = ports.iter().enumerate().map(|(number, it)| format!("m{number}={}", it.url));
        let builder = builder.with_new_token();
        let builder = builder.flag("initial-cluster", listed.collect::<Vec<_>>().join(","));
        let path = folder.path().to_owned();
        let isolated = watch::Sender::default();
        let mut cluster = Self { members: Vec::new(), isolated, _folder: folder };
        for (number, peer_port) in ports.into_iter().enumerate() {
            let name = format!("m{number}");
            let own = builder.clone().data_dir(path.join(&name)).flag("name", name);
            let mut launch = own.with_url_of(&PEER_URLS, &peer_port).prepare()?;
            let own = peer_port.url.place.clone();
            let isolated = cluster.isolated.subscribe();
            launch.sockets = Arc::new(Links { own, isolated });
            launch.opening.segment_bytes = Some(temporary::SEGMENT_BYTES);
            launch.opening.stands_first = number == 0;
            let server = Server::spawn(Launch { has_new_urls: true, ..launch.clone() })?;
            cluster.members.push(Member { server: Some(server), launch, peer_port });
        }
        try_join_all(cluster.running().map(|(_, it)| it.wait_until(|it| it.is_serving))).await?;
        Ok(cluster)
    }

    /// The client URL of each member, by number.
    pub fn endpoints(&self) -> Vec<String> {
        let urls = self.members.iter().flat_map(|it| &it.launch.settings.advertise_client);
        urls.map(ToString::to_string).collect()
    }

    /// The address of a running member's web console, if [it is served](Builder::console).
    pub fn console(&self) -> Option<String> {
        self.running().find_map(|(_, server)| server.console())
    }

    /// Waits until all members that run and are not isolated follow one of them, and returns that
    /// leader's number.
    ///
    /// # Errors
    /// That takes more than 30 seconds.
    pub async fn leader(&self) -> Result<usize, Error> {
        wait_for_election(|| self.agreed_leader()).await
    }

    /// Makes that member the leader.
    ///
    /// # Errors
    /// That takes more than 30 seconds.
    pub async fn move_leader(&self, to: usize) -> Result<(), Error> {
        let successor = &self.members[to];
        wait_for_election(|| {
            let leader = self.agreed_leader()?;
            let id = successor.facts()?.member;
            let hand_over = |core: &CoreHandle| core.hand_over(Some(id), "a test asks for it");
            if leader != to {
                self.members[leader].server.as_ref()?.with_core(hand_over);
            }
            (leader == to).then_some(())
        })
        .await
    }

    /// Stops a member without warning: it hands nothing over, its connections break, and new ones
    /// are refused. Unlike a power failure, this damages nothing on its disk.
    pub async fn kill(&mut self, member: usize) {
        if let Some(server) = self.members[member].server.take() {
            server.request(StopMode::Abrupt);
            server.stopped().await;
        }
    }

    /// Starts a member again with its data; kills it first if it runs. Does not wait for a leader,
    /// so that members can be restarted one after the other. The member's clients wait until there
    /// is a leader.
    ///
    /// # Errors
    /// The member cannot start.
    pub async fn restart(&mut self, member: usize) -> Result<(), Error> {
        self.kill(member).await;
        let Member { server, launch, .. } = &mut self.members[member];
        server.insert(Server::spawn(launch.clone())?).wait_until(|it| it.core.is_some()).await
    }

    /// Cuts a member off from all others. Its clients still reach it.
    pub fn isolate(&self, member: usize) {
        let address = self.members[member].peer_port.url.place.clone();
        self.isolated.send_modify(|isolated| _ = isolated.insert(address));
    }

    /// Connects all isolated members again.
    pub fn heal(&self) {
        self.isolated.send_modify(BTreeSet::clear);
    }

    /// Waits until a member has stopped because of a fault, and returns its number and the reason.
    pub async fn failure(&self) -> (usize, Stopped) {
        let stopped =
            |(number, server): (_, _)| async move { (number, Server::stopped(server).await) };
        let mut ends: FuturesUnordered<_> = self.running().map(stopped).collect();
        loop {
            match ends.next().await {
                Some((_, Stopped::Removed)) => {}
                Some(failure) => return failure,
                None => std::future::pending().await,
            }
        }
    }

    /// Stops all members and removes their data, as dropping does, but without blocking.
    pub async fn shutdown(self) {
        self.request_stop();
        join_all(self.running().map(|(_, server)| server.stopped())).await;
    }

    fn request_stop(&self) {
        self.running().for_each(|(_, server)| server.request(StopMode::Abrupt));
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Server)> {
        let members = self.members.iter().enumerate();
        members.filter_map(|(number, member)| Some((number, member.server.as_ref()?)))
    }

    fn agreed_leader(&self) -> Option<usize> {
        let isolated = self.isolated.borrow();
        let members = self.members.iter().enumerate();
        let connected = members.filter(|(_, it)| !isolated.contains(&it.peer_port.url.place));
        let all: Vec<_> =
            connected.filter_map(|(number, it)| Some((number, it.facts()?))).collect();
        let (number, leader) = all.iter().find(|(_, facts)| facts.role.is_leader)?;
        let is_member = |facts: &Facts| !leader.removed.contains(&facts.member);
        let follows = |facts: &Facts| facts.role.leader == Some(leader.member);
        all.iter().all(|(_, facts)| follows(facts) || !is_member(facts)).then_some(*number)
    }
}

impl Member {
    /// Returns the member's status, if it runs.
    fn facts(&self) -> Option<Arc<Facts>> {
        self.server.as_ref()?.with_core(CoreHandle::newest_facts)
    }
}

impl Drop for Cluster {
    /// Asks all members to stop, so that they stop in parallel. Dropping each member then waits for
    /// its thread.
    fn drop(&mut self) {
        self.request_stop();
    }
}

/// Calls `poll` until it returns a result. Fails with `NoLeader` after `ELECTION_MAX`.
async fn wait_for_election<T>(poll: impl Fn() -> Option<T>) -> Result<T, Error> {
    let polling = async {
        loop {
            match poll() {
                Some(result) => return result,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(ELECTION_MAX, polling).await.map_err(|_| Error::NoLeader)
}
