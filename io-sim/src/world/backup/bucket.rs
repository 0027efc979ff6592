//! The objects of a backup in memory: the cluster's bucket, or a member's backlog.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::backup::{
    Bodies, Bucket, BucketRead, Catalog, Fault, Folder, HeartbeatName, Listed, Name, Object,
    Timeline,
};
use quorate_core::time::Duration;

use super::restores::Cluster;
use super::times::Stretch;

/// An event of the bucket.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum BucketObservation {
    /// A member has deleted objects.
    Deleted {
        /// The bucket before.
        before: Objects,
        /// The bucket now.
        after: Objects,
        /// The time for which each state must stay restorable.
        retention: Duration,
    },
    /// The run is over, and members say that the bucket has everything.
    Final {
        /// The bucket.
        objects: Objects,
        /// The last entry that they have applied.
        applied: u64,
    },
    /// After the run, an old store of one member has become the cluster, and has written a backup,
    /// as an earlier release does: without a new timeline.
    Recovered {
        /// The bucket.
        objects: Objects,
        /// The last entry of that member.
        applied: u64,
        /// The time of day of that entry.
        time_ms: u64,
    },
    /// Follows [`Final`](Self::Final), with what the leaders' clocks have shown.
    #[doc(hidden)]
    #[non_exhaustive]
    Times {
        /// The bucket.
        objects: Objects,
        /// The ID of the cluster's timeline.
        timeline: u64,
        /// The times of all leaders.
        stretches: Vec<Stretch>,
        /// Whether the bucket has lost or damaged an object.
        is_harmed: bool,
    },
    /// The bucket is about to get more space. Its leader has had time to free some.
    #[non_exhaustive]
    Full {
        /// The bucket.
        objects: Objects,
        /// The ID of the leader's timeline.
        timeline: u64,
        /// Objects before this time of day have expired by both clocks.
        cutoff_ms: u64,
    },
    /// After the run, more clusters have begun with the data of others.
    #[doc(hidden)]
    #[non_exhaustive]
    Forked {
        /// The bucket.
        objects: Objects,
        /// The cluster of the run, and the others as they began.
        clusters: Vec<Cluster>,
    },
}

/// Objects and heartbeats with their bodies, which copies share.
#[derive(Clone, Debug, Default)]
pub struct Objects(RefCell<BucketContent>);

#[derive(Clone, Debug, Default)]
struct BucketContent {
    /// A body is `None` if it is damaged.
    objects: BTreeMap<Name, (Object, Option<Bytes>)>,
    /// With the times when they were stored.
    heartbeats: BTreeMap<HeartbeatName, (u64, Bytes)>,
    /// Nothing is taken while the objects have this size.
    quota: Option<u64>,
    /// The last entry of a segment that was stored beside a shorter one, as a merge does.
    merged_until: u64,
}

impl BucketContent {
    fn bytes(&self) -> u64 {
        self.objects.values().map(|(object, _)| object.bytes).sum()
    }
}

impl Objects {
    /// Reads them without faults.
    #[doc(hidden)]
    pub fn reader(&self) -> impl Bucket {
        Access { objects: self, now_ms: 0, answer: Answer::Honest }
    }

    /// Damages the object at a place among those that fit, counted from the newest. Returns false
    /// if there is none.
    pub(crate) fn damage(&self, place: usize, fits: impl Fn(&Name) -> bool) -> bool {
        let objects = &mut self.0.borrow_mut().objects;
        let found = objects.iter_mut().filter(|(name, _)| fits(name)).nth_back(place);
        found.is_some_and(|(_, (_, body))| body.take().is_some())
    }

    /// Removes the object at a place, counted from the newest. Returns false if there is none.
    pub(crate) fn lose(&self, place: usize) -> bool {
        let objects = &mut self.0.borrow_mut().objects;
        let name = objects.keys().nth_back(place).copied();
        name.is_some_and(|name| objects.remove(&name).is_some())
    }

    pub(crate) fn remove(&self, timeline: Timeline) {
        let mut stored = self.0.borrow_mut();
        stored.objects.retain(|name, _| name.timeline != timeline);
        stored.heartbeats.retain(|name, _| name.timeline != timeline);
    }

    /// Limits the size to the present one, or ends the limit.
    pub(crate) fn set_quota(&self, has_quota: bool) {
        let mut stored = self.0.borrow_mut();
        stored.quota = has_quota.then(|| stored.quota.unwrap_or_else(|| stored.bytes()));
    }

    pub(crate) fn is_full(&self) -> bool {
        let stored = self.0.borrow();
        stored.quota.is_some_and(|quota| stored.bytes() >= quota)
    }

    pub(crate) fn last_stored_ms(&self) -> u64 {
        self.0.borrow().objects.values().map(|(object, _)| object.stored_ms).max().unwrap_or(0)
    }

    pub(crate) fn merged_until(&self) -> u64 {
        self.0.borrow().merged_until
    }

    /// The spans of a timeline, as a reader finds them who knows of all damage.
    pub(crate) fn catalog(&self, timeline: Timeline) -> Result<Catalog, Fault> {
        let (stored, reader) = (self.0.borrow(), self.reader());
        let damaged = stored.objects.iter().filter(|(_, (_, body))| body.is_none());
        let damage = damaged.map(|(name, _)| Fault::Damaged(*name, "it is cut off".into()));
        Catalog::load_without(&reader, reader.list(Some(timeline))?, &Vec::from_iter(damage))
    }

    /// The heartbeats of a timeline in order, with the times when they were stored.
    pub(crate) fn heartbeats(&self, timeline: Timeline) -> Vec<(HeartbeatName, u64)> {
        let stored = self.0.borrow();
        let own = stored.heartbeats.iter().filter(|(name, _)| name.timeline == timeline);
        own.map(|(name, (stored_ms, _))| (*name, *stored_ms)).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.borrow().objects.len()
    }
}

/// The way in which the calls of one job end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Honest,
    /// They fail, and have no effect.
    Failure,
    /// Writes fail although they take effect; a deletion, in part.
    Lost,
    /// Only writes fail, as on a full disk.
    NoSpace,
}

/// The access of one job.
pub(crate) struct Access<'a> {
    pub(crate) objects: &'a Objects,
    /// The time by the bucket's clock.
    pub(crate) now_ms: u64,
    pub(crate) answer: Answer,
}

impl Access<'_> {
    fn begin(&self) -> Result<(), Fault> {
        match self.answer {
            Answer::Failure => Err(Fault::Unavailable("it is away".into())),
            Answer::Honest | Answer::Lost | Answer::NoSpace => Ok(()),
        }
    }

    fn begin_write(&self) -> Result<(), Fault> {
        if self.answer == Answer::NoSpace || self.objects.is_full() {
            return Err(Fault::Unavailable("it is full".into()));
        }
        self.begin()
    }

    fn end(&self) -> Result<(), Fault> {
        match self.answer {
            Answer::Lost => Err(Fault::Unavailable("the answer was lost".into())),
            _ => Ok(()),
        }
    }
}

impl BucketRead for Access<'_> {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let get = |name: Name| {
            self.begin()?;
            let body =
                self.objects.0.borrow().objects.get(&name).and_then(|(_, body)| body.clone());
            body.ok_or_else(|| Fault::Damaged(name, "it is missing or cut off".into()))
        };
        Box::new(names.into_iter().map(get).collect::<Vec<_>>().into_iter())
    }
}

impl Bucket for Access<'_> {
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault> {
        self.begin()?;
        let objects = &self.objects.0.borrow().objects;
        let all = objects.values().rev().map(|(object, _)| *object);
        Ok(all.filter(|it| timeline.is_none_or(|wanted| it.name.timeline == wanted)).collect())
    }

    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault> {
        self.begin_write()?;
        // A real bucket has only the text of a name.
        let name = &Name::parse(&name.to_string()).expect("a name can be read");
        let object = Object { name: *name, bytes: body.len() as u64, stored_ms: self.now_ms };
        let body = Some(Bytes::copy_from_slice(body));
        let mut stored = self.objects.0.borrow_mut();
        stored.objects.insert(*name, (object, body));
        let next = stored.objects.range(name..).nth(1);
        if next.is_some_and(|(next, _)| next.last == name.last && next.after().is_some()) {
            stored.merged_until = stored.merged_until.max(name.index());
        }
        self.end().map(|()| object.bytes)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        self.begin()?;
        for name in names.iter().step_by(if self.answer == Answer::Lost { 2 } else { 1 }) {
            self.objects.0.borrow_mut().objects.remove(name);
        }
        self.end()
    }

    fn visit(&self, folder: Folder, visit: &mut dyn FnMut(Listed<'_>)) -> Result<(), Fault> {
        self.begin()?;
        let BucketContent { objects, heartbeats, .. } = &*self.objects.0.borrow();
        let objects = objects.values().map(|(object, _)| Listed::Object(*object));
        let heartbeats = heartbeats.iter().map(|(name, (ms, _))| Listed::Heartbeat(*name, *ms));
        heartbeats.chain(objects).rev().filter(|it| folder.has(it)).for_each(visit);
        Ok(())
    }

    fn get_heartbeat(&self, name: &HeartbeatName) -> Result<Option<Bytes>, Fault> {
        self.begin()?;
        Ok(self.objects.0.borrow().heartbeats.get(name).map(|(_, body)| body.clone()))
    }

    fn put_heartbeat(&self, name: &HeartbeatName, body: &[u8]) -> Result<(), Fault> {
        self.begin_write()?;
        let name = HeartbeatName::parse(&name.to_string()).expect("a name can be read");
        let stored = (self.now_ms, Bytes::copy_from_slice(body));
        self.objects.0.borrow_mut().heartbeats.insert(name, stored);
        self.end()
    }

    fn delete_heartbeats(&self, names: &[HeartbeatName]) -> Result<(), Fault> {
        self.begin()?;
        self.objects.0.borrow_mut().heartbeats.retain(|name, _| !names.contains(name));
        self.end()
    }
}
