//! Reading keys: every option of etcd's `Range`.
//!
//! Filters, order and limit need only the key index in memory, except order by value. *Records*,
//! the stored rows with the values, are read last, and only those that are returned.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::ControlFlow;

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::mvccpb::KeyValue;

use super::index::Version;
use super::listing::Listing;
use super::view::KvView;
use crate::error::{Refusal, StorageFault};
use crate::history::{KeyRange, ReadError};

/// The result of a range request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    /// The keys asked for, in the order asked for.
    pub kvs: Vec<KeyValue>,
    /// Number of keys in the range, regardless of limit and filters.
    pub count: i64,
    /// Whether the limit cut keys off.
    pub more: bool,
}

/// A key found in the index.
pub(super) type IndexedKey<'a> = (&'a [u8], Version);

/// Budget of range requests. The record that uses up the bytes is the last one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBudget {
    /// Keys visited, including those that filters and limits drop.
    pub keys: usize,
    /// Bytes of the results in memory.
    pub bytes: usize,
}

impl ReadBudget {
    /// No bound.
    pub const UNLIMITED: Self = Self { keys: usize::MAX, bytes: usize::MAX };
}

/// Called with the bytes held so far while a range is read; an error ends the read.
pub type Hold<'a> = dyn FnMut(usize) -> Result<(), Refusal> + 'a;

impl KvView {
    /// Answers a range request. Callers validate its enums: unknown values mean no sorting.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResult, ReadError> {
        let is_plain = !request.count_only && !request.keys_only && !has_filters(request);
        if is_plain && request.range_end.is_empty() {
            return self.range_of_one(request);
        }
        self.range_holding(request, &mut |_| Ok(()))
    }

    /// Answers the most frequent read, which needs no list of what was found.
    fn range_of_one(&self, request: &RangeRequest) -> Result<RangeResult, ReadError> {
        let main = self.resolve(request.revision)?;
        let Some(version) = self.index.as_of(&request.key, main).filter(Version::is_live) else {
            return Ok(RangeResult::default());
        };
        Ok(RangeResult { kvs: alloc::vec![self.load(&version)?], count: 1, more: false })
    }

    /// Answers a range request; `hold` may refuse the memory it takes.
    pub fn range_holding(
        &self,
        request: &RangeRequest,
        hold: &mut Hold<'_>,
    ) -> Result<RangeResult, ReadError> {
        let main = self.resolve(request.revision)?;
        let keys = KeyRange::parse(&request.key, &request.range_end);
        if request.count_only {
            return Ok(RangeResult { count: self.count(&keys, main), ..RangeResult::default() });
        }
        let listing = Listing { view: self, keys: &keys, main, limit: limit(request) };
        if let Some((SortTarget::Value, is_descending)) = sorting(request) {
            let order = |a: &KeyValue, b: &KeyValue| directed(a.value.cmp(&b.value), is_descending);
            let mut kept = RangeCollector::new(request, Some(&order), hold);
            let listing = Listing { limit: enough(request), ..listing };
            let load = |(key, version): IndexedKey<'_>| listing.load(key, &version);
            let count = self.find(request, main, &mut kept, &load)?;
            let (mut kvs, more) = kept.finish();
            if request.keys_only {
                kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
            }
            return Ok(RangeResult { kvs, count, more });
        }
        let by = sorting(request);
        let order = |a: &IndexedKey<'_>, b: &IndexedKey<'_>| {
            by.map_or(Ordering::Equal, |(target, is_descending)| {
                directed(compare(target, a, b), is_descending)
            })
        };
        let order: Option<&Order<'_, IndexedKey<'_>>> =
            if by.is_some() { Some(&order) } else { None };
        let mut kept = RangeCollector::new(request, order, hold);
        let count = self.find(request, main, &mut kept, &Ok)?;
        let mut bytes = kept.bytes;
        let (found, more) = kept.finish();
        if request.keys_only {
            return Ok(RangeResult { kvs: found.iter().map(key_only).collect(), count, more });
        }
        let load = |(key, version): &IndexedKey<'_>| {
            let kv = listing.load(key, version)?;
            bytes += kv.bytes();
            hold(bytes)?;
            Ok(kv)
        };
        let kvs = match by {
            None => found.iter().map(load).collect(),
            Some(_) => load_by_revision(&found, load),
        };
        Ok(RangeResult { kvs: kvs?, count, more })
    }

    /// Answers a range request within a budget; returns `None` if that does not suffice.
    pub fn range_within(
        &self,
        request: &RangeRequest,
        budget: &mut ReadBudget,
    ) -> Result<Option<RangeResult>, ReadError> {
        let keys = match budget.keys {
            usize::MAX => 0,
            _ => usize::try_from(self.keys_visited(request)).unwrap_or(usize::MAX),
        };
        if keys > budget.keys {
            return Ok(None);
        }
        let mut held = 0;
        let mut is_over = false;
        let read = self.range_holding(request, &mut |bytes| {
            is_over = bytes > held && held >= budget.bytes;
            held = bytes;
            if is_over { Err(Refusal::NoRoomForAnswer) } else { Ok(()) }
        });
        if is_over {
            return Ok(None);
        }
        budget.keys -= keys;
        budget.bytes = budget.bytes.saturating_sub(held);
        read.map(Some)
    }

    /// Estimates how many keys a range visits, by those that exist now. O(log n).
    pub(crate) fn keys_visited(&self, request: &RangeRequest) -> u64 {
        if request.count_only {
            return 0;
        }
        let keys = KeyRange::parse(&request.key, &request.range_end);
        // Keys that filters drop do not count towards the limit.
        let enough = enough(request).filter(|_| !has_filters(request));
        self.index.count(&keys, self.revision).min(enough.map_or(u64::MAX, |it| it as u64))
    }

    pub(super) fn count(&self, keys: &KeyRange, main: i64) -> i64 {
        i64::try_from(self.index.count(keys, main)).unwrap_or(i64::MAX)
    }

    /// Collects the keys that pass the filters; returns the number of keys in the range.
    fn find<'a, T: Item>(
        &'a self,
        request: &RangeRequest,
        main: i64,
        kept: &mut RangeCollector<'_, '_, T>,
        take: &dyn Fn(IndexedKey<'a>) -> Result<T, StorageFault>,
    ) -> Result<i64, ReadError> {
        let keys = KeyRange::parse(&request.key, &request.range_end);
        let enough = enough(request);
        let mut seen = 0;
        let mut error = None;
        let flow = self.index.visit(&keys, main, &mut |key, version| {
            if enough.is_some_and(|enough| kept.items.len() >= enough) {
                return ControlFlow::Break(());
            }
            seen += 1;
            if !passes(request, &version) {
                return ControlFlow::Continue(());
            }
            let taken = take((key, version)).map_err(ReadError::from);
            error = taken.and_then(|item| kept.push(item).map_err(ReadError::from)).err();
            if error.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        match error {
            Some(error) => Err(error),
            None if flow.is_continue() => Ok(seen),
            None => Ok(self.count(&keys, main)),
        }
    }
}

/// Reads records in the order in which they are stored, and returns them in the order of `found`.
fn load_by_revision(
    found: &[IndexedKey<'_>],
    mut load: impl FnMut(&IndexedKey<'_>) -> Result<KeyValue, ReadError>,
) -> Result<Vec<KeyValue>, ReadError> {
    let mut places: Vec<usize> = (0..found.len()).collect();
    places.sort_unstable_by_key(|place| found[*place].1.at);
    let read = places.into_iter().map(|place| Ok((place, load(&found[place])?)));
    let mut read = read.collect::<Result<Vec<_>, ReadError>>()?;
    read.sort_unstable_by_key(|(place, _)| *place);
    Ok(read.into_iter().map(|(_, kv)| kv).collect())
}

/// Keys kept beyond twice the limit before the surplus is dropped.
const SURPLUS_KEYS: usize = 512;

type Order<'a, T> = dyn Fn(&T, &T) -> Ordering + 'a;

/// An entry of a range while it is read.
trait Item {
    fn bytes(&self) -> usize;
}

impl Item for KeyValue {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.len()
    }
}

impl Item for IndexedKey<'_> {
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// Keys found so far. The surplus beyond the limit is dropped now and then, to bound memory.
struct RangeCollector<'a, 'h, T> {
    items: Vec<T>,
    bytes: usize,
    /// Number of keys found, including dropped ones.
    found: usize,
    limit: usize,
    order: Option<&'a Order<'a, T>>,
    hold: &'a mut Hold<'h>,
}

impl<'a, 'h, T: Item> RangeCollector<'a, 'h, T> {
    fn new(
        request: &RangeRequest,
        order: Option<&'a Order<'a, T>>,
        hold: &'a mut Hold<'h>,
    ) -> Self {
        let limit = limit(request).unwrap_or(usize::MAX);
        Self { items: Vec::new(), bytes: 0, found: 0, limit, order, hold }
    }

    fn push(&mut self, item: T) -> Result<(), Refusal> {
        self.found += 1;
        self.bytes += item.bytes();
        self.items.push(item);
        if self.items.len() >= self.limit.saturating_mul(2).saturating_add(SURPLUS_KEYS) {
            self.cut();
            self.bytes = self.items.iter().map(Item::bytes).sum();
        }
        (self.hold)(self.bytes)
    }

    /// Sorts the keys and drops those beyond the limit. Ties stay in key order.
    fn cut(&mut self) {
        if let Some(order) = self.order {
            self.items.sort_by(order);
        }
        self.items.truncate(self.limit);
    }

    /// Returns the entries within the limit, and whether there were more.
    fn finish(mut self) -> (Vec<T>, bool) {
        self.cut();
        (self.items, self.found > self.limit)
    }
}

/// The limit, if there is one.
pub(super) fn limit(request: &RangeRequest) -> Option<usize> {
    (request.limit > 0).then(|| usize::try_from(request.limit).unwrap_or(usize::MAX))
}

/// Whether the request has no sort order or that of keys, which etcd treats alike.
pub(crate) fn has_default_order(request: &RangeRequest) -> bool {
    let is_by_key = request.sort_target == SortTarget::Key as i32;
    request.sort_order == SortOrder::None as i32
        || (is_by_key && request.sort_order == SortOrder::Ascend as i32)
}

/// Whether the request filters keys by revision.
pub(crate) fn has_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Returns the sort target and whether the order is descending; `None` if key order will do.
fn sorting(request: &RangeRequest) -> Option<(SortTarget, bool)> {
    let target = SortTarget::try_from(request.sort_target).ok()?;
    let is_descending = request.sort_order == SortOrder::Descend as i32;
    (target != SortTarget::Key || is_descending).then_some((target, is_descending))
}

/// Returns the number of keys after which the search can stop. With a sort target but no sort
/// order, etcd applies the limit before it sorts, unless there are filters.
fn enough(request: &RangeRequest) -> Option<usize> {
    let cuts_first = request.sort_order == SortOrder::None as i32 && !has_filters(request);
    let is_settled = cuts_first || sorting(request).is_none();
    limit(request).filter(|_| is_settled).map(|limit| limit.saturating_add(1))
}

fn passes(request: &RangeRequest, version: &Version) -> bool {
    let within = |number: i64, min: i64, max: i64| {
        (max == 0 || number <= max) && (min == 0 || number >= min)
    };
    within(version.at.main, request.min_mod_revision, request.max_mod_revision)
        && within(version.created, request.min_create_revision, request.max_create_revision)
}

fn directed(order: Ordering, is_descending: bool) -> Ordering {
    if is_descending { order.reverse() } else { order }
}

fn compare(target: SortTarget, a: &IndexedKey<'_>, b: &IndexedKey<'_>) -> Ordering {
    match target {
        SortTarget::Version => a.1.number.cmp(&b.1.number),
        SortTarget::Create => a.1.created.cmp(&b.1.created),
        SortTarget::Mod => a.1.at.main.cmp(&b.1.at.main),
        SortTarget::Key | SortTarget::Value => a.0.cmp(b.0),
    }
}

/// Builds a key-value from the index alone: without value and lease.
pub(super) fn key_only((key, version): &IndexedKey<'_>) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(key),
        create_revision: version.created,
        mod_revision: version.at.main,
        version: version.number,
        ..KeyValue::default()
    }
}
