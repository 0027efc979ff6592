//! A member's configuration, fixed while it is open.
//!
//! The *replica* runs consensus, and the *state* applies committed entries. The *shell* drives both
//! and does their I/O. To *cut* the log is to drop its oldest entries. A *note* is an event for the
//! operator's log file.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::ApplyRules;
use crate::config::{AutoCompaction, Peer};
use crate::error::StorageFault;
use crate::ids::{ClusterId, MemberId};
use crate::limits::ANSWER_BYTES_MAX;
use crate::tight_limits::TightLimits;
use crate::time::Duration;

/// Bound of the timers of consensus, far below the point at which their multiples overflow.
const TIMER_MAX: Duration = Duration::from_secs(365 * 86_400);

/// A member's identity, timing and limits. Shared by both state machines.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This member.
    pub member: MemberId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its name, published to the others.
    pub name: String,
    /// Its client URLs, published to the others.
    pub client_urls: Vec<String>,
    /// The initial members, used when the log is empty; sorted by id.
    pub bootstrap: Vec<Peer>,
    /// Seed of this member's random numbers: random in production, the simulator's in tests.
    pub seed: u64,
    /// The wall-clock milliseconds at this start. Set it at every start of a member.
    ///
    /// The IDs of proposals count up from 256 times this number, and must never repeat: an old
    /// entry would answer a new request, whose write is then lost. A shell without a wall clock
    /// must therefore raise this number by more than one for each 256 proposals of the last run.
    pub boot: u64,
    /// One tick of raft's clock.
    pub heartbeat_interval: Duration,
    /// Shortest time without a leader before an election; timeouts are randomized between one and
    /// two times this.
    pub election_timeout: Duration,
    /// Time between two notes about a problem that lasts.
    pub note_interval: Duration,
    /// Applied entries between two points at which the log may be cut.
    pub snapshot_count: u64,
    /// Entries before such a point that are kept for slow followers.
    pub snapshot_catchup_entries: u64,
    /// Bytes of entries kept in memory before the log is cut early.
    pub log_bytes_max: u64,
    /// Largest proposal, in encoded bytes.
    pub request_bytes_max: u64,
    /// Most operations in one transaction.
    pub txn_ops_max: usize,
    /// Bytes of memory that the answer to one write may take.
    pub answer_bytes_max: usize,
    /// Bytes the store may hold; 0 for no limit.
    pub quota_backend_bytes: u64,
    /// Automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Time between progress notifications of an idle watch.
    pub watch_progress_interval: Duration,
    /// Most learners in the cluster.
    pub learners_max: usize,
    /// Whether membership changes that could cost the quorum are refused.
    pub is_reconfig_strict: bool,
    /// Time a token lives after its last use.
    pub token_ttl: Duration,
    /// Time between two checkpoints of a lease; leases whose TTL is not longer than this get no
    /// checkpoints.
    pub lease_checkpoint_interval: Duration,
    /// Whether this member may have served before: if its log is blank, it lost what it
    /// acknowledged.
    pub has_served: bool,
    /// The members that run etcd, as far as known at the start. While there are any, no entry is
    /// applied that this release does not understand, and none is proposed that would harm etcd.
    /// [`StateInput::EtcdMembers`](super::StateInput::EtcdMembers) and
    /// [`ReplicaInput::EtcdMembers`](super::ReplicaInput::EtcdMembers) replace the list.
    pub etcd_members: Vec<MemberId>,
    /// Whether the log begins with entries of etcd members, so that their rules hold from its first
    /// entry on. The log itself does not say so, and may have to fill an empty store again.
    pub log_is_from_etcd: bool,
    /// Whether new members must begin with a snapshot, because the log does not say by which rules
    /// its first entries were applied. This is always the case in a cluster with etcd members.
    pub newcomers_need_snapshot: bool,
    /// The newest rules for applying entries that this member knows; older ones only in tests of
    /// upgrades.
    pub rules_known: ApplyRules,
    /// Limits that a simulator makes tiny; none in production.
    pub tight_limits: TightLimits,
    /// Whether this member stands for a new cluster's first election at once, and at each tick
    /// until a quorum answers. That saves an election timeout. Choose one member, or votes may
    /// split.
    pub stands_first: bool,
    /// Whether the state reports applied entries by [`Backup`](super::StateOutput::Backup).
    pub has_backup: bool,
    /// Whether this member serves watches while it is a learner.
    pub learner_serves_watches: bool,
    /// Whether a majority replaces a leader that is gone without waiting for an election timeout.
    /// Reads then wait for the new leader, instead of failing.
    pub has_fast_failover: bool,
    /// Leadership moves to the healthy voter with the highest priority. A member without one counts
    /// as 0, and never hands over for that reason.
    pub leader_priority: Option<i32>,
    /// How long a busy leader may batch its appends to a follower for which nobody waits. With
    /// zero, this member neither sends nor gets such batches.
    pub append_delay: Duration,
    /// Like `log_bytes_max`, for entries that all members have.
    pub shared_log_bytes_max: u64,
    /// Whether the replica notes its [`Fitness`](super::Note::Fitness), so that the shell can send
    /// clients to other members.
    pub sends_clients_away: bool,
    /// Whether a lease that is overdue for renewal keeps its remaining time across elections.
    pub keeps_lease_time: bool,
    /// Whether this member keeps the cluster's [`Limits`](super::Limits). Otherwise it skips them.
    pub knows_limits: bool,
    /// Whether a write whose call has failed can no longer take effect after a later write. Its
    /// member and the leader both need this setting, and a shell must not give the replica an input
    /// with a time from before its arrival.
    pub expires_proposals: bool,
    /// Whether the state notes [deleted keys](super::Note::KeysDeleted), for an audit log.
    pub notes_deletions: bool,
    /// Whether the shell [reads history](super::StateOutput::ReadHistory) for watchers that are
    /// behind. Otherwise the state does that between its other work, in small steps.
    pub reads_history_apart: bool,
    /// Bytes of entries that may be applied beyond the store's last sync. Further entries wait. A
    /// value below `log_bytes_max` counts as that size.
    pub store_lag_bytes_max: u64,
}

impl Default for Config {
    /// etcd's defaults for one member without a name.
    fn default() -> Self {
        Self {
            member: MemberId(0),
            cluster: ClusterId(0),
            name: String::new(),
            client_urls: Vec::new(),
            bootstrap: Vec::new(),
            seed: 0,
            boot: 0,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            note_interval: Duration::from_secs(60),
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            log_bytes_max: 64 << 20,
            request_bytes_max: 1_572_864,
            txn_ops_max: 128,
            answer_bytes_max: ANSWER_BYTES_MAX,
            quota_backend_bytes: 2 << 30,
            auto_compaction: AutoCompaction::Off,
            watch_progress_interval: Duration::from_secs(600),
            learners_max: 1,
            is_reconfig_strict: true,
            token_ttl: Duration::from_secs(300),
            lease_checkpoint_interval: Duration::from_secs(300),
            has_served: false,
            etcd_members: Vec::new(),
            log_is_from_etcd: false,
            newcomers_need_snapshot: false,
            rules_known: ApplyRules::NEWEST,
            tight_limits: TightLimits::default(),
            stands_first: false,
            has_backup: false,
            learner_serves_watches: false,
            has_fast_failover: false,
            leader_priority: None,
            append_delay: Duration::ZERO,
            shared_log_bytes_max: u64::MAX,
            sends_clients_away: false,
            keeps_lease_time: false,
            knows_limits: false,
            expires_proposals: false,
            notes_deletions: false,
            reads_history_apart: false,
            store_lag_bytes_max: 64 << 20,
        }
    }
}

impl Config {
    /// The settings of a server that is started without flags and has no memory limit, for one
    /// member without a name. Unlike [`default`](Self::default), they turn on what Quorate adds to
    /// raft. A server also sets [`reads_history_apart`](Self::reads_history_apart), which is off
    /// here because it adds to a shell's duties.
    pub fn shipped() -> Self {
        let etcd = Self::default();
        Self {
            has_fast_failover: true,
            leader_priority: Some(0),
            append_delay: Duration::from_millis(5),
            shared_log_bytes_max: etcd.log_bytes_max / 16,
            sends_clients_away: true,
            keeps_lease_time: true,
            knows_limits: true,
            expires_proposals: true,
            ..etcd
        }
    }

    /// The defaults for that member of that cluster.
    pub fn of(member: MemberId, cluster: ClusterId) -> Self {
        Self { member, cluster, ..Self::default() }
    }

    /// Refuses timers that would always be due, or would overflow.
    pub(crate) fn check(&self) -> Result<(), StorageFault> {
        let timers = [
            ("heartbeat_interval", self.heartbeat_interval),
            ("election_timeout", self.election_timeout),
        ];
        match timers.into_iter().find(|(_, time)| time.is_zero() || *time > TIMER_MAX) {
            Some((name, time)) => Err(StorageFault::new(format!(
                "the setting {name} is {time:?}, but must be above zero and at most a year"
            ))),
            None => Ok(()),
        }
    }

    /// Ticks of raft's clock in one election timeout.
    pub fn election_ticks(&self) -> usize {
        let ticks = self.election_timeout.as_nanos() / self.heartbeat_interval.as_nanos().max(1);
        usize::try_from(ticks).unwrap_or(usize::MAX).max(2)
    }

    /// The time a proposal or a ReadIndex request may take: 5 s and two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// The time after which a proposal fails. If proposals [expire](Self::expires_proposals), the
    /// leader takes one only in the first seven eighths of that time: a request's timeout.
    pub fn write_timeout(&self) -> Duration {
        let timeout = self.request_timeout();
        if self.expires_proposals { timeout * 8 / 7 } else { timeout }
    }

    /// The shortest lease granted, in seconds: one and a half election timeouts, rounded up.
    pub fn lease_ttl_min(&self) -> i64 {
        let least = (self.election_timeout.as_millis() * 3).div_ceil(2_000);
        i64::try_from(least).unwrap_or(i64::MAX)
    }
}
