//! Applies committed entries: the only place that changes more than one part of the state.
//!
//! ```text
//!   entry --decode--> checks -> dispatch --> mvcc / txn --events--> leases
//!                                       \--> leases --keys--> mvcc
//!                                       \--> members, alarms
//!                    outcome: response to the client, changes for watchers, rows for the store
//! ```
//!
//! The *rules* ([`ApplyRules`]) are the version of this logic, which all members change at the same
//! entry. The *digest* is a running hash of the rows that entries write, which members compare. A
//! store is *adopted* if it was taken over from etcd, or has run *beside* members of etcd.
//!
//! Worked example: a `LeaseRevoke` gets the keys of the lease from the lessor, deletes them in one
//! revision, and removes the lease's row in the same batch.
//!
//! Invariants:
//! - equal entries on equal state give equal outcomes: nothing here reads a clock for a decision,
//!   a random number, or anything that differs between members;
//! - an entry at or below the applied index changes nothing;
//! - the digest after an entry depends on every row the entry wrote, and on nothing else; in a
//!   store adopted from etcd, on the rows of the present term.
//!
//! Absent on purpose: errors that are not deterministic. A refusal here is an outcome like any
//! other.
//!
//! See etcd v3.7.1 `server/etcdserver/apply/`

mod decode;
mod dispatch;
mod etcd_founders;
pub mod etcd_log;
mod history_id;
mod invariants;
mod limits;
mod named_grants;
mod timeline;
mod unknown_fields;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use ::raft::eraftpb::ConfChangeType;
use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfChangeV2, ConfState};

pub use unknown_fields::check_known;
pub(crate) use unknown_fields::check_understood;

use self::decode::decode_request;
use crate::alarm::Alarms;
use crate::auth::AuthView;
use crate::error::{Refusal, StorageFault};
use crate::history::Changes;
use crate::ids::{LeaseId, LogIndex, MemberId, RequestId};
use crate::lease::Lessor;
use crate::limits::KEY_METADATA_RECORDS_MAX;
use crate::member::{ApplyRules, Config, Limits, Note, Roster};
use crate::membership::{Change, MemberRecord, Members, apply_to_conf_state};
use crate::mvcc::Mvcc;
use crate::output::Response;
use crate::raft::confchange::parse_change;
use crate::schema::checksum::Checksums;
use crate::schema::history_id::HistoryId;
use crate::schema::key_metadata::KeyMetadata;
use crate::schema::origin::Origin;
use crate::schema::own_fields::OwnFields;
use crate::schema::{self, Progress, extension, fenced_row, layout, meta};
use crate::storage::{Entry, EntryKind, LogContents, SnapshotMetadata, StateRead, Table, Write};
use crate::tight_limits::TightLimit;
use crate::time::Time;
use crate::txn::{self, AnswerReads};

/// All state that entries change.
#[derive(Debug)]
pub(crate) struct ReplicatedState {
    pub(crate) kv: Mvcc,
    pub(crate) leases: Lessor,
    pub(crate) members: Members,
    pub(crate) alarms: Alarms,
    pub(crate) auth: AuthView,
    pub(crate) progress: Progress,
    /// The rules by which entries are applied.
    pub(crate) rules: ApplyRules,
    /// The newest rules that this member knows.
    rules_known: ApplyRules,
    /// Rows that the store should have had from its beginning; written with the next batch.
    pub(crate) rows_due: Vec<Write>,
    /// Most learners, for additions that no leader has checked.
    learners_max: usize,
    /// Counts and checksums of the store's rows, once all batches are written.
    pub(crate) checksums: Checksums,
    /// Whether the store was adopted from etcd: see [`ReplicatedState::digest_after`].
    is_adopted: bool,
    /// How the cluster began, as far as this store knows.
    pub(crate) history: HistoryId,
    pub(crate) timeline_position: timeline::TimelinePosition,
    pub(crate) roster: Arc<Roster>,
    pub(crate) limits: Arc<Limits>,
    knows_limits: bool,
}

/// The result of one entry.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The proposal's id; `None` if no client waits for the entry.
    pub(crate) id: Option<RequestId>,
    /// The user who asked for it, if authentication is on.
    pub(crate) user: String,
    /// The response, without its header.
    pub(crate) result: Option<Result<Response, Refusal>>,
    /// Changes for watchers.
    pub(crate) key_changes: Option<Changes>,
    /// Rows to store.
    pub(crate) writes: Vec<Write>,
    /// For a membership change, whether it was accepted.
    pub(crate) is_change_accepted: Option<bool>,
    /// Whether the Raft configuration changed.
    pub(crate) has_new_conf_state: bool,
    /// Whether members, alarms or the version changed.
    pub(crate) has_new_facts: bool,
    /// A message for the log file.
    pub(crate) note: Option<Note>,
    /// The version of the limits that the entry has brought to all members.
    pub(crate) limits_version: Option<u64>,
    /// Whether the revision has jumped, and all older ones are compacted.
    pub(crate) has_raised_revision: bool,
    /// New limits or a new roster, for the backup. Such a row is no part of the digest.
    pub(crate) setting: Option<Write>,
}

impl ReplicatedState {
    /// Reads the whole state from the store, and checks that no row is missing.
    pub(crate) fn open(
        config: &Config,
        snapshot: Arc<dyn StateRead>,
    ) -> Result<Self, StorageFault> {
        let mut leases = open_leases(config, snapshot.as_ref())?;
        let members = Members::load(snapshot.as_ref())?;
        let alarms = Alarms::load(snapshot.as_ref())?;
        let auth = AuthView::load(snapshot.as_ref(), config.token_ttl)?;
        let progress = Progress::load(snapshot.as_ref())?;
        let was_adopted = schema::is_adopted(snapshot.as_ref())?;
        let is_empty = progress.metadata.index == LogIndex(0);
        let is_adopted = was_adopted || (is_empty && config.log_is_from_etcd);
        let etcd_rules = config.rules_known.min(ApplyRules::Etcd);
        let default_rules = if is_adopted { etcd_rules } else { ApplyRules::First };
        let (rules, layout) = layout::check(snapshot.as_ref(), config.rules_known, default_rules)?;
        let mut rows_due = Vec::from_iter(layout);
        rows_due.extend((is_adopted && !was_adopted).then(schema::adopted_row));
        let mut checksums = Checksums::load(snapshot.as_ref())?;
        let key_metadata_max =
            config.tight_limits.bound(TightLimit::CompactedKeys, KEY_METADATA_RECORDS_MAX);
        let kv =
            Mvcc::open_showing(Arc::clone(&snapshot), key_metadata_max, &mut |key_metadata| {
                checksums.add_record(key_metadata.row);
                attach_again(&mut leases, key_metadata);
            })?;
        checksums.check(snapshot.as_ref())?;
        let mut this = Self {
            kv,
            leases,
            members,
            alarms,
            auth,
            progress,
            rules,
            rules_known: config.rules_known,
            rows_due,
            learners_max: config.learners_max,
            checksums,
            is_adopted,
            history: HistoryId::default(),
            timeline_position: timeline::TimelinePosition::default(),
            roster: Arc::new(extension::load(meta::ROSTER, snapshot.as_ref())?),
            limits: Arc::default(),
            knows_limits: config.knows_limits,
        };
        if config.knows_limits {
            this.limits = Arc::new(extension::load(meta::LIMITS, snapshot.as_ref())?);
        }
        this.timeline_position.origin = Origin::load(snapshot.as_ref())?;
        this.load_history(snapshot.as_ref())?;
        Ok(this)
    }

    /// Follows etcd's rules from the first entry on, as its members do. Returns false if
    /// entries of a leader were applied already.
    pub(crate) fn begin_beside_etcd(&mut self) -> bool {
        let has_leaders_entries = self.progress.metadata.index > LogIndex(0) && !self.is_initial();
        if self.is_adopted || has_leaders_entries {
            return false;
        }
        self.is_adopted = true;
        self.rules = self.rules_known.min(ApplyRules::Etcd);
        let layout = layout::row(self.rules);
        self.rows_due.retain(|due| due.key != layout.key);
        self.rows_due.extend([layout, schema::adopted_row()]);
        true
    }

    /// Switches to the digest of adopted stores, which restarts in each term. A member that takes
    /// its data over from etcd cannot know a digest that is chained from the first entry, and would
    /// look corrupt. Returns whether the digest was switched by this call.
    pub(crate) fn restart_digest_beside_etcd(&mut self) -> bool {
        if self.is_adopted || self.rules < ApplyRules::Etcd {
            return false;
        }
        self.is_adopted = true;
        self.progress.digest = 0;
        self.rows_due.push(schema::adopted_row());
        true
    }

    /// Applies the next entry. `None` if it was applied before. `reads_for` returns what may be
    /// read for the response to a request.
    pub(crate) fn apply(
        &mut self,
        now: Time,
        entry: &Entry,
        reads_for: &dyn Fn(RequestId) -> AnswerReads,
    ) -> Result<Option<Outcome>, StorageFault> {
        if entry.index <= self.progress.metadata.index {
            return Ok(None);
        }
        self.check_order(entry)?;
        let term_before = self.progress.metadata.term;
        let awaits_first_entry = self.awaits_first_entry();
        let index_before = core::mem::replace(&mut self.progress.metadata.index, entry.index);
        self.progress.metadata.term = entry.term;
        let outcome = match entry.kind {
            EntryKind::Normal => self.apply_normal(now, entry, reads_for).inspect_err(|_| {
                // The entry has failed, so the applied index must not cover it.
                let applied = &mut self.progress.metadata;
                applied.index = index_before;
                applied.term = term_before;
            })?,
            EntryKind::ConfChange => self.apply_conf_change(entry),
            EntryKind::ConfChangeV2 => self.apply_conf_change_v2(entry),
        };
        self.progress.digest = self.digest_after(entry, &outcome.writes);
        self.note_history(entry, term_before, awaits_first_entry);
        self.note_term(entry, term_before);
        Ok(Some(outcome))
    }

    /// The digest after an entry. Stores taken over from etcd have none: theirs is 0, for unknown,
    /// until a leader's first entry. Each such entry starts their digest anew, so that members that
    /// were taken over at different entries agree. It depends on the rules, as other digests do by
    /// the row that stores them.
    fn digest_after(&self, entry: &Entry, writes: &[Write]) -> u64 {
        let before = self.progress.digest;
        let is_leaders_first = entry.kind == EntryKind::Normal && entry.data.is_empty();
        match (self.is_adopted, is_leaders_first) {
            (false, _) => digest(before, writes),
            (true, true) => {
                let seed = chain(entry.term.get(), &entry.index.get().to_be_bytes());
                match self.rules {
                    ApplyRules::First => seed,
                    rules => chain(seed, &rules.number().to_be_bytes()),
                }
            }
            (true, false) if before == 0 => 0,
            (true, false) => digest(before, writes),
        }
    }

    /// Changes to newer rules, or back to etcd's, from the next entry on. Returns the rows to
    /// store.
    fn apply_rules(&mut self, number: u64) -> Result<Vec<Write>, StorageFault> {
        let Some(rules) = ApplyRules::from_number(number) else {
            let what = "from now on, the cluster needs a newer release: start that here";
            return if number == 0 { Ok(Vec::new()) } else { Err(StorageFault::new(what)) };
        };
        if rules == self.rules || rules == ApplyRules::First || rules > self.rules_known {
            return Ok(Vec::new());
        }
        if rules < self.rules {
            // Rules go back only because an etcd member has appeared. A member that was down
            // meanwhile has not met it, and must restart its digest like the others.
            self.restart_digest_beside_etcd();
        }
        self.rules = rules;
        let row = layout::row(rules);
        self.rows_due.retain(|due| due.key != row.key);
        let mut writes = alloc::vec![row];
        if rules < ApplyRules::GrantIndexes {
            // A snapshot from etcd has no grant indexes. If only some members kept them, they would
            // skip a revoke that the others apply.
            writes.extend(self.leases.forget_grant_indexes());
        }
        Ok(writes)
    }

    /// Writes a row with the next batch, outside the digest.
    fn write_later(&mut self, row: Write) {
        self.rows_due.retain(|due| due.key != row.key);
        self.rows_due.push(row);
    }

    fn write_setting(&mut self, row: Write, outcome: &mut Outcome) {
        outcome.setting = Some(row.clone());
        self.write_later(row);
    }

    fn check_order(&self, entry: &Entry) -> Result<(), StorageFault> {
        let due = self.progress.metadata.index.next();
        if entry.index == due {
            return Ok(());
        }
        let what = alloc::format!("entry {} came where {due} was due to be applied", entry.index);
        Err(StorageFault::new(what))
    }

    fn apply_normal(
        &mut self,
        now: Time,
        entry: &Entry,
        reads_for: &dyn Fn(RequestId) -> AnswerReads,
    ) -> Result<Outcome, StorageFault> {
        if entry.data.is_empty() {
            return Ok(Outcome::default());
        }
        // Only members write entries, and they encode what they decoded: an entry that does not
        // decode is damage that every member would see alike. It is applied as an empty one. Beside
        // etcd members, `check_understood` has refused it.
        let Some(mut request) = self.decode(entry)? else { return Ok(Outcome::default()) };
        self.drop_outdated_lease_changes(&mut request, &entry.data);
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let id = RequestId(id);
        let user = request.header.as_ref().map_or_else(String::new, |it| it.username.clone());
        let origin = Origin::of_request(&request);
        let mut own = OwnFields::parse(&request, &entry.data);
        let rows_of_rules =
            if own.has_begun_beside_etcd { self.apply_etcd_founding()? } else { Vec::new() };
        let mut outcome = self.dispatch(now, request, entry.index, reads_for(id))?;
        outcome.writes.extend(rows_of_rules);
        if let Some(origin) = origin {
            self.begin_timeline(entry, origin, &mut outcome);
            outcome.result = Some(Ok(Response::Auth(pb::AuthenticateResponse::default())));
        }
        self.apply_limits(&mut own, &mut outcome);
        if let Some(roster) = own.roster.filter(|it| it.version > self.roster.version) {
            self.write_setting(extension::row(meta::ROSTER, &roster), &mut outcome);
            self.roster = Arc::new(roster);
            outcome.has_new_facts = true;
        }
        Ok(Outcome { id: Some(id), user, ..outcome })
    }

    fn decode(&self, entry: &Entry) -> Result<Option<pb::InternalRaftRequest>, StorageFault> {
        let mut fault = None;
        let request = decode_request(&entry.data, self.rules, &mut |compare| {
            txn::holds(self.kv.now(), compare).map_err(|it| fault = Some(it)).unwrap_or(false)
        });
        fault.map_or(Ok(request), Err)
    }

    fn apply_conf_change(&mut self, entry: &Entry) -> Outcome {
        match ConfChange::decode(entry.data.clone()) {
            Ok(change) => self.apply_change(&change),
            Err(_) => Outcome { is_change_accepted: Some(false), ..Outcome::default() },
        }
    }

    /// Applies several changes at once, as far as they are possible. No client can request that,
    /// and the leader enforces the rules for membership.
    fn apply_conf_change_v2(&mut self, entry: &Entry) -> Outcome {
        let mut all = Outcome { is_change_accepted: Some(false), ..Outcome::default() };
        let Ok(changes) = ConfChangeV2::decode(entry.data.clone()) else { return all };
        all.is_change_accepted = Some(true);
        for single in &changes.changes {
            let one = self.apply_change(&ConfChange {
                id: 0,
                r#type: single.r#type,
                node_id: single.node_id,
                context: changes.context.clone(),
            });
            all.writes.extend(one.writes);
            all.has_new_conf_state |= one.has_new_conf_state;
            all.has_new_facts |= one.has_new_facts;
        }
        all
    }

    fn apply_change(&mut self, change: &ConfChange) -> Outcome {
        let id = Some(RequestId(change.id));
        let refuse = |refusal| Outcome {
            id,
            result: Some(Err(refusal)),
            is_change_accepted: Some(false),
            ..Outcome::default()
        };
        let Some(requested) = Change::load(change) else { return refuse(Refusal::MemberNotFound) };
        let before = self.members.list();
        let checked = self.check_learners(change, &requested);
        let writes = match checked.and_then(|()| self.members.apply_change(&requested)) {
            Ok(writes) => writes,
            Err(refusal) => return refuse(refusal),
        };
        apply_to_conf_state(&mut self.progress.metadata.conf_state, &requested);
        let (response, note) = self.describe_change(&requested, &before);
        Outcome {
            id,
            result: Some(Ok(response)),
            writes,
            is_change_accepted: Some(true),
            has_new_conf_state: true,
            has_new_facts: true,
            note: Some(note),
            ..Outcome::default()
        }
    }

    /// Refuses a learner above the limit. A leader that runs Quorate has counted before it proposed
    /// the addition, so that other members' `--max-learners` do not matter. One that runs etcd has
    /// not: members then count when they apply it.
    fn check_learners(&self, change: &ConfChange, requested: &Change) -> Result<(), Refusal> {
        self.members.check_change(requested)?;
        let is_checked = self.rules < ApplyRules::Etcd || Change::is_checked(change);
        if is_checked { Ok(()) } else { self.members.check_learners(requested, self.learners_max) }
    }

    /// The response to the client, and the message for the log file. `before` are the members
    /// before the change.
    fn describe_change(&self, change: &Change, before: &[pb::Member]) -> (Response, Note) {
        let members = self.members.list().to_vec();
        let find = |members: &[pb::Member], id: u64| {
            members.iter().find(|member| member.id == id).cloned().unwrap_or_default()
        };
        match change {
            Change::Add(record) => {
                let member = find(&members, record.id);
                let note = Note::MemberAdded { member: member.clone() };
                let member = Some(member);
                let response = pb::MemberAddResponse { member, members, ..Default::default() };
                (Response::MemberAdd(response), note)
            }
            Change::Promote(member) => {
                let response = pb::MemberPromoteResponse { header: None, members };
                (Response::MemberPromote(response), Note::MemberPromoted { member: *member })
            }
            Change::Update(record) => {
                let note = Note::MemberUpdated { member: find(&members, record.id) };
                let response = pb::MemberUpdateResponse { header: None, members };
                (Response::MemberUpdate(response), note)
            }
            Change::Remove(member) => {
                let response = pb::MemberRemoveResponse { header: None, members };
                let note = Note::MemberRemoved { member: find(before, member.get()) };
                (Response::MemberRemove(response), note)
            }
        }
    }
}

/// Rows of an empty store that awaits a snapshot: the log goes on after `metadata`, and a leader,
/// one of `members`, has a snapshot of what was before. Empty if the log starts at 0.
pub fn rows_awaiting_snapshot(metadata: &SnapshotMetadata, members: &[MemberRecord]) -> Vec<Write> {
    let mut writes = Vec::new();
    if metadata.index > LogIndex(0) {
        Progress { metadata: metadata.clone(), digest: 0 }.encode(true, &mut writes);
        writes.push(fenced_row(None));
        writes.extend(members.iter().map(MemberRecord::row));
    }
    writes
}

/// Whether [there is another voter](has_other_voters), and `rows`, which a member's new store
/// begins with, list it.
pub fn can_refill(log: &LogContents, member: MemberId, rows: &[Write]) -> bool {
    let members = rows.iter().filter(|row| row.table == Table::Members).map(|row| &row.key);
    members.collect::<BTreeSet<_>>().len() > 1 && has_other_voters(log, member)
}

/// Whether there is another voter as of the last committed entry of a member's log: only another
/// voter can refill a lost store. It need not be listed anywhere: its greeting tells its URLs.
pub fn has_other_voters(log: &LogContents, member: MemberId) -> bool {
    let ConfState { voters, voters_outgoing, .. } = &log.metadata.conf_state;
    let mut all: BTreeSet<u64> = voters.iter().chain(voters_outgoing).copied().collect();
    let committed = log.entries.iter().take_while(|entry| entry.index <= log.hard_state.commit);
    for change in committed.filter_map(parse_change).flat_map(|change| change.changes) {
        match change.get_change_type() {
            ConfChangeType::AddNode => all.insert(change.node_id),
            ConfChangeType::RemoveNode | ConfChangeType::AddLearnerNode => {
                all.remove(&change.node_id)
            }
        };
    }
    all.iter().any(|voter| *voter != member.get())
}

/// Reads the `lease` table.
fn open_leases(config: &Config, snapshot: &dyn StateRead) -> Result<Lessor, StorageFault> {
    let mut rows = Vec::new();
    snapshot.scan(Table::Lease, &[], &[], &mut |key, value| {
        rows.push((Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Continue(())
    })?;
    let leases = Lessor::open(rows, config.lease_ttl_min(), config.request_timeout())?;
    let mut leases = leases.checkpointing(config.lease_checkpoint_interval);
    if config.keeps_lease_time {
        leases.enable_overdue_checkpoints(config.election_timeout);
    }
    Ok(leases)
}

/// Attaches a key to its lease again, or detaches it, as each record in turn says.
fn attach_again(leases: &mut Lessor, key_metadata: &KeyMetadata<'_>) {
    let names_one = key_metadata.lease != 0 && !key_metadata.row.is_tombstone;
    // A record may name a lease that a restore has dropped: then the key has none.
    if !names_one || leases.attach(LeaseId(key_metadata.lease), key_metadata.key).is_err() {
        leases.detach(key_metadata.key);
    }
}

/// The digest after `writes`, chained on the digest before them.
fn digest(before: u64, writes: &[Write]) -> u64 {
    writes.iter().fold(before, |before, write| {
        let keyed = chain(before ^ (write.table as u64 + 1), &write.key);
        match &write.value {
            Some(value) => chain(keyed, value),
            None => !keyed,
        }
    })
}

fn chain(before: u64, bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(bytes, before)
}

#[cfg(test)]
mod tests;
