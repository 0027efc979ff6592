//! Checks what machines tell an operator who runs `cluster status` or `cluster recover`.
//!
//! A recovery can lose acknowledged writes, so a majority that is only silent must never be called
//! lost. Asking for the status has no effect on a machine.

use quorate_core::lifecycle::recovery::Force;
use quorate_proto::etcdserverpb::{QuorateClusterMember, QuorateClusterStatus};

use super::ORACLE;
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::links::exchanges::ANSWER_MAX;
use crate::world::observe::{Observer, Verdict};

impl<F: Factory, O: Observer> World<F, O> {
    /// Asks a machine for its status, and whether it would recover the cluster without `--force`.
    pub(super) fn ask_for_status(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let Some(lifecycle) = &machine.host.lifecycle else { return };
        if self.resumes_at(node).is_some() {
            return;
        }
        let now = machine.clock.local(self.now());
        let status = lifecycle.status(now);
        let would_recover = lifecycle.check_recovery(now, Force::No).is_ok();
        if let Err(why) = self.check_advice(node, &status, would_recover) {
            let what = format!("machine {} {why}", machine.config.name);
            self.object(Verdict::Correctness, ORACLE, what);
        }
        if status.is_majority_lost {
            self.count_fired("majority-lost");
            let now = self.now();
            self.join.iter_mut().for_each(|join| _ = join.lost_since.get_or_insert(now));
        }
    }

    fn check_advice(
        &self,
        node: usize,
        status: &QuorateClusterStatus,
        would_recover: bool,
    ) -> Result<(), &'static str> {
        let is_newest = status.newest_name == self.nodes[node].config.name;
        if would_recover && !(status.is_majority_lost && is_newest) {
            return Err("allows a recovery that its status does not advise");
        }
        if !status.is_majority_lost {
            return Ok(());
        }
        // This is the only rule for a machine that is no member, because it lists no voters.
        if (0..self.nodes.len()).all(|machine| self.has_first_disk_and_address(machine)) {
            return Err("reports a lost majority, but no machine has lost its disk or moved");
        }
        let voters = status.members.iter().filter(|member| member.role == "voter");
        let in_place = voters.clone().filter(|voter| self.is_in_place(voter));
        if 2 * in_place.count() > voters.count() {
            return Err("reports a lost majority, but a quorum has its data and its addresses");
        }
        Ok(())
    }

    /// Whether a machine has its first disk and its first address.
    fn has_first_disk_and_address(&self, node: usize) -> bool {
        let has_moved = self.join.as_ref().is_some_and(|join| join.machines[node].has_moved);
        !has_moved && !self.nodes[node].has_lost_disk
    }

    /// Whether a member has had its data at its address for so long that no machine can still rely
    /// on an answer from before that.
    fn is_in_place(&self, member: &QuorateClusterMember) -> bool {
        let Some(node) = member.peer_urls.first().and_then(|url| self.machine_with(url)) else {
            return false;
        };
        let since = self.now().saturating_sub(3 * ANSWER_MAX);
        self.has_first_disk_and_address(node)
            && self.nodes[node].config.member.get() == member.id
            && self.nodes[node].begun_at.is_some_and(|at| at < since)
    }
}
