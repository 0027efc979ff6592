//! Examples for the key store: etcd's hashes, every option of a range, compaction, history.

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::history::{History, KeyRange, ReadError, Span};
use quorate_core::ids::{LeaseId, Revision};
use quorate_core::mvcc::{KvView, Mvcc, check_key_metadata};
use quorate_core::storage::{Rows, Table, Write};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::mvccpb::KeyValue;
use std::sync::Arc;

use crate::mvcc_snapshot::{KvStore, bytes};

fn hash(kv_store: &KvStore, revision: i64) -> Result<(u32, i64), ReadError> {
    kv_store.mvcc.view().hash(revision).map(|hash| (hash.hash, hash.compact_revision.get()))
}

/// Replays the history that etcd's published hashes were taken from, up to `a=3` at revision 6.
fn hashed_history(mut check: impl FnMut(&KvStore, i64)) -> KvStore {
    let mut kv_store = KvStore::new();
    check(&kv_store, 1);
    kv_store.put("foo", "bar");
    check(&kv_store, 2);
    kv_store.put("foo", "baz");
    check(&kv_store, 3);
    kv_store.delete("foo");
    check(&kv_store, 4);
    kv_store.mutate(|writer| {
        writer.put(&bytes("a"), &bytes("1"), LeaseId(0));
        writer.put(&bytes("b"), &bytes("2"), LeaseId(0));
    });
    check(&kv_store, 5);
    kv_store.put("a", "3");
    kv_store
}

#[test]
fn hashes_equal_those_of_etcd() {
    let known = [1_084_519_789, 3_305_255_506, 2_020_292_994, 3_153_096_970, 2_130_390_800];
    let mut kv_store = hashed_history(|kv_store, revision| {
        assert_eq!(kv_store.mvcc.revision(), Revision(revision));
        assert_eq!(hash(kv_store, 0), Ok((known[revision as usize - 1], -1)));
    });
    assert_eq!(hash(&kv_store, 3), Ok((2_020_292_994, -1)));
    assert_eq!(hash(&kv_store, 7), Err(Refusal::FutureRev.into()));
    kv_store.compact(4);
    assert_eq!(hash(&kv_store, 0), Ok((4_092_737_569, 4)));
    assert_eq!(hash(&kv_store, 5), Ok((4_141_605_018, 4)));
    assert_eq!(hash(&kv_store, 4), Ok((3_153_096_970, -1)));
    assert_eq!(hash(&kv_store, 3), Err(Refusal::Compacted.into()));
    kv_store.reopen();
    assert_eq!(hash(&kv_store, 0), Ok((4_092_737_569, 4)));
    assert_eq!(hash(&kv_store, 5), Ok((4_141_605_018, 4)));
    assert_eq!(hash(&kv_store, 4), Ok((1_084_519_789, 4)));
    assert_eq!(kv_store.rows(), ["4.0t", "5.0", "5.1", "6.0"]);
}

#[test]
fn a_compaction_leaves_the_hash_of_what_was_there_before_it() {
    let mut kv_store = KvStore::new();
    for main in 2..40 {
        kv_store.put(&format!("k{}", main % 5), &format!("v{main}"));
    }
    let mut left = Vec::new();
    for target in (3..39).step_by(3) {
        left.push(kv_store.mvcc.view().hash(target).unwrap());
        kv_store.compact(target);
    }
    let view = kv_store.mvcc.view();
    for hash in &left[2..] {
        assert_eq!(view.hash(hash.hash_revision.get()), Ok(*hash));
    }
    assert_eq!(left[5].compact_revision, Revision(15));
    for hash in &left[..2] {
        let refused = view.hash(hash.hash_revision.get());
        assert_eq!(refused, Err(Refusal::Compacted.into()));
    }
}

#[test]
fn hash_before_the_first_revision_is_the_empty_hash() {
    let mut kv_store = KvStore::new();
    let nothing = hash(&kv_store, 0).unwrap().0;
    kv_store.put("k", "v");
    kv_store.compact(2);
    for revision in [-1, -2, i64::MIN] {
        let found = kv_store.mvcc.view().hash(revision).unwrap();
        assert_eq!((found.hash, found.compact_revision), (nothing, Revision(2)));
        assert_eq!(found.hash_revision, Revision(revision));
    }
    assert_eq!(hash(&kv_store, 1), Err(Refusal::Compacted.into()));
}

#[test]
fn hash_of_stored_rows_depends_on_their_values() {
    let [one, same, other] = ["1", "1", "2"].map(|value| {
        let mut kv_store = KvStore::new();
        kv_store.put("a", value);
        kv_store.store(usize::MAX);
        kv_store.mvcc.view().hash_stored().unwrap()
    });
    assert_eq!(one, same);
    assert_ne!(one, other);
}

#[test]
fn an_interrupted_compaction_leaves_no_hash() {
    let mut kv_store = KvStore::new();
    for main in 2..12 {
        kv_store.put("k", &main.to_string());
    }
    kv_store.schedule(5);
    kv_store.reopen();
    let later = kv_store.mvcc.view().hash(8).unwrap();
    assert_eq!(later.compact_revision, Revision(5));
    kv_store.schedule(8);
    while kv_store.mvcc.is_compacting() {
        kv_store.slice(2);
    }
    let taken_anew = kv_store.mvcc.view().hash(8).unwrap();
    assert_eq!(taken_anew.compact_revision, Revision(8));
    kv_store.reopen();
    assert_eq!(kv_store.mvcc.view().hash(8), Ok(taken_anew));
}

/// Creates a (2, lease 7), b (3), c (4), a again (5), d (6) and e (6), which is deleted (7).
fn letters() -> KvStore {
    let mut kv_store = KvStore::new();
    kv_store.mutate(|writer| writer.put(&bytes("a"), &bytes("z"), LeaseId(7)));
    kv_store.put("b", "y");
    kv_store.put("c", "x");
    kv_store.mutate(|writer| writer.put(&bytes("a"), &bytes("w"), LeaseId(7)));
    kv_store.mutate(|writer| {
        writer.put(&bytes("d"), &bytes("v"), LeaseId(0));
        writer.put(&bytes("e"), &bytes("u"), LeaseId(0));
    });
    kv_store.delete("e");
    kv_store
}

fn all() -> RangeRequest {
    RangeRequest { key: bytes("\0"), range_end: bytes("\0"), ..RangeRequest::default() }
}

/// Returns the keys as one word, then the count, then `+` if there is more.
fn told(view: &KvView, request: &RangeRequest) -> String {
    let result = view.range(request).unwrap();
    let keys: Vec<_> = result.kvs.iter().map(|kv| str::from_utf8(&kv.key).unwrap()).collect();
    format!("{} {}{}", keys.concat(), result.count, if result.more { "+" } else { "" })
}

#[test]
fn ranges_name_keys_as_etcd_names_them() {
    let view = letters().mvcc.view();
    for (key, end, expected) in [
        ("a", "", "a 1"),
        ("e", "", " 0"),
        ("b", "\0", "bcd 3"),
        ("\0", "\0", "abcd 4"),
        ("b", "d", "bc 2"),
        ("d", "b", " 0"),
        ("b", "b", " 0"),
        ("bb", "cc", "c 1"),
    ] {
        let request = RangeRequest { key: bytes(key), range_end: bytes(end), ..all() };
        assert_eq!(told(&view, &request), expected, "{key:?}..{end:?}");
    }
}

#[test]
fn old_revisions_read_as_they_were() {
    let mut kv_store = letters();
    for (revision, expected) in
        [(1, " 0"), (2, "a 1"), (4, "abc 3"), (6, "abcde 5"), (7, "abcd 4"), (-3, "abcd 4")]
    {
        let request = RangeRequest { revision, ..all() };
        assert_eq!(told(&kv_store.mvcc.view(), &request), expected, "{revision}");
        let request = RangeRequest { count_only: true, limit: 1, ..request };
        let count = expected.split(' ').next_back().unwrap();
        assert_eq!(told(&kv_store.mvcc.view(), &request), format!(" {count}"), "{revision}");
    }
    kv_store.compact(4);
    let at = |revision| kv_store.mvcc.view().range(&RangeRequest { revision, ..all() });
    assert_eq!(at(8), Err(Refusal::FutureRev.into()));
    assert_eq!(at(3), Err(Refusal::Compacted.into()));
    assert_eq!(at(4).unwrap().count, 3);
}

#[test]
fn limits_filters_and_orders_combine_as_in_etcd() {
    use SortOrder::{Ascend, Descend, None as Unordered};
    use SortTarget::{Create, Key, Mod, Value, Version};
    let view = letters().mvcc.view();
    let sorted = |order: SortOrder, target: SortTarget, limit| RangeRequest {
        sort_order: order as i32,
        sort_target: target as i32,
        limit,
        ..all()
    };
    for (request, expected) in [
        (sorted(Unordered, Key, 2), "ab 4+"),
        (sorted(Ascend, Key, 4), "abcd 4"),
        (sorted(Unordered, Key, -1), "abcd 4"),
        (sorted(Descend, Key, 3), "dcb 4+"),
        (sorted(Ascend, Mod, 0), "bcad 4"),
        (sorted(Descend, Mod, 2), "da 4+"),
        (sorted(Descend, Create, 0), "dcba 4"),
        (sorted(Descend, Version, 1), "a 4+"),
        (sorted(Ascend, Value, 0), "dacb 4"),
        (sorted(Ascend, Value, 1), "d 4+"),
        (sorted(Descend, Value, 2), "bc 4+"),
        // Without an order, the limit cuts by key (to one more than asked) before sorting.
        (sorted(Unordered, Mod, 2), "bc 4+"),
        (sorted(Unordered, Value, 1), "a 4+"),
        (RangeRequest { min_mod_revision: 4, ..all() }, "acd 4"),
        (RangeRequest { max_mod_revision: 4, ..all() }, "bc 4"),
        (RangeRequest { min_create_revision: 3, max_create_revision: 4, ..all() }, "bc 4"),
        (RangeRequest { min_mod_revision: 4, limit: 2, ..all() }, "ac 4+"),
        (RangeRequest { min_mod_revision: 4, limit: 3, ..all() }, "acd 4"),
        // With a filter, nothing is cut before sorting.
        (RangeRequest { min_mod_revision: 3, ..sorted(Unordered, Value, 1) }, "d 4+"),
        (RangeRequest { min_mod_revision: 9, count_only: true, ..all() }, " 4"),
    ] {
        assert_eq!(told(&view, &request), expected, "{request:?}");
    }
}

#[test]
fn keys_only_leaves_out_values_and_leases_too_unless_sorted_by_value() {
    let view = letters().mvcc.view();
    let request = RangeRequest { key: bytes("a"), ..RangeRequest::default() };
    let whole = KeyValue {
        key: bytes("a"),
        create_revision: 2,
        mod_revision: 5,
        version: 2,
        value: bytes("w"),
        lease: 7,
    };
    assert_eq!(view.range(&request).unwrap().kvs, std::slice::from_ref(&whole));
    let request = RangeRequest { keys_only: true, ..request };
    let keyed = KeyValue { value: bytes(""), lease: 0, ..whole.clone() };
    assert_eq!(view.range(&request).unwrap().kvs, [keyed]);
    let request = RangeRequest { sort_target: SortTarget::Value as i32, ..request };
    let valued = KeyValue { value: bytes(""), ..whole };
    assert_eq!(view.range(&request).unwrap().kvs, [valued]);
}

#[test]
fn a_mutation_without_effect_takes_no_revision() {
    let mut kv_store = letters();
    let (deleted, outcome) =
        kv_store.mutate(|writer| writer.delete_range(&KeyRange::One(bytes("e"))));
    assert_eq!((deleted, outcome.revision, outcome.changes), (0, Revision(7), None));
    assert!(outcome.writes.is_empty());
    assert_eq!((kv_store.mvcc.revision(), kv_store.mvcc.keys_live()), (Revision(7), 4));
}

#[test]
fn rows_have_etcds_format() {
    let mut kv_store = KvStore::new();
    let (_, outcome) = kv_store.mutate(|writer| {
        writer.put(&bytes("k"), &bytes("v"), LeaseId(300));
        writer.delete_range(&KeyRange::From(bytes("a")));
    });
    let rows: Vec<_> =
        outcome.writes.iter().map(|row| (row.key.as_ref(), row.value.as_deref())).collect();
    let put: &[u8] = b"\x0a\x01k\x10\x02\x18\x02\x20\x01\x2a\x01v\x30\xac\x02";
    let first: &[u8] = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0";
    let second: &[u8] = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\x01t";
    assert_eq!(rows, [(first, Some(put)), (second, Some(&b"\x0a\x01k"[..]))]);
    let events = outcome.changes.unwrap().events;
    let deletion = KeyValue { key: bytes("k"), mod_revision: 2, ..KeyValue::default() };
    assert_eq!(events[0].kv.as_ref().unwrap().lease, 300);
    assert_eq!((events[1].r#type, events[1].kv.clone()), (1, Some(deletion)));
}

#[test]
fn compaction_bounds_are_etcds() {
    let mut kv_store = letters();
    let mut compact =
        |revision| kv_store.mvcc.compact(Revision(revision)).map(|writes| writes.len());
    assert_eq!(compact(-1), Err(Refusal::Compacted));
    assert_eq!(compact(8), Err(Refusal::FutureRev));
    assert_eq!(compact(0), Ok(1));
    assert_eq!(compact(0), Err(Refusal::Compacted));
    assert_eq!(compact(7), Ok(1));
    assert_eq!(compact(6), Err(Refusal::Compacted));
}

#[test]
fn a_tombstone_survives_compaction_at_its_own_revision_only() {
    let mut kv_store = letters();
    kv_store.compact(7);
    assert_eq!(kv_store.rows(), ["3.0", "4.0", "5.0", "6.0", "7.0t"]);
    kv_store.put("f", "t");
    kv_store.compact(8);
    assert_eq!(kv_store.rows(), ["3.0", "4.0", "5.0", "6.0", "8.0"]);
}

/// A transaction can change a key twice, and a watch from the compacted revision needs both.
#[test]
fn compaction_keeps_all_changes_at_its_revision_and_hashes_the_last() {
    for (changes, rows) in
        [(".p", &["3.0t", "3.1"][..]), ("p.", &["3.0", "3.1t"]), (".p.", &["3.0t", "3.1", "3.2t"])]
    {
        let mut kv_store = KvStore::new();
        kv_store.put("a", "1");
        kv_store.mutate(|writer| {
            for change in changes.chars() {
                if change == 'p' {
                    writer.put(&bytes("a"), &bytes("2"), LeaseId(0));
                } else {
                    writer.delete_range(&KeyRange::From(bytes("a")));
                }
            }
        });
        kv_store.compact(3);
        kv_store.reopen();
        assert_eq!(kv_store.rows(), rows);
        // Only the last change counts, and only if it is a put.
        let [found, empty] = [&kv_store, &KvStore::new()].map(|it| hash(it, 0).unwrap().0);
        assert_eq!(found == empty, changes.ends_with('.'), "{changes}");
    }
}

#[test]
fn a_compaction_goes_on_after_a_restart() {
    let mut kv_store = KvStore::new();
    for n in 0..60 {
        kv_store.put(&format!("k{}", n % 6), "v");
    }
    kv_store.schedule(50);
    for _ in 0..20 {
        assert_eq!(kv_store.slice(4), None);
    }
    kv_store.reopen();
    assert_eq!(kv_store.mvcc.compacted(), Revision(50));
    assert!(kv_store.mvcc.is_compacting());
    let mut finished = Vec::new();
    while kv_store.mvcc.is_compacting() {
        finished.extend(kv_store.slice(4));
    }
    assert_eq!(finished, [Revision(50)]);
    let kept: Vec<_> = (45..=61).map(|main| format!("{main}.0")).collect();
    assert_eq!(kv_store.rows(), kept);
    kv_store.reopen();
    assert!(!kv_store.mvcc.is_compacting());
}

#[test]
fn queued_compactions_collapse_into_the_newest() {
    let mut kv_store = KvStore::new();
    for n in 0..60 {
        kv_store.put(&format!("k{}", n % 6), "v");
    }
    kv_store.schedule(20);
    kv_store.slice(4);
    kv_store.schedule(30);
    kv_store.schedule(40);
    let mut finished = Vec::new();
    while kv_store.mvcc.is_compacting() {
        finished.extend(kv_store.slice(4));
    }
    assert_eq!(finished, [Revision(20), Revision(40)]);
    assert_eq!(kv_store.rows().len(), 61 - 40 + 6);
}

#[test]
fn a_hot_keys_history_goes_in_slices_too() {
    let mut kv_store = KvStore::new();
    for n in 0..500 {
        kv_store.put("hot", &n.to_string());
    }
    kv_store.delete("hot");
    kv_store.put("cold", "");
    kv_store.store(usize::MAX);
    kv_store.mvcc.compact(Revision(503)).unwrap();
    let mut sizes = Vec::new();
    while let Some(slice) = kv_store.mvcc.compact_slice(100).unwrap() {
        assert_eq!(kv_store.mvcc.view().range(&all()).unwrap().count, 1);
        sizes.push(slice.writes.len());
    }
    // Six slices hash; the others list removed key metadata, the last also the compaction's end.
    assert_eq!(sizes, [0, 0, 0, 0, 0, 0, 100, 100, 100, 100, 100, 8]);
}

/// Returns the number of key metadata rows, and of rows that list removed ones.
fn key_metadata_rows(kv_store: &KvStore) -> (usize, usize) {
    let keys = || kv_store.snapshot.0.keys().filter(|(table, _)| *table == Table::KeyMetadata);
    let gone = keys().filter(|(_, key)| key.starts_with(&[0xff])).count();
    (keys().count() - gone, gone)
}

fn drain_key_metadata(kv_store: &mut KvStore) -> Vec<Write> {
    std::iter::from_fn(|| kv_store.mvcc.poll_key_metadata()).collect()
}

#[test]
fn key_metadata_is_rewritten_when_half_is_removed() {
    let mut kv_store = KvStore::new();
    for (key, value) in (0..40).map(|n| (n, "v")).chain((0..38).map(|n| (n, "again"))) {
        kv_store.put(&format!("k{key:02}"), value);
    }
    kv_store.delete("k38");
    kv_store.delete("k39");
    kv_store.put("last", "");
    kv_store.store(usize::MAX);
    assert_eq!(
        key_metadata_rows(&kv_store),
        (26, 0),
        "81 are 27 rows of three, and the last waits"
    );
    kv_store.compact(60);
    kv_store.store(usize::MAX);
    // Only 19 of 81 records are gone: too few to rewrite the rows.
    assert_eq!((key_metadata_rows(&kv_store).0, kv_store.mvcc.is_compacting()), (26, false));
    assert!(key_metadata_rows(&kv_store).1 > 5);
    kv_store.compact(82);
    kv_store.put("meanwhile", "");
    kv_store.put("and again", "");
    kv_store.store(usize::MAX);
    assert!(kv_store.mvcc.is_compacting(), "19 more, and what was deleted");
    while kv_store.mvcc.is_compacting() {
        kv_store.slice(3);
        kv_store.store(usize::MAX);
    }
    // The first thirteen rows are gone.
    assert_eq!(key_metadata_rows(&kv_store), (14, 0));
    assert_eq!(kv_store.rows().len(), 38 + 3);
    let before = kv_store.mvcc.view().hash(0);
    kv_store.reopen();
    assert_eq!(kv_store.mvcc.view().hash(0), before);
}

#[test]
fn unfinished_key_metadata_row_is_rewritten_too() {
    let mut kv_store = KvStore::new();
    // Nine rows of key metadata are stored; two records are not in a row yet, and one is gone soon.
    (0..27).for_each(|n| assert!(kv_store.put(&format!("k{}", n % 9), "v").get() > 1));
    kv_store.put("twice", "v");
    kv_store.put("twice", "again");
    kv_store.store(usize::MAX);
    assert_eq!(key_metadata_rows(&kv_store), (9, 0));
    kv_store.compact(30);
    kv_store.store(usize::MAX);
    assert!(kv_store.mvcc.is_compacting());
    while kv_store.mvcc.is_compacting() {
        kv_store.slice(3);
        kv_store.store(usize::MAX);
    }
    // Storing checks key metadata against the records.
    (0..9).for_each(|n| assert!(kv_store.put(&format!("more{n}"), "v").get() > 1));
    kv_store.store(usize::MAX);
    kv_store.reopen();
    assert_eq!(kv_store.mvcc.keys_live(), 9 + 1 + 9);
}

#[test]
fn a_store_without_key_metadata_gets_them_when_it_opens() {
    let mut kv_store = letters();
    kv_store.store(usize::MAX);
    let rows = kv_store.snapshot.0.iter().filter(|((table, _), _)| *table != Table::KeyMetadata);
    let bare = Rows(rows.map(|(key, value)| (key.clone(), value.clone())).collect());
    let told = told(&kv_store.mvcc.view(), &all());
    let mut kv_store = KvStore::open(bare);
    assert_eq!(self::told(&kv_store.mvcc.view(), &all()), told);
    let rows = drain_key_metadata(&mut kv_store);
    assert!(!rows.is_empty());
    kv_store.snapshot.write(&rows);
    check_key_metadata(&kv_store.snapshot).unwrap();
    kv_store.reopen();
    assert!(drain_key_metadata(&mut kv_store).is_empty(), "they have them");
}

#[test]
fn key_metadata_that_differs_from_the_records_is_detected() {
    let mut kv_store = letters();
    let rows = drain_key_metadata(&mut kv_store);
    kv_store.store(usize::MAX);
    kv_store.snapshot.write(&rows);
    check_key_metadata(&kv_store.snapshot).unwrap();
    let mut records = kv_store.snapshot.0.keys().filter(|(table, _)| *table == Table::Key);
    let row = records.next().unwrap().clone();
    let mut lost = kv_store.snapshot.clone();
    lost.0.remove(&row);
    assert_eq!(
        check_key_metadata(&lost).unwrap_err().what,
        "key metadata from 2.0 on differs from the records"
    );
    let mut disordered = kv_store.snapshot.clone();
    let mut metadata_table =
        disordered.0.iter().filter(|((table, _), _)| *table == Table::KeyMetadata);
    let (key, value) =
        metadata_table.next().map(|(key, value)| (key.clone(), value.clone())).unwrap();
    disordered.0.insert(key, [&value[..], &value[..]].concat().into());
    let fault = Mvcc::open(Arc::new(disordered)).err().unwrap();
    assert!(fault.what.starts_with("key metadata out of order at"), "{fault}");
}

#[test]
fn large_values_are_hashed_in_more_slices() {
    let mut kv_store = KvStore::new();
    let large = "x".repeat(256 << 10);
    for n in 0..8 {
        kv_store.put(&n.to_string(), &large);
    }
    kv_store.store(usize::MAX);
    kv_store.mvcc.compact(Revision(9)).unwrap();
    let slices = std::iter::from_fn(|| kv_store.mvcc.compact_slice(600).unwrap()).count();
    assert_eq!(slices, 3 + 1, "three records hashed in each, then nothing to remove");
}

#[test]
fn history_is_read_revision_by_revision() {
    let mut kv_store = letters();
    kv_store.store(3);
    let view = kv_store.mvcc.view();
    let span = |from, until, records_max| Span {
        from: Revision(from),
        until: Revision(until),
        records_max,
        bytes_max: usize::MAX,
    };
    let tell = |span, keys: &KeyRange| {
        let mut told = String::new();
        let next = view.changes(span, keys, &mut |revision, event| {
            let metadata = if event.r#type == 1 { "-" } else { "" };
            let key = event.kv.unwrap().key;
            told += &format!("{revision}{metadata}{} ", str::from_utf8(&key).unwrap());
        });
        next.map(|next| format!("{told}{next}"))
    };
    let any = KeyRange::From(bytes("\0"));
    assert_eq!(tell(span(0, 99, 99), &any).unwrap(), "2a 3b 4c 5a 6d 6e 7-e 8");
    assert_eq!(tell(span(3, 5, 99), &any).unwrap(), "3b 4c 5a 6");
    assert_eq!(tell(span(4, 99, 3), &any).unwrap(), "4c 5a 6d 6e 7");
    assert_eq!(tell(span(4, 99, 0), &any).unwrap(), "4c 5");
    assert_eq!(tell(span(2, 99, 99), &KeyRange::One(bytes("e"))).unwrap(), "6e 7-e 8");
    assert_eq!(tell(span(8, 99, 99), &any).unwrap(), "8");
    assert_eq!(tell(span(20, 99, 99), &any).unwrap(), "20");
    let at = |key: &str, at| view.kv_at(key.as_bytes(), Revision(at)).unwrap().map(|kv| kv.value);
    assert_eq!(at("a", 4), Some(bytes("z")));
    assert_eq!(at("a", 99), Some(bytes("w")));
    assert_eq!((at("a", 1), at("e", 7)), (None, None));
}

#[test]
fn quiet_keys_are_found_without_a_scan_and_busy_ones_are_not() {
    let mut kv_store = KvStore::new();
    for number in 0..6_000 {
        kv_store
            .put(&format!("{}/{number}", if number % 2_000 == 7 { "quiet" } else { "busy" }), "");
    }
    let view = kv_store.mvcc.view();
    let read = |from: &str, until: &str| {
        let records_max = 1_000;
        let bytes_max = usize::MAX;
        let span = Span { from: Revision(1), until: Revision(i64::MAX), records_max, bytes_max };
        let keys = KeyRange::Between(bytes(from), bytes(until));
        let mut events = 0;
        let read = view.sparse_changes(span, &keys, &mut |_, _| events += 1).unwrap();
        read.map(|(next, cost)| (events, next.get(), cost))
    };
    assert_eq!(read("none/", "none0"), Some((0, 6_002, 0)));
    assert_eq!(read("quiet/", "quiet0"), Some((3, 6_002, 24)));
    assert_eq!(read("busy/", "busy0"), None);
}

#[test]
fn compaction_of_few_changes_among_many_keys_takes_no_hash() {
    let mut kv_store = KvStore::new();
    (0..11_000).for_each(|number| _ = kv_store.put(&number.to_string(), ""));
    let mut compact = |revision| {
        kv_store.compact(revision);
        hash(&kv_store, revision).unwrap().1
    };
    // A hash that was kept names the compaction before.
    assert_eq!([compact(11_000), compact(11_001)], [-1, 11_001]);
}

#[test]
fn compacted_history_is_refused_and_its_last_revision_served() {
    let mut kv_store = letters();
    kv_store.compact(5);
    let view = kv_store.mvcc.view();
    let mut seen = Vec::new();
    let mut tell = |from| {
        let records_max = 9;
        let bytes_max = usize::MAX;
        let span = Span { from: Revision(from), until: Revision(6), records_max, bytes_max };
        view.changes(span, &KeyRange::From(bytes("a")), &mut |revision, _| seen.push(revision))
    };
    assert_eq!(tell(4), Err(Refusal::Compacted.into()));
    assert_eq!(tell(5), Ok(Revision(7)));
    assert_eq!(seen, [Revision(5), Revision(6), Revision(6)]);
    assert_eq!(view.kv_at(b"b", Revision(4)), Ok(None));
}

#[test]
fn a_revision_lifted_by_an_empty_record_counts() {
    let mut snapshot = letters();
    snapshot.store(usize::MAX);
    let mut snapshot = snapshot.snapshot.clone();
    let lifted = quorate_core::mvcc::RevisionKey { main: 1_000, sub: 0 };
    snapshot.0.insert((Table::Key, lifted.to_array().to_vec().into()), bytes(""));
    let row = lifted.encode();
    snapshot.0.insert((Table::Meta, b"scheduledCompactRev"[..].into()), row);
    let mut kv_store = KvStore::open(snapshot);
    assert_eq!(kv_store.mvcc.revision(), Revision(1_000));
    assert_eq!(kv_store.mvcc.compacted(), Revision(1_000));
    while kv_store.mvcc.is_compacting() {
        kv_store.slice(2);
    }
    assert_eq!(kv_store.put("f", ""), Revision(1_001));
    assert_eq!(told(&kv_store.mvcc.view(), &all()), "abcdf 5");
}

#[test]
fn damaged_rows_are_faults() {
    let open = |key: &[u8], value: &'static [u8]| {
        let mut snapshot = Rows::default();
        snapshot.0.insert((Table::Key, key.to_vec().into()), bytes::Bytes::from_static(value));
        Mvcc::open(Arc::new(snapshot)).err().map(|fault| fault.what)
    };
    let key = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0";
    assert_eq!(open(key, b"\x0a\x01k"), None);
    assert!(open(&key[..9], b"").unwrap().starts_with("not the key of a record"));
    assert!(open(key, b"\x0a\x05k").unwrap().starts_with("a record does not decode"));
}

#[test]
fn a_lost_row_is_a_fault_of_the_read_that_needs_it() {
    let mut kv_store = letters();
    kv_store.store(usize::MAX);
    kv_store.snapshot.0.retain(|(_, key), _| key[7] != 3);
    kv_store.mvcc.on_stored(Revision(7), Arc::new(kv_store.snapshot.clone()));
    let view = kv_store.mvcc.view();
    assert_eq!(view.get(b"b"), Err(StorageFault::new("no record at 3.0")));
    assert_eq!(view.get(b"c").unwrap().unwrap().value, bytes("x"));
}
