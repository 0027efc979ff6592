//! Runs the key store beside a model that keeps every past state: random mutations, compactions in
//! slices, batches stored late, restarts. Both must give the same answers.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_core::history::{History, KeyRange, Span};
use quorate_core::ids::{LeaseId, Revision};
use quorate_core::mvcc::KvView;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::{Event, KeyValue};

use crate::mvcc_snapshot::{KvStore, bytes};
use crate::rng::Rng;

type State = BTreeMap<Bytes, KeyValue>;

struct Model {
    rng: Rng,
    /// States by revision, from 0 on.
    states: Vec<State>,
    changes: Vec<Vec<Event>>,
    compacted: i64,
}

impl Model {
    fn new(seed: u64) -> Self {
        let states = vec![State::new(); 2];
        let changes = vec![Vec::new(); 2];
        Self { rng: Rng::new(seed), states, changes, compacted: -1 }
    }

    fn revision(&self) -> i64 {
        self.states.len() as i64 - 1
    }

    fn key(&mut self) -> Bytes {
        let number = self.rng.below(24);
        bytes(&format!("k{number:02}"))
    }

    fn keys(&mut self) -> KeyRange {
        match self.rng.below(3) {
            0 => KeyRange::One(self.key()),
            1 => KeyRange::Between(self.key(), self.key()),
            _ => KeyRange::From(self.key()),
        }
    }

    /// Applies up to four puts and deletions to both.
    fn mutate(&mut self, kv_store: &mut KvStore) {
        let main = self.revision() + 1;
        let mut state = self.states.last().unwrap().clone();
        let mut events = Vec::new();
        let ops = 1 + self.rng.below(2) * self.rng.below(4);
        let ((), outcome) = kv_store.mutate(|writer| {
            for _ in 0..ops {
                if self.rng.below(4) > 0 {
                    let key = self.key();
                    let value = bytes(&format!("v{}", self.rng.below(1_000)));
                    let lease = LeaseId(self.rng.below(3) as i64);
                    writer.put(&key, &value, lease);
                    let before = state.get(&key);
                    let kv = KeyValue {
                        key: key.clone(),
                        create_revision: before.map_or(main, |kv| kv.create_revision),
                        mod_revision: main,
                        version: before.map_or(1, |kv| kv.version + 1),
                        value,
                        lease: lease.get(),
                    };
                    events.push(Event { r#type: 0, kv: Some(kv.clone()), prev_kv: None });
                    state.insert(key, kv);
                } else {
                    let keys = match self.rng.below(4) {
                        0 => KeyRange::Between(self.key(), self.key()),
                        _ => KeyRange::One(self.key()),
                    };
                    let gone: Vec<_> =
                        state.keys().filter(|key| keys.contains(key)).cloned().collect();
                    assert_eq!(writer.delete_range(&keys), gone.len() as u64);
                    for key in gone {
                        state.remove(&key);
                        let kv = KeyValue { key, mod_revision: main, ..KeyValue::default() };
                        events.push(Event { r#type: 1, kv: Some(kv), prev_kv: None });
                    }
                }
                let seen = all(writer.now(), 0);
                assert_eq!(seen, state.values().cloned().collect::<Vec<_>>());
            }
        });
        if events.is_empty() {
            assert_eq!((outcome.changes, outcome.writes), (None, Vec::new()));
        } else {
            let changes = outcome.changes.unwrap();
            assert_eq!((changes.revision, &*changes.events), (Revision(main), &*events));
            self.states.push(state);
            self.changes.push(events);
        }
        assert_eq!(outcome.revision, Revision(self.revision()));
    }

    fn compact(&mut self, kv_store: &mut KvStore) {
        let target = self.rng.below(self.revision() as u64 + 2) as i64;
        let refusal = match target {
            _ if target <= self.compacted => Refusal::Compacted,
            _ if target > self.revision() => Refusal::FutureRev,
            _ => {
                kv_store.schedule(target);
                self.compacted = target;
                return;
            }
        };
        assert_eq!(kv_store.mvcc.compact(Revision(target)), Err(refusal));
    }

    /// Compares the answers to one random range request.
    fn ask(&mut self, view: &KvView) {
        let revision = 1 + self.rng.below(self.revision() as u64) as i64;
        let keys = self.keys();
        let limit = self.rng.below(6) as i64;
        let (key, range_end) = match keys.clone() {
            KeyRange::One(key) => (key, Bytes::new()),
            KeyRange::Between(key, end) => (key, end),
            KeyRange::From(key) => (key, bytes("\0")),
        };
        let request = RangeRequest { key, range_end, revision, limit, ..RangeRequest::default() };
        let answer = view.range(&request);
        if revision < self.compacted {
            assert_eq!(answer, Err(Refusal::Compacted.into()));
            return;
        }
        let answer = answer.unwrap();
        let state = &self.states[revision as usize];
        let within: Vec<_> = state.values().filter(|kv| keys.contains(&kv.key)).collect();
        let returned = if limit == 0 { within.len() } else { within.len().min(limit as usize) };
        assert_eq!(answer.kvs.iter().collect::<Vec<_>>(), within[..returned]);
        assert_eq!((answer.count, answer.more), (within.len() as i64, within.len() > returned));
        let key = self.key();
        let expected = self.states[revision as usize].get(&key).cloned();
        assert_eq!(view.kv_at(&key, Revision(revision)), Ok(expected));
    }

    /// Compares a random part of history after the compacted revision.
    fn ask_history(&mut self, view: &KvView) {
        let first = self.compacted.max(0) + 1;
        let from = first + self.rng.below((self.revision() - first + 2).max(1) as u64) as i64;
        let until = from + self.rng.below(20) as i64;
        let records_max = 1 + self.rng.below(20) as usize;
        let keys = self.keys();
        let mut told = Vec::new();
        let bytes_max = usize::MAX;
        let span = Span { from: Revision(from), until: Revision(until), records_max, bytes_max };
        let next = view.changes(span, &keys, &mut |revision, event| told.push((revision, event)));
        let mut expected = Vec::new();
        let mut looked_at = 0;
        let mut unseen = from;
        for main in from..=until.min(self.revision()) {
            let events = &self.changes[main as usize];
            if looked_at >= records_max && !events.is_empty() {
                break;
            }
            looked_at += events.len();
            unseen = main + 1;
            let touched = events.iter().filter(|event| keys.contains(&key_of(event)));
            expected.extend(touched.map(|event| (Revision(main), event.clone())));
        }
        assert_eq!((next, told), (Ok(Revision(unseen)), expected));
        self.ask_sparse_history(view, Revision(from - 1).max(Revision(self.compacted)), &keys);
    }

    /// The index finds the same changes as a scan.
    fn ask_sparse_history(&mut self, view: &KvView, from: Revision, keys: &KeyRange) {
        let records_max = self.rng.below(60) as usize;
        let bytes_max = self.rng.below(200) as usize;
        let span = Span { from, until: Revision(i64::MAX), records_max, bytes_max };
        let mut found = Vec::new();
        let mut scanned = Vec::new();
        let read = view.sparse_changes(span, keys, &mut |at, event| found.push((at, event)));
        if let Some((next, _)) = read.unwrap() {
            let until = Revision(next.get() - 1);
            let records_max = usize::MAX;
            let bytes_max = usize::MAX;
            assert!(from <= until && until.get() <= self.revision());
            let span = Span { from, until, records_max, bytes_max };
            view.changes(span, keys, &mut |at, event| scanned.push((at, event))).unwrap();
        }
        assert_eq!(found, scanned);
    }

    /// Every change at the compacted revision survives its compaction.
    fn ask_edge(&self, view: &KvView) {
        let Ok(edge) = usize::try_from(self.compacted) else { return };
        let at = Revision(self.compacted);
        let records_max = usize::MAX;
        let bytes_max = usize::MAX;
        let span = Span { from: at, until: at, records_max, bytes_max };
        let mut told = Vec::new();
        let any = KeyRange::From(Bytes::new());
        view.changes(span, &any, &mut |_, event| told.push(event)).unwrap();
        assert_eq!(told, self.changes[edge]);
    }
}

fn key_of(event: &Event) -> Bytes {
    event.kv.as_ref().unwrap().key.clone()
}

fn all(view: &KvView, revision: i64) -> Vec<KeyValue> {
    let key = bytes("\0");
    let range_end = bytes("\0");
    view.range(&RangeRequest { key, range_end, revision, ..RangeRequest::default() }).unwrap().kvs
}

fn run(seed: u64, steps: usize) {
    let mut model = Model::new(seed);
    let mut kv_store = KvStore::new();
    let mut kept: Option<(KvView, Vec<KeyValue>)> = None;
    for _ in 0..steps {
        match model.rng.below(40) {
            0 => model.compact(&mut kv_store),
            1 => {
                let before = kv_store.mvcc.view().hash(0).unwrap();
                kv_store.reopen();
                assert_eq!(kv_store.mvcc.view().hash(0).unwrap(), before);
            }
            2..=4 => {
                let batches = model.rng.below(30) as usize;
                kv_store.store(batches);
            }
            5..=14 => {
                let before = kv_store.mvcc.view();
                kv_store.slice(2 + model.rng.below(12) as usize);
                if before.keys_live() > 0 {
                    // The progress of a compaction does not affect the hash.
                    assert_eq!(kv_store.mvcc.view().hash(0), before.hash(0));
                }
            }
            15 => kept = Some((kv_store.mvcc.view(), all(kv_store.mvcc.now(), 0))),
            _ => model.mutate(&mut kv_store),
        }
        kv_store.mvcc.check_invariants();
        let view = kv_store.mvcc.view();
        assert_eq!(view.revision(), Revision(model.revision()));
        assert_eq!(view.compacted(), Revision(model.compacted));
        assert_eq!(view.keys_live(), model.states.last().unwrap().len() as u64);
        model.ask(&view);
        model.ask_history(&view);
        model.ask_edge(&view);
        if let Some((view, then)) = &kept {
            assert_eq!(&all(view, 0), then);
        }
    }
    let end = kv_store.mvcc.view();
    for revision in model.compacted.max(1)..=model.revision() {
        let expected: Vec<_> = model.states[revision as usize].values().cloned().collect();
        assert_eq!(all(&end, revision), expected);
    }
    // Once everything is compacted, the last revision is left, and one record of each other key.
    if end.revision() > end.compacted() {
        kv_store.compact(model.revision());
    }
    while kv_store.mvcc.is_compacting() {
        kv_store.slice(5);
    }
    let last = &model.changes[model.revision() as usize];
    let kvs = model.states.last().unwrap().values();
    let older = kvs.filter(|kv| kv.mod_revision < model.revision()).count();
    assert_eq!(kv_store.rows().len(), last.len() + older);
}

#[test]
fn key_store_matches_the_reference_model() {
    for seed in 1..=12 {
        run(seed, 600);
    }
}
