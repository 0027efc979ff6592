//! The autopilot's work while its member leads: it tracks the members' health, asks the planner for
//! the next *step*, which is one change of the membership or the roster, and emits that.

use alloc::boxed::Box;
use alloc::format;

use quorate_proto::etcdserverpb::Member;

use super::Autopilot;
use crate::autopilot::plan::{Action, Planner};
use crate::autopilot::{Output, Profile};
use crate::ids::{MemberId, RequestId};
use crate::member::Step;
use crate::membership::Change;
use crate::time::Time;

/// The step that the planner has chosen at each tick since some time.
#[derive(Debug)]
pub(super) struct DueStep {
    step: Step,
    since: Time,
    emitted_at: Option<Time>,
}

impl Autopilot {
    /// Notes the leader's own health, and who does not answer.
    fn check_health(&mut self, now: Time, own: &Profile) {
        self.health.retain(|id, _| own.members.iter().any(|member| member.id == id.get()));
        let health = self.health.entry(own.member_id()).or_default();
        health.on_answer(now, now, own, own.member_id(), own.applied);
        for member in own.members.iter().filter(|member| !own.has_id_of(member)) {
            self.check_silence(now, member);
        }
    }

    fn check_silence(&mut self, now: Time, member: &Member) {
        let urls = &member.peer_ur_ls;
        if !self.contacts.has_tried(urls) {
            return;
        }
        let mut answers = self.contacts.at(urls).chain(self.contacts.reachable());
        if answers.any(|answer| answer.is_member(&self.facts, MemberId(member.id))) {
            return;
        }
        let health = self.health.entry(MemberId(member.id)).or_default();
        health.on_silence(now);
        // The release and flags of a member that is gone must not pause the cluster.
        let is_dead = health.silence(now) >= Some(self.settings.replace_after);
        let is_displaced = self.contacts.at(urls).next().is_some();
        if is_dead || is_displaced {
            health.is_unsupported = false;
            health.has_join = None;
        }
        if self.contacts.is_unsupported(urls) {
            health.on_unsupported(now);
        }
    }

    pub(super) fn lead(&mut self, now: Time) {
        let own = &self.profile(now);
        self.check_health(now, own);
        let Self { settings, facts, contacts, health, kept_spares, .. } = &*self;
        let resize = own.resize;
        let planner = Planner { now, settings, facts, own, contacts, health, kept_spares, resize };
        let (action, why) = planner.next().unzip();
        let status = planner.status(why, self.callers.iter().map(|(url, (name, _))| (url, name)));
        if self.status.as_ref().is_none_or(|(before, _)| before.next != status.next) {
            let log = if status.has_other_cluster { Output::Warn } else { Output::Log };
            self.outputs.push_back(log(format!("the cluster {}", status.next)));
        }
        self.status = Some((status, now));
        self.due = action.map(|action| self.take_step(now, action));
    }

    fn take_step(&mut self, now: Time, action: Action) -> DueStep {
        let may_change_voters =
            matches!(action, Action::Change(Change::Promote(_) | Change::Remove(_)));
        let (change, roster) = match action {
            Action::Change(change) => (Some(change.encode(RequestId(0))), None),
            Action::SetRoster(roster) => (None, Some(roster)),
        };
        let term = self.facts.role.term.get();
        let roster_version = self.facts.roster.version;
        let step =
            Step { term, members: self.facts.members.to_vec(), roster_version, change, roster };
        let earlier = self.due.take().filter(|due| due.step == step);
        let mut due = earlier.unwrap_or(DueStep { step, since: now, emitted_at: None });
        // The step may still be under way.
        if due.emitted_at.is_some_and(|at| now.since(at) < self.settings.election_timeout) {
            return due;
        }
        // An operator may stop machines, and shrink the cluster in the same second. By older
        // answers, the step could leave a quorum that counts on the stopped voters.
        let is_confirmed = self.health.values().all(|health| health.is_confirmed_since(due.since));
        if may_change_voters && !is_confirmed {
            return due;
        }
        due.emitted_at = Some(now);
        self.outputs.push_back(Output::Step(Box::new(due.step.clone())));
        due
    }
}
