//! Checks the timing of leases: none ends early, none lives for ever, and only the leader ends one.
//!
//! ```text
//!   keep-alive called ------ acknowledged
//!          |------------ TTL ------------|   no expiry is proposed in here,
//!          '--- a fast clock ---'            or, with clocks that drift, in this
//!
//!   last possible renewal, or promotion of a new leader
//!          |-- TTL, extension, slow clock, delay -|   ended by here, if that leader commits
//!                                                     entries that it proposed later
//! ```
//!
//! - *No early end*: an acknowledged renewal counts from the time of its call. An answer does not
//!   count if the clock of its member, or of a leader, stood still shortly before.
//! - *Time to find a new leader*: until it is renewed, a lease lasts an election timeout longer
//!   than it had left at the election. Only for that long may the deposed leader still renew it.
//! - *Overdue leases*, whose renewal is late, get checkpoints of their remaining time instead of
//!   that extension: see `overdue.rs`.
//! - *Beside etcd*: a deposed leader of etcd renews for up to two election timeouts.
//! - *No endless lease*: checked whenever an entry is committed that the leader proposed after the
//!   lease was due, and at the end of a run, when no client has renewed a lease for a while.
//!   After a checkpoint, a new leader may only grant what was left then.
//! - *IDs that are used again*: a late expiry or checkpoint does not affect the next lease with the
//!   same ID. Older apply rules are exempt, because their entries do not name the index of the
//!   grant.
//! - *Only the leader*: an expiry or checkpoint enters the log in the term of the leader that
//!   proposed it.
//! - *Time to live*: at most the granted TTL plus the extension, at least what the last
//!   acknowledged renewal promises, at most what the last possible renewal or checkpoint allows.
//!
//! [`linear`](super::linear) checks which leases and keys exist, and that a lease and its keys end
//! in one revision.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_core::Role;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::member::{ApplyRules, StateInput};
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{CallId, Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb as pb;

use self::beside_etcd::BesideEtcd;
use self::overdue::OverdueSettings;
use super::liveness::Pace;
use super::wrong;
use crate::model::{Judged, LEASE_TTL_MAX};

const NAME: &str = "lease";
/// Maximum time from a lease's end to its revoke, lost proposals included, while entries commit.
const REVOKE_DELAY_MAX: Duration = Duration::from_secs(10);
/// The part of `REVOKE_DELAY_MAX` that does not grow with the election timeout, after a revoke was
/// refused.
const RETRY_MIN: Duration = Duration::from_secs(8);
/// Like `REVOKE_DELAY_MAX`, while no message is lost.
const REVOKE_DELAY_WITHOUT_FAULTS: Duration = Duration::from_secs(2);
/// Time for which a member may not know that it was deposed, after its clock stood still.
const STALE_LEADER_MAX: Duration = Duration::from_secs(4);

/// One lease from grant to end. An ID may be granted again.
#[derive(Debug)]
struct LeaseRecord {
    ttl: Duration,
    granted_in: Term,
    /// Distinguishes leases with the same ID.
    number: u64,
    /// Time of the newest call that was answered with a renewal.
    promised: Option<Time>,
    /// The last time at which a client may have renewed it.
    renewed: Time,
    /// Its newest checkpoint; `None` if it was renewed since.
    checkpoint: Option<Checkpoint>,
    /// The shortest remaining time that any checkpoint has recorded, or else the TTL.
    left_min: Duration,
    /// Whether a checkpoint was ever proposed.
    has_had_checkpoint: bool,
    /// Time at which its expiry was proposed, if it expired.
    ended: Option<Time>,
    /// The entry that granted it, if an earlier lease had this ID.
    granted_again: Option<LogIndex>,
    /// Whether an expiry or checkpoint for that earlier lease may have hit this one. Rules without
    /// grant indexes allow that.
    is_mixed_up: bool,
    is_over: bool,
}

/// A lease's remaining time, as a checkpoint entry records it.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    term: Term,
    proposed: Time,
    committed: Time,
    left: Duration,
}

/// A call about one lease.
#[derive(Debug)]
struct LeaseCall {
    lease: i64,
    at: Time,
    /// The lease's `number` when the call was made, if the lease existed.
    number: Option<u64>,
    /// The lease's `promised` time when the call was made.
    promised: Option<Time>,
    renews: bool,
    /// The member that was called.
    member: MemberId,
    /// The term in which that member led then, if it did.
    led_in: Option<Term>,
}

/// The leader of the newest term.
#[derive(Clone, Copy, Debug)]
struct Leadership {
    member: MemberId,
    term: Term,
    elected: Time,
    /// The latest time at which this leader can have started the timers of the leases.
    since: Option<Time>,
}

/// A proposal, with the role of the member that made it.
#[derive(Debug)]
struct Proposal {
    at: Time,
    role: Role,
    /// The member had applied at least this entry.
    applied: LogIndex,
}

/// Checks that leases end neither early nor late, and only by the leader.
#[derive(Debug, Default)]
pub struct Lease {
    pace: Pace,
    /// Requests that auth refuses neither grant nor revoke leases.
    entry_check: Judged,
    records: BTreeMap<i64, LeaseRecord>,
    grant_count: u64,
    /// Committed grants that no leader has applied yet. A lease's time begins only then.
    unapplied: Vec<(LogIndex, i64)>,
    asked: BTreeMap<CallId, LeaseCall>,
    grants: BTreeMap<CallId, Time>,
    /// The forwarded renewals that have arrived, by the member and the ID of its question.
    forwarded: BTreeSet<(MemberId, u64)>,
    roles: BTreeMap<MemberId, Role>,
    leadership: Option<Leadership>,
    /// The first entry of the leader's term.
    first_of_term: Option<LogIndex>,
    client_proposals: BTreeSet<u64>,
    proposals: BTreeMap<u64, Proposal>,
    committed: LogIndex,
    applied: BTreeMap<MemberId, LogIndex>,
    /// A proposal need not name the index of its lease's grant if its member had not yet applied
    /// this entry.
    grant_index_optional_until: LogIndex,
    /// Members whose clock stands still, and whether they led when it stopped.
    frozen: BTreeMap<MemberId, bool>,
    /// When each member's clock last began to run again.
    thawed: BTreeMap<MemberId, Time>,
    /// When the clock of a leader last began to run again.
    leader_thawed: Time,
    /// The last time at which revokes were held up, by a CORRUPT alarm or by a slow earlier revoke.
    revokes_stalled_at: Option<Time>,
    next_check: Time,
    etcd: BesideEtcd,
    overdue_settings: Option<OverdueSettings>,
}

impl Lease {
    /// Creates the oracle for a cluster with these timeouts and clocks.
    pub fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    /// The last time at which the clock of a leader, or of the member that answered, stood still.
    fn last_frozen_at(&self, now: Time, answered: Option<MemberId>) -> Time {
        if self.frozen.iter().any(|(member, has_led)| *has_led || Some(*member) == answered) {
            return now;
        }
        let own = answered.and_then(|member| self.thawed.get(&member));
        own.copied().unwrap_or(Time::ZERO).max(self.leader_thawed)
    }

    fn note_role(&mut self, at: Time, member: MemberId, role: Role) {
        self.roles.insert(member, role);
        if role.is_leader && self.leadership.is_none_or(|leadership| leadership.term < role.term) {
            self.leadership =
                Some(Leadership { member, term: role.term, elected: at, since: None });
            self.etcd.elections.insert(role.term, at);
            self.first_of_term = None;
        } else if let Some(leadership) = &mut self.leadership
            && leadership.member == member
            && !(role.is_leader && role.term == leadership.term)
        {
            leadership.since = None;
            self.first_of_term = None;
        }
    }

    fn note_applied(&mut self, at: Time, member: MemberId, index: LogIndex) {
        self.applied.insert(member, index);
        let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.member == member)
        else {
            return;
        };
        for (_, lease) in self.unapplied.extract_if(.., |(granted, _)| *granted <= index) {
            self.records.entry(lease).and_modify(|record| record.renewed = record.renewed.max(at));
        }
        if leadership.since.is_none() && self.first_of_term.is_some_and(|first| first <= index) {
            leadership.since = Some(at);
        }
    }

    /// Notes the end of a pause. A leader extends all leases by the lost time.
    fn note_resumed(&mut self, at: Time, member: MemberId) {
        if let Some(has_led) = self.frozen.remove(&member) {
            self.thawed.insert(member, at);
            if has_led {
                self.leader_thawed = at;
            }
        }
        if let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.member == member)
            && leadership.since.is_some()
        {
            leadership.since = Some(at);
        }
    }

    fn note_proposed(&mut self, at: Time, member: MemberId, id: u64, call: Option<CallId>) {
        // Only a member's own proposals can be expiries: a client may revoke a lease at any time.
        if call.is_some() {
            self.client_proposals.insert(id);
        } else if !self.client_proposals.contains(&id) {
            let role = self.roles.get(&member).copied().unwrap_or_default();
            let applied = self.applied.get(&member).copied().unwrap_or_default();
            self.proposals.entry(id).or_insert(Proposal { at, role, applied });
        }
    }

    /// The term in which a member leads, if it does.
    fn led_by(&self, member: MemberId) -> Option<Term> {
        self.roles.get(&member).filter(|role| role.is_leader).map(|role| role.term)
    }

    fn check_renewal(
        &mut self,
        asked: &LeaseCall,
        answer: &pb::LeaseKeepAliveResponse,
    ) -> Result<(), String> {
        let lease = asked.lease;
        let ttl = answer.ttl;
        let LeaseCall { at, number, .. } = asked;
        let Some(current) = self.records.get(&lease) else {
            return Err(format!("lease {lease} was renewed, but was never granted"));
        };
        let granted = current.ttl.as_secs();
        let is_same = *number == Some(current.number);
        // After its clock stood still, a deposed leader may answer from its old state, even about
        // an earlier lease with this ID.
        let frozen_at = self.last_frozen_at(*at, Some(asked.member));
        let may_be_stale = frozen_at + STALE_LEADER_MAX > *at && frozen_at > Time::ZERO;
        if !is_same || may_be_stale {
            return Ok(());
        }
        if u64::try_from(ttl) != Ok(granted) {
            return Err(format!("lease {lease} of {granted} s was renewed for {ttl} s"));
        }
        let answered_in = answer.header.as_ref().map(|header| Term(header.raft_term));
        if let (Some(led), Some(newest)) = (asked.led_in, self.leadership)
            && answered_in == Some(led)
            && led < newest.term
            && newest.elected + self.pace.longest(self.pace.election_timeout) < *at
        {
            let late = at.since(newest.elected).as_millis();
            return Err(format!(
                "lease {lease} was renewed by the leader of term {led}, {late} ms after the next \
                 election"
            ));
        }
        self.promise(lease, *at)
    }

    /// Notes an acknowledged grant or renewal. Its TTL counts from the call at `called`, because
    /// the leader may have started its timer at any time between the call and the answer.
    fn promise(&mut self, lease: i64, called: Time) -> Result<(), String> {
        let Some(record) = self.records.get_mut(&lease) else { return Ok(()) };
        record.promised = record.promised.max(Some(called)).filter(|_| !record.is_mixed_up);
        let record = &self.records[&lease];
        // The answer may arrive after the expiry was committed, which must still have respected it.
        match record.ended {
            Some(ended) => self.check_end(lease, ended),
            None => Ok(()),
        }
    }

    /// Checks a lease whose expiry was proposed at `ended`.
    fn check_end(&self, lease: i64, ended: Time) -> Result<(), String> {
        let record = &self.records[&lease];
        let Some(promised) = record.promised else { return Ok(()) };
        if ended >= promised + self.pace.shortest(record.ttl) {
            return Ok(());
        }
        let ttl = record.ttl.as_secs();
        let lived = ended.since(promised).as_millis();
        Err(format!("lease {lease} of {ttl} s ended {lived} ms after its last renewal's call"))
    }

    fn is_being_renewed(&self, lease: i64) -> bool {
        self.asked.values().any(|asked| asked.renews && asked.lease == lease)
    }

    fn check_committed(&mut self, at: Time, entry: &Entry) -> Result<(), String> {
        if self.leadership.is_some_and(|leadership| leadership.term == entry.term)
            && self.first_of_term.is_none()
        {
            self.first_of_term = Some(entry.index);
        }
        if self.entry_check.auth().apply_rules() < ApplyRules::GrantIndexes {
            self.grant_index_optional_until = self.grant_index_optional_until.max(entry.index);
        }
        if entry.kind != EntryKind::Normal || entry.data.is_empty() {
            return Ok(());
        }
        let Ok(mut request) = pb::InternalRaftRequest::decode(entry.data.clone()) else {
            return Ok(());
        };
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let is_permitted = self.entry_check.take_entry(entry, &mut request).is_ok();
        if self.entry_check.alarms().is_raised(pb::AlarmType::Corrupt) {
            self.revokes_stalled_at = Some(at);
        }
        if let Some(grant) = request.lease_grant.as_ref().filter(|_| is_permitted) {
            self.note_grant(at, grant, entry);
        }
        for point in request.lease_checkpoint.iter().flat_map(|it| &it.checkpoints) {
            self.check_leader(entry.term, id)
                .map_err(|how| format!("lease {} got a checkpoint {how}", point.id))?;
            let left = u64::try_from(point.remaining_ttl).ok().filter(|left| *left > 0);
            if left.is_some() {
                self.note_mix_up(point.id, id);
            }
            if let Some(record) = self.records.get_mut(&point.id) {
                let proposed = self.proposals.get(&id).map_or(Time::ZERO, |it| it.at);
                let term = entry.term;
                let left = left.map(Duration::from_secs);
                record.checkpoint =
                    left.map(|left| Checkpoint { term, proposed, committed: at, left });
                record.left_min = left.map_or(record.left_min, |left| left.min(record.left_min));
            }
        }
        if let Some(revoke) = request.lease_revoke.as_ref().filter(|_| is_permitted) {
            // The leader limits its revokes in flight, so a stalled log leaves a backlog.
            if self
                .proposals
                .get(&id)
                .is_some_and(|it| at.since(it.at) > REVOKE_DELAY_WITHOUT_FAULTS)
            {
                self.revokes_stalled_at = Some(at);
            }
            self.note_mix_up(revoke.id, id);
            self.check_revoke(entry.term, revoke.id, id)?;
        }
        self.check_overdue(at, id)
    }

    /// Drops the promises of a lease if proposal `id` may have been meant for an earlier lease with
    /// the same ID, and did not have to name the index of its grant.
    fn note_mix_up(&mut self, lease: i64, id: u64) {
        if let (Some(record), Some(proposal)) =
            (self.records.get_mut(&lease), self.proposals.get(&id))
            && Some(proposal.applied) < record.granted_again
            && proposal.applied < self.grant_index_optional_until
        {
            record.is_mixed_up = true;
            record.promised = None;
        }
    }

    fn note_grant(&mut self, at: Time, grant: &pb::LeaseGrantRequest, entry: &Entry) {
        let Entry { index, term: granted_in, .. } = *entry;
        let last = self.records.get(&grant.id);
        if last.is_some_and(|record| !record.is_over) || grant.ttl > LEASE_TTL_MAX {
            return;
        }
        // A delayed renewal of an earlier lease with this ID renews this one.
        let renewed = last.map_or(at, |record| record.renewed.max(at));
        self.grant_count += 1;
        self.unapplied.push((index, grant.id));
        let ttl = u64::try_from(grant.ttl).unwrap_or(0).max(self.pace.lease_ttl_min());
        let record = LeaseRecord {
            ttl: Duration::from_secs(ttl),
            granted_in,
            number: self.grant_count,
            promised: None,
            renewed,
            checkpoint: None,
            left_min: Duration::from_secs(ttl),
            has_had_checkpoint: false,
            ended: None,
            granted_again: last.map(|_| index),
            is_mixed_up: false,
            is_over: false,
        };
        self.records.insert(grant.id, record);
    }

    fn check_revoke(&mut self, term: Term, lease: i64, id: u64) -> Result<(), String> {
        let Some(record) = self.records.get_mut(&lease).filter(|record| !record.is_over) else {
            return Ok(());
        };
        record.is_over = true;
        // A revoke that is no member's own proposal is a client's, and cannot be too early.
        let Some(&Proposal { at, .. }) = self.proposals.get(&id) else { return Ok(()) };
        record.ended = Some(at);
        self.check_leader(term, id).map_err(|how| format!("lease {lease} expired {how}"))?;
        self.check_end(lease, at)?;
        self.check_was_overdue(lease)?;
        self.check_extension(lease, term, at)?;
        self.check_etcd_renewals(lease, term, at)
    }

    /// Checks that proposal `id`, which entered the log in `term`, is that of this term's leader.
    fn check_leader(&self, term: Term, id: u64) -> Result<(), String> {
        match self.proposals.get(&id).map(|proposal| proposal.role) {
            Some(role) if !role.is_leader || role.term != term => {
                let led = if role.is_leader { "led" } else { "did not lead" };
                Err(format!("in term {term} by a member that {led} in term {}", role.term))
            }
            _ => Ok(()),
        }
    }

    /// Checks a lease whose expiry the leader of `term` proposed at `ended`.
    fn check_extension(&self, lease: i64, term: Term, ended: Time) -> Result<(), String> {
        let Some(Leadership { elected, .. }) = self.leadership.filter(|it| it.term == term) else {
            return Ok(());
        };
        let record = &self.records[&lease];
        let lifetime_min = self.pace.shortest(record.left_min + self.extension_min(record));
        if ended >= elected + lifetime_min
            || record.renewed >= elected
            || self.is_being_renewed(lease)
        {
            return Ok(());
        }
        let left = record.left_min.as_secs();
        let lived = ended.since(elected).as_millis();
        Err(format!(
            "lease {lease} had {left} s left at the election of term {term}, and ended {lived} ms \
             after it: without an extension"
        ))
    }

    /// Called when proposal `id` is committed. The log keeps the order of a leader's proposals, so
    /// each expiry that was due well before this proposal must be committed, too.
    fn check_overdue(&mut self, at: Time, id: u64) -> Result<(), String> {
        let Some(proposal) = self.proposals.get(&id) else { return Ok(()) };
        let Proposal { at: proposed, role, .. } = *proposal;
        let is_leading = self.leadership.is_some_and(|leadership| leadership.term == role.term);
        if at < self.next_check || !role.is_leader || !is_leading {
            return Ok(());
        }
        self.next_check = at + Duration::from_secs(1);
        self.check_unexpired(proposed, REVOKE_DELAY_MAX)
    }

    /// Checks that every lease alive at `at` has been renewed recently enough. `revoke_delay` is
    /// the time allowed for revoking an expired lease.
    fn check_unexpired(&self, at: Time, revoke_delay: Duration) -> Result<(), String> {
        let Some(since) = self.leadership.and_then(|leadership| leadership.since) else {
            return Ok(());
        };
        for (&lease, record) in self.records.iter().filter(|(_, record)| !record.is_over) {
            let (last, left) = self.most_left(record, |_| true);
            let last = last.max(since).max(self.last_frozen_at(at, None));
            let ends = last + self.pace.longest(left);
            // A revoke that was held up is proposed again after the request timeout.
            let retry =
                REVOKE_DELAY_MAX.max(RETRY_MIN + 2 * self.pace.longest(self.pace.election_timeout));
            let deadline = (ends + revoke_delay)
                .max(self.revokes_stalled_at.map_or(Time::ZERO, |at| at + retry));
            if deadline < at && !self.is_being_renewed(lease) {
                let ttl = record.checkpoint.map_or(record.ttl, |it| it.left);
                let ttl = ttl.as_secs();
                let over = at.since(last).as_millis();
                return Err(format!(
                    "lease {lease} of {ttl} s lives {over} ms after the last possible renewal"
                ));
            }
        }
        Ok(())
    }
}

impl Observer for Lease {
    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        // A leader that believes that a member runs etcd omits grant indexes, whatever the apply
        // rules are.
        if matches!(seen, ShellObservation::EtcdKnown { has_etcd_members: true, .. }) {
            self.grant_index_optional_until = LogIndex(u64::MAX);
            self.etcd.was_known = true;
        } else if let ShellObservation::EtcdRenews { term } = *seen {
            self.note_etcd_renewal(at, term);
        } else if let ShellObservation::Configured(config) = seen {
            self.overdue_settings = OverdueSettings::of(config);
        } else if let ShellObservation::Fed { input: StateInput::Ask { from, ask }, .. } = seen {
            self.note_forwarded(at, *from, ask);
        }
        Ok(())
    }

    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::BeganAsEtcd => {
                self.entry_check = Judged::with_rules(ApplyRules::Etcd);
                Ok(())
            }
            Observation::Called { call, member, operation, .. } => {
                self.note_called(at, *call, *member, operation);
                Ok(())
            }
            Observation::Returned { call, outcome, .. } => self.check_returned(at, *call, outcome),
            Observation::Role { member, role } => {
                self.note_role(at, *member, *role);
                Ok(())
            }
            Observation::Stopped { member, .. } => {
                self.note_role(at, *member, Role::default());
                self.note_resumed(at, *member);
                Ok(())
            }
            Observation::Paused { member, is_frozen } => {
                if *is_frozen {
                    *self.frozen.entry(*member).or_default() |= self.led_by(*member).is_some();
                }
                Ok(())
            }
            Observation::Resumed { member } => {
                self.note_resumed(at, *member);
                Ok(())
            }
            Observation::Proposed { member, id, call, data, .. } => {
                self.note_proposed(at, *member, id.0, *call);
                // Only a member's own proposals can be expiries: a client may revoke a lease at any
                // time.
                if call.is_some() { Ok(()) } else { self.check_checkpoints(at, *member, data) }
            }
            Observation::Applied { member, index, .. } => {
                self.note_applied(at, *member, *index);
                Ok(())
            }
            Observation::Committed { entries, .. } => {
                let mut checked = Ok(());
                for entry in entries {
                    if entry.index > self.committed {
                        self.committed = entry.index;
                        checked = checked.and_then(|()| self.check_committed(at, entry));
                    }
                }
                checked
            }
            Observation::Finished { .. } => self.check_unexpired(at, REVOKE_DELAY_WITHOUT_FAULTS),
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }
}

mod beside_etcd;
mod calls;
mod overdue;
#[cfg(test)]
mod tests;
mod time_to_live;
