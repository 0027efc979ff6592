//! Proposes the steps of the [autopilot](crate::autopilot), the state machine that manages the
//! members of a cluster with `--join`.
//!
//! The autopilot decides each step from a copy of the state that may be outdated, so a step can be
//! dropped here. The autopilot repeats a dropped step if it is still needed.

use prost::Message as _;

use super::State;
use crate::ids::MemberId;
use crate::member::{Roster, Step};
use crate::membership::{Change, keeps_quorum};
use crate::requests::pending::Waiter;
use crate::schema::own_fields::OwnFields;
use crate::schema::{extension, meta};

impl State {
    pub(super) fn handle_step(&mut self, step: &Step) {
        // A step that was safe for the members and the roster that the autopilot saw may cost the
        // quorum with other ones.
        let is_current = step.term == self.role.term.get()
            && *step.members == *self.replicated.members.list()
            && step.roster_version == self.replicated.roster.version;
        let may_propose = self.replicated.leases.is_primary()
            && !self.integrity.is_fenced()
            && !self.has_etcd_members()
            && self.membership_changes.is_idle();
        if !is_current || !may_propose {
            return;
        }
        if let Some(roster) = &step.roster {
            self.propose_roster(roster);
        } else if let Some(change) = step.change.as_ref().and_then(Change::load)
            && self.replicated.members.check_change(&change).is_ok()
            && keeps_quorum(&step.members, &change, |id| self.followers.active.contains(&id))
        {
            let id = self.pending.next_id();
            self.propose_checked(id, None, &change);
        }
    }

    fn propose_roster(&mut self, roster: &Roster) {
        // The entry repeats this member's name and URLs, and would undo an announcement before it.
        if !self.facts.is_published {
            return;
        }
        let members = self.replicated.members.list();
        let Some(own) = members.iter().find(|it| it.id == self.config.member.get()) else { return };
        let id = self.pending.next_id();
        let mut request = extension::request(meta::ROSTER, roster, own);
        request.header.get_or_insert_default().id = id.get();
        let fields = OwnFields { roster: Some(roster.clone()), ..OwnFields::default() };
        let _ = self.submit(id, fields.append_to(&request.encode_to_vec()), Waiter::Decision);
    }

    /// The number of learners that the autopilot has added. `--max-learners` does not count them.
    pub(super) fn count_spares(&self) -> usize {
        let members = &self.replicated.members;
        let roster = &self.replicated.roster;
        let is_spare = |id: &MemberId| roster.contains(*id) && !members.is_voter(*id);
        members.ids().filter(is_spare).count()
    }
}
