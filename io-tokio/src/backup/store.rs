//! Objects on S3 or in a folder, by their paths below the backup's URL.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use quorate_core::disk_budget::Work;

use super::envelope::OBJECT_BYTES_MAX;
use super::location::Location;
use crate::disk::budget::Claim;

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
/// An error names the location, and says what to do.
#[derive(Clone, Debug)]
pub(super) struct Store {
    location: Location,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
}

impl Store {
    /// For a member, whose machine does the waiting. Makes no connection.
    pub(super) fn open(location: Location) -> Result<Self, String> {
        let opened = location.open();
        let (store, prefix) = opened.map_err(|why| format!("cannot use {location}: {why}"))?;
        Ok(Self { location, store, prefix })
    }

    /// For a tool. Makes no connection.
    pub(super) fn open_waiting(location: Location) -> Result<Self, String> {
        Self::open(location)
    }

    /// Calls `visit` with path, size and time of each object in `folder`, or of all, in any order.
    pub(super) fn list(
        &self,
        folder: Option<&str>,
        visit: &mut dyn FnMut(&str, u64, u64),
    ) -> Result<(), String> {
        let folder = folder.map_or(self.prefix.clone(), |it| self.path(it));
        self.wait(async {
            let mut objects = self.store.list(Some(&folder));
            while let Some(found) = objects.try_next().await? {
                let path = found.location.as_ref().strip_prefix(self.prefix.as_ref());
                let path = path.unwrap_or_default().trim_start_matches('/');
                let stored_ms = found.last_modified.timestamp_millis().try_into().unwrap_or(0);
                visit(path, found.size, stored_ms);
            }
            Ok(())
        })
    }

    /// The names of the folders directly below the URL.
    pub(super) fn folders(&self) -> Result<Vec<String>, String> {
        let found = self.wait(self.store.list_with_delimiter(Some(&self.prefix)))?;
        Ok(found.common_prefixes.iter().filter_map(|it| it.filename().map(String::from)).collect())
    }

    /// The inner error says why there is no such object.
    pub(super) fn get(&self, path: &str) -> Result<Result<Bytes, &'static str>, String> {
        self.wait(async {
            match self.store.get(&self.path(path)).await {
                Err(Error::NotFound { .. }) => Ok(Err("it is missing")),
                Ok(found) if found.meta.size > OBJECT_BYTES_MAX as u64 => {
                    Ok(Err("it is too large"))
                }
                found => found?.bytes().await.map(Ok),
            }
        })
    }

    /// Writes an object whole or not at all. It may replace another.
    pub(super) fn put(&self, path: &str, object: Vec<u8>) -> Result<(), String> {
        let _claim = match &self.location {
            Location::Folder(folder) => {
                // The objects have the users' secrets.
                let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
                created.map_err(|error| self.unavailable(&error.to_string()))?;
                let claim = Claim::begin(Work::Diagnostics, folder, object.len() as u64);
                Some(claim.map_err(|refusal| self.unavailable(&refusal.to_string()))?)
            }
            Location::S3(_) => None,
        };
        self.wait(self.store.put(&self.path(path), object.into())).map(drop)
    }

    /// A missing object counts as deleted.
    pub(super) fn delete(&self, paths: Vec<String>) -> Result<(), String> {
        let paths: Vec<_> = paths.into_iter().map(|path| Ok(self.path(&path))).collect();
        let unless_gone = async |deleted| match deleted {
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        };
        self.wait(async {
            let deleted = self.store.delete_stream(stream::iter(paths).boxed());
            deleted.then(unless_gone).try_collect().await
        })
    }

    fn path(&self, below: &str) -> Path {
        below.split('/').fold(self.prefix.clone(), Path::join)
    }

    fn unavailable(&self, why: &str) -> String {
        let advice = ADVICE.iter().find(|(code, _)| why.contains(code));
        format!("{}: {}", self.location, advice.map_or(why, |it| it.1))
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| self.unavailable(&error.to_string()))?;
        runtime.block_on(call).map_err(|error| self.unavailable(&error.to_string()))
    }
}
