//! After the faults, a cluster with `--join` must reach the size that its machines allow.

use std::sync::Arc;

use quorate_core::ids::MemberId;
use quorate_core::member::{Facts, Roster};
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb as pb;

use super::ORACLE;
use crate::world::driver::{MILLISECOND, SECOND, World};
use crate::world::factory::Factory;
use crate::world::node::Node;
use crate::world::observe::{Observer, Verdict};

/// Election timeouts that all steps together may take, besides the silence before a removal.
const STEPS_TIMEOUTS: u64 = 150;
/// Election timeouts for which a cluster without a majority is watched instead.
const HOPELESS_TIMEOUTS: u64 = 10;
/// Election timeouts after which the last request for another size has run out.
const QUIET_TIMEOUTS: u64 = 4;
/// Election timeouts for which a new leader watches a member before a step relies on that.
const STABLE_TIMEOUTS: u32 = 5;
/// Election timeouts within which a silent spare is removed, besides `--replace-after`.
const SPARE_TIMEOUTS: u64 = 40;

/// Time after which no member repeats an earlier request of the operator.
const REQUESTS_END_AFTER: u64 = 15 * SECOND;

/// Something that the operator has asked for. A cluster may refuse that, but once the operator has
/// seen it granted, it must stay.
#[derive(Clone, Copy, Debug)]
pub(super) struct OperatorRequest<T> {
    wanted: T,
    made_at: u64,
    is_granted: bool,
}

impl Default for OperatorRequest<bool> {
    fn default() -> Self {
        Self::granted(false)
    }
}

impl<T: PartialEq> OperatorRequest<T> {
    /// The state before any request.
    pub(super) const fn granted(wanted: T) -> Self {
        Self { wanted, made_at: 0, is_granted: true }
    }

    pub(super) const fn made(wanted: T, now: u64) -> Self {
        Self { wanted, made_at: now, is_granted: false }
    }

    pub(super) const fn forget(&mut self) {
        self.is_granted = false;
    }

    fn confirm(&mut self, shown: &T, now: u64) {
        self.is_granted |= *shown == self.wanted && self.made_at + REQUESTS_END_AFTER <= now;
    }

    fn is_broken_by(&self, shown: &T) -> bool {
        self.is_granted && *shown != self.wanted
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The operator looks whether the leader shows what was asked for.
    pub(super) fn confirm_requests(&mut self) {
        let Some(roster) = self.leader_facts().map(|facts| Arc::clone(&facts.roster)) else {
            return;
        };
        let (now, Some(join)) = (self.queue.now(), &mut self.join) else { return };
        join.size.confirm(&roster.voters(), now);
        for (machine, node) in join.machines.iter_mut().zip(&self.nodes) {
            machine.retirement.confirm(&roster.is_retired(&node.config.name), now);
        }
    }

    /// Checks the roster against the operator's requests, so that the other checks may rely on it.
    fn check_requests(&self, roster: &Roster) -> Result<(), String> {
        let Some(join) = &self.join else { return Ok(()) };
        if join.resize.is_some() || join.size.is_broken_by(&roster.voters()) {
            return Err(format!("it does not take the wanted size {}", join.size.wanted));
        }
        for (machine, Node { config, .. }) in join.machines.iter().zip(&self.nodes) {
            if machine.retirement.is_broken_by(&roster.is_retired(&config.name)) {
                let wanted = if machine.retirement.wanted { "retired" } else { "admitted" };
                return Err(format!("machine {} is not {wanted}, as it should be", config.name));
            }
        }
        Ok(())
    }

    /// Checks that each machine which is neither lost nor retired works as a member.
    fn check_machines(&self, facts: &Facts) -> Result<(), String> {
        let Some(join) = &self.join else { return Ok(()) };
        for (node, machine) in self.nodes.iter().enumerate() {
            let is_due = self.is_surviving(node) && !facts.roster.is_retired(&machine.config.name);
            let mut own = facts.members.iter().filter(|it| it.id == machine.id().get());
            if is_due && !own.any(|member| self.works(member)) {
                let name = &machine.config.name;
                let id = machine.id();
                let url = machine.host.urls.concat();
                let moved =
                    if join.machines[node].has_moved { ", to which it has moved" } else { "" };
                return Err(format!("member {id} on machine {name} does not work at {url}{moved}"));
            }
        }
        Ok(())
    }

    fn leader_facts(&self) -> Option<&Facts> {
        Some(self.nodes[self.leader()?].view.as_ref()?.facts())
    }

    /// The size that the leader keeps.
    pub(super) fn voters_wanted(&self) -> Option<usize> {
        Some(self.leader_facts()?.roster.voters())
    }

    /// Whether the cluster has had its size for a while. Objects if its time for that is over.
    pub(crate) fn has_reached_size(&mut self) -> bool {
        self.tend_full_disks();
        let now = self.now();
        let checked = self.check_size();
        let timeout = self.plan.shape.election_ms * MILLISECOND;
        let is_hopeless = self.leader().is_none() && self.has_lost_majority();
        let allowed = timeout * if is_hopeless { HOPELESS_TIMEOUTS } else { STEPS_TIMEOUTS };
        let Some(join) = &mut self.join else { return true };
        let silence = join.replace_after.as_nanos() as u64;
        match checked {
            Ok(has_silent_spare) => {
                let quiet = match has_silent_spare {
                    true => SPARE_TIMEOUTS * timeout + silence,
                    false => QUIET_TIMEOUTS * timeout,
                };
                now >= *join.sized_since.get_or_insert(now) + quiet
            }
            Err(what) => {
                join.sized_since = None;
                if now >= self.healed_at + allowed + 4 * silence {
                    let what = format!("the cluster has not reached its size: {what}");
                    self.object(Verdict::Liveness, ORACLE, what);
                }
                false
            }
        }
    }

    /// The time for which the autopilot of a new leader may only watch.
    pub(crate) fn autopilot_delay(&self) -> Duration {
        let Some(join) = &self.join else { return Duration::ZERO };
        let stable = STABLE_TIMEOUTS * self.leader_config().election_timeout;
        let is_any_silent = self.surviving_members().count() < self.member_list.members.len();
        if is_any_silent { stable.max(join.replace_after) } else { stable }
    }

    fn works(&self, member: &pb::Member) -> bool {
        let node = self.machine_of(MemberId(member.id)).filter(|node| self.is_surviving(*node));
        node.map(|node| &self.nodes[node]).is_some_and(|machine| {
            machine.host.urls.iter().all(|url| member.peer_ur_ls.contains(url))
                && machine.view.as_ref().is_some_and(|view| view.facts().is_published)
        })
    }

    /// The number of machines that are neither lost nor retired.
    fn count_machines(&self, facts: &Facts) -> usize {
        let inside = (0..self.nodes.len()).filter(|node| self.is_surviving(*node));
        inside.filter(|node| !facts.roster.is_retired(&self.nodes[*node].config.name)).count()
    }

    /// Whether each of these machines votes, as far as voters are wanted.
    pub(super) fn has_all_possible_voters(&self) -> bool {
        let Some(facts) = self.leader_facts() else { return false };
        let staying = facts.voters().filter(|voter| !facts.roster.is_retired(&voter.name));
        let working = staying.filter(|voter| self.works(voter)).count();
        working >= facts.roster.voters().min(self.count_machines(facts))
    }

    /// Checks that no step is left. Returns whether an only voter has a silent spare, which it may
    /// keep or remove.
    pub(crate) fn check_size(&self) -> Result<bool, String> {
        let leader = self.leader().filter(|leader| self.is_surviving(*leader));
        let facts = leader.and(self.leader_facts()).ok_or("it has no leader")?;
        let works = |member: &&pb::Member| self.works(member);
        let stays = |member: &&pb::Member| !facts.roster.is_retired(&member.name);
        let voters = facts.voters().count();
        let wanted = facts.roster.voters();
        self.check_requests(&facts.roster)?;
        self.check_machines(facts)?;
        if voters > wanted {
            return Err("it has too many voters".into());
        }
        if !self.has_all_possible_voters() {
            return Err("it has too few voters that work".into());
        }
        let is_spare = |it: &&pb::Member| it.is_learner && facts.roster.contains(MemberId(it.id));
        let is_leaving = |it: &pb::Member| MemberId(it.id) == facts.roster.leaving();
        let others = || facts.voters().filter(|voter| !is_leaving(voter));
        let may_leave = 2 * others().filter(works).count() > others().count();
        let is_unneeded = |it: &pb::Member| is_leaving(it) || (is_spare(&it) && !stays(&it));
        if may_leave && facts.members.iter().any(is_unneeded) {
            return Err("it keeps a retired member that it does not need".into());
        }
        let has_silent_spare = facts.members.iter().filter(is_spare).any(|spare| !works(&spare));
        if has_silent_spare && voters > 1 {
            return Err("it keeps a spare that is gone".into());
        }
        Ok(has_silent_spare)
    }
}
