//! A Quorate cluster inside a madsim simulation.
//!
//! ```text
//!   Cluster::start_with(&ClusterSetup::default())   three madsim nodes: 10.79.0.1, .2, .3
//!     |-- endpoints()  -> Client::connect
//!     |-- node(n)      -> for madsim's Handle and NetSim
//!     `-- kill, restart, pause, partition, heal ...: faults by member number
//! ```
//!
//! A killed node loses the unsynced data on its disk, as in a power failure. It stays down until it
//! is restarted.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId;
use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::member::Config;

use super::host::{ObserverHandle, SharedHost};
use super::member::{self, MemberSetup};
use super::wire::{CLIENT_PORT, PEER_PORT};
use crate::world::disk::Disk;
use crate::world::member_config::draw_clock;

/// Interval between two checks for a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The size and configuration of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterSetup {
    /// Number of members.
    pub members: usize,
    /// The first member's address; the others follow.
    pub first_ip: Ipv4Addr,
    /// Maximum clock drift, in parts per million.
    pub drift_ppm: u32,
    /// Configuration of all members; each sets its own identity.
    pub config: Config,
}

impl Default for ClusterSetup {
    /// Three members with the server's defaults.
    fn default() -> Self {
        Self {
            members: 3,
            first_ip: Ipv4Addr::new(10, 79, 0, 1),
            drift_ppm: 50,
            config: Config::shipped(),
        }
    }
}

/// One member.
pub(super) struct ClusterMember {
    pub(super) host: SharedHost,
    pub(super) node: NodeHandle,
    pub(super) ip: Ipv4Addr,
}

/// A running cluster. Dropping it changes nothing, because madsim owns the nodes.
pub struct Cluster {
    handle: Handle,
    pub(super) cluster_members: Vec<ClusterMember>,
}

impl Cluster {
    /// Creates the nodes and starts the members. All random numbers derive from the runtime's seed.
    ///
    /// # Panics
    /// If it is called outside a madsim runtime.
    #[must_use]
    pub fn start_with(setup: &ClusterSetup) -> Self {
        let seed = Handle::current().seed();
        Self::start_watched(setup, seed, &ObserverHandle::default())
    }

    pub(super) fn start_watched(
        setup: &ClusterSetup,
        seed: u64,
        observer: &ObserverHandle,
    ) -> Self {
        let handle = Handle::current();
        let first = u32::from(setup.first_ip);
        let ips = (first..).take(setup.members).map(Ipv4Addr::from);
        let address = |ip| SocketAddr::new(IpAddr::V4(ip), PEER_PORT);
        let ids = (1..).map(MemberId);
        let peers: BTreeMap<_, _> = ids.zip(ips.clone().map(address)).collect();
        let peers = Arc::new(peers);
        let cluster_members = ips.enumerate().map(|(number, ip)| {
            let host = new_host(setup, seed, number, &peers, observer);
            let member_setup = MemberSetup {
                host: host.clone(),
                peers: peers.clone(),
                observer: observer.clone(),
            };
            let node = handle.create_node().name(format!("m{}", number + 1)).ip(IpAddr::V4(ip));
            let node = node.init(move || member::run(member_setup.clone())).build();
            ClusterMember { host, node, ip }
        });
        Self { cluster_members: cluster_members.collect(), handle }
    }

    /// Client addresses of the members: `10.79.0.1:2379` and so on.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.cluster_members
            .iter()
            .map(|cluster_member| format!("{}:{CLIENT_PORT}", cluster_member.ip))
            .collect()
    }

    /// Number of members. They are numbered from 0.
    #[must_use]
    pub fn members(&self) -> usize {
        self.cluster_members.len()
    }

    /// A member's node, for use with madsim's API.
    ///
    /// # Panics
    /// If there is no such member. This applies to all methods below.
    #[must_use]
    pub fn node(&self, member: usize) -> NodeId {
        self.cluster_members[member].node.id()
    }

    /// The running member that leads in the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let role = |member: &usize| {
            let host = self.cluster_members[*member].host.lock();
            (host.is_up() && host.role.is_leader).then_some(host.role.term)
        };
        (0..self.cluster_members.len()).filter(|it| role(it).is_some()).max_by_key(role)
    }

    /// Waits until there is a leader.
    pub async fn wait_for_leader(&self) -> usize {
        loop {
            if let Some(leader) = self.leader() {
                return leader;
            }
            madsim::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Stops a member by a power failure.
    pub fn kill(&self, member: usize) {
        self.handle.kill(self.node(member));
    }

    /// Restarts a member; a running one first loses power.
    pub fn restart(&self, member: usize) {
        self.handle.restart(self.node(member));
    }

    /// Pauses a member, which keeps its memory.
    pub fn pause(&self, member: usize) {
        self.handle.pause(self.node(member));
    }

    /// Resumes a paused member.
    pub fn resume(&self, member: usize) {
        self.handle.resume(self.node(member));
    }

    /// Cuts these members off from all others in both directions. Clients still reach every member.
    pub fn partition(&self, members: &[usize]) {
        let net = NetSim::current();
        for (one, other) in self.pairs() {
            if members.contains(&one) != members.contains(&other) {
                net.clog_link(self.node(one), self.node(other));
            }
        }
    }

    /// Ends all partitions between members.
    pub fn heal(&self) {
        let net = NetSim::current();
        for (one, other) in self.pairs() {
            net.unclog_link(self.node(one), self.node(other));
        }
    }

    /// All ordered pairs of members, including each with itself.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let count = self.cluster_members.len();
        (0..count).flat_map(move |one| (0..count).map(move |other| (one, other)))
    }
}

fn new_host(
    setup: &ClusterSetup,
    seed: u64,
    number: usize,
    peers: &BTreeMap<MemberId, SocketAddr>,
    observer: &ObserverHandle,
) -> SharedHost {
    let own = MemberId(number as u64 + 1);
    let peer = |(id, address): (&MemberId, &SocketAddr)| Peer {
        id: *id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://{address}")],
    };
    let client_url = format!("http://{}:{CLIENT_PORT}", peers[&own].ip());
    let mut config = setup.config.clone();
    config.member = own;
    config.cluster = ClusterId(0xc1);
    config.seed = seed;
    config.name = format!("m{own}");
    config.client_urls = vec![client_url];
    config.bootstrap = peers.iter().map(peer).collect();
    let clock = draw_clock(seed, number, setup.drift_ppm.into());
    SharedHost::new(config, clock, Disk::new(seed, number), observer.clone())
}
