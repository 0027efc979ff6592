//! A machine's flags, addresses and small files, and the `Life` of its process.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::autopilot::FormerCluster;
use quorate_core::ids::MemberId;
use quorate_core::life::{Identity, Life};
use quorate_core::member::Config;
use quorate_core::start::Flags;

use super::kept::Ballot;
use super::spin::Spin;
use super::strays::Stray;

/// The small files of a data directory, and what the simulator notes about it.
#[derive(Clone, Default)]
pub(super) struct Files {
    /// Whether the disk has a log, if only an empty one.
    pub(super) has_log: bool,
    /// Whether that log is known to be the member's first one.
    pub(super) is_first_log: bool,
    pub(super) identity: Option<Identity>,
    pub(super) former: Option<FormerCluster>,
    /// The advice of a run that has met another history.
    pub(super) marker: Option<String>,
    /// Whether a supervisor has started the member again after it had stopped for that.
    pub(super) was_restarted: bool,
    /// The first revision of a cluster that this machine has restored from the backup.
    pub(super) restored_revision: Option<i64>,
    /// When the log was created. No member knows it: it tells the oracles one disk from another.
    pub(super) created_at: u64,
    /// For each member whose messages were taken here: `created_at` of the first sender.
    pub(super) senders: BTreeMap<MemberId, u64>,
}

/// A machine's flags and files, and the part of its process that knows who it is.
pub(super) struct Host {
    pub(super) flags: Flags,
    /// The URLs that lead to this machine.
    pub(super) urls: Vec<String>,
    pub(super) files: Files,
    pub(super) stray: Option<Stray>,
    /// The operator starts no process before this time.
    pub(super) off_until: u64,
    /// The disk with the log is not mounted before this time.
    pub(super) log_mounted_at: u64,
    pub(super) life: Option<Life>,
    /// Whether its process has started with the `--join` of a second cluster.
    pub(super) has_other_list: bool,
    pub(super) ballot: Ballot,
    /// The URLs with which its connections have greeted.
    pub(super) greets_with: Vec<String>,
    /// The machines that have greeted in this run, by number.
    pub(super) greeted: BTreeSet<usize>,
    /// The members of which a peer has told this process that it knows another disk.
    pub(super) told_of: BTreeSet<MemberId>,
    /// The instant of the next turn that is on its way; 0 if none is.
    pub(super) armed: u64,
    /// It grows with each end and each decision. Answers reach no later run.
    pub(super) run: u64,
    pub(super) spin: Spin,
}

impl Host {
    /// One of the first members, or a spare machine.
    pub(super) fn new(config: &Config) -> Self {
        let Config { cluster, member, election_timeout, .. } = *config;
        let peers = config.bootstrap.clone();
        let own = peers.iter().find(|peer| peer.id == member);
        Self {
            urls: own.map_or_else(Vec::new, |peer| peer.peer_urls.clone()),
            flags: Flags { cluster, member, peers, is_new: true, election_timeout },
            files: Files::default(),
            stray: None,
            off_until: 0,
            log_mounted_at: 0,
            life: None,
            has_other_list: false,
            ballot: Ballot::default(),
            greets_with: Vec::new(),
            greeted: BTreeSet::new(),
            told_of: BTreeSet::new(),
            armed: 0,
            run: 0,
            spin: Spin::default(),
        }
    }

    /// Whether the process runs, and has not decided who it is.
    pub(super) fn is_starting(&self) -> bool {
        self.life.as_ref().is_some_and(Life::is_starting)
    }

    /// The process ends.
    pub(super) fn end(&mut self) {
        self.life = None;
        self.told_of.clear();
        self.ballot.forget_shown();
        self.close_connections();
    }

    pub(super) fn close_connections(&mut self) {
        self.armed = 0;
        self.greeted.clear();
        self.run += 1;
    }

    /// Whether that peer's messages are taken.
    pub(super) fn admits(&self, peer: MemberId) -> bool {
        self.life.as_ref().is_some_and(|life| life.admits(peer))
    }

    /// Whether messages to that peer leave.
    pub(super) fn speaks_to(&self, peer: MemberId) -> bool {
        self.life.as_ref().is_some_and(|life| life.speaks_to(peer))
    }

    /// The URLs at which this process tries to reach that member, in their order.
    pub(super) fn routes_to(&self, member: MemberId) -> impl Iterator<Item = &String> {
        self.life.iter().flat_map(move |life| life.book().urls_of(member))
    }

    /// Whether this process keeps connecting to that machine, whomever it expects there.
    pub(super) fn connects_to(&self, other: &Self) -> bool {
        let routes = self.life.iter().flat_map(|life| life.book().routes().into_values());
        routes.flatten().any(|url| other.urls.contains(&url))
    }
}
