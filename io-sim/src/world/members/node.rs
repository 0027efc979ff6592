//! One member: two state machines with an inbox each, a clock, a disk, and the power switch.
//!
//! ```text
//!   arrivals -> inbox --take turns--> machine --outputs, in order--> disk, network, the other
//!                                        ^ power may go between any two outputs
//! ```
//!
//! The two state machines are the replica (consensus) and the state (everything that entries mean).
//! In a turn, a state machine takes the inputs that have arrived since its last turn, then its
//! outputs are executed one by one. The duration of a turn is random; slow applying and a pause are
//! simulated as very long turns. "This run" is the time since the member's last start.

#[allow(deprecated)]
pub use crate::released::Build;

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::error::StorageFault;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{Config, ReplicaInput, StateInput};
use quorate_core::membership::MemberRecord;
use quorate_core::output::Persist;
use quorate_core::schema::is_adopted;
use quorate_core::start::{HistoryId, check_rules_followed};
use quorate_core::storage::{LogContents, SnapshotMetadata, Table};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine as _, Role, View, has_other_voters, rows_awaiting_snapshot};
use quorate_proto::etcdserverpb as pb;

use super::clock::Clock;
use super::host::{Files, Host};
use super::inbox::Inbox;
use super::member_config::WIDE_IDS;
use super::proposals::Proposals;
use super::recorded::Replay;
use super::turns::{ConfStateIndex, PlannedCrash};
use crate::world::backup::single::Directory;
use crate::world::backup::writers::RunningBackup;
use crate::world::bucket::Objects;
use crate::world::checks::spin::BusyLoopDetector;
use crate::world::disk::segments::Segments;
use crate::world::disk::space::Space;
use crate::world::disk::{Disk, Log, Store};
use crate::world::factory::Factory;
use crate::world::faults::host_mistakes::OldCopy;
use crate::world::faults::impostors::IMPOSTOR;
use crate::world::faults::read_fault::ReadFault;
use crate::world::plan::Setup;
use crate::world::rng::Rng;
use crate::world::table::Content;

/// Names one of the two state machines of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The replica.
    Replica = 0,
    /// The state.
    State = 1,
}

impl Part {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Replica => "replica",
            Self::State => "state",
        }
    }
}

/// When a state machine has its turn.
#[derive(Clone, Copy, Default)]
pub(crate) struct Turn {
    /// Whether the next turn is already in the event queue.
    pub(crate) is_due: bool,
    /// The next turn cannot begin before this time.
    pub(crate) busy_until: u64,
    /// Simulator time of the earliest scheduled timer; 0 if there is none.
    pub(crate) armed: u64,
    /// Whether the state machine is in a turn, taking inputs or giving outputs.
    pub(crate) is_running: bool,
    /// Simulator time of the last turn.
    pub(crate) last_at: u64,
    /// For a replica, the first time that it was given in that turn.
    pub(crate) first_clock: Option<Time>,
    pub(crate) spin: BusyLoopDetector,
}

/// The last entry that a member has applied, and the digest of its state after that entry.
#[derive(Clone, Copy, Default)]
pub(crate) struct AppliedState {
    pub(crate) index: LogIndex,
    pub(crate) digest: u64,
}

/// A fault that slows applying down: each turn of the state takes `step`, up to the time `until`.
#[derive(Clone, Copy, Default)]
pub(crate) struct ApplyLag {
    pub(crate) step: u64,
    pub(crate) until: u64,
}

/// The state machines of a member that is up.
pub(crate) struct StateMachines<F: Factory> {
    pub(crate) replica: F::Replica,
    pub(crate) state: F::State,
    pub(crate) replay: Option<Replay<F>>,
}

/// A simulated member: its two state machines, clock and disk.
pub(crate) struct Node<F: Factory> {
    pub(crate) config: Config,
    pub(crate) state_machines: Option<StateMachines<F>>,
    /// Number of times that the member has stopped. Events carry it, so that those from before a
    /// restart can be dropped.
    pub(crate) boot: u64,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    pub(crate) rng: Rng,
    pub(crate) replica_inbox: Inbox<ReplicaInput>,
    pub(crate) state_inbox: Inbox<StateInput>,
    /// Whether a read of history runs, whose result the state awaits.
    pub(crate) is_reading_history: bool,
    pub(crate) turns: [Turn; 2],
    /// End of the last of its pauses, which may overlap.
    pub(crate) paused_until: u64,
    pub(crate) lag: ApplyLag,
    pub(crate) planned_crash: Option<PlannedCrash>,
    /// Whether the machine is lost for good: the end of the faults does not heal it.
    pub(crate) is_lost: bool,
    /// On a machine that runs no member: the peer URL of the member that it waits to become.
    pub(crate) awaits: Option<String>,
    /// Like `awaits`, for the next member on this machine, once the present one is gone.
    pub(crate) awaits_next: Option<String>,
    /// The URL of the last member on this machine, until another gets it.
    pub(crate) former_url: Option<String>,
    /// The IDs of all members that this machine has run.
    member_ids: BTreeSet<MemberId>,
    pub(crate) role: Role,
    pub(crate) applied: AppliedState,
    /// The last entry it acknowledged to a leader since it has this disk.
    pub(crate) acknowledged: LogIndex,
    /// The highest term in which it has sent a message since it has this disk.
    pub(crate) term: Term,
    /// When its log was last opened, or got entries.
    pub(crate) log_changed_at: u64,
    pub(crate) host: Host,
    /// Whether this member has had another disk before.
    pub(crate) has_lost_disk: bool,
    /// The revision of the snapshot that its disk was restored from.
    pub(crate) restored_at: Option<i64>,
    pub(crate) old_copy: Option<OldCopy>,
    /// Whether the log begins with entries of etcd members; `None` before its first entry.
    log_is_from_etcd: Option<bool>,
    /// The member list that it published last, in any run since it has this disk.
    pub(crate) known: Arc<[pb::Member]>,
    /// Since when it has published the list `known` in this run.
    pub(crate) known_since: u64,
    /// When this disk first showed a cluster that has had a leader.
    pub(crate) begun_at: Option<u64>,
    /// Whether messages that it sent before it stopped still arrive.
    pub(crate) is_heard: bool,
    /// The last immutable picture of its keys and status that the state has published.
    pub(crate) view: Option<View>,
    /// Which calls of this run are in which proposals.
    pub(crate) proposals: Proposals,
    /// For each watch stream, the number of responses that were passed on and not yet confirmed to
    /// the state. Index 0 has the streams of quick clients, index 1 those of slow ones.
    pub(crate) credit: [Vec<(u64, usize)>; 2],
    /// Its state machine for backups, while it runs.
    pub(crate) backup: Option<RunningBackup>,
    /// The backup's backlog on its disk.
    pub(crate) backlog: Objects,
    /// The free space on its disk.
    pub(crate) space: Space,
    /// Bytes of the store's files, including what a rewrite would free.
    pub(crate) files_bytes: u64,
    pub(crate) segments: Segments,
    /// Repairs that the member has completed since its start.
    pub(crate) repairs: u32,
    /// A read of its state that will fail, or has failed; until the repair.
    pub(crate) read_fault: Option<Arc<ReadFault>>,
    pub(crate) conf_state_index: ConfStateIndex,
    /// Entries after this one count towards the next compaction ("cut") of its log. `None` once it
    /// has taken a snapshot in this run: the receiver may have held its last cut back.
    pub(crate) cuts_log_from: Option<LogIndex>,
}

impl<F: Factory> Node<F> {
    /// A member that was never started.
    pub(crate) fn new(config: Config, clock: Clock, disk: Disk, rng: Rng) -> Self {
        let host = Host::new(&config);
        let member_ids = BTreeSet::from([config.member]);
        Self {
            config,
            state_machines: None,
            boot: 0,
            clock,
            disk,
            rng,
            replica_inbox: Inbox::default(),
            state_inbox: Inbox::default(),
            is_reading_history: false,
            turns: [Turn::default(); 2],
            paused_until: 0,
            lag: ApplyLag::default(),
            planned_crash: None,

            is_lost: false,
            awaits: None,
            awaits_next: None,
            former_url: None,
            member_ids,
            role: Role::default(),
            applied: AppliedState::default(),
            acknowledged: LogIndex(0),
            term: Term(0),
            log_changed_at: 0,
            host,
            has_lost_disk: false,
            restored_at: None,
            old_copy: None,
            log_is_from_etcd: None,
            known: Arc::default(),
            known_since: 0,
            begun_at: None,
            is_heard: false,
            view: None,

            proposals: Proposals::default(),
            credit: [Vec::new(), Vec::new()],

            backup: None,
            backlog: Objects::default(),
            space: Space::default(),
            files_bytes: 0,
            segments: Segments::default(),
            repairs: 0,
            read_fault: None,
            conf_state_index: ConfStateIndex::default(),
            cuts_log_from: None,
        }
    }

    /// Its ID in the cluster under test.
    pub(crate) fn id(&self) -> MemberId {
        if self.host.impostor.is_some() { IMPOSTOR } else { self.config.member }
    }

    /// Whether it is a member, running or not.
    pub(crate) fn is_member(&self) -> bool {
        self.id() != MemberId(0)
    }

    /// Whether the machine is unused, so that a new member may join on it.
    pub(crate) fn is_free(&self) -> bool {
        self.config.member == MemberId(0) && self.awaits.is_none()
    }

    /// Whether it is, or was, that member.
    pub(crate) fn has_been(&self, id: MemberId) -> bool {
        self.member_ids.contains(&id)
    }

    /// Notes that the member list has the member `id` at `url`, which leads to this machine.
    pub(crate) fn expect(&mut self, id: MemberId, url: &str) {
        if self.has_been(id) {
            return;
        }
        if self.is_free() {
            self.awaits = Some(url.to_owned());
        } else if self.config.member != MemberId(0) {
            self.awaits_next = Some(url.to_owned());
        }
    }

    /// Configures the machine as the new member `id`, which joins `members` without data.
    pub(crate) fn become_member(&mut self, id: MemberId, members: &[pb::Member]) {
        let name = format!("m{}", id.get() % WIDE_IDS);
        let peer = |member: &pb::Member| Peer {
            id: MemberId(member.id),
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
        };
        let flags = &mut self.host.flags;
        flags.member = id;
        flags.peers = members.iter().map(peer).collect();
        flags.is_new = false;
        self.host.urls = self.awaits.take().into_iter().collect();
        self.member_ids.insert(id);
        self.config.member = id;
        self.config.client_urls = vec![format!("http://{name}:2379")];
        self.config.name = name;
        self.config.bootstrap.clear();
        self.has_lost_disk = false;
    }

    /// Empties the disk of a stopped machine, which also ceases to be a member.
    pub(crate) fn wipe(&mut self) {
        self.config.member = MemberId(0);
        self.awaits = self.awaits_next.take();
        self.former_url = std::mem::take(&mut self.host.urls).into_iter().next();
        self.empty_disk();
    }

    /// Gives a stopped member an empty disk. The member keeps its ID.
    pub(crate) fn replace_disk(&mut self) {
        self.has_lost_disk = true;
        self.empty_disk();
    }

    /// Puts a log and a store on an empty disk.
    pub(crate) fn fill_disk(&mut self, log: LogContents, store: Content) {
        let LogContents { metadata, hard_state, entries } = log;
        let snapshot = (metadata.index > LogIndex(0)).then_some(metadata);
        let persist = Persist { number: 1, hard_state: Some(hard_state), entries, snapshot };
        self.write_offline(persist, Some(store.clone()));
        self.disk.store.crash(self.disk.pace.rng(), Some(store));
        self.host.files.has_log = true;
        self.log_is_from_etcd = Some(self.config.log_is_from_etcd);
    }

    /// Writes to the log of a member that is down, as a tool does.
    pub(crate) fn write_offline(&mut self, persist: Persist, snapshot: Option<Content>) {
        self.disk.log.write(persist, snapshot);
        self.disk.log.begin();
        self.disk.log.complete();
        self.disk.log.crash(self.disk.pace.rng());
    }

    /// Gives a new machine the flags, the clock and all files of another one.
    pub(crate) fn copy_machine(&mut self, original: &Self) {
        let Self { config, clock, disk, host, .. } = original;
        self.config = config.clone();
        self.clock = clock.clone();
        // Which release a member runs depends on `boot`.
        self.boot = original.boot;
        self.is_lost = original.is_lost;
        self.host.flags = host.flags.clone();
        self.host.urls = host.urls.clone();
        self.host.files = host.files.clone();
        self.backlog = original.backlog.clone();
        self.log_is_from_etcd = original.log_is_from_etcd;
        self.begun_at = original.begun_at;
        self.files_bytes = original.files_bytes;
        self.segments = original.segments.clone();
        self.disk.log = disk.log.synced();
        self.disk.store.crash(self.disk.pace.rng(), Some(disk.store.snapshot()));
    }

    /// Whether log and store hold nothing.
    pub(crate) fn is_blank(&mut self) -> bool {
        let is_empty = |log: LogContents| log.without_torn_beginning() == LogContents::default();
        self.disk.store.durable().rows() == 0
            && self.disk.log.load(&SnapshotMetadata::default()).is_ok_and(is_empty)
    }

    /// The history of a store that was restored, as its state finds it.
    pub(crate) fn restored_history(&self) -> HistoryId {
        let revision = self.restored_at.or(self.host.files.restored_revision);
        HistoryId { first_revision: revision.map_or(0, i64::unsigned_abs), first_entry: 0 }
    }

    fn empty_disk(&mut self) {
        self.host.end();
        self.host.files = Files::default();
        self.host.impostor = None;
        self.term = Term(0);
        self.begun_at = None;
        self.restored_at = None;
        self.old_copy = None;
        self.log_is_from_etcd = None;
        self.disk.log = Log::default();
        self.disk.store = Store::default();
        self.backlog = Objects::default();
        self.disk.pace.heal();
        self.applied = AppliedState::default();
        self.disk.stored = LogIndex(0);
        self.acknowledged = LogIndex(0);
        self.known = Arc::default();
        self.disk.failing = None;
    }

    /// Its configuration and its store.
    pub(crate) fn directory(&self) -> Directory {
        Directory { config: self.config.clone(), store: self.disk.store.snapshot() }
    }

    /// Whether it runs.
    pub(crate) fn is_up(&self) -> bool {
        self.state_machines.is_some()
    }

    /// Whether it runs with the data of the cluster under test.
    pub(crate) fn serves_clients(&self) -> bool {
        self.is_up() && self.is_member() && self.restored_at.is_none()
    }

    /// Whether it runs, and has nothing under way: no turn, no input, and no work on its disk.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_up()
            && self.turns.iter().all(|turn| !turn.is_running && !turn.is_due)
            && self.replica_inbox.is_empty()
            && self.state_inbox.is_empty()
            && !self.is_reading_history
            && self.disk.log.is_idle()
            && self.disk.store.is_idle()
    }

    /// Number of inputs that a state machine can take now.
    pub(crate) fn ready_inputs(&self, part: Part) -> usize {
        match part {
            Part::Replica => self.replica_inbox.ready(),
            Part::State => self.state_inbox.ready(),
        }
    }

    /// The next timer of a state machine.
    pub(crate) fn timer(&self, part: Part) -> Option<Wake> {
        let state_machines = self.state_machines.as_ref()?;
        match part {
            Part::Replica => state_machines.replica.poll_timeout(),
            Part::State => state_machines.state.poll_timeout(),
        }
    }

    /// The most steps that a state machine needs for its watchers that are behind. Each step takes
    /// one of them at least one revision further.
    pub(crate) fn catch_up_steps(&self, part: Part) -> u64 {
        let Some(view) = self.view.as_ref().filter(|_| part == Part::State) else { return 0 };
        view.facts().watchers_behind as u64 * view.kv().revision().get().unsigned_abs()
    }

    /// Opens both state machines on what the disk holds. Returns what was found.
    pub(crate) fn open(
        &mut self,
        factory: &F,
        setup: &[Setup],
        now: u64,
    ) -> Result<(LogContents, SnapshotMetadata), StorageFault> {
        let local = self.clock.local(now);
        self.config.boot = (self.config.boot + 1).max(now / 1_000_000);
        let begins_beside_etcd = !self.config.etcd_members.is_empty();
        self.config.log_is_from_etcd = *self.log_is_from_etcd.get_or_insert(begins_beside_etcd);
        self.config.has_served = !self.host.files.is_first_log;
        let (mut state, mut log) = match self.open_disk(factory, local) {
            Err(fault) if self.disk.store.lacks_rows() => {
                self.replace_store(fault)?;
                self.open_disk(factory, local)?
            }
            opened => opened?,
        };
        if let Err(fault) =
            check_rules_followed(self.disk.store.durable(), &log, self.config.rules_known)
        {
            self.replace_store(fault)?;
            (state, log) = self.open_disk(factory, local)?;
        }
        let stored = factory.snapshot_metadata(&state);
        self.config.newcomers_need_snapshot = is_adopted(&self.disk.store.snapshot())?
            || setup.contains(&Setup::NewcomersNeedSnapshot {});
        let replica = factory.open_replica(&self.config, stored.clone(), log.clone(), local)?;
        let replay = || Replay::open(factory, &self.config, self.disk.store.snapshot(), local);
        let replay = setup.contains(&Setup::Recorded {}).then(replay).transpose();
        self.state_machines =
            Some(StateMachines { replica, state, replay: replay.map_err(StorageFault::new)? });
        self.turns.iter_mut().for_each(|turn| turn.last_at = now);
        self.disk.stored = stored.index;
        self.cuts_log_from = Some(stored.index);
        Ok((log, stored))
    }

    fn open_disk(
        &mut self,
        factory: &F,
        now: Time,
    ) -> Result<(F::State, LogContents), StorageFault> {
        let state = factory.open_state(&self.config, Arc::new(self.disk.store.snapshot()), now)?;
        let log =
            self.disk.log.load(&factory.snapshot_metadata(&state)).map_err(StorageFault::new)?;
        Ok((state, log.without_torn_beginning()))
    }

    /// A store from which rows are missing is set aside, as production does: another is filled from
    /// the log, if that goes back to the beginning, or by a snapshot from the leader. Fails with
    /// `found` if neither is possible.
    fn replace_store(&mut self, found: StorageFault) -> Result<(), StorageFault> {
        let metadata = self.disk.log.beginning();
        let record = |peer: &Peer| MemberRecord {
            id: peer.id.get(),
            peer_urls: peer.peer_urls.clone(),
            ..MemberRecord::default()
        };
        let named: Vec<_> = self.host.flags.peers.iter().map(record).collect();
        let mut rows = rows_awaiting_snapshot(&metadata, &named);
        if metadata.index > LogIndex(0) {
            rows.extend(self.disk.store.rescue(Table::Members));
            let log = self.disk.log.load(&metadata).map_err(StorageFault::new)?;
            if !has_other_voters(&log, self.config.member) {
                return Err(found);
            }
        }
        self.disk.store.replace(&rows);
        Ok(())
    }

    /// Simulates a power failure: all memory is lost, and possibly unsynced data on the disk.
    pub(crate) fn lose_power(&mut self) {
        self.state_machines = None;
        self.backup = None;
        self.host.end();
        self.boot += 1;
        self.replica_inbox.clear();
        self.state_inbox.clear();
        self.is_reading_history = false;
        self.turns = [Turn::default(); 2];
        self.paused_until = 0;
        self.planned_crash = None;
        self.role = Role::default();
        self.view = None;

        self.proposals = Proposals::default();
        self.credit = [Vec::new(), Vec::new()];
        self.conf_state_index = ConfStateIndex::default();
        self.repairs = 0;
        self.read_fault = None;
        self.disk.lose_power();
    }

    /// How long a turn keeps a state machine busy.
    pub(crate) fn draw_turn(&mut self, now: u64, part: Part, step_us: u64) -> u64 {
        let ApplyLag { step, until } = self.lag;
        if part == Part::State && now < until {
            return step;
        }
        5_000 + self.rng.below(20_000) + self.rng.below(step_us * 1_000 + 1)
    }
}
