//! The limits that operators set for clients refuse what they must, and nothing else.
//!
//! - Members with one version of the limits have equal limits, which an operator has asked for.
//! - A refusal names a limit that is in force, matches the call, and is reached. Deletions,
//!   compactions and renewals match no limit, and a limit that only reports refuses nothing.
//! - No call is admitted beyond a limit.
//! - Beside etcd or a release without limits, the operator can only remove limits.
//!
//! The stored bytes of a prefix are the member's own figure, which its invariants compare with a
//! walk over its records. The simulator itself waits until all members have the same version.

mod budget;
mod call;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_core::ids::MemberId;
use quorate_core::member::{Facts, Limits, StateInput};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::{Admission, ShellObservation};
use quorate_proto::usage::limits_request::Change;

use super::wrong;
use crate::history::Logged;
use crate::model::Settings;
use budget::{Budget, Leases, Room};
use call::{Call, Kind};

/// The oracle `admission`.
#[derive(Debug, Default)]
pub(super) struct Admissions {
    requested: Vec<Limits>,
    versions: BTreeMap<u64, Limits>,
    members: BTreeMap<MemberId, Running>,
    leases: Option<Leases>,
}

/// The calls that a member has admitted since its start.
#[derive(Debug, Default)]
struct Running {
    /// One for each limit that may refuse.
    budgets: Vec<Budget>,
    open: BTreeMap<u64, Call>,
    granted: Vec<(i64, Call)>,
}

impl Observer for Admissions {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Started { member, .. } = seen {
            self.members.remove(member);
        }
        Ok(())
    }
}

impl Admissions {
    pub(super) fn check(
        &mut self,
        seen: &ShellObservation<'_>,
        log: &[Logged],
        settings: Settings,
    ) -> Result<(), Violation> {
        let mut checked = Ok(());
        match *seen {
            ShellObservation::Fed { input: StateInput::Limits(limits), .. } => {
                self.requested.push(Limits::clone(limits));
            }
            ShellObservation::Published(view) => checked = self.check_version(view.facts()),
            ShellObservation::LimitChangeChecked { change, unaware, is_refused } => {
                checked = check_change(change, unaware, is_refused);
            }
            ShellObservation::Admission(admission) => {
                let leases = self.leases.get_or_insert_with(|| Leases::new(settings));
                leases.follow(log);
                let Admission { facts: Facts { member, .. }, asked, .. } = admission;
                let found = self.members.entry(*member).or_default().check(admission, leases);
                checked = found.map_err(|what| format!("member {member} {what}: {asked:?}"));
            }
            ShellObservation::Charged { member, clock, number, bytes } => {
                let budgets = &mut self.members.entry(member).or_default().budgets;
                budgets.iter_mut().for_each(|budget| budget.charge(clock, number, bytes));
            }
            ShellObservation::AdmissionEnded { member, number, granted } => {
                let running = self.members.entry(member).or_default();
                running.granted.extend(granted.zip(running.open.remove(&number)));
            }
            _ => {}
        }
        checked.map_err(|what| wrong("admission", what))
    }

    fn check_version(&mut self, facts: &Facts) -> Result<(), String> {
        let (member, shown) = (facts.member, facts.limits());
        if let Some(known) = self.versions.get(&shown.version()) {
            let what = || format!("member {member} has {shown:?}, should be {known:?}");
            return (known == shown).then_some(()).ok_or_else(what);
        }
        self.versions.insert(shown.version(), shown.clone());
        let is_it =
            |it: &Limits| it.list() == shown.list() && it.quota_bytes() == shown.quota_bytes();
        if *shown == Limits::default() || self.requested.iter().any(is_it) {
            return Ok(());
        }
        Err(format!("member {member} has {shown:?}, which no operator has asked for"))
    }
}

fn check_change(change: &Change, unaware: &[String], is_refused: bool) -> Result<(), String> {
    let must_refuse = match change {
        Change::Remove(_) | Change::QuotaBytes(0) => false,
        _ if !unaware.is_empty() => true,
        Change::QuotaBytes(_) => false,
        Change::Set(it) if it.user.is_some() || it.address.is_some() => it.stored_bytes.is_some(),
        Change::Set(it) => it.prefix.is_none(),
    };
    let outcome = if is_refused { "refused" } else { "accepted" };
    let what = || format!("{change:?} is {outcome}; the members without limits are {unaware:?}");
    (is_refused == must_refuse).then_some(()).ok_or_else(what)
}

impl Running {
    fn check(&mut self, seen: &Admission<'_>, leases: &Leases) -> Result<(), String> {
        let (limits, call) = (seen.facts.limits().list(), Call::of(seen));
        self.budgets.retain(|budget| limits.contains(&budget.limit));
        for limit in limits.iter().filter(|limit| !limit.is_report_only) {
            if self.budgets.iter().all(|budget| budget.limit != *limit) {
                self.budgets.push(Budget::new(limit));
            }
        }
        let mut matching = self.budgets.iter().filter(|budget| call.matches(&budget.limit));
        let room = |budget: &Budget| budget.room(seen, &call, self, leases);
        if let Some(name) = seen.refused_by {
            let why = match matching.find(|budget| budget.limit.name == name).map(room) {
                Some(Room::None | Room::Uncertain) => return Ok(()),
                Some(Room::Enough) => "is not reached",
                None if call.kind == Kind::Exempt => "must never refuse such a call",
                None => "is not in force for it",
            };
            return Err(format!("refuses a call by limit {name}, which {why}"));
        }
        if let Some(budget) = matching.find(|budget| room(budget) == Room::None) {
            return Err(format!("admits a call beyond limit {}", budget.limit.name));
        }
        let matching = self.budgets.iter_mut().filter(|budget| call.matches(&budget.limit));
        matching.for_each(|budget| budget.take(seen, &call, leases));
        self.open.insert(seen.number, call);
        Ok(())
    }
}
