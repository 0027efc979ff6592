//! Builds a reference model from the contents of a real member's store, as the starting point for
//! the replay of a recording.

use prost::Message;
use quorate_core::error::StorageFault;
use quorate_core::schema::{RowKey, meta, record};
use quorate_core::storage::{Rows, Table};
use quorate_proto::leasepb;
use quorate_proto::mvccpb::{Event, event::EventType};

use super::{Lease, Model, Settings, deletion};

impl Model {
    /// Reads keys, their history and leases.
    pub fn load(settings: Settings, store: &Rows) -> Result<Self, StorageFault> {
        let mut model = Self::new(settings);
        for lease in messages::<leasepb::Lease>(store, Table::Lease)? {
            let ttl = lease.ttl.max(settings.lease_ttl_min);
            model.leases.insert(lease.id, Lease { ttl, ..Lease::default() });
        }
        for ((_, row), value) in store.0.iter().filter(|((table, _), _)| *table == Table::Key) {
            let row = RowKey::parse(row)?;
            let kv = record::load(value)?;
            model.revision = row.at.main;
            let event = match row.is_tombstone {
                true => deletion(kv.key, model.revision),
                false => Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None },
            };
            model.commit_event(&event);
            model.stored_events.entry(model.revision).or_default().push(event);
        }
        for name in [meta::FINISHED_COMPACT, meta::SCHEDULED_COMPACT] {
            model.compacted = model.compacted.max(meta::load_revision(store, name)?.unwrap_or(-1));
        }
        model.revision = model.revision.max(model.compacted);
        Ok(model)
    }
}

/// Decodes the values of a table.
pub(super) fn messages<M: Message + Default>(
    store: &Rows,
    wanted: Table,
) -> Result<Vec<M>, StorageFault> {
    let rows = store.0.iter().filter(|((table, _), _)| *table == wanted);
    let fault = |error| StorageFault::new(format!("a row of {}: {error}", wanted.name()));
    rows.map(|(_, value)| M::decode(value.clone()).map_err(fault)).collect()
}
