//! The state of members, links and disks, and which of them an outcome depends on.
//!
//! ```text
//!   a call at a member needs:   that member -- link -- the leader -- links -- any quorum
//! ```
//!
//! So a fault at a minority of the members excuses nothing at the other members. A fault "excuses"
//! a delay, refusal or election if it is a documented reason why that outcome is no violation.
//! Queries return the time until which an outcome is excused.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::Role;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::input::Memory;
use quorate_core::limits::APPLY_GAP_MAX;
use quorate_core::member::{ApplyRules, Config, Facts, Note, Roster, StateInput, ToState};
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Sent};
use quorate_io_sim::world::shell_observation::{ShellObservation, Timing, Trouble};
use quorate_proto::etcdserverpb::{self as pb, AlarmType};
use quorate_proto::raftpb::MessageType::MsgAppResp;

use super::excuses::{Excuses, Place, Timers};
use super::store_lag::StoreLag;
use super::table::{Cause, Effect};
use crate::oracle::liveness::Pace;

/// The drift beyond which a leader's heartbeats may be too slow for its followers.
const DRIFT_PPM_MAX: u64 = 100_000;
/// The time for two syncs of a healthy disk, and for the passes of the event loop around them.
const SYNCS_MAX: Duration = Duration::from_millis(30);

/// A member that runs.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) priority: i32,
    rules_known: ApplyRules,
    rules: ApplyRules,
    pub(super) role: Role,
    /// Whether its state machine, and not only Raft, knows that it leads.
    knows_that_it_leads: bool,
    pub(super) committed: LogIndex,
    pub(super) applied: LogIndex,
    pub(super) voters: Vec<MemberId>,
    pub(super) list: Arc<[pb::Member]>,
    pub(super) roster: Arc<Roster>,
    pub(super) store_bytes: u64,
    store_lag: StoreLag,
    pub(super) awaits_snapshot_since: Option<Time>,
    watched_since: Option<Time>,
    pub(super) unfit_since: Option<Time>,
    pub(super) fenced_since: Option<Time>,
    pub(super) disk_alarm_since: Option<Time>,
}

/// Everything that the oracle knows about the simulated cluster and its faults.
#[derive(Debug, Default)]
pub(super) struct GroundTruth {
    pub(super) config: Config,
    pub(super) timing: Timing,
    pub(super) timers: Timers,
    pub(super) excuses: Excuses,
    pub(super) members: BTreeMap<MemberId, Member>,
    /// The member that leads the newest term with a leader.
    pub(super) leader: Option<MemberId>,
    /// The role with which the last such leader began, and when it began or ended.
    pub(super) leadership: (Role, Time),
    /// The smallest quota that was ever set.
    pub(super) quota: u64,
    pub(super) has_had_full_disk: bool,
}

impl GroundTruth {
    pub(super) fn new(config: Config, timing: Timing, pace: Pace) -> Self {
        use TightLimit::{AppendBytes, AppendsInFlight, ApplyBytes, ApplyGap};
        let lead_time = 2 * timing.message_max + SYNCS_MAX;
        let timers = Timers {
            pace,
            heartbeat_interval: config.heartbeat_interval,
            request_timeout: config.request_timeout(),
            lead_time,
        };
        let excuses = Excuses::new(&timers);
        let quota = config.quota_backend_bytes;
        let mut truth = Self { config, timing, timers, excuses, quota, ..Self::default() };
        let mut log_limits = [AppendBytes, AppendsInFlight, ApplyBytes, ApplyGap].into_iter();
        let conditions = [
            (Cause::TinyLimit, log_limits.any(|limit| truth.is_tiny(limit))),
            (Cause::SkewedClock, pace.drift_ppm > DRIFT_PPM_MAX),
            (Cause::Election, true),
        ];
        for (cause, holds) in conditions {
            truth.excuses.set(Time::ZERO, Place::Cluster, cause, holds);
        }
        truth
    }

    pub(super) const fn is_tiny(&self, limit: TightLimit) -> bool {
        self.config.tight_limits.bound(limit, usize::MAX) < usize::MAX
    }

    /// The leader, with its ID.
    pub(super) fn leading(&self) -> Option<(MemberId, &Member)> {
        Some((self.leader?, self.members.get(&self.leader?)?))
    }

    pub(super) fn term_of(&self, member: MemberId) -> Term {
        self.members.get(&member).map_or(Term(0), |member| member.role.term)
    }

    /// The time until which a member's own causes, or the cluster's, excuse an effect.
    pub(super) fn at(&self, member: MemberId, effect: Effect) -> Time {
        let own = self.excuses.until(Place::Member(member), effect);
        own.max(self.excuses.until(Place::Cluster, effect))
    }

    /// The time until which the causes at two members, or on their link, excuse an effect.
    pub(super) fn between(&self, one: MemberId, other: MemberId, effect: Effect) -> Time {
        if !self.members.contains_key(&one) || !self.members.contains_key(&other) {
            return Time::FAR;
        }
        let link = self.excuses.until(Place::link(one, other), effect);
        link.max(self.at(one, effect)).max(self.excuses.until(Place::Member(other), effect))
    }

    /// The time until which causes at a member, at the leader or on their link excuse an effect.
    pub(super) fn following(&self, member: MemberId, effect: Effect) -> Time {
        match self.leading() {
            // An election is under way, of which the leader has not heard yet.
            _ if self.term_of(member) > self.leadership.0.term => Time::FAR,
            Some((id, leader)) if leader.list.iter().any(|other| other.id == member.get()) => {
                self.between(member, id, effect)
            }
            _ => Time::FAR,
        }
    }

    /// The earliest time after which a quorum of the leader's voters is no longer excused.
    pub(super) fn of_quorum(&self, excused: impl Fn(MemberId) -> Time) -> Time {
        let Some((_, leader)) = self.leading() else { return Time::FAR };
        let mut times: Vec<_> = leader.voters.iter().copied().map(excused).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or(Time::FAR)
    }

    /// The time until which these effects are excused for a call at this member, which needs the
    /// member, the leader and a quorum.
    pub(super) fn serving(&self, member: MemberId, effects: &[Effect]) -> Time {
        let hindered = |member| {
            effects.iter().map(|effect| self.following(member, *effect)).fold(Time::ZERO, Time::max)
        };
        hindered(member).max(self.of_quorum(hindered))
    }

    /// The time until which an effect is excused at any member of the cluster.
    pub(super) fn anywhere(&self, effect: Effect) -> Time {
        let Some((_, leader)) = self.leading() else { return Time::FAR };
        let all = leader.list.iter().map(|member| self.following(MemberId(member.id), effect));
        all.max().unwrap_or(Time::FAR)
    }

    /// The time until which full disks may leave too few voters that work.
    pub(super) fn short_of_space(&self) -> Time {
        let full = |member| self.at(member, Effect::DiskAlarm);
        let unfit = |voter| full(voter).max(self.following(voter, Effect::Delay));
        self.of_quorum(unfit)
    }

    pub(super) fn note(&mut self, member: MemberId, cause: Cause, end: Time) {
        self.excuses.note(Place::Member(member), cause, end);
    }

    pub(super) fn set(&mut self, now: Time, member: MemberId, cause: Cause, holds: bool) {
        self.excuses.set(now, Place::Member(member), cause, holds);
    }

    fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.entry(id).or_default()
    }

    pub(super) fn follow(&mut self, now: Time, seen: &Observation) {
        match seen {
            Observation::Stopped { member, .. } => {
                self.follow_role(now, *member, Role::default());
                self.set_needs_snapshot(now, *member, false);
                self.members.remove(member);
                self.set(now, *member, Cause::Down, true);
                for cause in [Cause::Unfit, Cause::LowMemory, Cause::Leaderless, Cause::Etcd] {
                    self.set(now, *member, cause, false);
                }
            }
            Observation::RowsLost { member } => self.set(now, *member, Cause::MissingData, true),
            Observation::Role { member, role } => self.follow_role(now, *member, *role),
            Observation::CommitIndex { member, index } => {
                self.member(*member).committed = *index;
                self.follow_apply_gap(now, *member);
            }
            Observation::ConfState { member, conf_state, .. } => {
                let voters = conf_state.voters.iter().copied().map(MemberId);
                self.member(*member).voters = voters.collect();
                self.note(*member, Cause::MemberChange, now);
            }
            Observation::Committed { member, entries } => {
                self.follow_store_lag(now, *member, |lag| lag.on_committed(entries));
            }
            Observation::Synced { member, index } => {
                self.follow_store_lag(now, *member, |lag| lag.on_synced(*index));
            }
            Observation::Installed { member, metadata } => {
                self.follow_store_lag(now, *member, |lag| lag.on_synced(metadata.index));
                self.note(*member, Cause::Snapshot, now);
                self.set_needs_snapshot(now, *member, false);
            }
            Observation::Cut { member, metadata } if self.leader == Some(*member) => {
                self.note_lagging_members(now, metadata.index);
            }
            // Only a member without data rejects an append at the beginning of the log.
            Observation::Sent(Sent {
                kind: MsgAppResp,
                reject: true,
                index: LogIndex(0),
                from,
                ..
            }) => {
                self.set_needs_snapshot(now, *from, true);
            }
            _ => {}
        }
    }

    fn follow_store_lag(&mut self, now: Time, id: MemberId, change: impl FnOnce(&mut StoreLag)) {
        let Some(member) = self.members.get_mut(&id) else { return };
        change(&mut member.store_lag);
        if let Some(until) = member.store_lag.delays_until(now, &self.config) {
            self.note(id, Cause::SlowApply, until);
        }
    }

    /// Notes that each member that has not applied this index may need a snapshot.
    fn note_lagging_members(&mut self, now: Time, index: LogIndex) {
        let behind = self.members.iter().filter(|(_, member)| member.applied < index);
        for id in behind.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.set_needs_snapshot(now, id, true);
        }
    }

    /// Notes whether a member needs a snapshot.
    fn set_needs_snapshot(&mut self, now: Time, id: MemberId, needs_one: bool) {
        follow_since(&mut self.member(id).awaits_snapshot_since, now, needs_one);
        self.set(now, id, Cause::AwaitsSnapshot, needs_one);
    }

    fn follow_role(&mut self, now: Time, id: MemberId, role: Role) {
        self.member(id).role = role;
        // Voters that were rolled back use their terms again.
        let is_newest = role.term >= self.leadership.0.term
            || self.leader.is_none() && self.members.values().all(|it| it.role.term <= role.term);
        if role.is_leader && is_newest {
            self.leader = Some(id);
            self.leadership = (role, now);
        } else if self.leader == Some(id) {
            self.leader = None;
            self.leadership.1 = now;
        }
        if role.is_leader {
            self.excuses.note(Place::Cluster, Cause::Election, now);
        }
        self.excuses.set(now, Place::Cluster, Cause::Election, self.leader.is_none());
        self.note(id, Cause::Leaderless, now);
        self.set(now, id, Cause::Leaderless, role.leader.is_none());
    }

    pub(super) fn follow_shell(&mut self, now: Time, seen: &ShellObservation<'_>) {
        match *seen {
            ShellObservation::Opened(config) => self.follow_start(now, config),
            ShellObservation::Troubled { member, trouble, until, .. } => {
                // A leader counts the time of its handover in ticks.
                if trouble == Trouble::Pause && self.at(member, Effect::Transfer) >= now {
                    self.note(member, Cause::Handover, until);
                }
                if trouble == Trouble::Pause {
                    self.prolong_retry(now, member, until);
                }
                if trouble == Trouble::SlowStore {
                    self.follow_store_lag(now, member, |lag| lag.on_slow(until));
                }
                self.follow_trouble(member, trouble, until);
            }
            ShellObservation::Published(view) => self.follow_facts(now, view.facts()),
            ShellObservation::Fed { member, input, .. } => self.follow_input(now, member, input),
            ShellObservation::Noted { member, note } => self.follow_note(now, member, note),
            ShellObservation::EtcdKnown { member, has_etcd_members } => {
                self.set(now, member, Cause::Etcd, has_etcd_members);
            }
            ShellObservation::DigestAltered { .. } => {
                // A snapshot may pass the wrong data on, to any member and at any time.
                self.excuses.set(now, Place::Cluster, Cause::WrongData, true);
            }
            ShellObservation::Admission(admission) if admission.refused_by.is_some() => {
                self.note(admission.facts.member, Cause::ClientLimit, now);
            }
            ShellObservation::Took(Sent { kind: MsgAppResp, from, .. }) => {
                self.follow_acknowledgement(now, from);
            }
            ShellObservation::FoundingAbandoned => self.leadership = (Role::default(), now),
            _ => {}
        }
    }

    /// Extends the excuse for a lost request to the leader: the timer that repeats the request may
    /// stand still while its member is paused.
    fn prolong_retry(&mut self, now: Time, id: MemberId, until: Time) {
        let Some(link) = self.leader.map(|leader| Place::link(id, leader)) else { return };
        if self.excuses.until(link, Effect::Retry) >= now {
            self.excuses.note(link, Cause::LostMessage, until);
        }
    }

    /// The leader learns only from an acknowledgement that a follower now has watchers.
    fn follow_acknowledgement(&mut self, now: Time, id: MemberId) {
        let Some(since) = self.members.get(&id).and_then(|it| it.watched_since) else { return };
        let may_be_older =
            now <= since.max(self.following(id, Effect::Delay)) + self.timers.lead_time;
        if !may_be_older {
            self.set(now, id, Cause::NoWatchers, false);
        }
    }

    fn follow_start(&mut self, now: Time, config: &Config) {
        let Config { member: id, rules_known, leader_priority, .. } = *config;
        let priority = leader_priority.unwrap_or(0);
        *self.member(id) = Member { priority, rules_known, ..Member::default() };
        self.note(id, Cause::Down, now);
        for cause in [Cause::Down, Cause::FullDisk, Cause::MissingData] {
            self.set(now, id, cause, false);
        }
        self.set(now, id, Cause::Leaderless, true);
    }

    fn follow_trouble(&mut self, member: MemberId, trouble: Trouble, until: Time) {
        let own = Place::Member(member);
        let (place, cause) = match trouble {
            Trouble::LostMessage(peer) => (Place::link(member, peer), Cause::LostMessage),
            Trouble::LateMessage(peer) => (Place::link(member, peer), Cause::LateMessage),
            Trouble::Snapshot => (own, Cause::Snapshot),
            Trouble::Pause => (own, Cause::Pause),
            Trouble::SlowApply => (own, Cause::SlowApply),
            Trouble::SlowLog => (own, Cause::SlowLog),
            Trouble::SlowStore => (own, Cause::SlowStore),
            Trouble::MissingData => (own, Cause::MissingData),
            Trouble::Overload => (own, Cause::Overload),
            Trouble::RefusedConnection(peer) => {
                (Place::link(member, peer), Cause::RefusedConnection)
            }
            Trouble::HandoverRequest => (own, Cause::HandoverRequest),
            Trouble::OldRelease => (Place::Cluster, Cause::OldRelease),
            Trouble::Stray => (Place::Cluster, Cause::Stray),
            _ => return,
        };
        self.excuses.note(place, cause, until);
    }

    fn follow_input(&mut self, now: Time, id: MemberId, input: &StateInput) {
        match input {
            StateInput::DbSize { in_use, is_disk_low, .. } => {
                self.member(id).store_bytes = *in_use;
                self.has_had_full_disk |= is_disk_low;
                self.set(now, id, Cause::FullDisk, *is_disk_low);
            }
            StateInput::FromReplica(ToState::Role(role)) => {
                self.member(id).knows_that_it_leads = role.is_leader;
            }
            // The request arrived before the state machine learnt that it leads, so nobody answers
            // it.
            StateInput::Ask { from, .. } if !self.member(id).knows_that_it_leads => {
                self.excuses.note(Place::link(id, *from), Cause::LostMessage, now);
            }
            StateInput::Damaged { .. } => self.note(id, Cause::MissingData, now),
            StateInput::Memory(memory) => {
                self.set(now, id, Cause::LowMemory, *memory != Memory::Enough);
            }
            StateInput::FromReplica(ToState::TakeSnapshot) => {
                let applied = self.member(id).applied;
                self.note_lagging_members(now, applied);
            }
            StateInput::Limits(limits) => {
                self.quota = self.quota.min(limits.quota_bytes().unwrap_or(u64::MAX));
            }
            _ => {}
        }
    }

    fn follow_note(&mut self, now: Time, id: MemberId, note: &Note) {
        match note {
            Note::Fitness { unfit, .. } => {
                follow_since(&mut self.member(id).unfit_since, now, unfit.is_some());
                self.set(now, id, Cause::Unfit, unfit.is_some());
            }
            Note::NoSnapshot { .. } | Note::DataLost { leader: None } => {
                self.set_needs_snapshot(now, id, true)
            }
            Note::Fenced { .. } => self.set(now, id, Cause::Fenced, true),
            // An alarm may end before the member publishes a status that shows it.
            Note::Alarm { kind: "NOSPACE", .. } => self.note(id, Cause::SpaceAlarm, now),
            Note::Alarm { .. } => self.note(id, Cause::CorruptAlarm, now),
            _ => {}
        }
    }

    fn follow_apply_gap(&mut self, now: Time, id: MemberId) {
        let Member { committed, applied, .. } = *self.member(id);
        let gap = committed.get().saturating_sub(applied.get());
        self.set(now, id, Cause::FarBehind, gap > APPLY_GAP_MAX);
    }

    /// Derives causes from a member's published status. Other oracles check that status against the
    /// log.
    fn follow_facts(&mut self, now: Time, facts: &Facts) {
        let has_alarm = |kind| facts.alarms.iter().any(|alarm| alarm.alarm() == kind);
        let has_disk_alarm = facts.alarms.iter().any(|alarm| alarm.member_id == facts.cluster.0);
        let rules = self.members.values().map(|member| member.rules).max().unwrap_or_default();
        if facts.applied > self.member(facts.member).applied {
            self.set_needs_snapshot(now, facts.member, false);
        }
        let member = self.member(facts.member);
        member.applied = facts.applied;
        member.rules = facts.apply_rules;
        member.list = facts.members.clone();
        member.roster = facts.roster.clone();
        follow_since(&mut member.fenced_since, now, facts.is_fenced);
        follow_since(&mut member.disk_alarm_since, now, has_disk_alarm);
        follow_since(&mut member.watched_since, now, facts.watchers > 0);
        let conditions = [
            (Cause::Outdated, member.rules_known < rules),
            (Cause::RulesOfEtcd, facts.apply_rules == ApplyRules::Etcd),
            (Cause::Fenced, facts.is_fenced),
            (Cause::Learner, !facts.kind().votes() && !facts.roster.contains(facts.member)),
            (Cause::SpaceAlarm, has_alarm(AlarmType::Nospace)),
            (Cause::CorruptAlarm, has_alarm(AlarmType::Corrupt)),
        ];
        for (cause, holds) in conditions {
            self.set(now, facts.member, cause, holds);
        }
        self.follow_apply_gap(now, facts.member);
        if facts.watchers == 0 {
            self.set(now, facts.member, Cause::NoWatchers, true);
        }
    }
}

/// Keeps the time since which a condition holds.
pub(super) fn follow_since(since: &mut Option<Time>, now: Time, holds: bool) {
    *since = holds.then(|| since.unwrap_or(now));
}
