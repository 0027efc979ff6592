//! Applies committed puts: decoding, execution, answers, rows for the store and a published view.

use std::hint::black_box;
use std::sync::Arc;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use prost::Message;
use quorate_core::Machine;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::member::{Config, State, StateInput, StateOutput, ToState};
use quorate_core::rng::{sample, sample_below};
use quorate_core::storage::{Entry, Rows};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};

const KEYS: u64 = 100_000;

/// The entry at `index`: a put of 256 B to one of `KEYS` keys.
fn entry(index: u64) -> Entry {
    let key = format!("/registry/pods/default/{:08}", sample_below(KEYS, sample(1, 2, 3, index)));
    let put = PutRequest { key: key.into(), value: vec![7; 256].into(), ..PutRequest::default() };
    let request = InternalRaftRequest {
        header: Some(RequestHeader { id: index, ..RequestHeader::default() }),
        put: Some(put),
        ..InternalRaftRequest::default()
    };
    let data = request.encode_to_vec().into();
    Entry { term: Term(1), index: LogIndex(index), data, ..Entry::default() }
}

/// One turn: handles entries, drains the outputs, and confirms the store's writes.
fn turn(state: &mut State, entries: Vec<Entry>) {
    state.handle(Time(1), StateInput::FromReplica(ToState::Committed { entries }));
    let mut number = 0;
    while let Some(output) = state.poll_output() {
        if let StateOutput::Store(batch) = &output {
            number = batch.number;
        }
        drop(black_box(output));
    }
    state.handle(Time(1), StateInput::Stored { number, snapshot: Arc::new(Rows::default()) });
}

fn apply(criterion: &mut Criterion) {
    for count in [1, 10, 100] {
        let config = Config::default();
        let mut state =
            State::open(&config, Arc::new(Rows::default()), Time(0)).expect("nothing to read");
        let mut next = 1;
        let mut entries = move |count: u64| -> Vec<Entry> {
            let first = next;
            next += count;
            (first..next).map(entry).collect()
        };
        (0..KEYS / 1_000).for_each(|_| turn(&mut state, entries(1_000)));
        let mut cluster = criterion.benchmark_group("apply puts of 256 B");
        cluster.throughput(Throughput::Elements(count));
        cluster.bench_function(format!("{count} a turn"), |bencher| {
            bencher.iter_batched(
                || entries(count),
                |entries| turn(&mut state, entries),
                BatchSize::SmallInput,
            );
        });
        cluster.finish();
    }
}

criterion_group!(benches, apply);
criterion_main!(benches);
