//! Scans give the rows of the snapshot, however they are divided.

use std::sync::atomic::{AtomicU32, Ordering};

use quorate_core::storage::{Rows, Write};

use super::*;

const COUNT: u32 = 5_000;

/// Reads all but two rows ahead, with a fixed number of readers, whatever the number of CPUs.
fn ahead(snapshot: impl StateRead + 'static) -> ReadAhead {
    ReadAhead { snapshot: Arc::new(snapshot), readers: 3, direct_rows: 2 }
}

fn snapshot() -> ReadAhead {
    let mut rows = Rows::default();
    for table in [Table::Key, Table::Lease] {
        let write = |n: u32| {
            let key = n.to_be_bytes().to_vec().into();
            Write { table, key, value: Some(vec![table as u8; 300].into()) }
        };
        rows.write(&(0..COUNT).map(write).collect::<Vec<_>>());
    }
    ahead(rows)
}

/// The keys of a scan that stops after `most` of them.
fn scan(snapshot: &dyn StateRead, from: u32, until: &[u8], most: usize) -> Vec<u32> {
    let mut seen = Vec::new();
    let scanned = snapshot.scan(Table::Key, &from.to_be_bytes(), until, &mut |key, value| {
        assert_eq!(value[..], [Table::Key as u8; 300]);
        seen.push(u32::from_be_bytes(key.try_into().unwrap()));
        if seen.len() == most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    scanned.unwrap();
    seen
}

#[test]
fn rows_come_in_order_each_once_and_no_others() {
    let snapshot = snapshot();
    let all = |from, until: u32| scan(&snapshot, from, &until.to_be_bytes(), usize::MAX);
    assert_eq!(scan(&snapshot, 0, &[], usize::MAX), (0..COUNT).collect::<Vec<_>>());
    assert_eq!(all(7, 2_500), (7..2_500).collect::<Vec<_>>());
    assert_eq!(all(9, 9), [0; 0]);
    let key = 4_u32.to_be_bytes();
    assert!(snapshot.get(Table::Key, &key).unwrap().is_some());
}

/// A snapshot with keys that begin with these numbers, as revisions do, and a shorter key.
fn numbered(numbers: impl IntoIterator<Item = u64>) -> (ReadAhead, Vec<Bytes>) {
    let key = |number: u64| Bytes::from([&number.to_be_bytes()[..], b"_"].concat());
    let mut keys: Vec<Bytes> = numbers.into_iter().map(key).collect();
    keys.push(Bytes::from_static(&[255]));
    let write = |key: &Bytes| Write {
        table: Table::Key,
        key: key.clone(),
        value: Some(Bytes::from_static(b"value")),
    };
    let mut rows = Rows::default();
    rows.write(&keys.iter().map(write).collect::<Vec<_>>());
    (ahead(rows), keys)
}

fn keys_of(snapshot: &dyn StateRead, from: &[u8], until: &[u8]) -> Vec<Bytes> {
    let mut seen = Vec::new();
    let scanned = snapshot.scan(Table::Key, from, until, &mut |key, _| {
        seen.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    seen
}

#[test]
fn pieces_leave_nothing_out_wherever_keys_lie() {
    let close = 1_000..20_000;
    let scattered = (0..3_000).map(|n: u64| n * n * n * 40_000);
    for numbers in [close.collect(), scattered.collect::<Vec<u64>>(), vec![], vec![9]] {
        let (snapshot, keys) = numbered(numbers);
        assert_eq!(keys_of(&snapshot, &[], &[]), keys);
        let some = &keys[keys.len() / 3..keys.len() - 1];
        let until = keys.last().unwrap();
        if let Some(from) = some.first() {
            assert_eq!(keys_of(&snapshot, from, until), some);
        }
        assert_eq!(keys_of(&snapshot, &[255], &[255, 0]), [until]);
    }
}

#[test]
fn a_range_of_many_numbers_is_many_pieces_that_meet() {
    let (snapshot, _) = numbered((0..10).map(|n| n * SPAN_MIN));
    let until = (9 * SPAN_MIN).to_be_bytes();
    let range =
        Range { snapshot: &*snapshot.snapshot, table: Table::Key, from: &[0], until: &until };
    let pieces = range.pieces();
    assert_eq!((pieces.count, pieces.first, pieces.span), (9, 0, SPAN_MIN));
    assert_eq!(pieces.bounds(0).0[..], [0]);
    for piece in 1..pieces.count {
        assert_eq!(pieces.bounds(piece - 1).1, pieces.bounds(piece).0);
    }
    assert_eq!(pieces.bounds(8).1[..], until);
}

#[test]
fn scan_stops_when_the_visitor_stops() {
    for most in 1..=4 {
        assert_eq!(scan(&snapshot(), 0, &[], most), [0, 1, 2, 3][..most]);
    }
}

/// Counts scans, and fails those that reach the end of their range if it is torn.
struct Observed {
    rows: Arc<dyn StateRead>,
    scans: AtomicU32,
    is_torn: bool,
}

impl StateRead for Observed {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.scans.fetch_add(1, Ordering::Relaxed);
        let mut flow = ControlFlow::Continue(());
        self.rows.scan(table, from, until, &mut |key, value| {
            flow = visit(key, value);
            flow
        })?;
        if self.is_torn && flow.is_continue() { Err(StorageFault::new("torn")) } else { Ok(()) }
    }
}

#[test]
fn few_keys_that_lie_far_apart_take_one_scan() {
    let (ReadAhead { snapshot: rows, .. }, keys) = numbered([1, 1 << 40, 1 << 62]);
    let observed = Arc::new(Observed { rows, scans: 0.into(), is_torn: false });
    assert_eq!(keys_of(&ReadAhead::new(observed.clone()), &[], &[]), keys);
    assert_eq!(observed.scans.load(Ordering::Relaxed), 1);
}

#[test]
fn fault_is_reported_after_the_preceding_rows() {
    for count in [0, 5] {
        let (ReadAhead { snapshot: rows, .. }, keys) = numbered(0..count);
        let snapshot = ahead(Observed { rows, scans: 0.into(), is_torn: true });
        let mut seen = 0;
        let scanned = snapshot.scan(Table::Key, &[], &[], &mut |_, _| {
            seen += 1;
            ControlFlow::Continue(())
        });
        assert_eq!((scanned.unwrap_err().what.as_str(), seen), ("torn", keys.len()));
    }
}
