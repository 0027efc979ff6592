//! The core's [`Bucket`], on S3 or a folder.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use quorate_core::backup::{Bodies, Bucket, BucketRead, Fault, Name, Object, Timeline};

use super::envelope::{self, Key};
use super::location::Location;
use super::store::Store;

/// Threads that read and open objects ahead of their consumer.
const READERS: usize = 4;
/// The most objects in a list: one a second for three weeks.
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

    /// The same for a tool: its calls wait while the bucket throttles them.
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
        let mut note = |path: &str, bytes, stored_ms| match Name::parse(path) {
            Some(_) if listing.objects.len() >= LISTED_MAX => {}
            Some(name) => listing.objects.push(Object { name, bytes, stored_ms }),
            None if listing.foreign.len() < FOREIGN_MAX => listing.foreign.push(path.into()),
            None => {}
        };
        let folder = timeline.map(|it| it.to_string());
        self.store.list(folder.as_deref(), &mut note).map_err(Fault::Unavailable)?;
        if listing.objects.len() + listing.foreign.len() >= LISTED_MAX {
            let why = format!("it has over {LISTED_MAX} objects; delete the oldest");
            return Err(self.unavailable(&why));
        }
        Ok(listing)
    }

    fn unavailable(&self, why: &str) -> Fault {
        Fault::Unavailable(format!("{}: {why}", self.location))
    }

    fn read(&self, name: &Name) -> Result<Bytes, Fault> {
        let text = name.to_string();
        let object = self.store.get(&text).map_err(Fault::Unavailable)?;
        let body = object.map_err(String::from);
        let body = body.and_then(|object| envelope::open(&text, object, self.key.as_deref()));
        body.map_err(|why| Fault::Damaged(*name, why))
    }
}

impl BucketRead for ObjectBucket {
    fn get(&self, names: Vec<Name>) -> Bodies {
        let start = |first: usize| {
            let own: Vec<Name> = names.iter().copied().skip(first).step_by(READERS).collect();
            let (bucket, (sender, bodies)) = (self.clone(), mpsc::sync_channel(1));
            let read = move || own.iter().all(|name| sender.send(bucket.read(name)).is_ok());
            // Without the thread, the channel is closed.
            drop(std::thread::Builder::new().name("backup-reader".into()).spawn(read));
            bodies
        };
        let readers: Vec<_> = (0..READERS.min(names.len())).map(start).collect();
        let ended = self.unavailable("a thread that reads has ended");
        let next = move |at: usize| readers[at % READERS].recv().map_err(|_| ended.clone())?;
        Box::new((0..names.len()).map(next))
    }

    fn get_one(&self, name: &Name) -> Result<Bytes, Fault> {
        self.read(name)
    }
}

impl Bucket for ObjectBucket {
    fn list(&self, timeline: Option<Timeline>) -> Result<Vec<Object>, Fault> {
        self.survey(timeline).map(|listing| listing.objects)
    }

    fn put(&self, name: &Name, body: &[u8]) -> Result<u64, Fault> {
        let text = name.to_string();
        let object = envelope::seal(&text, body, self.key.as_deref());
        let bytes = object.len() as u64;
        self.store.put(&text, object).map(|()| bytes).map_err(Fault::Unavailable)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        self.store.delete(names.iter().map(Name::to_string).collect()).map_err(Fault::Unavailable)
    }
}
