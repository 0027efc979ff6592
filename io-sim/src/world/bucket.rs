//! The objects of a backup in memory: the cluster's bucket, or a member's backlog.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::backup::{Bodies, Bucket, BucketRead, Fault, Name, Object, Timeline};
use quorate_core::time::Duration;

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
    /// After the run, an old store of one member has become the cluster, and has written a backup.
    Recovered {
        /// The bucket.
        objects: Objects,
        /// The last entry of that member.
        applied: u64,
        /// The time of day of that entry.
        time_ms: u64,
    },
}

/// Objects with their bodies, which copies share. A body is `None` if it is damaged.
#[derive(Clone, Debug, Default)]
pub struct Objects(RefCell<BTreeMap<Name, (Object, Option<Bytes>)>>);

impl Objects {
    /// Reads them without faults.
    #[doc(hidden)]
    pub fn reader(&self) -> impl Bucket {
        Access { objects: self, now_ms: 0, answer: Answer::Honest }
    }

    /// Damages the newest object, as a loss of power may.
    pub(super) fn damage_last(&self) {
        if let Some(mut last) = self.0.borrow_mut().last_entry() {
            last.get_mut().1 = None;
        }
    }

    /// Removes the object at a place, counted from the newest. Returns false if there is none.
    pub(super) fn lose(&self, place: usize) -> bool {
        let mut objects = self.0.borrow_mut();
        let name = objects.keys().nth_back(place).copied();
        name.is_some_and(|name| objects.remove(&name).is_some())
    }

    pub(super) fn len(&self) -> usize {
        self.0.borrow().len()
    }
}

/// The way in which the calls of one job end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Honest,
    /// They fail, and have no effect.
    Failure,
    /// Writes fail although they take effect; a deletion, in part.
    Lost,
}

/// The access of one job.
pub(super) struct Access<'a> {
    pub(super) objects: &'a Objects,
    /// The time by the bucket's clock.
    pub(super) now_ms: u64,
    pub(super) answer: Answer,
}

impl Access<'_> {
    fn begin(&self) -> Result<(), Fault> {
        match self.answer {
            Answer::Failure => Err(Fault::Unavailable("it is away or full".into())),
            Answer::Honest | Answer::Lost => Ok(()),
        }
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
            let body = self.objects.0.borrow().get(&name).and_then(|(_, body)| body.clone());
            body.ok_or_else(|| Fault::Damaged(name, "it is missing or cut off".into()))
        };
        Box::new(names.into_iter().map(get).collect::<Vec<_>>().into_iter())
    }
}

impl Bucket for Access<'_> {
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault> {
        self.begin()?;
        let objects = self.objects.0.borrow();
        let all = objects.values().rev().map(|(object, _)| *object);
        Ok(all.filter(|it| timeline.is_none_or(|wanted| it.name.timeline == wanted)).collect())
    }

    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault> {
        self.begin()?;
        // A real bucket has only the text of a name.
        let name = &Name::parse(&name.to_string()).expect("a name can be read");
        let object = Object { name: *name, bytes: body.len() as u64, stored_ms: self.now_ms };
        self.objects.0.borrow_mut().insert(*name, (object, Some(Bytes::copy_from_slice(body))));
        self.end().map(|()| object.bytes)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        self.begin()?;
        for name in names.iter().step_by(if self.answer == Answer::Lost { 2 } else { 1 }) {
            self.objects.0.borrow_mut().remove(name);
        }
        self.end()
    }
}
