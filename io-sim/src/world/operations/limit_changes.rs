//! The operator changes the limits for clients and the store's quota, as `quorate ctl limit` does.
//!
//! ```text
//!   change --> any member: read barrier --> who runs etcd or an older release? --> State
//!     ^------------------- again, until it is in force or refused -------------------'
//! ```
//!
//! Changes overlap. After the faults, the operator waits until the members agree on their limits,
//! and then removes all. A leader whose release has no limits does not make them agree.

use quorate_core::View;
use quorate_core::ids::Token;
use quorate_core::member::{Call, Facts, StateInput};
use quorate_proto::usage::Limit;
use quorate_proto::usage::limits_request::Change;

use super::auth_admin::user_name;
use crate::world::client::request::key;
use crate::world::driver::{Phase, World};
use crate::world::factory::Factory;
use crate::world::observe::Observer;
use crate::world::plan::Setup;
use crate::world::plan::numbers::Bound;
use crate::world::shell_observation::ShellObservation;

/// The operator gives a change up after so many attempts.
const ATTEMPTS_MAX: u32 = 12;

/// A change that is not known to be in force.
pub(crate) struct LimitChange {
    change: Change,
    /// The read barriers of its attempts.
    tokens: Vec<Token>,
    attempts: u32,
}

fn change_of(setup: Setup) -> Option<Change> {
    Some(match setup {
        Setup::SetLimit {
            name,
            user,
            network_bits,
            prefix_bytes,
            bound,
            most,
            is_report_only,
            ..
        } => {
            let most_of = |wanted| (Bound::of(bound) == wanted).then_some(most);
            let mut prefix = key(10);
            prefix.truncate(prefix_bytes as usize);
            Change::Set(Limit {
                name: format!("l{name}"),
                user: user.checked_sub(1).map(user_name),
                address: (network_bits > 0).then(|| format!("10.0.0.0/{}", network_bits.min(32))),
                prefix: (prefix_bytes > 0).then_some(prefix),
                stored_bytes: most_of(Bound::StoredBytes),
                calls_per_second: most_of(Bound::CallsPerSecond),
                bytes_per_second: most_of(Bound::BytesPerSecond),
                watches: most_of(Bound::Watches),
                leases: most_of(Bound::Leases),
                is_report_only: is_report_only > 0,
            })
        }
        Setup::RemoveLimit { name, .. } => Change::Remove(format!("l{name}")),
        Setup::SetQuota { bytes, .. } => Change::QuotaBytes(bytes),
        _ => return None,
    })
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(crate) fn begin_limit_change(&mut self, setup: Setup) {
        if let Some(change) = change_of(setup) {
            self.attempt_anywhere(LimitChange { change, tokens: Vec::new(), attempts: 0 });
        }
    }

    /// Repeats the open changes. After the faults, it removes the next limit instead.
    pub(crate) fn tend_limits(&mut self) {
        let mut open = std::mem::take(&mut self.limit_changes);
        if self.phase == Phase::Faults {
            open.retain(|it| it.attempts < ATTEMPTS_MAX);
            open.into_iter().for_each(|it| self.attempt_anywhere(it));
        } else if self.check_limits_agree().is_ok()
            && let Some((node, change)) = self.next_removal()
        {
            let earlier = open.into_iter().find(|it| it.change == change);
            let first = LimitChange { change, tokens: Vec::new(), attempts: 0 };
            self.attempt_at(node, earlier.unwrap_or(first));
        }
    }

    fn attempt_anywhere(&mut self, open: LimitChange) {
        let client = self.clients.operator_number();
        let node = self.clients.rng[client].below(self.nodes.len() as u64);
        self.attempt_at(self.next_node(node as usize), open);
    }

    fn attempt_at(&mut self, node: usize, mut open: LimitChange) {
        open.attempts += 1;
        if self.facts_with_limits(node).is_some_and(|it| it.check_call(Call::Other).is_ok()) {
            let token = Token(self.next_call());
            open.tokens.push(token);
            self.give_state(node, StateInput::Read { token });
        }
        self.limit_changes.push(open);
    }

    /// The facts of a member that serves clients, if its release has limits.
    fn facts_with_limits(&self, node: usize) -> Option<&Facts> {
        let member = &self.nodes[node];
        let view = member.view.as_ref()?;
        (member.serves_clients() && member.config.knows_limits).then(|| &**view.facts())
    }

    /// Goes on with the change that waits for this read barrier, if one does.
    pub(crate) fn change_limits(&mut self, node: usize, token: Token, view: &View) {
        let waits = |open: &LimitChange| open.tokens.contains(&token);
        let Some(place) = self.limit_changes.iter().position(waits) else { return };
        let change = &self.limit_changes[place].change.clone();
        let unaware = &self.find_unaware(node, view.facts());
        let changed = view.facts().limits().changed(change, unaware);
        let is_refused = changed.is_err();
        self.tell_shell(&ShellObservation::LimitChangeChecked { change, unaware, is_refused });
        if let Ok(Some(next)) = changed {
            return self.give_state(node, StateInput::Limits(next.into()));
        }
        self.count_fired(if is_refused { "limits-refused" } else { "limits-in-force" });
        self.limit_changes.remove(place);
    }

    /// The members of which this one can learn now that they have no limits.
    fn find_unaware(&self, node: usize, facts: &Facts) -> Vec<String> {
        let answers_without = |at: &usize| {
            let other = &self.nodes[*at];
            other.is_up()
                && !other.config.knows_limits
                && self.dials(node, *at)
                && self.resumes_at(*at).is_none()
        };
        let older = (0..self.nodes.len()).filter(answers_without).map(|at| self.nodes[at].id());
        let etcd = self.etcd.known_to(self.now(), node, facts.member);
        older.chain(etcd).map(|id| id.to_string()).collect()
    }

    /// A member that lists a limit or a quota, and the change that removes it.
    fn next_removal(&self) -> Option<(usize, Change)> {
        self.leader().into_iter().chain(self.surviving_members()).find_map(|node| {
            let facts = self.facts_with_limits(node)?;
            facts.check_call(Call::Other).ok()?;
            let quota = facts.limits().quota_bytes().map(|_| Change::QuotaBytes(0));
            let limit = facts.limits().list().first().map(|it| Change::Remove(it.name.clone()));
            Some((node, quota.or(limit)?))
        })
    }

    /// Checks that no member has missed a change. The version of the limits is their entry's index.
    fn check_limits_agree(&self) -> Result<(), String> {
        let leader = self.leader().and_then(|node| self.facts_with_limits(node));
        let Some(due) = leader.map(|facts| facts.limits().version()) else { return Ok(()) };
        for facts in self.surviving_members().filter_map(|node| self.facts_with_limits(node)) {
            let member = facts.member;
            let own = facts.limits().version();
            if own != due && facts.applied.get() >= due {
                return Err(format!("member {member} has the limits {own}, its leader {due}"));
            }
        }
        Ok(())
    }

    pub(crate) fn check_limits_removed(&self) -> Result<(), String> {
        self.check_limits_agree()?;
        self.next_removal().map_or(Ok(()), |(node, change)| {
            Err(format!("member {} never makes the change {change:?}", self.nodes[node].id()))
        })
    }
}
