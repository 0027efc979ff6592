//! The replicated half of the lessor: leases and their keys, which are equal on all members.
//!
//! The *primary* is the leader's lessor. Only it has deadlines (`expiry.rs`).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use quorate_proto::leasepb;

use super::expiry::{Expiry, Timing};
use super::overdue::RecentElections;
use crate::error::{Refusal, StorageFault};
use crate::ids::{LeaseId, LogIndex};
use crate::invariants::is_affordable;
use crate::lease_ids::LeaseIds;
use crate::limits::LEASE_TTL_MAX;
use crate::schema::grant_indexes;
use crate::storage::{Table, Write};
use crate::time::{Duration, Time};

/// All leases a member knows. See the [module](super).
#[derive(Debug)]
pub struct Lessor {
    /// Shorter TTLs are raised to this many seconds.
    pub(super) ttl_min: i64,
    /// The time after which the revoke of an expired lease is proposed again.
    pub(super) retry_after: Duration,
    pub(super) checkpoint_interval: Duration,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    /// The IDs of `leases`, in a set that published views share.
    pub(crate) ids: LeaseIds,
    /// The lease of each attached key.
    pub(super) keys: BTreeMap<Bytes, LeaseId>,
    /// Present on the primary.
    pub(super) expiry: Option<Expiry>,
    /// Present if overdue leases get checkpoints.
    pub(super) elections: Option<RecentElections>,
}

/// One lease.
#[derive(Debug)]
pub(super) struct Lease {
    /// TTL as granted, in seconds.
    pub(super) ttl: i64,
    /// Remaining TTL at the last checkpoint, in seconds; 0 if there is none.
    pub(super) checkpointed_ttl: i64,
    /// The log index of its grant; 0 if that is not kept.
    grant_index: LogIndex,
    pub(super) keys: BTreeSet<Bytes>,
}

impl Lease {
    pub(super) const fn has_checkpoint(&self) -> bool {
        self.checkpointed_ttl > 0
    }

    /// The seconds with which a new primary restarts this lease, before its extension.
    pub(super) fn restart_ttl(&self) -> i64 {
        if self.has_checkpoint() { self.checkpointed_ttl } else { self.ttl }
    }
}

/// A lease as granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Its id.
    pub id: LeaseId,
    /// Its TTL in seconds: as requested, or the minimum.
    pub ttl: i64,
    /// The row to store.
    pub write: Write,
}

/// A lease's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The keys it held, sorted; to be deleted in one revision.
    pub keys: Vec<Bytes>,
    /// The row to remove.
    pub write: Write,
}

/// A lease's state as clients ask for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds left, the fraction dropped: 0 in the last second, negative when the revoke is
    /// overdue by a second or more. -1 if there is no such lease.
    pub ttl: i64,
    /// TTL as granted; 0 if there is no such lease.
    pub granted: i64,
    /// The keys attached, sorted.
    pub keys: Vec<Bytes>,
}

/// The replicated state of a lease, from which digests and snapshots are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding<'a> {
    /// Its id.
    pub id: LeaseId,
    /// TTL as granted, in seconds.
    pub ttl: i64,
    /// Remaining TTL at the last checkpoint, in seconds; 0 if there is none.
    pub remaining: i64,
    /// The keys attached, sorted.
    pub keys: &'a BTreeSet<Bytes>,
}

impl Lessor {
    /// Loads the rows of the lease table. TTLs below `ttl_min` seconds are raised to it. An expired
    /// lease is reported again if its revoke is not applied within `retry_after`.
    ///
    /// Attached keys are not stored here: attach them again from the live keys.
    pub fn open(
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
        ttl_min: i64,
        retry_after: Duration,
    ) -> Result<Self, StorageFault> {
        let leases = rows.into_iter().map(|(key, value)| load_row(&key, &value, ttl_min));
        let leases: BTreeMap<_, _> = leases.collect::<Result<_, _>>()?;
        let mut ids = LeaseIds::default();
        leases.keys().for_each(|id| ids.set(*id, true));
        Ok(Self {
            ttl_min,
            retry_after,
            checkpoint_interval: Duration::from_secs(300),
            leases,
            ids,
            keys: BTreeMap::new(),
            expiry: None,
            elections: None,
        })
    }

    /// Sets the interval of checkpoints, instead of five minutes. Leases that do not live longer
    /// get none.
    #[must_use]
    pub fn checkpointing(self, interval: Duration) -> Self {
        Self { checkpoint_interval: interval, ..self }
    }

    /// Grants a lease of at least `ttl` seconds.
    pub fn grant(&mut self, id: LeaseId, ttl: i64, now: Time) -> Result<Grant, Refusal> {
        self.grant_at(LogIndex(0), id, ttl, now)
    }

    /// Grants a lease, and stores the log index of its grant, unless that is 0. A client may reuse
    /// an ID, and the index tells the new lease from the old one.
    pub(crate) fn grant_at(
        &mut self,
        grant_index: LogIndex,
        id: LeaseId,
        ttl: i64,
        now: Time,
    ) -> Result<Grant, Refusal> {
        if id == LeaseId(0) {
            return Err(Refusal::LeaseNotFound);
        }
        if ttl > LEASE_TTL_MAX {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if self.leases.contains_key(&id) {
            return Err(Refusal::LeaseExist);
        }
        let lease = Lease {
            ttl: ttl.max(self.ttl_min),
            checkpointed_ttl: 0,
            grant_index,
            keys: BTreeSet::new(),
        };
        if let Some(expiry) = &mut self.expiry {
            expiry.insert(id, Timing::of(&lease, now), now);
        }
        let grant = Grant { id, ttl: lease.ttl, write: encode_row(id, &lease) };
        self.leases.insert(id, lease);
        self.ids.set(id, true);
        self.plan_overdue_checkpoint(id, now);
        Ok(grant)
    }

    /// The log index of a lease's grant; 0 if it is not kept, or if there is no such lease.
    pub(crate) fn grant_index(&self, id: LeaseId) -> LogIndex {
        self.leases.get(&id).map_or(LogIndex(0), |lease| lease.grant_index)
    }

    /// Forgets the log indexes of all grants. Returns the rows to store.
    pub(crate) fn forget_grant_indexes(&mut self) -> Vec<Write> {
        let with_index =
            self.leases.iter_mut().filter(|(_, lease)| lease.grant_index > LogIndex(0));
        let forget = |(id, lease): (&LeaseId, &mut Lease)| {
            lease.grant_index = LogIndex(0);
            encode_row(*id, lease)
        };
        with_index.map(forget).collect()
    }

    /// Ends a lease and detaches its keys, which the caller must delete.
    pub fn revoke(&mut self, id: LeaseId) -> Result<Revocation, Refusal> {
        let lease = self.leases.remove(&id).ok_or(Refusal::LeaseNotFound)?;
        self.ids.set(id, false);
        for key in &lease.keys {
            self.keys.remove(key);
        }
        if let Some(expiry) = &mut self.expiry {
            expiry.remove(id);
        }
        let write = Write { table: Table::Lease, key: row_key(id), value: None };
        Ok(Revocation { keys: lease.keys.into_iter().collect(), write })
    }

    /// Attaches a key to a lease, and so detaches it from any other.
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) -> Result<(), Refusal> {
        if !self.exists(id) {
            return Err(Refusal::LeaseNotFound);
        }
        if self.keys.get(key) == Some(&id) {
            return Ok(());
        }
        self.detach(key);
        // A slice of an entry or a record would keep all of it in memory.
        let key = Bytes::copy_from_slice(key);
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.insert(key.clone());
        }
        self.keys.insert(key, id);
        Ok(())
    }

    /// Detaches a key from its lease, if it has one.
    pub fn detach(&mut self, key: &[u8]) {
        let Some(id) = self.keys.remove(key) else { return };
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
    }

    /// The lease a key is attached to.
    pub fn lease_of(&self, key: &[u8]) -> Option<LeaseId> {
        self.keys.get(key).copied()
    }

    /// The keys attached to a lease, in order; none if there is no such lease.
    pub fn keys_of(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&id).into_iter().flat_map(|lease| &lease.keys)
    }

    /// Whether there is such a lease.
    pub fn exists(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The replicated state of all leases, by id.
    pub fn holdings(&self) -> impl Iterator<Item = Holding<'_>> {
        self.leases.iter().map(|(&id, lease)| {
            let Lease { ttl, checkpointed_ttl, keys, .. } = lease;
            Holding { id, ttl: *ttl, remaining: *checkpointed_ttl, keys }
        })
    }

    /// All leases: by remaining time on the primary, by id elsewhere.
    pub fn list(&self) -> Vec<LeaseId> {
        match &self.expiry {
            Some(expiry) => expiry.by_deadline(),
            None => self.leases.keys().copied().collect(),
        }
    }

    /// A lease's state, its keys only if `with_keys`.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] unless this is the primary.
    pub fn time_to_live(
        &self,
        id: LeaseId,
        now: Time,
        with_keys: bool,
    ) -> Result<TimeToLive, Refusal> {
        let expiry = self.expiry.as_ref().ok_or(Refusal::NotLeader)?;
        let (Some(lease), Some(ttl)) = (self.leases.get(&id), expiry.remaining(id, now)) else {
            return Ok(TimeToLive { ttl: -1, granted: 0, keys: Vec::new() });
        };
        let keys = if with_keys { lease.keys.iter().cloned().collect() } else { Vec::new() };
        Ok(TimeToLive { ttl, granted: lease.ttl, keys })
    }

    /// Panics if leases, keys, deadlines and timers disagree. With many leases and keys, most
    /// calls skip the check, to bound its cost.
    pub fn check_invariants(&self, now: Time) {
        if !is_affordable(8 * self.leases.len() + 4 * self.keys.len(), now) {
            return;
        }
        assert_eq!(self.ids.iter().count(), self.leases.len(), "views get leases that have ended");
        for (id, lease) in &self.leases {
            assert!(self.ids.contains(*id), "views do not get lease {id}");
            assert!(lease.ttl >= self.ttl_min, "lease {id} has a TTL of only {}", lease.ttl);
            for key in &lease.keys {
                assert_eq!(self.keys.get(key), Some(id), "key {key:?} and its lease disagree");
            }
        }
        let attached: usize = self.leases.values().map(|lease| lease.keys.len()).sum();
        assert_eq!(attached, self.keys.len(), "keys name leases that do not hold them");
        if let Some(expiry) = &self.expiry {
            expiry.check_invariants(self, now);
        }
    }
}

fn row_key(id: LeaseId) -> Bytes {
    Bytes::copy_from_slice(&id.get().to_be_bytes())
}

pub(super) fn encode_row(id: LeaseId, lease: &Lease) -> Write {
    let row =
        leasepb::Lease { id: id.get(), ttl: lease.ttl, remaining_ttl: lease.checkpointed_ttl };
    let grant_index = Some(lease.grant_index).filter(|index| *index > LogIndex(0));
    let value = Some(grant_indexes::append(&row.encode_to_vec(), grant_index));
    Write { table: Table::Lease, key: row_key(id), value }
}

fn load_row(key: &Bytes, value: &Bytes, ttl_min: i64) -> Result<(LeaseId, Lease), StorageFault> {
    let fault = |why| StorageFault::new(format!("lease row {key:?}: {why}"));
    let row = leasepb::Lease::decode(value.clone()).map_err(|_| fault("not a lease"))?;
    let id = LeaseId(row.id);
    if row_key(id) != *key {
        return Err(fault("holds another lease"));
    }
    let ttl = row.ttl.max(ttl_min);
    let grant_index = grant_indexes::load(value).next().unwrap_or(LogIndex(0));
    Ok((id, Lease { ttl, checkpointed_ttl: row.remaining_ttl, grant_index, keys: BTreeSet::new() }))
}
