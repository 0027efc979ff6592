//! A backup as the commands see it: its timelines, and the way to a state in one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::backup::{
    Bodies, BucketRead, Catalog, Fault, History, Name, Object, Point, Span, Target, Timeline,
};
use quorate_io_tokio::backup::{Key, Location, ObjectBucket};

use super::rows::PastRows;
use super::{Source, time};
use crate::command_line::Failure;
use crate::command_line::progress::Progress;

/// A bucket, and what was in it when it was opened.
pub(super) struct Archive {
    pub(super) bucket: Shown,
    /// The objects of each timeline; only of the one that `--timeline` names, if it does.
    pub(super) timelines: BTreeMap<Timeline, Vec<Object>>,
    /// The point with the highest revision in any timeline.
    pub(super) highest: Point,
    /// Paths that no member writes.
    pub(super) foreign: Vec<String>,
}

/// The first and the last point in the names of a timeline.
struct Extent {
    timeline: Timeline,
    first: Point,
    last: Point,
}

impl Archive {
    pub(super) fn open(source: &Source) -> Result<Self, Failure> {
        let location = Location::parse(&source.url).map_err(Failure::words)?;
        let key = source.backup_key_file.as_deref().map(Key::read).transpose();
        let bucket =
            ObjectBucket::open_waiting(location.clone(), key.map_err(Failure::new)?.map(Arc::new));
        let bucket = bucket.map_err(Failure::new)?;
        if let Location::Folder(folder) = &location {
            std::fs::read_dir(folder).map_err(|it| Failure::new(format!("{location}: {it}")))?;
        }
        let mut listing = bucket.survey(None)?;
        if let Location::Folder(_) = &location {
            // A folder is listed in any order: of two objects that came meanwhile, the first may be
            // missing. A second list has all that are as old.
            let newest = listing.objects.iter().map(|it| it.stored_ms).max();
            listing = bucket.survey(None)?;
            listing.objects.retain(|it| Some(it.stored_ms) <= newest);
        }
        let points = listing.objects.iter().map(|it| it.name.last);
        let Some(highest) = points.max_by_key(|point| (point.revision, point.time_ms)) else {
            let found = listing.foreign.first().map(|path| format!(", only paths like {path:?}"));
            return Err(Failure::new(format!(
                "{location} has no backup{}; give the URL that the members have in --backup-url",
                found.unwrap_or_default()
            )));
        };
        let mut timelines: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for object in listing.objects {
            timelines.entry(object.name.timeline).or_default().push(object);
        }
        if let Some(wanted) = &source.timeline {
            timelines.retain(|timeline, _| Timeline::parse(wanted) == Some(*timeline));
            if timelines.is_empty() {
                let text = format!("{location} has no timeline {wanted:?}; `status` lists them");
                return Err(Failure::new(text));
            }
        }
        Ok(Self { bucket: Shown(bucket), timelines, highest, foreign: listing.foreign })
    }

    /// Forgets the objects of a timeline that are gone since it was listed.
    pub(super) fn forget_expired(&mut self, timeline: Timeline) -> Result<(), Failure> {
        let left = self.bucket.0.survey(Some(timeline))?.objects.into_iter().map(|it| it.name);
        let left: BTreeSet<Name> = left.collect();
        self.timelines.entry(timeline).or_default().retain(|it| left.contains(&it.name));
        Ok(())
    }

    /// The timelines, the one that ends last at the end.
    pub(super) fn in_order(&self) -> Vec<Timeline> {
        self.extents().into_iter().map(|it| it.timeline).collect()
    }

    fn extents(&self) -> Vec<Extent> {
        let extent = |(timeline, objects): (&Timeline, &Vec<Object>)| {
            let points = || objects.iter().map(|it| it.name.last);
            let last = points().max_by_key(|it| (it.time_ms, it.position))?;
            Some(Extent { timeline: *timeline, first: points().min()?, last })
        };
        let mut extents: Vec<_> = self.timelines.iter().filter_map(extent).collect();
        extents.sort_by_key(|it| it.last.time_ms);
        extents
    }

    /// The timeline that is meant. A cluster that began empty after a disaster also writes one, so
    /// the newest is meant only if its revisions go on from the others'.
    pub(super) fn choose(&self, target: Target) -> Result<Timeline, Failure> {
        let all = self.extents();
        let mut begun = all.iter().filter(|it| target.admits(it.first));
        let newest = begun.next_back().or(all.last()).expect("an archive has a timeline");
        let is_within = |it: &&Extent| match target {
            Target::Newest => false,
            Target::Revision(revision) => {
                (it.first.revision..=it.last.revision).contains(&revision)
            }
            Target::Time(ms) => (it.first.time_ms..=it.last.time_ms).contains(&ms),
        };
        let mut meant: Vec<&Extent> = all.iter().filter(is_within).collect();
        if meant.is_empty() {
            meant
                .extend(begun.filter(|it| it.last.revision > newest.last.revision).chain([newest]));
        }
        if let [only] = meant[..] {
            return Ok(only.timeline);
        }
        let line =
            |it: &&Extent| format!("\n  --timeline {}  ends at {}", it.timeline, show(it.last));
        let lines: String = meant.iter().map(line).collect();
        Err(Failure::new(format!("several clusters have written here; choose one:{lines}")))
    }

    /// Finds the spans of a timeline, without the objects that are known to be damaged.
    pub(super) fn catalog(&self, timeline: Timeline, damage: &[Fault]) -> Result<Catalog, Failure> {
        self.check_key(timeline)?;
        let is_damaged = |name: &Name| damage.iter().any(|fault| fault.is_about(name));
        let mut objects = self.timelines[&timeline].clone();
        let sound = objects.iter().copied().filter(|it| !is_damaged(&it.name)).collect();
        let mut catalog = Catalog::load(&self.bucket, sound)?;
        // They still prove that the cluster came further than the spans.
        objects.sort_unstable();
        catalog.objects = objects;
        catalog.faults.retain(|it| !matches!(it, Fault::Damaged(name, _) if is_damaged(name)));
        catalog.faults.extend_from_slice(damage);
        Ok(catalog)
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

    /// Does `work` on the rows of a state. If an object turns out to be damaged, it tries other
    /// ways to the same state.
    pub(super) fn with_rows<T>(
        &self,
        target: Target,
        history: History,
        mut work: impl FnMut(&Arc<PastRows>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (timeline, mut damage) = (self.choose(target)?, Vec::new());
        loop {
            let catalog = self.catalog(timeline, &damage)?;
            let route = catalog.route(target).ok_or_else(|| uncovered(&catalog, target))?;
            let fault = match route.restore(&self.bucket, history) {
                Err(fault) => fault,
                Ok(restore) => {
                    let rows = Arc::new(PastRows::new(self.bucket.clone(), timeline, restore));
                    match (work(&rows), rows.fault()) {
                        (Err(_), Some(fault)) => fault,
                        (done, _) => {
                            catalog.faults.iter().for_each(|it| eprintln!("warning: {it}"));
                            return done;
                        }
                    }
                }
            };
            match fault {
                Fault::Damaged(..) => damage.push(fault),
                Fault::Unavailable(_) => return Err(fault.into()),
            }
        }
    }
}

/// A point in words.
pub(super) fn show(point: Point) -> String {
    format!("revision {} ({})", point.revision, time::show(point.time_ms))
}

/// Says what is missing after a span, by the object that follows it.
pub(super) fn missing_after(catalog: &Catalog, span: Option<&Span>) -> Option<String> {
    let end = span.map_or(0, |span| span.last().position.index);
    let next = &catalog.objects.iter().find(|it| it.name.index() > end)?.name;
    let until = next.after().map_or(next.index(), |after| after.index);
    match span {
        None => Some(format!("no complete base, lost or not written yet, leads to {next}")),
        Some(_) if until > end => Some(format!(
            "the segments of entries {} to {until} are missing, before {next}",
            end + 1
        )),
        Some(_) => Some(format!("nothing leads on to {next}")),
    }
}

/// Says why a target cannot be restored, and what can.
fn uncovered(catalog: &Catalog, target: Target) -> Failure {
    let wanted = match target {
        Target::Newest => "the newest state".to_owned(),
        Target::Revision(revision) => format!("revision {revision}"),
        Target::Time(ms) => format!("the state at {}", time::show(ms)),
    };
    let before = catalog.spans.iter().rfind(|span| target.admits(span.first()));
    let mut lines = vec![format!("{wanted} cannot be restored")];
    lines.extend(catalog.faults.iter().map(Fault::to_string));
    if catalog.faults.is_empty() && (before.is_some() || catalog.spans.is_empty()) {
        lines.extend(missing_after(catalog, before));
    }
    let offer =
        |what, point: Point| format!("{what} is {}: use --rev {}", show(point), point.revision);
    lines.extend(before.map(|span| offer("the newest state before it that can", span.last())));
    let after = catalog.spans.iter().find(|span| !target.admits(span.first()));
    lines.extend(after.map(|span| offer("the oldest state after it that can", span.first())));
    Failure::new(lines.join("\n  "))
}

/// A bucket that shows the progress of long reads.
#[derive(Clone)]
pub(super) struct Shown(ObjectBucket);

impl BucketRead for Shown {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let mut progress = Progress::new("objects read", names.len());
        Box::new(self.0.get(names).inspect(move |_| progress.advance(1)))
    }
}
