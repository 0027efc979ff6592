//! The core's [`Bucket`], on S3 or a folder.
//!
//! A *timeline* holds the objects of one cluster's history, in a folder of its own. A *heartbeat*
//! is the object by which a leader confirms that the backup is complete up to some time. *Foreign*
//! objects are those that no member writes.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use quorate_core::backup::{
    Bodies, Bucket, BucketRead, Fault, Folder, HeartbeatName, Listed, Name, Object, Timeline,
};

use super::envelope::{self, Key};
use super::location::Location;
use super::store::Store;

/// Threads that download and decode objects ahead of their consumer.
const READERS: usize = 4;
/// The most objects in a [`Listing`].
const LISTED_MAX: usize = 2_000_000;
/// The most foreign names that a list keeps.
const FOREIGN_MAX: usize = 100;

/// The objects at a location. Its calls block, and must not be made by an asynchronous task.
#[derive(Clone, Debug)]
pub struct ObjectBucket {
    location: Location,
    store: Store,
    key: Option<Arc<Key>>,
}

/// Everything at a location.
#[derive(Debug, Default)]
pub struct Listing {
    /// The objects of all timelines.
    pub objects: Vec<Object>,
    /// The first paths that no member writes.
    pub foreign: Vec<String>,
}

impl ObjectBucket {
    /// Checks the settings, and makes no connection.
    pub fn open(location: Location, key: Option<Arc<Key>>) -> Result<Self, String> {
        Ok(Self { store: Store::open(location.clone())?, location, key })
    }

    /// Like `open`, for a tool: its calls wait while the bucket throttles them.
    pub fn open_waiting(location: Location, key: Option<Arc<Key>>) -> Result<Self, String> {
        Ok(Self { store: Store::open_waiting(location.clone())?, location, key })
    }

    /// The ID of its key; 0 for none.
    pub fn key_id(&self) -> u32 {
        Key::id(self.key.as_deref())
    }

    /// Lists a timeline, or all, with foreign objects.
    pub fn survey(&self, timeline: Option<Timeline>) -> Result<Listing, Fault> {
        let mut listing = Listing::default();
        self.visit(timeline.map_or(Folder::All, Folder::Timeline), &mut |listed| match listed {
            Listed::Object(it) if listing.objects.len() < LISTED_MAX => listing.objects.push(it),
            Listed::Foreign(path) if listing.foreign.len() < FOREIGN_MAX => {
                listing.foreign.push(path.into());
            }
            _ => {}
        })?;
        if listing.objects.len() + listing.foreign.len() >= LISTED_MAX {
            let why = format!("it has over {LISTED_MAX} objects; delete the oldest");
            return Err(self.unavailable(&why));
        }
        Ok(listing)
    }

    fn unavailable(&self, why: &str) -> Fault {
        Fault::Unavailable(format!("{}: {why}", self.location))
    }

    /// Returns the body at a path, or the reason why it cannot be trusted.
    fn read(&self, path: &str) -> Result<Result<Bytes, String>, Fault> {
        let object = self.store.get(path).map_err(Fault::Unavailable)?;
        let object = object.map_err(|why| why.to_string());
        Ok(object.and_then(|object| envelope::open(path, object, self.key.as_deref())))
    }

    /// Returns the space that the object takes.
    fn write(&self, path: &str, body: &[u8]) -> Result<u64, Fault> {
        let object = envelope::seal(path, body, self.key.as_deref());
        let bytes = object.len() as u64;
        self.store.put(path, object).map(|()| bytes).map_err(Fault::Unavailable)
    }

    fn remove(&self, names: &[impl ToString]) -> Result<(), Fault> {
        let paths = names.iter().map(ToString::to_string).collect();
        self.store.delete(paths).map_err(Fault::Unavailable)
    }
}

impl BucketRead for ObjectBucket {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let start = |first: usize| {
            let own: Vec<Name> = names.iter().copied().skip(first).step_by(READERS).collect();
            let bucket = self.clone();
            let (sender, bodies) = mpsc::sync_channel(1);
            let read = move || own.iter().all(|name| sender.send(bucket.get_one(name)).is_ok());
            // If the thread cannot start, its channel closes, and `next` below reports that.
            drop(std::thread::Builder::new().name("backup-reader".into()).spawn(read));
            bodies
        };
        let readers: Vec<_> = (0..READERS.min(names.len())).map(start).collect();
        let ended = self.unavailable("a thread that reads has ended");
        let next = move |at: usize| readers[at % READERS].recv().map_err(|_| ended.clone())?;
        Box::new((0..names.len()).map(next))
    }

    fn get_one(&self, name: &Name) -> Result<Bytes, Fault> {
        self.read(&name.to_string())?.map_err(|why| Fault::Damaged(*name, why))
    }
}

impl Bucket for ObjectBucket {
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault> {
        self.survey(timeline).map(|listing| listing.objects)
    }

    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault> {
        self.write(&name.to_string(), body)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        self.remove(names)
    }

    fn visit(&self, folder: Folder, visit: &mut dyn FnMut(Listed<'_>)) -> Result<(), Fault> {
        let mut parse = |path: &str, bytes, stored_ms| visit(Listed::parse(path, bytes, stored_ms));
        self.store.list(folder.path().as_deref(), &mut parse).map_err(Fault::Unavailable)
    }

    fn timelines(&self) -> Result<Vec<Timeline>, Fault> {
        let folders = self.store.folders().map_err(Fault::Unavailable)?;
        Ok(folders.iter().filter_map(|name| Timeline::parse(name)).collect())
    }

    fn get_heartbeat(&self, name: &HeartbeatName) -> Result<Option<Bytes>, Fault> {
        self.read(&name.to_string()).map(Result::ok)
    }

    fn put_heartbeat(&self, name: &HeartbeatName, body: &[u8]) -> Result<(), Fault> {
        self.write(&name.to_string(), body).map(drop)
    }

    fn delete_heartbeats(&self, names: &[HeartbeatName]) -> Result<(), Fault> {
        self.remove(names)
    }
}
