//! Answers to writes that also read: the reads are made only if a client waits, and nothing else
//! depends on that.

use std::iter::from_fn;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::history::ReadError;
use quorate_core::ids::StreamId;
use quorate_core::member::{Config, StateInput, ToReplica};
use quorate_core::storage::{Rows, StateRead, Table};
use quorate_core::tight_limits::{TightLimit, TightLimits};
use quorate_core::{Memory, Request, Response};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::mvccpb::Event;

use crate::rng::Rng;
use crate::scripted::Scripted;

const STREAM: StreamId = StreamId(1);

/// Opens a leader whose store writes nothing, and which has a watcher of all keys on `STREAM`.
fn open(rows: impl StateRead + 'static, adjust: impl FnOnce(&mut Config)) -> Scripted {
    let mut member = Scripted::with(adjust);
    member.holds_store = true;
    member.reopen(Arc::new(rows));
    let key = "\0".into();
    let range_end = "\0".into();
    let all = pb::WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() };
    assert_eq!(member.shell.watch(all), STREAM);
    member.win_election();
    member
}

fn take_events(member: &mut Scripted) -> Vec<Event> {
    from_fn(|| member.next_frame(STREAM)).flat_map(|frame| frame.events).collect()
}

/// Returns the reports of applied entries, with their digests.
fn digests(member: &Scripted) -> Vec<&ToReplica> {
    member.told.iter().filter(|it| matches!(it, ToReplica::Applied { .. })).collect()
}

/// Returns the rows that the store would have after all batches.
fn written_rows(member: &Scripted) -> Rows {
    let mut rows = Rows::default();
    member.batches.iter().for_each(|batch| rows.write(&batch.writes));
    rows
}

/// Random requests.
struct Script {
    rng: Rng,
}

impl Script {
    fn chance(&mut self) -> bool {
        self.rng.below(2) == 0
    }

    fn key(&mut self) -> Bytes {
        vec![b'a' + self.rng.below(6) as u8].into()
    }

    /// Returns a key, or a range from a key on.
    fn keys(&mut self) -> (Bytes, Bytes) {
        let end = match self.rng.below(3) {
            0 => Bytes::new(),
            1 => "\0".into(),
            _ => self.key(),
        };
        (self.key(), end)
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.keys();
        pb::RangeRequest {
            key,
            range_end,
            limit: self.rng.below(4) as i64,
            // The revision may be compacted, known, or in the future.
            revision: if self.rng.below(4) == 0 { self.rng.below(120) as i64 } else { 0 },
            sort_order: self.rng.below(3) as i32,
            sort_target: self.rng.below(5) as i32,
            keys_only: self.rng.below(4) == 0,
            count_only: self.rng.below(4) == 0,
            ..pb::RangeRequest::default()
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        let ignore_value = self.rng.below(5) == 0;
        let value = if ignore_value {
            Bytes::new()
        } else {
            vec![b'v'; self.rng.draws as usize % 9].into()
        };
        let key = self.key();
        let prev_kv = self.chance();
        pb::PutRequest { key, value, prev_kv, ignore_value, ..pb::PutRequest::default() }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.keys();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.chance() }
    }

    fn txn(&mut self, depth: u64) -> pb::TxnRequest {
        let (key, range_end) = self.keys();
        let compare = pb::Compare { key, range_end, ..pb::Compare::default() };
        let compare = if self.chance() { vec![compare] } else { Vec::new() };
        let mut ops = || {
            let count = self.rng.below(5);
            let op = |_| {
                let request = match self.rng.below(if depth > 0 { 6 } else { 5 }) {
                    0..=2 => Op::RequestRange(self.range()),
                    3 => Op::RequestPut(self.put()),
                    4 => Op::RequestDeleteRange(self.delete()),
                    _ => Op::RequestTxn(self.txn(depth - 1)),
                };
                pb::RequestOp { request: Some(request) }
            };
            (0..count).map(op).collect()
        };
        pb::TxnRequest { compare, success: ops(), failure: ops() }
    }

    fn request(&mut self) -> Request {
        match self.rng.below(10) {
            0 => Request::Put(self.put()),
            1 => Request::DeleteRange(self.delete()),
            2 if self.rng.below(4) == 0 => {
                let revision = self.rng.below(60) as i64;
                Request::Compact(pb::CompactionRequest { revision, physical: false })
            }
            _ => Request::Txn(self.txn(2)),
        }
    }
}

#[test]
fn members_agree_whether_a_client_waits_or_not() {
    let mut deferred = 0;
    let mut answered = 0;
    for seed in 0..60 {
        let mut script = Script { rng: Rng::new(seed) };
        let mut asked = open(Rows::default(), |_| ());
        let mut events = Vec::new();
        // This member defers almost all reads until the entry is applied.
        let tight_limits = TightLimits(1 << TightLimit::CatchUp as u32);
        let mut slow = open(Rows::default(), |config| config.tight_limits = tight_limits);
        for _ in 0..80 {
            let request = script.request();
            let answer = asked.call(request.clone()).map(|answer| answer.complete().unwrap());
            let later = slow.call(request.clone());
            deferred += u32::from(matches!(later, Ok(Response::Deferred(_))));
            answered += u32::from(answer.is_ok());
            let later = later.map(|response| response.complete().unwrap());
            assert_eq!(later, answer, "seed {seed}: {request:?}");
            events.extend(take_events(&mut asked));
            take_events(&mut slow);
        }
        let mut silent = open(Rows::default(), |_| ());
        let mut silent_events = Vec::new();
        silent.is_deaf = true;
        for data in asked.committed.clone() {
            silent.commit(data);
            silent_events.extend(take_events(&mut silent));
        }
        assert_eq!(digests(&silent), digests(&asked), "seed {seed}");
        assert_eq!(silent.batches, asked.batches, "seed {seed}");
        assert_eq!(silent_events, events, "seed {seed}");
        assert!(silent.shell.outbox.responses.is_empty() && !events.is_empty());
    }
    assert!(deferred > 200 && answered > 2_000, "{deferred} deferred, {answered} answered");
}

/// A snapshot that counts the records that are read.
struct Counting {
    rows: Rows,
    reads: Arc<AtomicUsize>,
}

impl StateRead for Counting {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        self.reads.fetch_add(usize::from(table == Table::Key), Ordering::Relaxed);
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.rows.scan(table, from, until, visit)
    }
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: String, value: &'static str) -> Op {
    let key = key.into();
    let value = value.into();
    Op::RequestPut(pb::PutRequest { key, value, prev_kv: true, ..pb::PutRequest::default() })
}

/// Returns a transaction that reads everything a few times, changes one key, and deletes all.
fn greedy() -> pb::TxnRequest {
    let key = Bytes::from_static(b"k");
    let range_end = Bytes::from_static(b"l");
    let all = pb::RangeRequest { key, range_end, ..pb::RangeRequest::default() };
    let delete = pb::DeleteRangeRequest {
        key: all.key.clone(),
        range_end: all.range_end.clone(),
        prev_kv: true,
    };
    let mut success = vec![op(Op::RequestRange(all)); 20];
    success.push(op(put("other".into(), "new")));
    success.push(op(Op::RequestDeleteRange(delete)));
    pb::TxnRequest { success, ..pb::TxnRequest::default() }
}

/// Creates a store of 3,000 small keys.
fn filled() -> Rows {
    let mut member = open(Rows::default(), |_| ());
    for first in (0..3_000).step_by(100) {
        let puts = (first..first + 100).map(|n| op(put(format!("k{n}"), "value")));
        let txn = pb::TxnRequest { success: puts.collect(), ..pb::TxnRequest::default() };
        member.call(Request::Txn(txn)).unwrap();
    }
    written_rows(&member)
}

#[test]
fn nothing_is_read_for_an_answer_that_nobody_waits_for() {
    let reads = Arc::new(AtomicUsize::new(0));
    let open = |is_deaf| {
        let snapshot = Counting { rows: filled(), reads: Arc::clone(&reads) };
        let mut member = open(snapshot, |_| ());
        member.is_deaf = is_deaf;
        // Watchers read previous values.
        member.feed(StateInput::StreamClosed { stream: STREAM });
        reads.store(0, Ordering::Relaxed);
        member
    };
    let mut asked = open(false);
    let answer = asked.call(Request::Txn(greedy())).unwrap();
    let at_once = reads.load(Ordering::Relaxed);
    assert!(at_once <= 1_000, "{at_once} records read while others wait");
    let Response::Txn(answer) = answer.complete().unwrap() else { panic!() };
    let taken = answer.responses.last().and_then(|part| part.response.clone());
    let Some(pb::response_op::Response::ResponseDeleteRange(taken)) = taken else { panic!() };
    assert_eq!((taken.deleted, taken.prev_kvs.len()), (3_000, 3_000));
    assert!(reads.load(Ordering::Relaxed) >= 21 * 3_000);

    let entries = asked.committed.clone();
    let mut silent = open(true);
    entries.into_iter().for_each(|data| silent.commit(data));
    assert_eq!(reads.load(Ordering::Relaxed), 0);
    assert_eq!(digests(&silent).last(), digests(&asked).last());
}

#[test]
fn a_write_that_reads_more_than_an_answer_holds_is_refused_before_the_log() {
    let mut member = open(filled(), |config| config.answer_bytes_max = 1 << 20);
    let entries = member.committed.len();
    assert_eq!(member.call(Request::Txn(greedy())), Err(Refusal::TooManyReads));
    assert_eq!(member.committed.len(), entries);
    // Counting keys reads no records.
    let mut counting = greedy();
    counting.success.truncate(20);
    for part in &mut counting.success {
        if let Some(Op::RequestRange(range)) = &mut part.request {
            range.count_only = true;
        }
    }
    assert!(matches!(member.call(Request::Txn(counting)), Ok(Response::Txn(_))));
    member.feed(StateInput::Memory(Memory::Out));
    let key = Bytes::from_static(b"k");
    let range_end = Bytes::from_static(b"l");
    let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: true };
    let refused = Err(Refusal::RequestTooManyRequests);
    assert_eq!(member.call(Request::DeleteRange(delete.clone())), refused);
    assert!(
        member
            .call(Request::DeleteRange(pb::DeleteRangeRequest { prev_kv: false, ..delete }))
            .is_ok()
    );
}

#[test]
fn an_answer_without_room_is_refused_and_its_write_stays() {
    let mut member = open(filled(), |config| config.answer_bytes_max = 3_000 * 100);
    let key = Bytes::from_static(b"k");
    let range_end = Bytes::from_static(b"l");
    let delete = Request::DeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: true });
    let answer = member.call(delete.clone()).unwrap();
    let Response::Deferred(answer) = answer else { panic!("{answer:?}") };
    let refused = Err(ReadError::Refused(Refusal::NoRoomForAnswer));
    assert_eq!(answer.clone().complete(usize::MAX, &|| true), refused);
    assert_eq!(answer.complete(usize::MAX, &|| false), refused, "nobody waits any more");
    let Ok(Response::DeleteRange(again)) = member.call(delete) else { panic!() };
    assert_eq!((again.deleted, again.header.unwrap().revision), (0, 32));
}

/// Its last batch has the same applied index as the one before it.
#[test]
fn a_physical_compaction_is_answered_once_its_removals_are_durable() {
    let mut member = open(Rows::default(), |_| ());
    for _ in 0..2 {
        let put = pb::PutRequest { key: "key".into(), ..pb::PutRequest::default() };
        member.call(Request::Put(put)).unwrap();
    }
    let request = Request::Compact(pb::CompactionRequest { revision: 3, physical: true });
    assert_eq!(member.ask(request), None);
    let scheduled = member.batches.last().unwrap().number;
    let snapshot: Arc<dyn StateRead> = Arc::new(written_rows(&member));
    let stored = |number| StateInput::Stored { number, snapshot: Arc::clone(&snapshot) };
    let synced = |number| StateInput::Synced { number };
    member.feed(stored(scheduled));
    member.wait(Duration::from_secs(8));
    let removed = member.batches.last().unwrap().number;
    assert!(scheduled < removed);
    for input in [stored(scheduled), synced(scheduled), stored(removed)] {
        member.feed(input);
        assert_eq!(member.answer(member.token), None);
    }
    member.feed(synced(removed));
    assert!(matches!(member.answer(member.token), Some(Ok(Response::Compact(_)))));
}
