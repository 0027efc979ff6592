//! Tests of what it costs to list keys that were written in another order.

use quorate_core::mvcc::{Chunks, KvView, Mvcc, Step};
use quorate_core::schema::record;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::mvccpb::KeyValue;

use super::*;
use crate::disk::compression::DECOMPRESSIONS;
use crate::disk::read_ahead::ReadAhead;

const KEYS: u64 = 10_000;
/// The cache of records then holds a third of the keys.
const MEMORY_LIMIT: u64 = 16 << 20;

fn name(number: u64) -> Bytes {
    format!("/things/{number:07}").into()
}

/// Writes each key twice, in a random order.
fn fill(folder: &Path) {
    let mut numbers = Vec::from_iter(0..2 * KEYS);
    numbers.sort_by_key(|number| (number / KEYS, sample(1, 1, 1, *number)));
    let writes = numbers.into_iter().zip(2_u64..).map(|(number, revision)| {
        let key_name = name(number % KEYS);
        let value = format!("{number:0300}").into();
        let mod_revision = revision.cast_signed();
        let version = 1 + (number / KEYS).cast_signed();
        let kv =
            KeyValue { key: key_name, value, create_revision: 2, mod_revision, version, lease: 0 };
        put(Table::Key, &key(revision), &record::encode_put(kv).0)
    });
    let mut store = Store::open(folder).unwrap();
    store.write(batch(1, writes.collect())).unwrap();
    store.sync().unwrap();
}

fn all() -> RangeRequest {
    RangeRequest { key: name(0), range_end: name(KEYS), ..RangeRequest::default() }
}

/// Lists all keys as the server does, in pages of that size.
fn list(view: &KvView, limit: i64) -> Vec<KeyValue> {
    let mut kvs = Vec::new();
    while kvs.len() < KEYS as usize {
        let request = RangeRequest { key: name(kvs.len() as u64), limit, ..all() };
        let mut chunks = Chunks::begin_encoded(view, &request, 1 << 30).unwrap();
        let page = loop {
            if let Step::Last(page) = chunks.step(view).unwrap() {
                break page;
            }
        };
        kvs.extend(page.decode().unwrap().kvs);
    }
    kvs
}

fn sorted(view: &KvView, target: SortTarget, order: SortOrder) -> Vec<KeyValue> {
    let request = RangeRequest { sort_target: target.into(), sort_order: order.into(), ..all() };
    let mut kvs = view.range(&request).unwrap().kvs;
    if order == SortOrder::Descend {
        kvs.reverse();
    }
    kvs
}

#[test]
fn cold_list_decompresses_far_fewer_blocks_than_it_has_keys() {
    let root = memory_dir();
    fill(root.path());
    let check = |kind: &str, read: &dyn Fn(&KvView) -> Vec<KeyValue>| {
        let mut store = Store::open(root.path()).unwrap();
        store.limit_memory(Some(MEMORY_LIMIT));
        let view = Mvcc::open(Arc::new(ReadAhead::new(store.snapshot()))).unwrap().view();
        DECOMPRESSIONS.set(0);
        let values = read(&view).into_iter().map(|kv| kv.value);
        assert!(values.eq((KEYS..2 * KEYS).map(|number| format!("{number:0300}"))), "{kind}");
        let blocks = DECOMPRESSIONS.get();
        assert!(blocks < KEYS as usize / 10, "{kind}: {blocks} blocks");
    };
    check("whole", &|view| list(view, 0));
    check("in pages", &|view| list(view, 100));
    check("in a transaction", &|view| sorted(view, SortTarget::Key, SortOrder::None));
    check("descending", &|view| sorted(view, SortTarget::Key, SortOrder::Descend));
    check("by value", &|view| sorted(view, SortTarget::Value, SortOrder::Ascend));
}
