//! Encodes keys for responses. A record is an encoded `KeyValue`, so it is copied as it is. The
//! encoded `kvs` fields for a whole leaf of the key index are cached together, because the leaf's
//! records are scattered over memory, and finding them takes longer than copying them.

use alloc::vec::Vec;

use bytes::Bytes;

use super::index::{Live, RecordSpan};
use super::listing::Listing;
use crate::error::StorageFault;
use crate::limits::CACHED_BYTES_MAX;

/// Tag of `RangeResponse.kvs`: field 2, length-delimited.
const KVS: u8 = 2 << 3 | 2;

/// Adds a field `kvs` of a `RangeResponse`.
pub(super) fn push(fields: &mut Vec<u8>, record: &[u8]) {
    fields.push(KVS);
    // Writing to a vector cannot fail.
    let _ = prost::encode_length_delimiter(record.len(), fields);
    fields.extend_from_slice(record);
}

impl Listing<'_> {
    /// The encoded key-values of a leaf; `None` if they are too large to cache.
    pub(super) fn fields(
        &self,
        live: &Live<'_>,
        span: &RecordSpan,
    ) -> Result<Option<Bytes>, StorageFault> {
        self.view.records.cached(span, &mut || {
            let mut fields = Vec::new();
            for (key, version) in live.iter() {
                let record = self.record(key, &version)?;
                // Assumes that all records are as large as this one.
                if fields.len().max(record.len() * span.keys) > CACHED_BYTES_MAX {
                    return Ok(None);
                }
                push(&mut fields, &record);
            }
            Ok(Some(fields.into_boxed_slice().into()))
        })
    }
}
