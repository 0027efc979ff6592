//! Takes machines out of the cluster at an operator's request.
//!
//! ```text
//!   request --> its name is retired --> a spare is promoted --> it is leaving --> it is removed
//!               (can be undone)                                 (clients go)
//! ```
//!
//! A *spare* is a learner that the autopilot may promote. It becomes a voter before the retired
//! member is removed, so the cluster can survive a failure at any moment. A retired voter that does
//! not work is replaced like a dead one, without the usual wait.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};

use quorate_proto::etcdserverpb::Member;

use super::Profile;
use super::plan::{Action, PlannedStep, Planner, removal};
use super::reason::StepReason;
use super::size::voters_wanted;
use crate::ids::MemberId;
use crate::member::{Facts, Roster};
use crate::time::{Duration, Time};

/// Most names that stay retired. The oldest is forgotten first.
const RETIRED_MAX: usize = 64;

/// The names that clients want retired or admitted again, until the roster shows it.
#[derive(Debug, Default)]
pub(super) struct RetirementRequests {
    pending: BTreeMap<String, Request>,
}

#[derive(Debug)]
struct Request {
    /// Whether the name is to be retired, or else admitted again.
    is_retired: bool,
    asked_at: Time,
}

impl RetirementRequests {
    /// Notes a request that is not fulfilled yet. Only known names are kept, which bounds them.
    pub(super) fn add(
        &mut self,
        now: Time,
        facts: &Facts,
        name: &str,
        is_retired: bool,
    ) -> Result<(), String> {
        if facts.roster.is_retired(name) == is_retired {
            self.pending.remove(name);
            return Ok(());
        }
        if is_retired {
            check_name(facts, name)?;
        }
        self.pending.insert(name.into(), Request { is_retired, asked_at: now });
        Ok(())
    }

    pub(super) fn drop_fulfilled(&mut self, roster: &Roster) {
        self.pending.retain(|name, request| roster.is_retired(name) != request.is_retired);
    }

    pub(super) fn drop_older(&mut self, now: Time, age_max: Duration) {
        self.pending.retain(|_, request| now.since(request.asked_at) < age_max);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn by_name(&self) -> BTreeMap<String, bool> {
        self.pending.iter().map(|(name, request)| (name.clone(), request.is_retired)).collect()
    }
}

/// Whether an operator means this member by that word, which is a name or an ID.
fn is_meant(member: &Member, word: &str) -> bool {
    member.name == word || MemberId(member.id).to_string() == word
}

fn check_name(facts: &Facts, name: &str) -> Result<(), String> {
    let named = || facts.members.iter().filter(|member| is_meant(member, name));
    if name.is_empty() || named().next().is_none() {
        return Err(format!("no member is called {name:?}; `cluster status` lists the names"));
    }
    if named().filter(|member| !member.peer_ur_ls.is_empty()).count() > 1 {
        return Err(format!(
            "several machines are called {name:?}; retire one by its ID in `cluster status`"
        ));
    }
    if named().any(|member| !facts.roster.contains(MemberId(member.id))) {
        return Err(format!("{name} was added by hand; use `member remove`"));
    }
    Ok(())
}

impl Planner<'_> {
    pub(super) fn is_retired(&self, member: &Member) -> bool {
        let Roster { retired, leaving, .. } = &*self.facts.roster;
        retired.iter().any(|word| is_meant(member, word)) || *leaving == member.id
    }

    /// A member of an earlier release, which would forget the requests that clients have made.
    pub(super) fn obstacle_to_requests(&self) -> Option<&Profile> {
        if self.own.retirements.is_empty() {
            return None;
        }
        let mut answers = self.managed().filter_map(|member| self.answer_of(member));
        answers.find(|answer| !answer.knows_retirement)
    }

    pub(super) fn follow_request(&self) -> Option<PlannedStep<'_>> {
        let (name, is_retired) = self.own.retirements.first_key_value()?;
        if self.obstacle_to_requests().is_some() {
            return None;
        }
        let mut roster = self.next_roster();
        roster.retired.retain(|other| other != name);
        roster.retired.extend(is_retired.then(|| name.clone()));
        roster.retired.drain(..roster.retired.len().saturating_sub(RETIRED_MAX));
        let reason = if *is_retired {
            StepReason::Retirement { name }
        } else {
            StepReason::Readmission { name }
        };
        Some((Action::SetRoster(roster), reason))
    }

    /// The member that has been told to send its clients away.
    pub(super) fn leaving(&self) -> Option<&Member> {
        self.managed().find(|member| member.id == self.facts.roster.leaving)
    }

    /// Lets one retired member leave that the cluster does not need any more.
    pub(super) fn remove_retired(&self) -> Option<PlannedStep<'_>> {
        if let Some(leaving) = self.leaving() {
            return self.remove_leaving(leaving);
        }
        let has_surplus = self.own.count_voters() > voters_wanted(self.facts);
        let mut unneeded = self.managed().filter(|member| member.is_learner || has_surplus);
        let retired =
            unneeded.find(|member| self.is_retired(member) && self.is_safe(&removal(member)))?;
        let roster = Roster { leaving: retired.id, ..self.next_roster() };
        Some((Action::SetRoster(roster), StepReason::Unneeded(retired)))
    }

    fn remove_leaving<'a>(&self, leaving: &'a Member) -> Option<PlannedStep<'a>> {
        if self.facts.voters().all(|voter| voter.id == leaving.id) {
            let roster = Roster { leaving: 0, ..self.next_roster() };
            return Some((Action::SetRoster(roster), StepReason::OnlyVoter(leaving)));
        }
        let answer = self.answer_of(leaving);
        let serves = answer.is_some_and(|answer| answer.knows_retirement && !answer.has_left);
        if serves && !self.is_failing(leaving) {
            return None;
        }
        let change = removal(leaving);
        self.is_safe(&change).then_some((Action::Change(change), StepReason::HasLeft(leaving)))
    }
}
