//! Answers a range in chunks, so that the whole result is never in memory.
//!
//! ```text
//!  keys     a ... j   k ........ d'   ........   y' z'
//!  chunk    10 keys   20 keys         40 keys    last: also header, count and `more`
//! ```
//!
//! The first chunk has at most ten keys. That maximum doubles after a chunk below half the target
//! size, and halves after one above twice the target. A chunk also ends once it is that large,
//! while etcd always fills a chunk to its number of keys.
//!
//! Invariants
//! - All chunks are read at one revision, that of the first. Together they are what
//!   [`KvView::range`] returns.
//! - A chunk is filled in one or more *steps*. Between two steps nothing of the store is held: each
//!   step reads the view (snapshot of the store) that it is given, which must not be older than the
//!   one before. A client that stops reading keeps no history alive, and gets an error if its
//!   revision was compacted meanwhile.
//! - A step reads at most [`CHUNK_STEP_KEYS_MAX`] keys, and ends after the key that reaches
//!   [`CHUNK_STEP_BYTES_MAX`], so that other work can run in between.
//!
//! Deliberately absent: sorting and filters, which need all keys at once.

use alloc::vec::Vec;
use core::mem;
use core::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use quorate_proto::mvccpb::KeyValue;

use super::encoded_keys;
use super::index::{Live, Version};
use super::listing::Listing;
use super::range::{key_only, limit};
use super::view::KvView;
use crate::error::{Refusal, StorageFault};
use crate::history::{KeyRange, ReadError};
use crate::ids::Revision;
use crate::limits::{CHUNK_STEP_BYTES_MAX, CHUNK_STEP_KEYS_MAX};
use crate::schema::record;

/// Maximum number of keys in the first chunk.
const FIRST_CHUNK_KEYS_MAX: usize = 10;

/// A range request being answered in chunks of type `C`.
#[derive(Debug)]
pub struct Chunks<C = RangeResponse> {
    /// The part of the range not visited yet.
    keys: KeyRange,
    keys_only: bool,
    count_only: bool,
    /// The main revision read at.
    main: i64,
    /// The newest revision when the first chunk was asked for.
    revision: Revision,
    bytes_aim: usize,
    chunk_keys_max: usize,
    /// Keys that the limit leaves for this and all later chunks.
    keys_left: usize,
    sent: usize,
    chunk: C,
    chunk_keys: usize,
    /// Bytes of the chunk's key-values; `fields_bytes` includes their field headers.
    chunk_bytes: usize,
    fields_bytes: usize,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
pub enum Step<C = RangeResponse> {
    /// A part of a chunk was read; the next step goes on.
    Reading,
    /// A full chunk: keys only.
    Chunk(C),
    /// The last chunk; its header has only the revision.
    Last(C),
}

/// A container for the keys of one chunk.
pub trait Chunk: Default {
    /// Adds a key-value.
    fn push(&mut self, kv: KeyValue);

    /// Adds the key-value of a record.
    ///
    /// # Errors
    /// Fails if the record does not decode.
    fn push_record(&mut self, record: &Bytes) -> Result<(), StorageFault>;

    /// The buffer of encoded keys, if the chunk encodes them.
    fn fields(&mut self) -> Option<&mut Vec<u8>>;

    /// The response without its keys.
    fn end(&mut self) -> &mut RangeResponse;
}

impl Chunk for RangeResponse {
    fn push(&mut self, kv: KeyValue) {
        self.kvs.push(kv);
    }

    fn push_record(&mut self, record: &Bytes) -> Result<(), StorageFault> {
        self.kvs.push(record::load(record)?);
        Ok(())
    }

    fn fields(&mut self) -> Option<&mut Vec<u8>> {
        None
    }

    fn end(&mut self) -> &mut RangeResponse {
        self
    }
}

/// A chunk whose keys are already encoded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Encoded {
    /// A field `kvs` of a `RangeResponse` for each key.
    pub fields: Vec<u8>,
    /// The response without its keys; empty unless this is the last chunk.
    pub end: RangeResponse,
}

impl Encoded {
    /// Returns the whole response, if this is the only chunk.
    ///
    /// # Errors
    /// Fails if a record does not decode.
    pub fn decode(self) -> Result<RangeResponse, StorageFault> {
        let Self { fields, end } = self;
        let decoded = RangeResponse::decode(Bytes::from(fields));
        let RangeResponse { kvs, .. } = decoded.map_err(record::undecodable)?;
        Ok(RangeResponse { kvs, ..end })
    }
}

impl Chunk for Encoded {
    fn push(&mut self, kv: KeyValue) {
        encoded_keys::push(&mut self.fields, &kv.encode_to_vec());
    }

    fn push_record(&mut self, record: &Bytes) -> Result<(), StorageFault> {
        encoded_keys::push(&mut self.fields, record);
        Ok(())
    }

    fn fields(&mut self) -> Option<&mut Vec<u8>> {
        Some(&mut self.fields)
    }

    fn end(&mut self) -> &mut RangeResponse {
        &mut self.end
    }
}

/// Why a step stopped looking at keys.
enum StopReason {
    /// The next key, which belongs to another chunk or another step.
    At(Bytes),
    Fault(StorageFault),
}

impl StopReason {
    fn at(key: &[u8]) -> Self {
        Self::At(Bytes::copy_from_slice(key))
    }
}

/// The remaining budget of a step.
struct StepBudget {
    keys: usize,
    bytes: usize,
}

impl StepBudget {
    const fn is_nothing(&self) -> bool {
        self.keys == 0 || self.bytes == 0
    }

    const fn take(&mut self, keys: usize, bytes: usize) {
        self.keys = self.keys.saturating_sub(keys);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

impl Chunks {
    /// Begins to answer a request in chunks of about `bytes_aim` bytes. The request must have
    /// neither order nor filters.
    pub fn begin(view: &KvView, request: &RangeRequest, bytes_aim: usize) -> Result<Self, Refusal> {
        Self::of(view, request, bytes_aim, FIRST_CHUNK_KEYS_MAX)
    }
}

impl Chunks<Encoded> {
    /// Like [`Chunks::begin`], with encoded chunks, which are limited by bytes and not by keys.
    pub fn begin_encoded(
        view: &KvView,
        request: &RangeRequest,
        bytes_aim: usize,
    ) -> Result<Self, Refusal> {
        Self::of(view, request, bytes_aim, usize::MAX)
    }
}

impl<C: Chunk> Chunks<C> {
    fn of(
        view: &KvView,
        request: &RangeRequest,
        bytes_aim: usize,
        chunk_keys_max: usize,
    ) -> Result<Self, Refusal> {
        Ok(Self {
            keys: KeyRange::parse(&request.key, &request.range_end),
            keys_only: request.keys_only,
            count_only: request.count_only,
            main: view.resolve(request.revision)?,
            revision: view.revision(),
            bytes_aim,
            chunk_keys_max,
            keys_left: limit(request).unwrap_or(usize::MAX),
            sent: 0,
            chunk: C::default(),
            chunk_keys: 0,
            chunk_bytes: 0,
            fields_bytes: 0,
        })
    }

    /// Whether the request reads at the view's newest revision. If not, a step may skip any number
    /// of newer keys.
    pub fn is_current(&self, view: &KvView) -> bool {
        self.main == view.revision
    }

    /// Reads the next keys.
    pub fn step(&mut self, view: &KvView) -> Result<Step<C>, ReadError> {
        view.resolve(self.main)?;
        if self.count_only {
            return Ok(Step::Last(self.last(view, false)));
        }
        match self.read(view) {
            None => Ok(Step::Last(self.last(view, false))),
            Some(StopReason::Fault(fault)) => Err(fault.into()),
            Some(StopReason::At(next)) => {
                self.keys.begin_at(next);
                Ok(self.pause(view))
            }
        }
    }

    /// Fills the chunk as far as one step may; returns `None` if there are no more keys.
    fn read(&mut self, view: &KvView) -> Option<StopReason> {
        let keys = self.keys.clone();
        let limit = Some(self.sent.saturating_add(self.keys_left));
        let listing = Listing { view, keys: &keys, main: self.main, limit };
        let mut left = StepBudget { keys: CHUNK_STEP_KEYS_MAX, bytes: CHUNK_STEP_BYTES_MAX };
        let mut stop = None;
        let _ = view.index.visit_neighbours(&keys, self.main, &mut |live| {
            stop = self.read_neighbours(&listing, &live, &mut left).err();
            if stop.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        stop
    }

    fn read_neighbours(
        &mut self,
        listing: &Listing<'_>,
        live: &Live<'_>,
        left: &mut StepBudget,
    ) -> Result<(), StopReason> {
        if self.take_together(listing, live, left)? {
            return Ok(());
        }
        for (key, version) in live.iter() {
            if self.is_full() || left.is_nothing() {
                return Err(StopReason::at(key));
            }
            let bytes = self.take(listing, key, version).map_err(StopReason::Fault)?;
            left.take(1, bytes);
        }
        Ok(())
    }

    /// Adds all keys of a leaf at once, if their encoding can be cached and the chunk has room.
    fn take_together(
        &mut self,
        listing: &Listing<'_>,
        live: &Live<'_>,
        left: &mut StepBudget,
    ) -> Result<bool, StopReason> {
        if self.keys_only || self.chunk.fields().is_none() || self.is_full() || left.is_nothing() {
            return Ok(false);
        }
        let Some(named) = live.name() else { return Ok(false) };
        if named.keys > self.chunk_keys_max.min(self.keys_left) - self.chunk_keys {
            return Ok(false);
        }
        if named.keys > left.keys && left.keys < CHUNK_STEP_KEYS_MAX {
            // The next step has enough budget for the whole leaf.
            return live.iter().next().map_or(Ok(false), |(key, _)| Err(StopReason::at(key)));
        }
        let Some(fields) = listing.fields(live, &named).map_err(StopReason::Fault)? else {
            return Ok(false);
        };
        if let Some(all) = self.chunk.fields() {
            // Growing step by step would copy a chunk once more.
            if all.capacity() - all.len() < fields.len() {
                let full = self.bytes_aim.saturating_mul(2).min(CHUNK_STEP_BYTES_MAX);
                all.reserve(full.saturating_sub(all.len()) + fields.len());
            }
            all.extend_from_slice(&fields);
        }
        self.chunk_keys += named.keys;
        self.chunk_bytes += fields.len();
        self.fields_bytes += fields.len();
        left.take(named.keys, fields.len());
        Ok(true)
    }

    /// Adds one key and returns its bytes.
    fn take(
        &mut self,
        listing: &Listing<'_>,
        key: &[u8],
        version: Version,
    ) -> Result<usize, StorageFault> {
        let bytes = if self.keys_only {
            let kv = key_only(&(key, version));
            let bytes = kv.encoded_len();
            self.chunk.push(kv);
            bytes
        } else {
            let record = listing.record(key, &version)?;
            self.chunk.push_record(&record)?;
            record.len()
        };
        self.chunk_keys += 1;
        self.chunk_bytes += bytes;
        self.fields_bytes += 1 + prost::length_delimiter_len(bytes) + bytes;
        Ok(bytes)
    }

    fn is_full(&self) -> bool {
        self.chunk_keys >= self.chunk_keys_max.min(self.keys_left)
            || self.chunk_bytes > self.bytes_aim.saturating_mul(2)
    }

    /// Ends a step that left keys unread.
    fn pause(&mut self, view: &KvView) -> Step<C> {
        if !self.is_full() {
            return Step::Reading;
        }
        if self.chunk_keys >= self.keys_left {
            return Step::Last(self.last(view, true));
        }
        self.adjust();
        Step::Chunk(self.finish_chunk())
    }

    fn finish_chunk(&mut self) -> C {
        self.sent += self.chunk_keys;
        self.keys_left -= self.chunk_keys;
        self.chunk_keys = 0;
        self.chunk_bytes = 0;
        self.fields_bytes = 0;
        mem::take(&mut self.chunk)
    }

    /// Adjusts the maximum number of keys for the next chunk.
    fn adjust(&mut self) {
        let bytes = self.fields_bytes;
        if bytes < self.bytes_aim / 2 {
            self.chunk_keys_max = self.chunk_keys_max.saturating_mul(2);
        } else if bytes > self.bytes_aim.saturating_mul(2) {
            self.chunk_keys_max = (self.chunk_keys_max / 2).max(1);
        }
    }

    /// Finishes the last chunk; its count includes the keys beyond the limit.
    fn last(&mut self, view: &KvView, more: bool) -> C {
        let mut chunk = self.finish_chunk();
        let is_counting = more || self.count_only;
        let uncounted = if is_counting { view.count(&self.keys, self.main) } else { 0 };
        let header = ResponseHeader { revision: self.revision.get(), ..ResponseHeader::default() };
        let count = i64::try_from(self.sent).unwrap_or(i64::MAX).saturating_add(uncounted);
        let end = chunk.end();
        end.header = Some(header);
        end.more = more;
        end.count = count;
        chunk
    }
}
