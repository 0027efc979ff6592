//! Decides whether the machine of a removed member joins again.

use alloc::string::String;

use super::Autopilot;
use crate::autopilot::FormerCluster;

impl Autopilot {
    /// Decides whether a member that was removed sets its data aside, and joins again.
    ///
    /// # Errors
    /// Says why it must stop instead. A recovery removes voters without their consent, and these
    /// may have acknowledged writes that the recovered member lacks.
    pub fn leave(&self) -> Result<FormerCluster, String> {
        let facts = &*self.facts;
        let mut served = facts.voters().filter(|voter| !voter.client_ur_ls.is_empty());
        if self.is_removal_agreed == Some(true)
            || served.all(|voter| voter.id != facts.member.get())
        {
            return self.check_return().map(|()| FormerCluster::of(facts));
        }
        Err("a member says that this one was removed, but that member may have been recovered, and \
             lack writes that this one has. If the recovered data counts, move this data directory \
             away and start again. If not, do that on the recovered member, and start this one"
            .into())
    }

    /// Refuses to rejoin if the member has `--initial-cluster` and was removed by hand. A tool that
    /// manages members stops a machine only after removing its member, and the machine must not
    /// become a voter again meanwhile. The autopilot's own removals never leave a voter's place
    /// free.
    fn check_return(&self) -> Result<(), String> {
        let facts = &*self.facts;
        let others = facts.members.iter().filter(|member| member.id != facts.member.get());
        let frees_vote = others.count() < facts.roster.voters();
        let is_by_hand = frees_vote || !facts.roster.contains(facts.member);
        if !self.settings.has_initial_cluster || !is_by_hand {
            return Ok(());
        }
        Err("`member remove` has removed this member. It has --initial-cluster, so it stays out, \
             as a member of etcd does. To let it join again, move its data directory away"
            .into())
    }

    /// Whether a recovered member has removed this one. Then this one must not start again:
    /// together with other removed voters, it would serve old data whenever the recovered member is
    /// down.
    pub fn is_removed_by_recovery(&self) -> bool {
        self.is_removal_agreed == Some(false)
    }
}
