//! The last uploads of a member that is stopped in order.

use quorate_core::Machine as _;
use quorate_core::backup::{Bucket as _, Input, Timeline};

use super::Backups;
use crate::world::factory::Factory;
use crate::world::operations::actors::{Action, ActorContext};

impl Backups {
    /// Tells a member's machine that its process is about to end. Returns whether it has stopped.
    pub(crate) fn stop<F: Factory>(
        &mut self,
        site: &mut ActorContext<'_, F>,
        node: usize,
    ) -> (bool, Vec<Action>) {
        let Some(running) = &mut site.nodes[node].backup else { return (true, Vec::new()) };
        if !std::mem::replace(&mut running.is_stopping, true) {
            self.give(site, node, |running, local| running.machine.handle(local, Input::Stop));
        }
        let backup = site.nodes[node].backup.as_ref();
        let has_stopped = backup.is_some_and(|running| running.machine.has_stopped());
        if has_stopped {
            self.check_last_uploads(site, node);
        }
        (has_stopped, std::mem::take(&mut self.actions))
    }

    /// Checks that a leader leaves all its revisions in a bucket that has had no fault.
    fn check_last_uploads<F: Factory>(&mut self, site: &ActorContext<'_, F>, node: usize) {
        let member = &site.nodes[node];
        let (Some(running), Some(settings)) = (&member.backup, self.settings) else { return };
        let is_sound = running.failures.1 == 0 && self.chances[1] == 0 && self.quota.is_none();
        let Some(leads) = running.leads.filter(|_| is_sound && self.harm_found_by == 0) else {
            return;
        };
        let timeline = Timeline { id: leads.timeline, key: settings.key };
        let objects = self.objects.reader().list(Some(timeline)).unwrap_or_default();
        let uploaded = objects.iter().map(|object| object.name.index()).max().unwrap_or(0);
        self.actions.push(Action::Count("last-uploads"));
        if uploaded < running.applied {
            let id = member.id();
            let applied = running.applied;
            let what = format!("leader {id} stops at entry {applied}, and has uploaded {uploaded}");
            self.actions.push(Action::Object("restore", what));
        }
    }
}
