//! How much of one limit is used at one member.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::member::Facts;
use quorate_core::time::Time;
use quorate_io_sim::world::shell_observation::Admission;
use quorate_proto::usage::Limit;

use super::Running;
use super::call::{Call, Kind};
use crate::history::Logged;
use crate::model::{Aside, Compaction, Model, Settings};

const SECOND: u128 = 1_000_000_000;
/// The time by which a member's rounding may move the end of a rate.
const ROUNDING: u128 = SECOND / 10_000;

/// The room that a limit has for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Room {
    None,
    Uncertain,
    Enough,
}

impl Room {
    const fn of(fits_surely: bool, fits_perhaps: bool) -> Self {
        match (fits_surely, fits_perhaps) {
            (true, _) => Self::Enough,
            (false, true) => Self::Uncertain,
            (false, false) => Self::None,
        }
    }
}

/// The indexes of the entries that have granted and ended each lease, in turn.
#[derive(Debug)]
pub(super) struct Leases {
    model: Model,
    followed: usize,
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

    /// The grants and ends of a lease that a member has applied. An odd number says that it exists.
    fn count_changes(&self, id: i64, facts: &Facts) -> usize {
        self.changes.get(&id).map_or(0, |it| it.partition_point(|at| *at <= facts.applied.get()))
    }
}

#[derive(Debug, Default)]
pub(super) struct Budget {
    pub(super) limit: Limit,
    /// The numbers of the calls that it has admitted.
    admitted: BTreeSet<u64>,
    calls: Vec<(Time, u64)>,
    bytes: Vec<(Time, u64)>,
    /// The leases of their puts, and whether the member knew each at that time.
    leases: BTreeMap<i64, bool>,
}

/// One more fits if no period that ends now then exceeds its share by more than that of a second.
fn room_in_rate(used: &[(Time, u64)], now: Time, per_second: u64) -> Room {
    let fits = |burst: u128| {
        let mut sum = 0;
        used.iter().chain([&(now, 1)]).rev().all(|(at, amount)| {
            sum += u128::from(*amount);
            sum * SECOND <= (now.since(*at).as_nanos() + burst) * u128::from(per_second)
        })
    };
    Room::of(fits(SECOND), fits(SECOND + ROUNDING))
}

impl Budget {
    pub(super) fn new(limit: &Limit) -> Self {
        Self { limit: limit.clone(), ..Self::default() }
    }

    pub(super) fn take(&mut self, seen: &Admission<'_>, call: &Call, leases: &Leases) {
        self.admitted.insert(seen.number);
        self.calls.push((seen.clock, 1));
        self.bytes.push((seen.clock, call.put_bytes(&self.limit)));
        let is_known = |id| (id, leases.count_changes(id, seen.facts) > 0);
        self.leases.extend(call.leases(&self.limit).into_iter().map(is_known));
    }

    pub(super) fn charge(&mut self, clock: Time, number: u64, bytes: u64) {
        self.bytes.extend(self.admitted.contains(&number).then_some((clock, bytes)));
    }

    pub(super) fn room(
        &self,
        seen: &Admission<'_>,
        call: &Call,
        member: &Running,
        leases: &Leases,
    ) -> Room {
        let (limit, exactly) = (&self.limit, |fits| Room::of(fits, fits));
        let stored = limit.stored_bytes.filter(|_| call.put_bytes(limit) > 0).map(|most| {
            let added: u64 = self.pending(member).chain([call]).map(|it| it.put_bytes(limit)).sum();
            exactly(seen.facts.stored_bytes(limit.prefix()) + added <= most)
        });
        let watches = limit.watches.filter(|_| call.kind == Kind::Watch).map(|most| {
            let open =
                member.open.values().filter(|it| it.kind == Kind::Watch && it.matches(limit));
            exactly((open.count() as u64) < most)
        });
        let calls = limit.calls_per_second.map(|most| room_in_rate(&self.calls, seen.clock, most));
        let bytes = limit.bytes_per_second.map(|most| room_in_rate(&self.bytes, seen.clock, most));
        let leases = limit.leases.map(|_| self.room_for_leases(seen.facts, call, member, leases));
        [stored, watches, calls, bytes, leases].into_iter().flatten().min().unwrap_or(Room::Enough)
    }

    /// The calls that it has admitted, and that have not ended.
    fn pending<'a>(&self, member: &'a Running) -> impl Iterator<Item = &'a Call> {
        member.open.iter().filter(|(number, _)| self.admitted.contains(number)).map(|it| it.1)
    }

    /// A member may count a lease or not if its ID was used again, or before the member knew it.
    fn room_for_leases(
        &self,
        facts: &Facts,
        call: &Call,
        member: &Running,
        leases: &Leases,
    ) -> Room {
        let (named, is_grant) = (call.leases(&self.limit), call.kind == Kind::Grant);
        if named.is_empty() && !is_grant {
            return Room::Enough;
        }
        let granted = member.granted.iter().filter(|(_, grant)| grant.matches(&self.limit));
        let mut possible: BTreeSet<i64> = named.iter().copied().collect();
        let mut certain = possible.clone();
        certain.retain(|id| !self.leases.contains_key(id));
        let adds_surely = is_grant || !certain.is_empty();
        for (id, was_known) in granted.map(|(id, _)| (id, &true)).chain(&self.leases) {
            let changes = leases.count_changes(*id, facts);
            possible.extend((changes % 2 == 1).then_some(id));
            certain.extend((changes == 1 && *was_known).then_some(id));
        }
        let grants = self.pending(member).chain([call]).filter(|it| it.kind == Kind::Grant).count();
        let fits = |ids: &BTreeSet<i64>| (ids.len() + grants) as u64 <= self.limit.leases();
        Room::of(fits(&possible), !adds_surely || fits(&certain))
    }
}
