//! A backup as its readers see it, and the search for a past state in it.
//!
//! A *timeline* holds the objects of one cluster's history; its *origin* says where it branched
//! off. A *span* is a full copy of the store (a *base*) and the changes that follow it without a
//! gap. A *catalog* lists a timeline's spans. A *heartbeat* is an object by which a leader confirms
//! that the backup is complete up to some time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::backup::{
    Bodies, BucketRead, Catalog, Contents, Fault, Found, HEARTBEAT_GRACE_MS, History, Inventory,
    Name, NotFound, Timeline, Wanted,
};

use super::offers::Suggestions;
use super::rows::PastRows;
use super::{Caller, Failure, explain};
use crate::backup::{Key, Location, ObjectBucket, now_ms};

/// The time between two looks at a bucket that should soon have more.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A bucket, and what was in it when it was last listed.
pub struct Archive {
    /// The bucket.
    pub bucket: ProgressBucket,
    /// Its last list.
    pub inventory: Inventory,
    /// Its place.
    pub location: Location,
    /// The timeline that `--timeline` names.
    pub(super) named: Option<Timeline>,
}

impl Archive {
    /// Lists a location, which must have a backup, and the timeline if one is named.
    pub fn open(
        location: &Location,
        key_file: Option<&Path>,
        timeline: Option<&str>,
        caller: &Caller,
    ) -> Result<Self, Failure> {
        let mut this = Self::list(location, key_file, caller)?;
        if let (Location::Folder(folder), Caller::Command(_)) = (location, caller) {
            std::fs::read_dir(folder).map_err(|it| Failure::new(format!("{location}: {it}")))?;
        }
        let timelines = &this.inventory.timelines;
        if timelines.is_empty() {
            return Err(explain::no_backup(&this));
        }
        if let Some(text) = timeline {
            // An origin names its parent timeline without the key's ID, so the name is also tried
            // with the ID of the given key.
            let wanted = Timeline::parse(text).into_iter();
            let keyed = wanted.clone().map(|it| Timeline { key: this.bucket.inner.key_id(), ..it });
            let status = caller.command("status");
            let absent = format!("{location} has no timeline {text:?}; {status} lists them");
            let named = wanted.chain(keyed).find(|it| timelines.contains_key(it));
            this.named = Some(named.ok_or(Failure::new(absent))?);
        }
        Ok(this)
    }

    /// Lists a location that may be empty.
    pub(super) fn list(
        location: &Location,
        key_file: Option<&Path>,
        caller: &Caller,
    ) -> Result<Self, Failure> {
        let key = key_file.map(Key::read).transpose().map_err(Failure::new)?.map(Arc::new);
        let bucket = match caller {
            Caller::Command(_) => ObjectBucket::open_waiting(location.clone(), key),
            Caller::Server(_) => ObjectBucket::open(location.clone(), key),
        };
        let bucket =
            ProgressBucket { inner: bucket.map_err(Failure::new)?, caller: caller.clone() };
        let inventory = Inventory::default();
        let location = location.clone();
        let mut this = Self { bucket, inventory, location, named: None };
        this.reload()?;
        Ok(this)
    }

    pub(super) const fn caller(&self) -> &Caller {
        &self.bucket.caller
    }

    /// Lists the bucket again.
    pub fn reload(&mut self) -> Result<(), Fault> {
        self.caller().check_not_cancelled()?;
        self.inventory = Inventory::default();
        self.inventory = Inventory::load(&self.bucket.inner)?;
        if let Location::Folder(_) = &self.location {
            // A folder is listed in no particular order: of two objects that were written during
            // the listing, the earlier one may be missing. So the folder is listed again, and only
            // objects up to the newest time of the first listing are kept.
            let all = self.inventory.timelines.values().flat_map(|it| &it.objects);
            let newest = all.map(|it| it.stored_ms).max();
            self.inventory.list_again(&self.bucket.inner)?;
            for contents in self.inventory.timelines.values_mut() {
                contents.objects.retain(|it| Some(it.stored_ms) <= newest);
            }
        }
        Ok(())
    }

    /// The timelines to show: the one that `--timeline` names, or all.
    pub fn in_order(&self) -> Vec<Timeline> {
        self.named.map_or_else(|| self.inventory.in_order(), |named| vec![named])
    }

    /// The objects and heartbeats of a timeline.
    pub fn contents(&self, timeline: Timeline) -> Result<&Contents, Failure> {
        let removed = || Failure::new(format!("timeline {timeline} was removed meanwhile"));
        self.inventory.timelines.get(&timeline).ok_or_else(removed)
    }

    /// Whether the last list had this object.
    pub fn has(&self, name: &Name) -> bool {
        let has_it = |it: &Contents| it.objects.binary_search_by_key(name, |it| it.name).is_ok();
        self.inventory.timelines.get(&name.timeline).is_some_and(has_it)
    }

    /// Chooses the timeline to use. `live` is the ID of the running cluster's timeline, if the
    /// cluster was asked.
    pub fn choose(&self, wanted: Wanted, live: Option<u64>) -> Result<Timeline, Failure> {
        let chosen = match (self.named, live) {
            (Some(named), _) => Ok(named),
            (None, Some(live)) => self.inventory.choose_for(live, wanted),
            (None, None) => self.inventory.choose(wanted),
        };
        chosen.map_err(|unclear| explain::unclear(self, &unclear))
    }

    /// Returns the `--timeline` flag, with a leading space, that a recommended command needs to
    /// select this timeline. Empty if no flag is needed.
    pub fn flag_for(&self, timeline: Timeline) -> String {
        let is_given = self.named.is_some() && matches!(self.caller(), Caller::Command(_));
        if is_given || self.inventory.timelines.len() == 1 {
            return String::new();
        }
        format!(" --timeline {timeline}")
    }

    /// Finds the spans of a timeline, without the objects that are known to be damaged.
    pub fn catalog(&self, timeline: Timeline, damage: &[Fault]) -> Result<Catalog, Failure> {
        self.check_key(timeline)?;
        let objects = self.contents(timeline)?.objects.clone();
        Ok(Catalog::load_without(&self.bucket, objects, damage)?)
    }

    /// Refuses a timeline that has another key than the given one.
    pub fn check_key(&self, timeline: Timeline) -> Result<(), Failure> {
        let advice = match (timeline.key, self.bucket.inner.key_id()) {
            (needed, given) if needed == given => return Ok(()),
            (0, _) => {
                "is not encrypted, so the key cannot vouch for it; leave --backup-key-file out"
            }
            (_, 0) => "is encrypted; set --backup-key-file",
            _ => "has another key; set --backup-key-file to the file that its members had",
        };
        Err(Failure::new(format!("timeline {timeline} {advice}")))
    }

    /// Does `work` on the rows of a state. If an object turns out to be damaged, or is merged
    /// meanwhile, it tries other ways to the same state.
    pub fn with_rows<T, E: From<Failure> + From<Fault>>(
        &mut self,
        (timeline, wanted): (Timeline, Wanted),
        history: History,
        mut work: impl FnMut(&Self, &Found, &Arc<PastRows>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.wait_for_heartbeat(timeline, wanted)?;
        let mut damage = Vec::new();
        loop {
            let catalog = self.catalog(timeline, &damage)?;
            let contents = self.contents(timeline)?;
            let found = contents.find(&self.bucket, &catalog, wanted);
            let faults =
                match found.and_then(|it| Ok((it.route.restore(&self.bucket, history)?, it))) {
                    Err(NotFound::Fault(fault)) => vec![fault],
                    Err(why) => {
                        let catalog = &catalog;
                        let why = &why;
                        let offers =
                            Suggestions { archive: self, timeline, contents, catalog, wanted, why };
                        let faults = offers.find_damage();
                        if faults.is_empty() {
                            return Err(explain::not_found(&offers).into());
                        }
                        faults
                    }
                    Ok((restore, found)) => {
                        let rows = Arc::new(PastRows::new(self.bucket.clone(), restore));
                        match (work(self, &found, &rows), rows.fault()) {
                            (Err(_), Some(fault)) => vec![fault],
                            (done, _) => {
                                let early = explain::known_until(contents, &found, wanted);
                                let warnings = explain::damage(contents, &catalog);
                                let warnings = warnings.chain(early.filter(|_| done.is_ok()));
                                let warnings = warnings.chain(explain::uncertain(&found));
                                let warnings =
                                    warnings.chain(explain::clock_ahead(self, contents, wanted));
                                warnings.for_each(|it| self.caller().warn(&it));
                                return done;
                            }
                        }
                    }
                };
            if let Some(fault) = faults.iter().find(|fault| fault.object().is_none()) {
                return Err(fault.clone().into());
            }
            self.reload()?;
            let is_listed = |fault: &Fault| fault.object().is_some_and(|name| self.has(name));
            damage.extend(faults.into_iter().filter(is_listed));
        }
    }

    /// Waits briefly for a heartbeat that covers the wanted time. A running cluster needs a moment
    /// to confirm a time that has just passed.
    fn wait_for_heartbeat(&mut self, timeline: Timeline, wanted: Wanted) -> Result<(), Failure> {
        let Wanted::Time(time_ms) = wanted else { return Ok(()) };
        loop {
            let contents = self.contents(timeline)?;
            let last_ms = contents.last().time_ms;
            let is_due = last_ms < time_ms && now_ms() < last_ms + HEARTBEAT_GRACE_MS;
            if !is_due || !contents.has_heartbeats() {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
            self.reload()?;
        }
    }
}

/// A bucket that shows the progress of long reads.
#[derive(Clone)]
pub struct ProgressBucket {
    inner: ObjectBucket,
    caller: Caller,
}

impl BucketRead for ProgressBucket {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let total = names.len();
        self.caller.with_progress(self.inner.get(names), total)
    }

    fn get_one(&self, name: &Name) -> Result<bytes::Bytes, Fault> {
        self.inner.get_one(name)
    }
}
