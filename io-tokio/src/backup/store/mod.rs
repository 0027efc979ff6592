//! Objects on S3 or in a folder, by their paths below the backup's URL.
//!
//! Each *timeline*, the objects of one cluster's history, has its own folder. *Foreign* objects and
//! folders are those that no member writes.

mod credentials;
mod folder;
mod page;
mod s3;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::backup::Timeline;

use super::location::Location;
use folder::Folder;
use s3::Client;

/// The most folders that are listed. Foreign ones get half of that.
const FOLDERS_MAX: usize = 20_000;

/// Why a store that answers has no usable object at a path.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoObject {
    #[error("it is missing")]
    Missing,
    #[error("it is too large")]
    TooLarge,
}

/// Gets the path, the size in bytes and the time of an object, in milliseconds since 1970.
type ObjectVisitor<'a> = &'a mut dyn FnMut(&str, u64, u64);

/// The objects at a location. Its calls block, and must not be made by an asynchronous task.
/// An error names the location, and says what to do.
#[derive(Clone, Debug)]
pub(super) struct Store {
    location: Location,
    backend: Backend,
}

#[derive(Clone, Debug)]
enum Backend {
    Folder(Folder),
    S3(Arc<Client>),
}

impl Store {
    /// Opens the store for a member, whose state machine retries failed calls. Makes no connection.
    pub(super) fn open(location: Location) -> Result<Self, String> {
        Self::new(location, false)
    }

    /// For a tool, which waits while the bucket throttles it. Makes no connection.
    pub(super) fn open_waiting(location: Location) -> Result<Self, String> {
        Self::new(location, true)
    }

    fn new(location: Location, is_waiting: bool) -> Result<Self, String> {
        let variable = |name: &str| {
            let value = std::env::var(name).ok()?;
            Some(value.trim().to_owned()).filter(|it| !it.is_empty())
        };
        let backend = match &location {
            Location::Folder(path) => Backend::Folder(Folder(path.clone())),
            Location::S3(s3) => {
                let client = Client::new(s3, is_waiting, &variable);
                Backend::S3(client.map_err(|why| format!("cannot use {location}: {why}"))?.into())
            }
        };
        Ok(Self { location, backend })
    }

    /// Visits each object in `folder`, or all, in any order. Foreign ones may be among them.
    pub(super) fn list(
        &self,
        folder: Option<&str>,
        visit: ObjectVisitor<'_>,
    ) -> Result<(), String> {
        self.locate(match &self.backend {
            Backend::Folder(root) => root.list(folder, visit),
            Backend::S3(client) => client.list(folder, visit),
        })
    }

    /// The names of the folders directly below the URL, sorted.
    pub(super) fn folders(&self) -> Result<Vec<String>, String> {
        let mut names = BTreeSet::new();
        let mut note = |name: &str| {
            let limit = if is_timeline(name) { FOLDERS_MAX } else { FOLDERS_MAX / 2 };
            if names.len() < limit {
                names.insert(name.to_owned());
            }
        };
        self.locate(match &self.backend {
            Backend::Folder(root) => root.folders(&mut note),
            Backend::S3(client) => client.folders(&mut note),
        })?;
        self.locate(match names.len() {
            FOLDERS_MAX.. => Err("it has too many timelines; remove the oldest".into()),
            _ => Ok(names.into_iter().collect()),
        })
    }

    pub(super) fn get(&self, path: &str) -> Result<Result<Bytes, NoObject>, String> {
        self.locate(match &self.backend {
            Backend::Folder(root) => root.get(path),
            Backend::S3(client) => client.get(path),
        })
    }

    /// Writes an object whole or not at all. It may replace another.
    pub(super) fn put(&self, path: &str, object: Vec<u8>) -> Result<(), String> {
        self.locate(match &self.backend {
            Backend::Folder(root) => root.put(path, &object),
            Backend::S3(client) => client.put(path, object),
        })
    }

    /// Deletes in any order. A missing object counts as deleted.
    pub(super) fn delete(&self, paths: Vec<String>) -> Result<(), String> {
        self.locate(match &self.backend {
            Backend::Folder(root) => root.delete(&paths),
            Backend::S3(client) => client.delete(paths),
        })
    }

    fn locate<T>(&self, outcome: Result<T, String>) -> Result<T, String> {
        outcome.map_err(|why| format!("{}: {why}", self.location))
    }
}

/// Whether members write folders with such a name.
fn is_timeline(name: &str) -> bool {
    Timeline::parse(name).is_some_and(|timeline| timeline.to_string() == name)
}
