//! The limits that operators set for clients refuse what they must, and nothing else.
//!
//! - Members with the same version number of the limits have equal limits, and an operator has
//!   asked for these limits.
//! - No call is admitted beyond a limit, except a watch that resumes.
//! - While the cluster includes etcd or a release without limits, the operator can only remove
//!   limits.
//!
//! The oracle `fairness` shares these records. It derives the use of each limit from the outcomes
//! of calls, and takes permissions from the reference model.
//!
//! - A call waits or is refused only for a limit that is in force, matches the call, and is
//!   reached. Deletions, compactions and renewals match no limit, and one that only reports holds
//!   nothing back.
//! - A rate limit never refuses a watch that resumes, or a call for which it would soon have room.
//!
//! The stored bytes of a prefix are taken from the member's published status (`Facts`). The
//! member's own invariant checks compare that figure with a scan of its records. The simulator
//! itself waits until all members have the same version of the limits.

mod budget;
mod call;
mod rate_use;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use quorate_core::ids::MemberId;
use quorate_core::member::{Facts, Limits, StateInput};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::{Admission, ShellObservation};
use quorate_proto::usage::limits_request::Change;

use super::auth::Rights;
use super::wrong;
use crate::history::Logged;
use crate::model::Settings;
use budget::{Budget, Headroom, Leases};
use call::{Call, Kind};

/// A member must be willing to delay a call without a deadline for at least this time.
const WAIT_WITHOUT_DEADLINE: Duration = Duration::from_secs(4);

/// The oracles `admission` and `fairness`.
#[derive(Debug, Default)]
pub(super) struct Admissions {
    requested: Vec<Limits>,
    versions: BTreeMap<u64, Limits>,
    members: BTreeMap<MemberId, RunningMember>,
    leases: Option<Leases>,
}

/// The calls that a member has admitted since its start.
#[derive(Debug, Default)]
struct RunningMember {
    /// One budget for each limit that is enforced, and not only reported.
    budgets: Vec<Budget>,
    /// The admitted calls that have not ended, by number.
    open: BTreeMap<u64, Call>,
    /// The limit for which each call waits, and its sender's user and address.
    waiting: BTreeMap<u64, (String, String, Ipv4Addr)>,
    /// The calls that have waited, each with its limit, in the order in which they reached that
    /// limit.
    queued: Vec<(u64, String)>,
    /// The calls that have granted a lease, each with the lease's ID.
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
        rights: &Rights,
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
                let Admission { facts: Facts { member, applied, .. }, asked, .. } = admission;
                let describe = |what| format!("member {member} {what}: {asked:?}");
                let call = Call::of(admission, rights.at(applied.get()));
                let running = self.members.entry(*member).or_default();
                running.follow_limits(admission.facts);
                let is_fair = running.check_fairness(admission, &call, leases);
                is_fair.map_err(|what| wrong("fairness", describe(what)))?;
                checked = running.follow_decision(admission, call, leases).map_err(describe);
            }
            ShellObservation::Served { member, clock, number, outcome, .. } => {
                let RunningMember { budgets, open, .. } = self.members.entry(member).or_default();
                let Some(call) = open.get(&number) else { return Ok(()) };
                budgets.iter_mut().for_each(|it| it.settle(clock, number, call, outcome));
            }
            ShellObservation::AdmissionEnded { member, number, granted } => {
                let running = self.members.entry(member).or_default();
                running.waiting.remove(&number);
                running.queued.retain(|(other, _)| *other != number);
                running.granted.extend(granted.zip(running.open.remove(&number)));
            }
            _ => {}
        }
        checked.map_err(|what| wrong("admission", what))
    }

    fn check_version(&mut self, facts: &Facts) -> Result<(), String> {
        let member = facts.member;
        let shown = facts.limits();
        if let Some(known) = self.versions.get(&shown.version()) {
            let what = || format!("member {member} has {shown:?}, should be {known:?}");
            return (known == shown).then_some(()).ok_or_else(what);
        }
        self.versions.insert(shown.version(), shown.clone());
        let has_same_limits =
            |it: &Limits| it.list() == shown.list() && it.quota_bytes() == shown.quota_bytes();
        if *shown == Limits::default() || self.requested.iter().any(has_same_limits) {
            return Ok(());
        }
        Err(format!("member {member} has {shown:?}, which no operator has asked for"))
    }
}

/// Checks the response to a change of limits. `unaware` names the members that do not support
/// limits.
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

impl RunningMember {
    fn follow_limits(&mut self, facts: &Facts) {
        let limits = facts.limits().list();
        self.budgets.retain(|budget| limits.contains(&budget.limit));
        for limit in limits.iter().filter(|limit| !limit.is_report_only) {
            if self.budgets.iter().all(|budget| budget.limit != *limit) {
                self.budgets.push(Budget::new(limit));
            }
        }
    }

    fn check_fairness(
        &self,
        seen: &Admission<'_>,
        call: &Call,
        leases: &Leases,
    ) -> Result<(), String> {
        let Some(name) = seen.refused_by.or(seen.waits_for) else { return Ok(()) };
        let is_refused = seen.refused_by.is_some();
        let verb = if is_refused { "refuses" } else { "delays" };
        let unfair = |why| Err(format!("{verb} a call by limit {name}, which {why}"));
        if call.kind == Kind::Exempt {
            return unfair("must never hold such a call back");
        }
        let is_named_limit =
            |budget: &&Budget| budget.limit.name == name && call.matches(&budget.limit);
        let Some(budget) = self.budgets.iter().find(is_named_limit) else {
            return unfair("is not in force for it");
        };
        if is_refused && budget.room_in_bounds(seen.facts, call, self, leases) != Headroom::Enough {
            return Ok(());
        }
        if is_refused && call.kind == Kind::ResumedWatch {
            return unfair("has room for this watch that resumes");
        }
        // Clients take turns. The calls of one client keep the order in which they came to the
        // limit, which differs from that of their arrival if one has waited for another limit.
        let place = |number| self.place_in_queue(number, name).unwrap_or(usize::MAX);
        let may_be_ahead = self.waiting.iter().any(|(number, (limit, user, address))| {
            let is_other_client = (user.as_str(), *address) != (seen.user, seen.address);
            limit == name && (place(*number) < place(seen.number) || is_other_client)
        });
        if may_be_ahead {
            return Ok(());
        }
        if budget.room_in_rates(seen.clock) == Headroom::Enough {
            return unfair("is not reached");
        }
        let wait_max = seen.timeout.map_or(WAIT_WITHOUT_DEADLINE, |timeout| timeout / 2);
        let is_new = !self.waiting.contains_key(&seen.number);
        if is_refused && is_new && budget.room_in_rates(seen.clock + wait_max) == Headroom::Enough {
            return unfair("would soon have room for it");
        }
        Ok(())
    }

    fn place_in_queue(&self, number: u64, limit: &str) -> Option<usize> {
        self.queued.iter().position(|it| it.0 == number && it.1 == limit)
    }

    fn follow_decision(
        &mut self,
        seen: &Admission<'_>,
        call: Call,
        leases: &Leases,
    ) -> Result<(), String> {
        self.waiting.remove(&seen.number);
        if let Some(limit) = seen.waits_for {
            self.waiting.insert(seen.number, (limit.into(), seen.user.into(), seen.address));
            if self.place_in_queue(seen.number, limit).is_none() {
                self.queued.push((seen.number, limit.into()));
            }
        }
        if seen.refused_by.or(seen.waits_for).is_some() {
            return Ok(());
        }
        for budget in self.budgets.iter().filter(|budget| call.matches(&budget.limit)) {
            let exceeds_rate = call.kind != Kind::ResumedWatch
                && budget.room_in_rates(seen.clock) == Headroom::None;
            if exceeds_rate
                || budget.room_in_bounds(seen.facts, &call, self, leases) == Headroom::None
            {
                return Err(format!("admits a call beyond limit {}", budget.limit.name));
            }
        }
        let matching = self.budgets.iter_mut().filter(|budget| call.matches(&budget.limit));
        matching.for_each(|budget| budget.take(seen, &call, leases));
        self.open.insert(seen.number, call);
        Ok(())
    }
}
