//! Logs and counts the events of a member's four event loops: replica, log, state and store. A
//! *turn* is one iteration of a loop.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::error::Misbehaviour;
use quorate_core::ids::{ClusterId, MemberId, Term};
use quorate_core::input::Role;
use quorate_core::member::{ApplyRules, Config, Note, Unfit};
use quorate_proto::etcdserverpb as pb;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::Observer;
use crate::clock::since_epoch;
use crate::disk::{AppendCost, Size};
use crate::logging::{AuditLog, LastLogged, MemberNames, list};
use crate::metrics::{Metrics, Op, to_gauge_value};
use crate::mutex::Mutex;
use crate::units::{show_bytes, show_duration};

/// Turns the events of the loops into log lines and metrics.
#[derive(Debug)]
pub struct DriverLog {
    member: MemberId,
    cluster: ClusterId,
    /// The name and client URLs that this member publishes, as etcd writes them.
    attributes: String,
    /// The last leader, and its term, while it is not known to be lost.
    leader: Mutex<Option<(MemberId, Term)>>,
    /// Whether this member founds a new cluster, has had no leader yet, and has not logged that.
    is_founding: Mutex<bool>,
    names: MemberNames,
    metrics: Arc<Metrics>,
    /// A turn that applies entries for longer is logged.
    apply_max: Duration,
    losses: watch::Sender<Option<Loss>>,
    /// The leader that a majority follows, if its committed log has diverged from this member's.
    outvoted_by: watch::Sender<Option<MemberId>>,
    /// The store's size and the free disk space, as measured last.
    size: Mutex<Size>,
    /// Limits the rate of lines about invalid messages, of which a peer may send many.
    misbehaviour: Mutex<LastLogged<(MemberId, Misbehaviour)>>,
    audit_log: Option<Arc<AuditLog>>,
}

/// This member has no data, but other members have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The leader that was asked for a snapshot, if there is one.
    pub leader: Option<MemberId>,
}

impl DriverLog {
    /// Creates the observer of a member's loops. It warns if a turn applies entries for longer than
    /// `apply_max`.
    pub fn of(
        config: &Config,
        names: &MemberNames,
        metrics: &Arc<Metrics>,
        apply_max: Duration,
    ) -> Self {
        Self {
            member: config.member,
            cluster: config.cluster,
            attributes: format!(
                "{{Name:{} ClientURLs:[{}]}}",
                config.name,
                config.client_urls.join(" ")
            ),
            leader: Mutex::default(),
            is_founding: Mutex::new(!config.bootstrap.is_empty()),
            names: names.clone(),
            metrics: Arc::clone(metrics),
            apply_max,
            losses: watch::Sender::default(),
            outvoted_by: watch::Sender::default(),
            size: Mutex::default(),
            misbehaviour: Mutex::default(),
            audit_log: None,
        }
    }

    /// Sets the audit log, which records deleted keys.
    pub(crate) fn with_audit_log(self, audit_log: Option<Arc<AuditLog>>) -> Self {
        Self { audit_log, ..self }
    }

    /// Subscribes to reports of lost data, which repeat until the data is back.
    pub fn losses(&self) -> watch::Receiver<Option<Loss>> {
        self.losses.subscribe()
    }

    /// Waits until a majority follows a leader whose committed log has diverged from this member's,
    /// and returns that leader.
    pub(crate) async fn outvoted(self: Arc<Self>) -> MemberId {
        let mut reports = self.outvoted_by.subscribe();
        let leader = reports.wait_for(Option::is_some).await.ok().and_then(|leader| *leader);
        leader.expect("the sender is in `self`")
    }

    fn note_other_history(&self, leader: MemberId, is_outvoted: bool) {
        if is_outvoted {
            self.outvoted_by.send_replace(Some(leader));
            return;
        }
        warn!(
            "local-member-id" = %self.member, "remote-peer-id" = %leader,
            "remote-peer-name" = self.names.name(leader),
            advice = "machines were put back to old copies. Start all members: those that differ \
                      from a working majority then stop, and keep their data",
            "the leader has another history, so this member refuses its entries"
        );
    }
}

fn log_new_layout(own: MemberId, rules: ApplyRules) {
    info!(
        "local-member-id" = %own, layout = rules.number(),
        "the cluster has changed its store layout: do not start releases that do not know it, \
         which refuse this data"
    );
}

fn explain_misbehaviour(how: Misbehaviour) -> &'static str {
    match how {
        Misbehaviour::Malformed => "it is malformed; check that both members run the same release",
        Misbehaviour::Misdelivered => {
            "it is for another member; check the peer URLs that `member list` shows"
        }
        Misbehaviour::Stranger => "it is not a member, or was removed from the cluster",
        Misbehaviour::Inconsistent => {
            "it does not fit this member's log; if either member lost data, remove that one from \
             the cluster and add it again. With --join, only remove it: it joins by itself"
        }
        Misbehaviour::MissingEntries => {
            "it counts on entries that this member does not have, as after a start from an old \
             copy of the data directory; this member does not vote until it has them again"
        }
    }
}

fn log_expired(from: MemberId) {
    debug!("remote-peer-id" = %from, "dropped writes that arrived too late");
}

fn log_stall(number: u64) {
    warn!(
        number,
        "the disk has not synced the log for half an election timeout: a leader hands over"
    );
}

fn log_lag(by: Duration) {
    warn!(
        "later-by" = ?by,
        "this leader's disk is slower than a majority's: handing leadership over"
    );
}

fn log_ambiguous_role(role: &str) {
    warn!(
        "role-name" = role,
        advice = "revoke the permissions that begin with the same key, and grant them through \
                  roles of at most 12 permissions",
        "a role may differ on members of etcd or of an earlier release: it has more than 12 \
         permissions, and some begin with the same key"
    );
}

/// Lines about leadership.
impl DriverLog {
    fn log_role(&self, leader: MemberId, term: Term) {
        let own = self.member;
        let is_leader = leader == self.member;
        self.metrics.observe_role(Role { term, leader: Some(leader), is_leader });
        if *self.leader.lock() == Some((leader, term)) {
            return;
        }
        self.log_lost_leader(Some(term));
        if is_leader {
            info!(logger = "raft", "{own} became leader at term {term}");
        }
        info!(
            logger = "raft",
            "leader-name" = self.names.name(leader),
            "raft.node: {own} elected leader {leader} at term {term}"
        );
        *self.leader.lock() = Some((leader, term));
        *self.is_founding.lock() = false;
    }

    /// Logs, once, that the last leader was lost. `term` is the current term, if it is known.
    fn log_lost_leader(&self, term: Option<Term>) {
        let Some((leader, led)) = self.leader.lock().take() else { return };
        let own = self.member;
        let term = term.unwrap_or(led);
        info!(
            logger = "raft",
            "leader-name" = self.names.name(leader),
            "raft.node: {own} lost leader {leader} at term {term}"
        );
    }

    fn log_step_down(&self, term: Term, to: Option<MemberId>, why: &str) {
        self.log_lost_leader(Some(term));
        let own = self.member;
        let term = term.get();
        let Some(to) = to else {
            warn!("local-member-id" = %own, term, why, "stepped down: {why}");
            return;
        };
        let name = self.names.name_or_id(to);
        warn!(
            "local-member-id" = %own, "remote-peer-id" = %to, term, why,
            "handed leadership to {name}: {why}"
        );
    }

    fn log_no_leader(&self, silent: &[MemberId], has_quorum: bool) {
        self.log_lost_leader(None);
        let own = self.member;
        let what = if has_quorum { "leader" } else { "quorum" };
        let names = self.names.list(silent);
        let urls = self.names.list_urls(silent);
        // Founders take different times to create their files, so only a second report warns.
        if std::mem::take(&mut *self.is_founding.lock()) {
            return info!("local-member-id" = %own, silent = urls, "waiting for the first leader");
        }
        let reason = match silent {
            [] => "although all members answer; check whether their disks are slow".to_owned(),
            [_] => format!("because {names} does not answer; start it, or repair the network"),
            _ => format!("because {names} do not answer; start them, or repair the network"),
        };
        let advice = (!silent.is_empty()).then_some(
            "a member that runs is silent, too, if it has lost its data, or does not reach this \
             member. If this member has moved, tell the others with `member update`. \
             `quorate ctl cluster status` says why each one is silent",
        );
        warn!(
            "local-member-id" = %own, silent = urls, advice,
            "no {what}: writes are refused, {reason}"
        );
    }

    fn log_leader_found(&self, after: Duration) {
        info!(
            "local-member-id" = %self.member, after = show_duration(after),
            "there is a leader again: writes are accepted"
        );
    }
}

/// Lines about members.
impl DriverLog {
    fn log_without_data(&self, member: MemberId) {
        let name = self.names.name_or_id(member);
        info!(
            "remote-peer-id" = %member,
            "member {name} has no data: it counts toward no quorum until it has received a snapshot"
        );
    }

    fn log_added(&self, member: &pb::Member) {
        info!(
            "cluster-id" = %self.cluster, "local-member-id" = %self.member,
            "added-peer-id" = %MemberId(member.id),
            "added-peer-peer-urls" = list(&member.peer_ur_ls),
            "added-peer-is-learner" = member.is_learner,
            "added member"
        );
    }

    fn log_promoted(&self, member: MemberId) {
        info!(
            "cluster-id" = %self.cluster, "local-member-id" = %self.member,
            "promoted-member-id" = %member, "remote-peer-name" = self.names.name(member),
            "promote member"
        );
    }

    fn log_updated(&self, member: &pb::Member) {
        info!(
            "cluster-id" = %self.cluster, "local-member-id" = %self.member,
            "updated-remote-peer-id" = %MemberId(member.id), "remote-peer-name" = member.name,
            "updated-remote-peer-urls" = list(&member.peer_ur_ls),
            "updated-remote-peer-is-learner" = member.is_learner,
            "updated member"
        );
    }

    fn log_removed(&self, member: &pb::Member) {
        let own = self.member;
        let id = MemberId(member.id);
        info!(
            "cluster-id" = %self.cluster, "local-member-id" = %own,
            "removed-remote-peer-id" = %id, "remote-peer-name" = member.name,
            "removed-remote-peer-urls" = list(&member.peer_ur_ls),
            "removed-remote-peer-is-learner" = member.is_learner,
            "removed member"
        );
        if id == own {
            warn!(
                "local-member-id" = %own,
                "this member was removed from the cluster; it exits when another member confirms \
                 that"
            );
        }
    }

    fn log_published(&self) {
        info!(
            "local-member-id" = %self.member, "local-member-attributes" = self.attributes,
            "cluster-id" = %self.cluster,
            "published local member to cluster through raft"
        );
    }

    fn log_version(&self, before: &str, version: &str) {
        let own = self.member;
        let cluster = self.cluster;
        // Only the cluster's minor version counts.
        let version = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
        if before.is_empty() {
            info!(
                "cluster-id" = %cluster, "local-member-id" = %own, "cluster-version" = version,
                "set initial cluster version"
            );
        } else {
            info!(
                "cluster-id" = %cluster, "local-member-id" = %own, from = before, to = version,
                "updated cluster version"
            );
        }
    }
}

/// Lines about space.
impl DriverLog {
    fn log_disk(&self, is_low: bool) {
        let own = self.member;
        let free = show_bytes(self.size().disk_free);
        if is_low {
            warn!(
                "local-member-id" = %own, free,
                "the disk is nearly full, with {free} free: this member does not lead, and gets no \
                 new entries while the others are a majority; free disk space, and it catches up \
                 by itself"
            );
        } else {
            info!("local-member-id" = %own, free, "the disk has enough free space again");
        }
    }

    fn log_no_snapshot(&self, leader: MemberId) {
        let name = self.names.name_or_id(leader);
        warn!(
            "local-member-id" = %self.member,
            leader = %leader,
            "this member's data is lost or corrupt, and the leader, {name}, runs etcd, which sends \
             no snapshot on request: move leadership to a member that runs Quorate, or remove this \
             member from the cluster and add it again"
        );
    }

    fn log_outdated(&self, member: MemberId, is_outdated: bool) {
        let name = self.names.name_or_id(member);
        if is_outdated {
            warn!(
                "remote-peer-id" = %member,
                "{name} runs a release that is too old for this cluster, and gets no new entries: \
                 upgrade it to the release of this member"
            );
        } else {
            info!("remote-peer-id" = %member, "{name} was upgraded, and gets new entries again");
        }
    }

    fn log_full_disks(&self, members: &[MemberId]) {
        let names = self.names.list(members);
        warn!(
            "local-member-id" = %self.member, members = names,
            "writes are refused, because the disks of too many members are nearly full: {names}; \
             free disk space there, and writes continue by themselves"
        );
    }

    fn log_alarm(&self, member: MemberId, alarm: &str, raised: bool) {
        let name = self.names.name_or_id(member);
        let what = match (alarm, raised) {
            (_, false) => "alarm disarmed".to_owned(),
            ("NOSPACE", true) if member.get() == self.cluster.get() => {
                "alarm raised: the disks of too many members are nearly full, so the cluster \
                 refuses writes; free disk space, and the alarm ends by itself"
                    .to_owned()
            }
            ("NOSPACE", true) => format!(
                "alarm raised: the data of {name} has reached its quota, so the cluster refuses \
                 writes; `quorate ctl usage` shows what fills it: delete keys and compact the \
                 history, or raise the quota with `limit quota`, then run `alarm disarm`"
            ),
            ("CORRUPT", true) if member == MemberId(0) => {
                "alarm raised: the members' data differs and no majority agrees, so the cluster \
                 refuses writes; this is not repaired automatically: restore a snapshot"
                    .to_owned()
            }
            ("CORRUPT", true) => format!(
                "alarm raised: the data of {name} is corrupt, so the cluster refuses writes until \
                 it is repaired"
            ),
            (_, true) => "alarm raised".to_owned(),
        };
        warn!(%member, "member-name" = self.names.name(member), alarm, raised, "{what}");
    }

    fn log_suspected(&self, leader: MemberId, refuses_connections: bool) {
        let why = if refuses_connections { "it refuses connections" } else { "it is silent" };
        warn!(
            "local-member-id" = %self.member, "leader-id" = %leader,
            "leader-name" = self.names.name(leader), why,
            "a majority has lost the leader, and elects another one before the election timeout"
        );
    }

    fn log_false_alarm(&self, leader: MemberId, tolerance: Duration) {
        warn!(
            "local-member-id" = %self.member, "leader-id" = %leader,
            "leader-name" = self.names.name(leader), tolerance = show_duration(tolerance),
            "a silent leader was alive: this member now waits longer before it suspects a leader"
        );
    }

    fn log_fitness(&self, unfit: Option<Unfit>) {
        self.metrics.note_unfit(unfit.is_some());
        let Some(unfit) = unfit else {
            return info!("local-member-id" = %self.member, "this member serves its clients again");
        };
        // Members never start at the same moment, and have no clients before their first leader.
        if unfit == Unfit::CutOff && self.metrics.leader_changes.get() == 0 {
            return info!("local-member-id" = %self.member, "this member waits for the others");
        }
        warn!(
            "local-member-id" = %self.member, why = unfit.why(),
            "this member cannot serve, and sends its clients to the other members"
        );
    }

    fn size(&self) -> Size {
        *self.size.lock()
    }
}

impl Observer for DriverLog {
    #[allow(deprecated)]
    fn note(&self, note: &quorate_core::released::Note) {
        self.on_note(&note.clone().into());
    }

    fn on_note(&self, note: &Note) {
        let own = self.member;
        match note {
            Note::BecameLeader { term } => self.log_role(own, *term),
            Note::Follows { leader, term } => self.log_role(*leader, *term),
            Note::SteppedDown { term, to, why } => self.log_step_down(*term, *to, why),
            Note::NoLeader { silent, has_quorum } => self.log_no_leader(silent, *has_quorum),
            Note::LeaderFound { after } => self.log_leader_found(*after),
            Note::LeaderSuspected { leader, refuses_connections } => {
                self.log_suspected(*leader, *refuses_connections);
            }
            Note::FalseAlarm { leader, tolerance } => self.log_false_alarm(*leader, *tolerance),
            Note::Fitness { unfit, .. } => self.log_fitness(*unfit),
            Note::ProposalsExpired { from, .. } => log_expired(*from),
            Note::HandsOver { to, .. } => debug!(%to, "handing leadership over"),
            Note::LogStalled { number } => log_stall(*number),
            Note::LogLags { by } => log_lag(*by),
            Note::DataLost { leader } => {
                _ = self.losses.send_replace(Some(Loss { leader: *leader }))
            }
            Note::OtherHistory { leader, is_outvoted, .. } => {
                self.note_other_history(*leader, *is_outvoted);
            }
            Note::PeerWithoutData { member } => self.log_without_data(*member),
            Note::DiskLow { is_low } => self.log_disk(*is_low),
            Note::DisksFull { members } => self.log_full_disks(members),
            Note::NoSnapshot { leader } => self.log_no_snapshot(*leader),
            Note::RulesChanged { rules } => log_new_layout(own, *rules),
            Note::MemberOutdated { member, is_outdated } => {
                self.log_outdated(*member, *is_outdated);
            }
            Note::Published => self.log_published(),
            Note::ClusterVersion { before, version } => self.log_version(before, version),
            Note::MemberAdded { member } => self.log_added(member),
            Note::MemberRemoved { member } => self.log_removed(member),
            Note::MemberPromoted { member } => self.log_promoted(*member),
            Note::MemberUpdated { member } => self.log_updated(member),
            Note::CompactionFinished { revision } => {
                self.metrics.disk.compacted_at.set(to_gauge_value(since_epoch().as_secs()));
                info!("compact-revision" = revision.get(), "finished scheduled compaction");
            }
            Note::SnapshotApplied { index } => {
                info!("incoming-leader-snapshot-index" = index.get(), "applied snapshot");
            }
            Note::Fenced { why } => {
                warn!(
                    "local-member-id" = %own,
                    why,
                    "this member's data is corrupt: it serves no requests until a snapshot from \
                     the leader has replaced it"
                );
            }
            Note::Repaired => {
                info!(
                    "local-member-id" = %own,
                    "a snapshot from the leader has replaced this member's corrupt data"
                );
            }
            Note::Alarm { member, kind, raised } => self.log_alarm(*member, kind, *raised),
            Note::AmbiguousRole { role } => log_ambiguous_role(role),
            Note::KeysDeleted { revision, user, lease, keys, .. } => {
                self.audit_log.iter().for_each(|it| it.push_deletion(*revision, user, *lease, keys))
            }
            _ => info!("local-member-id" = %own, ?note, "the member reports an event"),
        }
    }

    fn misbehaved(&self, from: MemberId, how: Misbehaviour) {
        let mut logged = self.misbehaviour.lock();
        if logged.is_due((from, how)) {
            let name = self.names.name_or_id(from);
            let reason = explain_misbehaviour(how);
            warn!("remote-peer-id" = %from, ?how, "ignored a message from {name}: {reason}");
        }
    }

    fn log_appended(&self, cost: AppendCost) {
        let disk = &self.metrics.disk;
        disk.wal_fsync.observe(cost.sync_time);
        disk.wal_write.observe(cost.write_time);
        disk.wal_bytes.inc_by(to_gauge_value(cost.bytes));
    }

    fn store_measured(&self, size: &Size) {
        self.metrics.disk.free.set(to_gauge_value(size.disk_free));
        *self.size.lock() = *size;
    }

    fn store_compressed(&self, ratio: f64) {
        self.metrics.compression_ratio.set(ratio);
    }

    fn defragmenting(&self, took: Option<Duration>) {
        let disk = &self.metrics.disk;
        disk.defragmenting.set(i64::from(took.is_none()));
        if let Some(took) = took {
            disk.defragment.observe(took);
        }
    }

    fn applied(&self, op: Op, is_success: bool, took: Duration) {
        self.metrics.work.note_applied(op, is_success, took);
    }

    fn turn_applied(&self, took: Duration) {
        if took > self.apply_max {
            self.metrics.work.slow_applies.add(1);
            warn!(
                took = show_duration(took),
                "expected-duration" = show_duration(self.apply_max),
                prefix = "",
                "apply request took too long"
            );
        }
    }

    fn store_written(&self, took: Duration) {
        self.metrics.disk.store_commit.observe(took);
    }
}
