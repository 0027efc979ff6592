//! Lists the timelines of a backup bucket, and chooses the one that a command means.
//!
//! A *timeline* holds the objects of one history of a cluster. A restore or a recovery begins a new
//! timeline, whose *origin* names the parent. Leaders write *heartbeats*, small objects that carry
//! the origin and confirm how far the backup is complete.
//!
//! ```text
//!   a ------------|                      one line of succession: a command takes c,
//!            '---- b -------|            or the one that has the wanted time or revision
//!                       '---- c ----->
//!
//!   a ----------------------------->     b is a copy, since a has gone on: a command asks
//!            '---- b -------------->
//! ```
//!
//! Invariant: a timeline succeeds another only if it names the other as its parent, has the same
//! [owner](super::owner), and the parent has written nothing since. The members' clocks and the
//! bucket's clock must agree on that last point.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::bucket::{Bucket, Fault, Folder, Listed};
use super::contents::{Contents, Wanted};
use super::heartbeat::HEARTBEATS_MAX;
use super::name::{Point, Timeline};
use super::restore::{DAY_MS, REVISIONS_PER_MS, raised_revision};
use crate::schema::origin::{Cause, Origin};

/// The most objects in a listing: three months' worth, if an earlier release has merged none.
const OBJECTS_MAX: usize = 10_000_000;
/// The most foreign paths that a list keeps.
const FOREIGN_MAX: usize = 100;
/// A time before all restores: the beginning of 2026.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// Everything in a bucket.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Inventory {
    /// Its timelines. One whose leader has written only a heartbeat has no objects.
    pub timelines: BTreeMap<Timeline, Contents>,
    /// The first `FOREIGN_MAX` paths that are not part of a backup.
    pub foreign: Vec<String>,
}

/// The reason why no timeline is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unclear {
    /// The bucket has none.
    Empty,
    /// Each of these timelines could be meant.
    Several(Vec<Timeline>),
    /// The timeline with this ID is meant, and is not in the bucket.
    Absent(u64),
}

/// One history: the timelines that have the same ID and differ in their encryption key.
struct Branch<'a> {
    /// Never empty. The timeline with the highest entry index is the last.
    timelines: Vec<(Timeline, &'a Contents)>,
}

impl Inventory {
    /// Lists a bucket, and reads its heartbeats.
    pub fn load(bucket: &dyn Bucket) -> Result<Self, Fault> {
        let mut this = Self::list(bucket, Folder::All)?;
        for (timeline, contents) in &mut this.timelines {
            contents.read_heartbeats(bucket)?;
            // The leader may have renamed a heartbeat during a long list.
            if contents.unreadable().next().is_some() {
                let mut newer = Self::list(bucket, Folder::Heartbeats(*timeline))?.timelines;
                contents.listed = newer.remove(timeline).unwrap_or_default().listed;
                contents.read_heartbeats(bucket)?;
            }
        }
        if this.timelines.values().any(is_list_outdated) {
            this.list_again(bucket)?;
        }
        Ok(this)
    }

    /// Replaces the lists of objects by newer ones, and forgets heartbeats that expired unread.
    pub fn list_again(&mut self, bucket: &dyn Bucket) -> Result<(), Fault> {
        self.timelines.values_mut().for_each(|contents| contents.objects = Vec::new());
        let newer = Self::list(bucket, Folder::All)?;
        for (timeline, Contents { objects, listed, .. }) in newer.timelines {
            let contents = self.timelines.entry(timeline).or_default();
            let is_gone = |name: &_| listed.binary_search_by_key(name, |(name, _)| *name).is_err();
            let gone: Vec<_> = contents.unreadable().filter(is_gone).collect();
            contents.listed.retain(|(name, _)| gone.binary_search(name).is_err());
            contents.objects = objects;
        }
        Ok(())
    }

    fn list(bucket: &dyn Bucket, folder: Folder) -> Result<Self, Fault> {
        let mut this = Self::default();
        let mut objects = 0;
        let mut heartbeats = 0;
        bucket.visit(folder, &mut |listed| match listed {
            _ if objects > OBJECTS_MAX || heartbeats > HEARTBEATS_MAX => {}
            Listed::Object(object) => {
                objects += 1;
                this.timelines.entry(object.name.timeline).or_default().objects.push(object);
            }
            Listed::Heartbeat(name, stored_ms) if !name.is_probe() => {
                heartbeats += 1;
                this.timelines.entry(name.timeline).or_default().listed.push((name, stored_ms));
            }
            Listed::Foreign(path) if this.foreign.len() < FOREIGN_MAX => {
                this.foreign.push(path.into());
            }
            _ => {}
        })?;
        if objects > OBJECTS_MAX || heartbeats > HEARTBEATS_MAX {
            return Err(Fault::Unavailable(format!(
                "the backup has over {OBJECTS_MAX} objects or {HEARTBEATS_MAX} heartbeats; remove \
                 the folders of old timelines"
            )));
        }
        for contents in this.timelines.values_mut() {
            contents.objects.sort_unstable();
            contents.listed.sort_unstable();
        }
        Ok(this)
    }

    /// The histories, by the time when they began.
    fn branches(&self) -> Vec<Branch<'_>> {
        let all: Vec<_> = self.timelines.keys().copied().zip(self.timelines.values()).collect();
        let by_id = all.chunk_by(|(one, _), (next, _)| one.id == next.id);
        let mut branches: Vec<_> = by_id.map(Branch::new).collect();
        branches.sort_by_key(Branch::began_ms);
        branches
    }

    /// Returns the timelines in the order in which their histories began.
    pub fn in_order(&self) -> Vec<Timeline> {
        let all = self.branches().into_iter().flat_map(|branch| branch.timelines);
        all.map(|(timeline, _)| timeline).collect()
    }

    /// Chooses the timeline that has the wanted state, when there is no running cluster to ask.
    pub fn choose(&self, wanted: Wanted) -> Result<Timeline, Unclear> {
        self.choose_among(wanted, |_| true)
    }

    /// Like [`choose`](Self::choose), among the histories with a timeline that `counts`.
    pub(super) fn choose_among(
        &self,
        wanted: Wanted,
        counts: impl Fn(&Contents) -> bool,
    ) -> Result<Timeline, Unclear> {
        let mut succession = self.branches();
        succession.retain(|branch| branch.contents().any(&counts));
        if !succession.windows(2).all(|pair| pair[1].succeeds(&pair[0])) {
            return Err(Unclear::Several(self.in_order()));
        }
        let mut matching: Vec<&Branch<'_>> =
            succession.iter().filter(|branch| branch.has(wanted)).collect();
        // A recovery that does not raise its revision reuses the revisions that were lost.
        // Revisions up to the branch point are unambiguous, and are read from the parent.
        if let (Wanted::Revision(revision), [_, next, ..]) = (wanted, &matching[..])
            && revision <= next.origin().parent_revision
        {
            matching.truncate(1);
        }
        let begun =
            || succession.iter().rfind(|branch| branch.has_begun(wanted)).or(succession.first());
        match matching[..] {
            [] => begun().map(|branch| branch.timeline(wanted)).ok_or(Unclear::Empty),
            [only] => Ok(only.timeline(wanted)),
            _ => Err(Unclear::Several(
                matching.iter().map(|branch| branch.timeline(wanted)).collect(),
            )),
        }
    }

    /// Chooses the timeline for a running cluster whose timeline has the ID `live`: that timeline,
    /// or an ancestor if the wanted state is older than it.
    pub fn choose_for(&self, live: u64, wanted: Wanted) -> Result<Timeline, Unclear> {
        let mut branches = self.branches();
        let mut id = live;
        loop {
            let at = branches.iter().position(|branch| branch.id() == id);
            let branch = branches.remove(at.ok_or(Unclear::Absent(id))?);
            id = branch.origin().parent;
            if id == 0 || branch.has_begun(wanted) {
                return Ok(branch.timeline(wanted));
            }
            // If a clock was wrong at the branch point, a time can fit both parent and child.
            if branch.has(wanted) {
                return Err(Unclear::Several(self.in_order()));
            }
        }
    }

    /// The point with the highest revision in any timeline.
    pub fn highest(&self) -> Point {
        let points = self.timelines.values().flat_map(|contents| {
            let vouched = contents.heartbeats.last().map(|heartbeat| heartbeat.last);
            contents.objects.iter().map(|object| object.name.last).chain(vouched)
        });
        points.max_by_key(|point| (point.revision, point.position.index)).unwrap_or_default()
    }

    /// Returns a revision above all that any cluster can have served until `now_ms`. That includes
    /// a cluster that was restored from this bucket and has written no backup, because the result
    /// grows faster with time than the revision of any cluster.
    ///
    /// With `is_shared`, members that are restored one after the other get the same result. It then
    /// changes only once a day, and does not exceed the revisions of another cluster that was
    /// restored on the same day.
    pub fn raised_revision(&self, now_ms: u64, is_shared: bool) -> i64 {
        let highest = self.highest();
        // Use the time of the last object: a heartbeat's time advances even while a cluster is
        // idle.
        let ends = self.timelines.values().filter_map(|contents| contents.objects.last());
        let end_ms = ends.map(|object| object.name.last.time_ms).max().unwrap_or(0);
        let rest_of_day = now_ms.saturating_sub(end_ms) % DAY_MS;
        let at_ms = if is_shared { now_ms - rest_of_day } else { now_ms };
        let origins = self.timelines.values().filter_map(Contents::origin);
        revision_bound(origins, at_ms).max(raised_revision(highest, now_ms))
    }

    /// The first revision of a cluster that is restored to this point. Members that were given
    /// different states get different ones, and so refuse to form a cluster.
    pub fn first_revision(&self, point: Point, now_ms: u64, has_peers: bool) -> i64 {
        // The offset is far less than the two days' worth of revisions that are added as a margin.
        let state_offset = if has_peers { point.position.digest % 1_000_000_000 } else { 0 };
        self.raised_revision(now_ms, has_peers).saturating_sub_unsigned(state_offset)
    }

    /// The origin of a cluster that is restored now from this point of a timeline.
    pub fn origin_of_restore(
        &self,
        parent: Timeline,
        point: Point,
        first_revision: i64,
        now_ms: u64,
    ) -> Origin {
        let branch = self.branches().into_iter().find(|branch| branch.id() == parent.id);
        Origin {
            id: 0,
            first_revision,
            parent_end_ms: branch.map_or(0, |branch| branch.last().time_ms),
            ..Origin::branch(Cause::Restore, parent.id, point.revision, now_ms, 0)
        }
    }
}

/// Returns a revision that no cluster which began at one of these origins has reached by `at_ms`.
fn revision_bound(origins: impl Iterator<Item = Origin>, at_ms: u64) -> i64 {
    // Any origin counts: a recovery may continue a restored cluster that wrote no backup.
    let starts = origins.filter(|origin| origin.time_ms > 0);
    let starts = starts.map(|origin| (origin.first_revision, origin.time_ms));
    let bound = |(revision, since_ms): (i64, u64)| {
        let ms = at_ms.saturating_sub(since_ms).saturating_add(2 * DAY_MS);
        revision.saturating_add(REVISIONS_PER_MS.saturating_mul(ms.cast_signed()))
    };
    starts.map(bound).fold(bound((0, EPOCH_MS)), i64::max)
}

/// Like [`Inventory::raised_revision`], for a survivor that knows only its own revision and origin.
pub(crate) fn revision_after_loss(revision: i64, origin: Origin, now_ms: u64) -> i64 {
    let own = Point { revision, time_ms: now_ms, ..Point::default() };
    revision_bound([origin].into_iter(), now_ms).max(raised_revision(own, now_ms))
}

/// Whether a heartbeat was replaced or deleted after the list of objects was made.
fn is_list_outdated(contents: &Contents) -> bool {
    if contents.unreadable().next().is_some() {
        return true;
    }
    let Some(last_object) = contents.objects.last() else { return true };
    contents.last().position.index > last_object.name.index()
}

fn has(contents: &Contents, wanted: Wanted) -> bool {
    if !wanted.admits(contents.first()) {
        return false;
    }
    let last = contents.last();
    match wanted {
        Wanted::Newest => false,
        Wanted::Revision(revision) => revision <= last.revision,
        Wanted::Time(time_ms) => time_ms <= last.time_ms,
        Wanted::Entry(index) => index <= last.position.index,
    }
}

impl<'a> Branch<'a> {
    fn new(timelines: &[(Timeline, &'a Contents)]) -> Self {
        let mut timelines = timelines.to_vec();
        timelines.sort_by_key(|(_, contents)| {
            let last = contents.last();
            (last.position.index, last.time_ms)
        });
        Self { timelines }
    }

    fn id(&self) -> u64 {
        let (timeline, _) = self.timelines[0];
        timeline.id
    }

    fn contents(&self) -> impl Iterator<Item = &Contents> {
        self.timelines.iter().map(|(_, contents)| *contents)
    }

    fn origin(&self) -> Origin {
        self.contents().find_map(Contents::origin).unwrap_or_default()
    }

    fn last(&self) -> Point {
        self.contents().last().map(Contents::last).unwrap_or_default()
    }

    fn began_ms(&self) -> u64 {
        match self.origin().time_ms {
            0 => self.contents().map(|contents| contents.first().time_ms).min().unwrap_or(0),
            time_ms => time_ms,
        }
    }

    fn has(&self, wanted: Wanted) -> bool {
        self.contents().any(|contents| has(contents, wanted))
    }

    /// Whether this history had begun at the wanted state, even if those objects have expired.
    fn has_begun(&self, wanted: Wanted) -> bool {
        let revision = self.origin().first_revision;
        let time_ms = self.began_ms();
        wanted.admits(Point { revision, time_ms, ..Point::default() })
    }

    /// Returns the timeline whose encryption key was in use at the wanted state.
    fn timeline(&self, wanted: Wanted) -> Timeline {
        let all = &self.timelines;
        let matching = all.iter().rfind(|(_, contents)| has(contents, wanted));
        let begun = || all.iter().rfind(|(_, contents)| wanted.admits(contents.first()));
        let (timeline, _) = matching.or_else(begun).unwrap_or(&all[0]);
        *timeline
    }

    fn succeeds(&self, parent: &Self) -> bool {
        let origin = self.origin();
        // Nobody has said which of two copies is the cluster.
        if origin.cause() == Cause::Copy {
            return false;
        }
        if origin.parent != parent.id() {
            return false;
        }
        // By its members' clocks, the parent has written more after the branch.
        if parent.last().time_ms > origin.parent_end_ms {
            return false;
        }
        let mut pairs = self.contents().flat_map(|own| parent.contents().map(move |it| (own, it)));
        // By the bucket's clock, too, the parent must have ended before this one began.
        !pairs.any(|(own, parent)| parent.has_gone_on_beside(own) || own.is_foreign_to(parent))
    }
}
