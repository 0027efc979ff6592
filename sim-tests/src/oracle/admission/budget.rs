//! How much of one limit is used at one member.
//!
//! The oracle cannot always know what the member has counted, so it works with a lower and an upper
//! bound of the use.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::member::Facts;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::Outcome;
use quorate_io_sim::world::shell_observation::Admission;
use quorate_proto::usage::Limit;

use super::RunningMember;
use super::call::{Call, Kind};
use super::rate_use::RateUse;
use crate::history::Logged;
use crate::model::{Aside, Compaction, Model, Settings};

/// Whether a limit has room for a call. If that is `Uncertain`, the member may admit the call or
/// not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Headroom {
    None,
    Uncertain,
    Enough,
}

impl Headroom {
    pub(super) const fn of(fits_surely: bool, fits_perhaps: bool) -> Self {
        match (fits_surely, fits_perhaps) {
            (true, _) => Self::Enough,
            (false, true) => Self::Uncertain,
            (false, false) => Self::None,
        }
    }
}

/// Follows the committed log to learn when each lease existed.
#[derive(Debug)]
pub(super) struct Leases {
    model: Model,
    /// The number of logged calls that `model` has applied.
    followed: usize,
    /// For each lease ID, the indexes of the entries that granted and revoked it, alternately.
    changes: BTreeMap<i64, Vec<u64>>,
}

impl Leases {
    pub(super) const fn new(settings: Settings) -> Self {
        Self { model: Model::new(settings), followed: 0, changes: BTreeMap::new() }
    }

    pub(super) fn follow(&mut self, log: &[Logged]) {
        for entry in &log[std::mem::replace(&mut self.followed, log.len())..] {
            let effect = self.model.evaluate(&entry.call, Compaction::Checked).effect;
            if let Some(Aside::Grant(id, _) | Aside::Revoke(id)) = effect.aside {
                self.changes.entry(id).or_default().push(entry.index);
            }
            self.model.commit(effect);
        }
    }

    /// Counts the grants and revocations of a lease that a member has applied. The lease exists if
    /// the count is odd.
    fn count_changes(&self, id: i64, facts: &Facts) -> usize {
        self.changes.get(&id).map_or(0, |it| it.partition_point(|at| *at <= facts.applied.get()))
    }
}

/// The use of one limit at one member.
#[derive(Debug, Default)]
pub(super) struct Budget {
    pub(super) limit: Limit,
    /// The admitted calls by number, each with those leases of its puts that the member knew then.
    admitted: BTreeMap<u64, Vec<i64>>,
    calls: RateUse,
    bytes: RateUse,
    /// The leases that completed puts may have used, and whether the member surely counts each one.
    leases: BTreeMap<i64, bool>,
}

impl Budget {
    pub(super) fn new(limit: &Limit) -> Self {
        Self { limit: limit.clone(), ..Self::default() }
    }

    /// Reserves the most that an admitted call may use.
    pub(super) fn take(&mut self, seen: &Admission<'_>, call: &Call, leases: &Leases) {
        let most = call.most_use(&self.limit);
        let known = most.leases.into_iter().filter(|id| leases.count_changes(*id, seen.facts) > 0);
        self.admitted.insert(seen.number, known.collect());
        // A watch that resumes is not counted while a rate is used up.
        self.calls.set_aside(seen.clock, seen.number, 1, call.kind != Kind::ResumedWatch);
        self.bytes.set_aside(seen.clock, seen.number, most.put_bytes, true);
    }

    /// Replaces the reservation of a call by what its outcome shows that it has used.
    pub(super) fn settle(&mut self, clock: Time, number: u64, call: &Call, outcome: &Outcome) {
        let Some(known) = self.admitted.get(&number) else { return };
        let [least, most] = call.real_use(&self.limit, outcome);
        self.bytes.add(clock, most.read_bytes);
        self.calls.settle(clock, number, least.calls, most.calls);
        self.bytes.settle(clock, number, least.put_bytes, most.put_bytes);
        for id in most.leases {
            *self.leases.entry(id).or_default() |=
                known.contains(&id) && least.leases.contains(&id);
        }
    }

    pub(super) fn room_in_rates(&self, now: Time) -> Headroom {
        let calls = self.limit.calls_per_second.map(|most| self.calls.room(now, most));
        let bytes = self.limit.bytes_per_second.map(|most| self.bytes.room(now, most));
        calls.into_iter().chain(bytes).min().unwrap_or(Headroom::Enough)
    }

    /// The room under the limits on stored bytes, watches and leases. A call that exceeds one of
    /// these is refused, whereas a call that exceeds a rate may wait.
    pub(super) fn room_in_bounds(
        &self,
        facts: &Facts,
        call: &Call,
        member: &RunningMember,
        leases: &Leases,
    ) -> Headroom {
        let limit = &self.limit;
        let put_bytes = |call: &Call| call.most_use(limit).put_bytes;
        let stored = limit.stored_bytes.filter(|_| put_bytes(call) > 0).map(|most| {
            let added: u64 = self.pending(member).chain([call]).map(put_bytes).sum();
            Headroom::of(facts.stored_bytes(limit.prefix()) + added <= most, call.is_rewrite())
        });
        let watches = limit.watches.filter(|_| call.is_watch()).map(|most| {
            let open = member.open.values().filter(|it| it.is_watch() && it.matches(limit));
            Headroom::of((open.count() as u64) < most, false)
        });
        let leases = limit.leases.map(|_| self.room_for_leases(facts, call, member, leases));
        [stored, watches, leases].into_iter().flatten().min().unwrap_or(Headroom::Enough)
    }

    /// The calls that this limit has admitted, and that have not ended.
    fn pending<'a>(&self, member: &'a RunningMember) -> impl Iterator<Item = &'a Call> {
        member.open.iter().filter(|(number, _)| self.admitted.contains_key(number)).map(|it| it.1)
    }

    /// The room for the leases that a call adds. A lease may or may not be counted if its ID was
    /// reused, or if a put named it before the member had applied its grant.
    fn room_for_leases(
        &self,
        facts: &Facts,
        call: &Call,
        member: &RunningMember,
        leases: &Leases,
    ) -> Headroom {
        let named = call.most_use(&self.limit).leases;
        let is_grant = call.kind == Kind::Grant;
        if named.is_empty() && !is_grant {
            return Headroom::Enough;
        }
        let granted = member.granted.iter().filter(|(_, grant)| grant.matches(&self.limit));
        let pending = self.pending(member).flat_map(|it| it.most_use(&self.limit).leases);
        let mut certain: BTreeSet<i64> = pending.collect();
        let is_new = |id: &&i64| !self.leases.contains_key(id) && !certain.contains(id);
        let new: Vec<i64> = named.iter().filter(is_new).copied().collect();
        let adds_surely = is_grant || !new.is_empty();
        certain.extend(new);
        let mut possible: BTreeSet<i64> = certain.iter().copied().chain(named).collect();
        for (id, was_known) in granted.map(|(id, _)| (id, &true)).chain(&self.leases) {
            let changes = leases.count_changes(*id, facts);
            possible.extend((changes % 2 == 1).then_some(id));
            certain.extend((changes == 1 && *was_known).then_some(id));
        }
        let grants = self.pending(member).chain([call]).filter(|it| it.kind == Kind::Grant).count();
        let fits = |ids: &BTreeSet<i64>| (ids.len() + grants) as u64 <= self.limit.leases();
        Headroom::of(fits(&possible), !adds_surely || fits(&certain))
    }
}
