//! Copies of a member that run on another machine for a few seconds, with the cluster's bucket.

use quorate_core::backup::{Backup, Fault, Inventory, Owner, Settings, Timeline};

use super::{Backups, EPOCH_MS};
use crate::world::backup::single::{Directory, SingleMember};
use crate::world::bucket::Objects;
use crate::world::driver::MILLISECOND;
use crate::world::factory::Factory;

const TICK_MS: u64 = 250;
const TICKS: u64 = 12;

impl Backups {
    pub(crate) const fn is_on(&self) -> bool {
        self.settings.is_some()
    }

    pub(crate) const fn objects(&self) -> &Objects {
        &self.objects
    }

    pub(crate) fn inventory(&self) -> Result<Inventory, Fault> {
        Inventory::load(&self.objects.reader())
    }

    pub(crate) fn is_of_test_copy(&self, timeline: Timeline) -> bool {
        self.test_copies.contains(&timeline)
    }

    /// Writes what a copy of this directory has written in the seconds before `now`.
    pub(crate) fn run_test_copy<F: Factory>(
        &mut self,
        factory: &F,
        directory: Directory,
        now: u64,
    ) -> Option<()> {
        let settings = Settings { seed: self.rng.bits(), ..self.settings? };
        let began_ms = EPOCH_MS + now / MILLISECOND - TICKS * TICK_MS;
        let mut copy =
            SingleMember::open(factory, directory, Some(Backup::new(settings)), began_ms)?;
        let facts = copy.view.as_ref()?.facts();
        let owner = Owner::new(&[], &["http://staging:2380".into()], &[], Some(facts));
        copy.backup.as_mut()?.set_owner(owner);
        // A bucket without the cluster's heartbeats does not say whose it is.
        let original = Timeline { id: facts.timeline, key: settings.key };
        self.objects.heartbeats(original).iter().find(|(name, _)| name.number > 0)?;
        copy.lead();
        for tick in 0..TICKS {
            copy.put(format!("test {tick}"));
            copy.pass(&self.objects, TICK_MS);
        }
        // A newcomer that does not list itself yet begins no timeline, and writes nothing.
        let own = Timeline { id: copy.view?.facts().timeline, ..original };
        self.test_copies.extend((own != original).then_some(own));
        Some(())
    }

    /// The bucket without their timelines, of which the oracles know nothing.
    pub(super) fn own_objects(&self) -> Objects {
        let objects = self.objects.clone();
        self.test_copies.iter().for_each(|timeline| objects.remove(*timeline));
        objects
    }
}
