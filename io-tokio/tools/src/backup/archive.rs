//! A backup as the commands see it: its timelines, and the way to a state in one of them.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::backup::{
    Bodies, BucketRead, Catalog, Contents, Fault, Found, HEARTBEAT_GRACE_MS, History, Inventory,
    Name, NotFound, Timeline, Wanted,
};
use quorate_io_tokio::backup::{Key, Location, ObjectBucket, now_ms};

use super::rows::PastRows;
use super::{Source, explain};
use crate::command_line::Failure;
use crate::command_line::progress::Progress;

/// The time between two looks at a bucket that should soon have more.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A bucket, and what was in it when it was last listed.
pub(super) struct Archive {
    pub(super) bucket: Shown,
    pub(super) inventory: Inventory,
    pub(super) location: Location,
    /// The timeline that `--timeline` names.
    named: Option<Timeline>,
}

impl Archive {
    pub(super) fn open(source: &Source) -> Result<Self, Failure> {
        let location = Location::parse(&source.url).map_err(Failure::usage)?;
        let key = source.backup_key_file.as_deref().map(Key::read).transpose();
        let bucket =
            ObjectBucket::open_waiting(location.clone(), key.map_err(Failure::new)?.map(Arc::new));
        let bucket = Shown(bucket.map_err(Failure::new)?);
        if let Location::Folder(folder) = &location {
            std::fs::read_dir(folder).map_err(|it| Failure::new(format!("{location}: {it}")))?;
        }
        let mut this = Self { bucket, inventory: Inventory::default(), location, named: None };
        this.reload()?;
        let (Inventory { timelines, foreign, .. }, location) = (&this.inventory, &this.location);
        if timelines.is_empty() {
            let found = foreign.first().map(|path| format!(", only paths like {path:?}"));
            return Err(Failure::new(format!(
                "{location} has no backup{}; give the URL that the members have in --backup-url",
                found.unwrap_or_default()
            )));
        }
        if let Some(text) = &source.timeline {
            // Origins name a parent without its key.
            let wanted = Timeline::parse(text).into_iter();
            let keyed = wanted.clone().map(|it| Timeline { key: this.bucket.0.key_id(), ..it });
            let absent = format!("{location} has no timeline {text:?}; `status` lists them");
            let named = wanted.chain(keyed).find(|it| timelines.contains_key(it));
            this.named = Some(named.ok_or(Failure::new(absent))?);
        }
        Ok(this)
    }

    /// Lists the bucket again.
    pub(super) fn reload(&mut self) -> Result<(), Fault> {
        self.inventory = Inventory::default();
        self.inventory = Inventory::load(&self.bucket.0)?;
        if let Location::Folder(_) = &self.location {
            // A folder is listed in any order: of two objects that came meanwhile, the first may be
            // missing. A second list has all that are as old.
            let all = self.inventory.timelines.values().flat_map(|it| &it.objects);
            let newest = all.map(|it| it.stored_ms).max();
            self.inventory.list_again(&self.bucket.0)?;
            for contents in self.inventory.timelines.values_mut() {
                contents.objects.retain(|it| Some(it.stored_ms) <= newest);
            }
        }
        Ok(())
    }

    /// The timelines to show: the one that `--timeline` names, or all.
    pub(super) fn in_order(&self) -> Vec<Timeline> {
        self.named.map_or_else(|| self.inventory.in_order(), |named| vec![named])
    }

    pub(super) fn contents(&self, timeline: Timeline) -> Result<&Contents, Failure> {
        let removed = || Failure::new(format!("timeline {timeline} was removed meanwhile"));
        self.inventory.timelines.get(&timeline).ok_or_else(removed)
    }

    /// Whether the last list had this object.
    pub(super) fn has(&self, name: &Name) -> bool {
        let has_it = |it: &Contents| it.objects.binary_search_by_key(name, |it| it.name).is_ok();
        self.inventory.timelines.get(&name.timeline).is_some_and(has_it)
    }

    /// The timeline that is meant. `live` is the ID of the running cluster's, if it was asked.
    pub(super) fn choose(&self, wanted: Wanted, live: Option<u64>) -> Result<Timeline, Failure> {
        let chosen = match (self.named, live) {
            (Some(named), _) => Ok(named),
            (None, Some(live)) => self.inventory.choose_for(live, wanted),
            (None, None) => self.inventory.choose(wanted),
        };
        chosen.map_err(|unclear| explain::unclear(self, &unclear))
    }

    /// Finds the spans of a timeline, without the objects that are known to be damaged.
    pub(super) fn catalog(&self, timeline: Timeline, damage: &[Fault]) -> Result<Catalog, Failure> {
        self.check_key(timeline)?;
        let objects = self.contents(timeline)?.objects.clone();
        Ok(Catalog::load_without(&self.bucket, objects, damage)?)
    }

    pub(super) fn check_key(&self, timeline: Timeline) -> Result<(), Failure> {
        let advice = match (timeline.key, self.bucket.0.key_id()) {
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
    pub(super) fn with_rows<T>(
        &mut self,
        (timeline, wanted): (Timeline, Wanted),
        history: History,
        mut work: impl FnMut(&Self, &Found, &Arc<PastRows>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.wait_for_heartbeat(timeline, wanted)?;
        let mut damage = Vec::new();
        loop {
            let (catalog, contents) = (self.catalog(timeline, &damage)?, self.contents(timeline)?);
            let found = contents.find(&self.bucket, &catalog, wanted);
            let fault = match found
                .and_then(|it| Ok((it.route.restore(&self.bucket, history)?, it)))
            {
                Err(NotFound::Fault(fault)) => fault,
                Err(why) => return Err(explain::not_found(self, timeline, &catalog, wanted, &why)),
                Ok((restore, found)) => {
                    let rows = Arc::new(PastRows::new(self.bucket.clone(), restore));
                    match (work(self, &found, &rows), rows.fault()) {
                        (Err(_), Some(fault)) => fault,
                        (done, _) => {
                            let early = explain::known_until(contents, &found, wanted);
                            let warnings = explain::damage(contents, &catalog);
                            let warnings = warnings.chain(early.filter(|_| done.is_ok()));
                            let warnings = warnings.chain(explain::clock_ahead(contents, wanted));
                            warnings.for_each(|it| eprintln!("warning: {it}"));
                            return done;
                        }
                    }
                }
            };
            let name = *fault.object().ok_or_else(|| fault.clone())?;
            self.reload()?;
            damage.extend(self.has(&name).then_some(fault));
        }
    }

    /// A running cluster needs a moment to vouch for the time that has just passed.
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
pub(super) struct Shown(ObjectBucket);

impl BucketRead for Shown {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let mut progress = Progress::new("objects read", names.len());
        Box::new(self.0.get(names).inspect(move |_| progress.advance(1)))
    }

    fn get_one(&self, name: &Name) -> Result<bytes::Bytes, Fault> {
        self.0.get_one(name)
    }
}
