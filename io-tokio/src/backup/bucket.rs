//! The core's [`Bucket`], on S3 or a folder.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use quorate_core::backup::{Bodies, Bucket, BucketRead, Fault, Name, Object, Timeline};
use quorate_core::disk_budget::Work;

use super::envelope::{self, Key, OBJECT_BYTES_MAX};
use super::location::Location;
use crate::disk::budget::Claim;

/// Threads that read and open objects ahead of their consumer.
const READERS: usize = 4;
/// The most objects in a list: one a second for three weeks.
const LISTED_MAX: usize = 2_000_000;
/// The most foreign names that a list keeps.
const FOREIGN_MAX: usize = 100;

/// Errors of S3 whose cause is a setting, and what to do about them.
const ADVICE: [(&str, &str); 6] = [
    ("NoSuchBucket", "the bucket does not exist; create it, or correct the URL"),
    ("RequestTimeTooSkewed", "this machine's clock differs from the bucket's; correct it"),
    ("SignatureDoesNotMatch", "the bucket refuses AWS_SECRET_ACCESS_KEY; correct it"),
    ("InvalidAccessKeyId", "the bucket does not know AWS_ACCESS_KEY_ID; correct it"),
    ("AccessDenied", "access is denied; allow these credentials to put, get, list and delete"),
    ("AuthorizationHeaderMalformed", "the bucket is in another region; add ?region= to the URL"),
];

/// The objects at a location. Its calls block, and must not be made by an asynchronous task.
#[derive(Clone, Debug)]
pub struct ObjectBucket {
    location: Location,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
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
        let opened = location.open();
        let (store, prefix) = opened.map_err(|why| format!("cannot use {location}: {why}"))?;
        Ok(Self { location, store, prefix, key })
    }

    /// The ID of its key; 0 for none.
    pub fn key_id(&self) -> u32 {
        Key::id(self.key.as_deref())
    }

    /// Lists a timeline, or all, with foreign objects.
    pub fn survey(&self, timeline: Option<Timeline>) -> Result<Listing, Fault> {
        let folder = timeline.map_or(self.prefix.clone(), |it| self.path(&it.to_string()));
        let note = async |mut listing: Listing, found: object_store::ObjectMeta| {
            let path = found.location.as_ref().strip_prefix(self.prefix.as_ref());
            let path = path.unwrap_or_default().trim_start_matches('/');
            let stored_ms = found.last_modified.timestamp_millis().try_into().unwrap_or(0);
            match Name::parse(path) {
                Some(name) => listing.objects.push(Object { name, bytes: found.size, stored_ms }),
                None if listing.foreign.len() < FOREIGN_MAX => listing.foreign.push(path.into()),
                None => {}
            }
            Ok(listing)
        };
        let listing = self.wait(async {
            self.store.list(Some(&folder)).take(LISTED_MAX).try_fold(Listing::default(), note).await
        })?;
        if listing.objects.len() + listing.foreign.len() >= LISTED_MAX {
            let why = format!("it has over {LISTED_MAX} objects; delete the oldest");
            return Err(self.unavailable(&why));
        }
        Ok(listing)
    }

    fn path(&self, below: &str) -> Path {
        below.split('/').fold(self.prefix.clone(), Path::join)
    }

    fn unavailable(&self, why: &str) -> Fault {
        let advice = ADVICE.iter().find(|(code, _)| why.contains(code));
        Fault::Unavailable(format!("{}: {}", self.location, advice.map_or(why, |it| it.1)))
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Fault> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| self.unavailable(&error.to_string()))?;
        runtime.block_on(call).map_err(|error| self.unavailable(&error.to_string()))
    }

    fn read(&self, name: &Name) -> Result<Bytes, Fault> {
        let text = name.to_string();
        let object = self.wait(async {
            match self.store.get(&self.path(&text)).await {
                Err(Error::NotFound { .. }) => Ok(Err("it is missing")),
                Ok(found) if found.meta.size > OBJECT_BYTES_MAX as u64 => {
                    Ok(Err("it is too large"))
                }
                found => found?.bytes().await.map(Ok),
            }
        })?;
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
        let _claim = match &self.location {
            Location::Folder(folder) => {
                // The objects have the users' secrets.
                let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
                created.map_err(|error| self.unavailable(&error.to_string()))?;
                let claim = Claim::begin(Work::Diagnostics, folder, bytes);
                Some(claim.map_err(|refusal| self.unavailable(&refusal.to_string()))?)
            }
            Location::S3(_) => None,
        };
        self.wait(self.store.put(&self.path(&text), object.into())).map(|_| bytes)
    }

    fn delete(&self, names: &[Name]) -> Result<(), Fault> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(&name.to_string()))).collect();
        let unless_gone = async |deleted| match deleted {
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        };
        self.wait(async {
            let deleted = self.store.delete_stream(stream::iter(paths).boxed());
            deleted.then(unless_gone).try_collect().await
        })
    }
}
