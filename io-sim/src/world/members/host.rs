//! A machine's flags, addresses and small files, and the `Lifecycle` of its process.
//!
//! `Lifecycle` is the core's state machine that decides which member a process is, and which peers
//! it accepts. Peers "greet" when they connect: they state their IDs, URLs and history, that is,
//! which founding or restore their data stems from.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::autopilot::FormerCluster;
use quorate_core::ids::MemberId;
use quorate_core::lifecycle::{Identity, Lifecycle};
use quorate_core::member::Config;
use quorate_core::start::Flags;

use crate::world::checks::acknowledged_writes::ElectionRecord;
use crate::world::checks::spin::BusyLoopDetector;
use crate::world::faults::impostors::Impostor;
use crate::world::operations::status_questions::News;

/// The small files of a data directory, and what the simulator notes about it.
#[derive(Clone, Default)]
pub(crate) struct Files {
    /// Whether the disk has a log, if only an empty one.
    pub(crate) has_log: bool,
    /// Whether that log is known to be the member's first one.
    pub(crate) is_first_log: bool,
    pub(crate) identity: Option<Identity>,
    pub(crate) former: Option<FormerCluster>,
    /// The advice for the operator that a process has left after meeting a peer of another history.
    pub(crate) marker: Option<String>,
    /// Whether a supervisor has started the member again after it had stopped with a `marker`.
    pub(crate) was_restarted: bool,
    /// The first revision of a cluster that this machine has restored from the backup.
    pub(crate) restored_revision: Option<i64>,
    /// When the log was created. Members do not see this time; the oracles use it to tell disks
    /// apart.
    pub(crate) created_at: u64,
    /// For each member whose messages were taken here: `created_at` of the first sender.
    pub(crate) senders: BTreeMap<MemberId, u64>,
}

/// A machine's flags and files, and the part of its process that knows who it is.
pub(crate) struct Host {
    pub(crate) flags: Flags,
    /// The URLs that lead to this machine.
    pub(crate) urls: Vec<String>,
    pub(crate) files: Files,
    /// Set if its directory is not that of a member of the cluster under test.
    pub(crate) impostor: Option<Impostor>,
    /// The operator starts no process before this time.
    pub(crate) off_until: u64,
    /// The disk with the log is not mounted before this time.
    pub(crate) log_mounted_at: u64,
    pub(crate) lifecycle: Option<Lifecycle>,
    /// Whether its process has started with the `--join` of a second cluster.
    pub(crate) has_other_list: bool,
    pub(crate) elections: ElectionRecord,
    /// The URLs with which its connections have greeted.
    pub(crate) greets_with: Vec<String>,
    /// The machines that have greeted in this run, by number.
    pub(crate) greeted: BTreeSet<usize>,
    /// The members of which a peer has told this process that it knows another disk.
    pub(crate) told_of: BTreeSet<MemberId>,
    pub(crate) news: News,
    /// The time for which the next timer of the `Lifecycle` is scheduled; 0 if none is.
    pub(crate) armed: u64,
    /// Incremented whenever the process closes its connections: when it ends, and when it has
    /// decided which member it is. Answers to an earlier `run` are dropped.
    pub(crate) run: u64,
    pub(crate) spin: BusyLoopDetector,
}

impl Host {
    /// One of the first members, or a spare machine.
    pub(crate) fn new(config: &Config) -> Self {
        let Config { cluster, member, election_timeout, .. } = *config;
        let peers = config.bootstrap.clone();
        let own = peers.iter().find(|peer| peer.id == member);
        Self {
            urls: own.map_or_else(Vec::new, |peer| peer.peer_urls.clone()),
            flags: Flags { cluster, member, peers, is_new: true, election_timeout },
            files: Files::default(),
            impostor: None,
            off_until: 0,
            log_mounted_at: 0,
            lifecycle: None,
            has_other_list: false,
            elections: ElectionRecord::default(),
            greets_with: Vec::new(),
            greeted: BTreeSet::new(),
            told_of: BTreeSet::new(),
            news: News::default(),
            armed: 0,
            run: 0,
            spin: BusyLoopDetector::default(),
        }
    }

    /// Whether the process runs, and has not decided who it is.
    pub(crate) fn is_starting(&self) -> bool {
        self.lifecycle.as_ref().is_some_and(Lifecycle::is_starting)
    }

    /// The process ends.
    pub(crate) fn end(&mut self) {
        self.lifecycle = None;
        self.told_of.clear();
        self.news = News::default();
        self.elections.forget_shown();
        self.close_connections();
    }

    pub(crate) fn close_connections(&mut self) {
        self.armed = 0;
        self.greeted.clear();
        self.run += 1;
    }

    /// Whether that peer's messages are taken.
    pub(crate) fn admits(&self, peer: MemberId) -> bool {
        self.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.admits(peer))
    }

    /// Whether messages to that peer leave.
    pub(crate) fn speaks_to(&self, peer: MemberId) -> bool {
        self.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.speaks_to(peer))
    }

    /// The URLs at which this process tries to reach that member, in their order.
    pub(crate) fn routes_to(&self, member: MemberId) -> impl Iterator<Item = &String> {
        self.lifecycle.iter().flat_map(move |lifecycle| lifecycle.book().urls_of(member))
    }

    /// Whether this process keeps connecting to that machine, whomever it expects there.
    pub(crate) fn connects_to(&self, other: &Self) -> bool {
        let routes =
            self.lifecycle.iter().flat_map(|lifecycle| lifecycle.book().routes().into_values());
        routes.flatten().any(|url| other.urls.contains(&url))
    }
}
