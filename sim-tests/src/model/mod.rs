//! Reference model of etcd's behaviour, written as simply as possible. The oracles (the checks of a
//! simulated run) compare members with it.
//!
//! ```text
//!   call --evaluate--> Verdict { reply, effect } --commit--> the next revision
//! ```
//!
//! A key is the list of its versions, a revision is the list of its events, and nothing is ever
//! deleted: a compaction only forbids reads. [`Model::evaluate`] changes nothing, so a checker may
//! evaluate a call in any state as often as it likes.
//!
//! [`auth`] models users and permissions. [`Judged`] applies log entries to both models, if alarms
//! and permissions allow them.
//!
//! Invariants:
//! - a new model is at revision 1; an effect with events creates exactly one revision;
//! - evaluating the same call in the same state gives the same verdict.
//!
//! Not included: speed (but no operation is quadratic in the history), physical compaction, time
//! (leases end only by revocation), alarms, and any code of `core` except refusals and the rows of
//! a store.
//!
//! Reference: etcd v3.7.1 `server/etcdserver/txn/`, `server/storage/mvcc/`, `v3rpc/key.go`

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

use crate::history::{Call, Reply};

pub mod alarms;
pub mod auth;
mod check;
mod entry_check;
mod grants;
mod hash;
mod range;
mod stored;
mod txn;

pub use check::{LEASE_TTL_MAX, check, key_written_twice};
pub(crate) use check::{has_too_many_ops, puts_into_open_deletion};
pub use entry_check::Judged;
pub use range::{covers, sort_key};

/// Settings of the cluster that the model stands for.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Minimum TTL of a lease, in seconds.
    pub lease_ttl_min: i64,
    /// Maximum number of operations in one transaction.
    pub txn_ops_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { lease_ttl_min: 2, txn_ops_max: 128 }
    }
}

/// Whether a read below the compacted revision is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Refused, as in etcd.
    Checked,
    /// Answered: for a checker that does not know the exact time of the compaction.
    Ignored,
}

/// One version of a key: its value, or its deletion.
#[derive(Clone, Debug, PartialEq)]
struct Version {
    revision: i64,
    kv: Option<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Lease {
    ttl: i64,
    keys: BTreeSet<Bytes>,
}

/// The reference model's complete state.
#[derive(Clone, Debug)]
pub struct Model {
    settings: Settings,
    revision: i64,
    compacted: i64,
    keys: BTreeMap<Bytes, Vec<Version>>,
    leases: BTreeMap<i64, Lease>,
    /// The events of the newest revisions, in order.
    events: Vec<Vec<Event>>,
    /// The events of earlier revisions that were still in the store from which the model was
    /// loaded.
    stored_events: BTreeMap<i64, Vec<Event>>,
}

/// The answer to a call, and its effect on the state.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// The answer. Its header contains only the revision.
    pub reply: Result<Reply, Refusal>,
    /// The effect, if the call is committed.
    pub effect: Effect,
}

/// The effect of a call on the state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effect {
    /// Changes of keys, in order. Any change creates a revision.
    pub events: Vec<Event>,
    /// The effect on anything other than keys.
    pub aside: Option<Aside>,
}

/// Effects on anything other than keys. By themselves they create no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aside {
    /// Compacts the revisions below this one.
    Compact(i64),
    /// Creates a lease, with its ID and TTL.
    Grant(i64, i64),
    /// Revokes a lease.
    Revoke(i64),
}

impl Default for Model {
    fn default() -> Self {
        Self::new(Settings::default())
    }
}

impl Model {
    /// Creates an empty store.
    pub const fn new(settings: Settings) -> Self {
        Self {
            settings,
            revision: 1,
            compacted: -1,
            keys: BTreeMap::new(),
            leases: BTreeMap::new(),
            events: Vec::new(),
            stored_events: BTreeMap::new(),
        }
    }

    /// The settings of the cluster.
    pub const fn settings(&self) -> Settings {
        self.settings
    }

    /// The newest revision.
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// The compacted revision; -1 if there was no compaction.
    pub const fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The events of `revision`.
    pub fn events(&self, revision: i64) -> &[Event] {
        let age = usize::try_from(self.revision.saturating_sub(revision)).ok();
        let events = age.and_then(|age| self.events.iter().nth_back(age));
        events.or_else(|| self.stored_events.get(&revision)).map_or(&[], Vec::as_slice)
    }

    /// Whether the lease exists.
    pub fn has_lease(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The granted TTL of a lease; 0 if the lease does not exist.
    pub fn granted(&self, id: i64) -> i64 {
        self.leases.get(&id).map_or(0, |lease| lease.ttl)
    }

    /// IDs of all leases, sorted.
    pub fn lease_ids(&self) -> impl Iterator<Item = i64> + '_ {
        self.leases.keys().copied()
    }

    /// The keys attached to a lease, sorted.
    pub fn lease_keys(&self, id: i64) -> Vec<Bytes> {
        self.leases.get(&id).map_or_else(Vec::new, |lease| lease.keys.iter().cloned().collect())
    }

    /// The value of `key` at `revision`.
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        value_at(self.keys.get(key)?, revision)
    }

    /// Applies a call and returns its answer.
    pub fn apply(&mut self, call: &Call) -> Result<Reply, Refusal> {
        let verdict = self.evaluate(call, Compaction::Checked);
        self.commit(verdict.effect);
        verdict.reply
    }

    /// Evaluates a call in the current state, without changing it.
    pub fn evaluate(&self, call: &Call, compaction: Compaction) -> Verdict {
        let outcome = check(call, self.settings.txn_ops_max).and_then(|()| match call {
            Call::Range(range) => Ok((self.range(range, compaction)?, Effect::default())),
            Call::Put(_) | Call::DeleteRange(_) => txn::single(self, call),
            Call::Txn(txn) => txn::execute_outermost(self, txn, compaction),
            Call::Compact(compact) => self.compact(compact),
            Call::LeaseGrant(grant) => self.grant(grant),
            Call::LeaseRevoke(revoke) => self.revoke(revoke),
            Call::LeaseKeepAlive(_)
            | Call::LeaseTimeToLive(_)
            | Call::LeaseLeases(_)
            | Call::Alarm(_)
            | Call::MoveLeader(_)
            | Call::Downgrade(_)
            | Call::MemberAdd(_)
            | Call::MemberRemove(_)
            | Call::MemberUpdate(_)
            | Call::MemberPromote(_) => Err(Refusal::NotCapable),
        });
        match outcome {
            Ok((reply, effect)) => Verdict { reply: Ok(reply), effect },
            Err(refusal) => Verdict { reply: Err(refusal), effect: Effect::default() },
        }
    }

    /// Applies an effect.
    pub fn commit(&mut self, effect: Effect) {
        match effect.aside {
            Some(Aside::Compact(revision)) => self.compacted = revision,
            Some(Aside::Grant(id, ttl)) => {
                self.leases.insert(id, Lease { ttl, keys: BTreeSet::new() });
            }
            Some(Aside::Revoke(id)) => {
                self.leases.remove(&id);
            }
            None => {}
        }
        if effect.events.is_empty() {
            return;
        }
        self.revision += 1;
        for event in &effect.events {
            self.commit_event(event);
        }
        self.events.push(effect.events);
    }

    fn commit_event(&mut self, event: &Event) {
        let Some(kv) = &event.kv else { return };
        let versions = self.keys.entry(kv.key.clone()).or_default();
        let old = versions.last().and_then(|version| version.kv.as_ref());
        let old_lease = old.map_or(0, |old| old.lease);
        let new = (event.r#type == EventType::Put as i32).then(|| kv.clone());
        let new_lease = new.as_ref().map_or(0, |new| new.lease);
        versions.push(Version { revision: self.revision, kv: new });
        if let Some(lease) = self.leases.get_mut(&old_lease) {
            lease.keys.remove(&kv.key);
        }
        if let Some(lease) = self.leases.get_mut(&new_lease) {
            lease.keys.insert(kv.key.clone());
        }
    }

    fn compact(&self, compact: &pb::CompactionRequest) -> Result<(Reply, Effect), Refusal> {
        if compact.revision <= self.compacted {
            return Err(Refusal::Compacted);
        }
        if compact.revision > self.revision {
            return Err(Refusal::FutureRev);
        }
        let header = header(self.revision);
        let aside = Some(Aside::Compact(compact.revision));
        Ok((
            Reply::Compact(pb::CompactionResponse { header }),
            Effect { aside, ..Effect::default() },
        ))
    }

    fn grant(&self, grant: &pb::LeaseGrantRequest) -> Result<(Reply, Effect), Refusal> {
        if self.has_lease(grant.id) {
            return Err(Refusal::LeaseExist);
        }
        let ttl = grant.ttl.max(self.settings.lease_ttl_min);
        let reply = pb::LeaseGrantResponse {
            header: header(self.revision),
            id: grant.id,
            ttl,
            error: String::new(),
        };
        let aside = Some(Aside::Grant(grant.id, ttl));
        Ok((Reply::LeaseGrant(reply), Effect { aside, ..Effect::default() }))
    }

    fn revoke(&self, revoke: &pb::LeaseRevokeRequest) -> Result<(Reply, Effect), Refusal> {
        let lease = self.leases.get(&revoke.id).ok_or(Refusal::LeaseNotFound)?;
        let next = self.revision + 1;
        let events: Vec<Event> = lease.keys.iter().map(|key| deletion(key.clone(), next)).collect();
        let header = header(if events.is_empty() { self.revision } else { next });
        let effect = Effect { events, aside: Some(Aside::Revoke(revoke.id)) };
        Ok((Reply::LeaseRevoke(pb::LeaseRevokeResponse { header }), effect))
    }
}

/// The value of a key with these versions at `revision`.
fn value_at(versions: &[Version], revision: i64) -> Option<&KeyValue> {
    let passed = versions.partition_point(|version| version.revision <= revision);
    versions.get(passed.checked_sub(1)?)?.kv.as_ref()
}

/// A header that contains only a revision.
const fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { cluster_id: 0, member_id: 0, revision, raft_term: 0 })
}

/// The event of a deletion.
fn deletion(key: Bytes, revision: i64) -> Event {
    let kv = KeyValue { key, mod_revision: revision, ..KeyValue::default() };
    Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: None }
}

/// Checks a value against the model's. Keep the form of the message: the summary of a failed run
/// parses it to show both values side by side.
pub(crate) fn equal<T: PartialEq + std::fmt::Debug>(
    name: &str,
    found: T,
    expected: T,
) -> Result<(), String> {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{name} is {found:?}, should be {expected:?}"))
    }
}

#[cfg(test)]
mod tests;
