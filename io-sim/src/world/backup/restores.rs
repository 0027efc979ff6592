//! Restores from a backup's bucket as the command-line tools do, and describes the clusters that
//! have written to it.
//!
//! A timeline is the backup of one cluster since its founding or restore.

use bytes::Bytes;
use quorate_core::backup::{
    BucketRead, Catalog, Contents, Fault, Found, History, Inventory, NotFound, Point, Timeline,
    Wanted,
};
use quorate_core::config::Peer;
use quorate_core::schema::{RevisionKey, RowKey, kept_settings, meta};
use quorate_core::storage::{Rows, Table, Write};

use super::bucket::Objects;
use crate::world::faults::start_mistakes::give_to_new_cluster;
use crate::world::table::Content;

/// The result of a restore.
#[derive(Debug)]
#[non_exhaustive]
pub struct Restored {
    /// Its last entry.
    pub point: Point,
    /// The past versions that it keeps.
    pub history: History,
    /// All rows.
    pub rows: Rows,
    /// The warning in [`Found`].
    pub known_until_ms: Option<u64>,
}

/// A cluster of one member that was started after the end of the simulated run.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Cluster {
    /// The number of the cluster whose data it began with; `None` for that of the run.
    pub parent: Option<usize>,
    /// Whether it began by a restore.
    pub is_restored: bool,
    /// Whether it began as a plain copy of a directory.
    pub is_copy: bool,
    /// Whether it writes to the bucket.
    pub has_backup: bool,
    /// The ID of its timeline at the end.
    pub timeline: u64,
    /// Its states, each with the time of day when it began, and its revision.
    pub states: Vec<(u64, i64, Content)>,
    /// The time of day when it stopped, if it has.
    pub stopped_ms: Option<u64>,
}

/// Restores a state of a timeline. Whenever an object turns out to be damaged, the restore starts
/// again without that object.
pub fn restore(
    bucket: &dyn BucketRead,
    contents: &Contents,
    wanted: Wanted,
    history: History,
) -> Result<Restored, NotFound> {
    let mut damage = Vec::new();
    loop {
        let catalog = Catalog::load_without(bucket, contents.objects.clone(), &damage)?;
        let found = contents.find(bucket, &catalog, wanted);
        match found.and_then(|found| Ok(read(bucket, &found, history)?)) {
            Err(NotFound::Fault(fault)) if !damage.contains(&fault) => damage.push(fault),
            result => return result,
        }
    }
}

/// The store with which these founders begin a cluster from a timeline, at this time of day.
pub(crate) fn restore_for(
    objects: &Objects,
    timeline: Timeline,
    wanted: Wanted,
    founders: Vec<Peer>,
    now_ms: u64,
) -> Result<Content, String> {
    let bucket = objects.reader();
    let inventory = Inventory::load(&bucket).map_err(|fault| fault.to_string())?;
    let contents = inventory.timelines.get(&timeline).ok_or("its timeline is missing")?;
    let restored = restore(&bucket, contents, wanted, History::Compacted);
    let restored = restored.map_err(|why| format!("{why:?}"))?;
    let mut store = Content::copied(&restored.rows).map_err(|fault| fault.what)?;
    give_to_new_cluster(&mut store, founders);
    store.apply(&kept_settings(&restored.rows).map_err(|fault| fault.what)?);
    let raised = inventory.raised_revision(now_ms, false);
    let key = RowKey { at: RevisionKey::first_of(raised), is_tombstone: false }.encode();
    store.apply(&[
        Write { table: Table::Key, key, value: Some(Bytes::new()) },
        meta::encode_revision(meta::SCHEDULED_COMPACT, raised),
        inventory.origin_of_restore(timeline, restored.point, raised, now_ms).row(),
    ]);
    Ok(store)
}

fn read(bucket: &dyn BucketRead, found: &Found, history: History) -> Result<Restored, Fault> {
    let restore = found.route.restore(bucket, history)?;
    let mut rows = restore.rows.clone();
    let mut last = Bytes::new();
    for (source, bytes) in bucket.get(restore.sources()).enumerate() {
        for (key, value) in restore.records(source, bytes?)? {
            if std::mem::replace(&mut last, key.clone()) >= key {
                return Err(Fault::Unavailable("records are out of order".into()));
            }
            rows.0.insert((Table::Key, key), value);
        }
    }
    Ok(Restored { point: restore.point, history, rows, known_until_ms: found.known_until_ms })
}
