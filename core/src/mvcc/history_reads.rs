//! Reads history for watches: by a scan of all records in the order of their revisions, or, for
//! keys that seldom change, by looking up their changes in the key index.

use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

use super::index::Version;
use super::view::KvView;
use crate::error::{Refusal, StorageFault};
use crate::history::{History, KeyRange, ReadError, Span};
use crate::ids::Revision;
use crate::schema::key_metadata::KeyMetadata;
use crate::schema::{RevisionKey, RowKey, record};

/// Reading a record by itself costs as much as scanning this many records.
const SCANNED_PER_READ: usize = 8;
/// Scanning a record costs as much as visiting this many keys or versions in the key index.
const INDEX_STEPS_PER_SCANNED: usize = 16;

impl History for KvView {
    fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    fn compacted(&self) -> Revision {
        Revision(self.compacted)
    }

    /// Fails if the span begins before the compacted revision. Future revisions are ignored.
    fn changes(
        &self,
        span: Span,
        keys: &KeyRange,
        visit: &mut dyn FnMut(Revision, Event),
    ) -> Result<Revision, ReadError> {
        if span.from.get() < self.compacted {
            return Err(Refusal::Compacted.into());
        }
        let from = span.from.get().max(0);
        let until = span.until.get().min(self.revision);
        let mut first_unread = until.max(from.saturating_sub(1)).saturating_add(1);
        let mut records_scanned = 0_usize;
        let mut bytes = 0;
        let mut current_revision = None;
        self.records.scan(RevisionKey::first_of(from), until, &mut |row, record| {
            if current_revision != Some(row.at.main) {
                if records_scanned >= span.records_max.max(1) || bytes >= span.bytes_max.max(1) {
                    first_unread = row.at.main;
                    return Ok(ControlFlow::Break(()));
                }
                current_revision = Some(row.at.main);
            }
            records_scanned += 1;
            bytes += record.len();
            if keys.contains(record::load_key(record)?) {
                visit(Revision(row.at.main), load_event(row, record)?);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Revision(first_unread))
    }

    /// Returns the first unread revision and the cost, or `None` if the caller should scan instead.
    fn sparse_changes(
        &self,
        span: Span,
        keys: &KeyRange,
        visit: &mut dyn FnMut(Revision, Event),
    ) -> Result<Option<(Revision, usize)>, ReadError> {
        let from = span.from.get().max(0);
        let until = span.until.get().min(self.revision);
        let found = (self.compacted <= from && from <= until)
            .then(|| self.index.since(keys, (from, until), span.records_max / SCANNED_PER_READ));
        let Some(found) = found.flatten() else { return Ok(None) };
        let cost = found.changes.len() * SCANNED_PER_READ;
        // A scan of the same revisions, at about one record each, would be cheaper.
        if cost as i64 > found.until - from + 1 {
            return Ok(None);
        }
        let mut reached = found.until + 1;
        let mut bytes = 0;
        let mut current_revision = None;
        for (at, (key, version)) in found.changes {
            if current_revision.replace(at.main) != Some(at.main) && bytes >= span.bytes_max.max(1)
            {
                reached = at.main;
                break;
            }
            let event = match version.is_live() {
                true => put(record::load(&self.records.get(at)?)?),
                false => deletion(Bytes::copy_from_slice(key), at.main),
            };
            bytes += event.kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
            visit(Revision(at.main), event);
        }
        Ok(Some((Revision(reached), cost + found.work / INDEX_STEPS_PER_SCANNED)))
    }

    /// Returns `None` if `at` was compacted, and the newest version if `at` is in the future.
    /// Watchers ask for values that were just replaced. Nobody else will read those, so they are
    /// not cached.
    fn kv_at(&self, key: &[u8], at: Revision) -> Result<Option<KeyValue>, ReadError> {
        if at.get() < self.compacted {
            return Ok(None);
        }
        let version = self.index.as_of(key, at.get().min(self.revision));
        let live = version.filter(Version::is_live);
        let load = |version: Version| record::load(&self.records.get_once(version.at)?);
        Ok(live.map(load).transpose()?)
    }
}

/// The event of a row. Deletions carry their key and revision, nothing else.
fn load_event(row: RowKey, record: &Bytes) -> Result<Event, StorageFault> {
    let kv = record::load(record)?;
    Ok(match row.is_tombstone {
        true => deletion(kv.key, row.at.main),
        false => put(kv),
    })
}

/// The event of a put.
pub(super) fn put(kv: KeyValue) -> Event {
    Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None }
}

/// The event of a deletion.
pub(super) fn deletion(key: Bytes, mod_revision: i64) -> Event {
    let kv = KeyValue { key, mod_revision, ..KeyValue::default() };
    Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: None }
}

/// The stored form of an event without its value, from which a start rebuilds the key index.
pub(super) fn key_metadata(at: RevisionKey, event: &Event) -> KeyMetadata<'_> {
    let row = RowKey { at, is_tombstone: event.r#type == EventType::Delete as i32 };
    let Some(kv) = &event.kv else {
        return KeyMetadata { row, key: &[], create_revision: 0, version: 0, lease: 0 };
    };
    let KeyValue { key, create_revision, version, lease, .. } = kv;
    KeyMetadata { row, key, create_revision: *create_revision, version: *version, lease: *lease }
}
