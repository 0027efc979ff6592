//! Tests of the segments, through the store.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::meta;

use super::*;

fn files(store: &Store) -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(store.generation.path().join("records")).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn commit(store: &mut Store, writes: impl IntoIterator<Item = Write>) {
    store.write(batch(1, writes.into_iter().collect())).unwrap();
    store.sync().unwrap();
}

fn record(revision: u64, value: &[u8]) -> Write {
    put(Table::Key, &key(revision), value)
}

fn removal(revision: u64) -> Write {
    remove(Table::Key, &key(revision))
}

fn layout(number: u64) -> Write {
    put(Table::Meta, b"quorate.layout", &meta::encode_number(number))
}

type Model = BTreeMap<Bytes, Bytes>;

fn assert_same(snapshot: &dyn StateRead, model: &Model, random: &mut impl FnMut(u64) -> u64) {
    let found = rows(snapshot, Table::Key, b"", b"");
    assert!(
        found
            .iter()
            .map(|(key, value)| (&key[..], value))
            .eq(model.iter().map(|(k, v)| (&k[..], v)))
    );
    let from = key(random(300));
    let until = key(300 + random(300));
    let part = rows(snapshot, Table::Key, &from, &until).into_iter().map(|row| row.0);
    assert!(part.eq(model.range(from..until).map(|row| row.0.to_vec())));
    for key in (0..20).map(|_| key(random(600))) {
        // The cache may still have a removed record, for which nobody asks.
        if let Some(value) = model.get(&key) {
            assert_eq!(snapshot.get(Table::Key, &key).unwrap().as_ref(), Some(value));
        }
    }
}

/// Writes, removals, crashes, the change of format, and defragmentations that run beside them.
#[test]
fn store_and_its_snapshots_agree_with_a_model() {
    for seed in 0..12 {
        let mut draws = 0;
        let mut random = |below: u64| {
            draws += 1;
            sample(seed, 1, 1, draws) % below
        };
        let root = memory_dir();
        let mut store = older_store(root.path());
        let mut model = Model::new();
        let mut durable = Model::new();
        let mut next = 1;
        let mut held = Vec::new();
        let mut runs = Vec::new();
        for step in 0..120 {
            let mut writes = Vec::from_iter((step >= seed * 5).then(|| layout(3)));
            for _ in 0..random(12) {
                let length = [0, 30, 3_000, 60_000][random(4) as usize];
                let value = if random(2) == 0 { noise(next) } else { vec![next as u8] };
                let value: Vec<u8> = value.into_iter().cycle().take(length).collect();
                let suffix = [&b""[..], b"", b"t", b"no revision"][random(31) as usize / 10];
                writes.push(put(Table::Key, &[&key(next), suffix].concat(), &value));
                next += 1;
            }
            let doomed = model.keys().filter(|_| random(25) == 0);
            writes.extend(doomed.map(|key| remove(Table::Key, key)));
            for Write { key, value, .. } in writes.iter().filter(|it| it.table == Table::Key) {
                match value {
                    Some(value) => model.insert(key.clone(), value.clone()),
                    None => model.remove(key),
                };
            }
            store.write(batch(step, writes)).unwrap();
            match random(10) {
                0..3 => store.sync().unwrap(),
                3..5 => {
                    let run = store.defragment();
                    runs.push(std::thread::spawn(move || run(CompactionPriority::AtOnce)));
                }
                5 => held.push((store.snapshot(), model.clone())),
                6 => {
                    held.drain(..).for_each(|(it, was)| assert_same(&*it, &was, &mut random));
                    drop(store);
                    runs.drain(..).for_each(|run| run.join().unwrap().unwrap());
                    store = Store::open(root.path()).unwrap();
                    model = durable.clone();
                }
                _ => {}
            }
            if store.unsynced() == 0 {
                durable = model.clone();
            }
            assert_same(&*store.snapshot(), &model, &mut random);
            let sizes = model.iter().map(|(key, value)| size::weight(key.len(), value.len()));
            assert_eq!(store.size().in_use, sizes.sum::<u64>(), "seed {seed}, step {step}");
        }
        runs.drain(..).for_each(|run| run.join().unwrap().unwrap());
    }
}

#[test]
fn records_move_to_segments_once_older_releases_are_out() {
    let root = memory_dir();
    let mut store = older_store(root.path());
    commit(&mut store, (1..=3_000).map(|n| record(n, &[7; 10_000])).chain([layout(2)]));
    store.defragment()(CompactionPriority::AtOnce).unwrap();
    assert!(!uses_segments(root.path()) && !store.is_outdated() && files(&store).is_empty());
    commit(&mut store, [layout(3)]);
    commit(&mut store, [record(3_001, b"new")]);
    assert!(uses_segments(root.path()) && store.is_outdated());
    store.defragment_automatically()(CompactionPriority::Incremental).unwrap();
    assert!(!store.is_outdated() && store.generation.table(Table::Key).is_empty().unwrap());
    assert_eq!(files(&store).len(), 3);
    assert!(store.compression_ratio() < 0.01);
    assert_eq!(rows(&*store.snapshot(), Table::Key, b"", b"").len(), 3_001);
}

#[test]
fn move_that_is_given_up_removes_its_files() {
    let root = memory_dir();
    let mut store = older_store(root.path());
    commit(&mut store, (1..=3_000).map(|n| record(n, &[7; 10_000])).chain([layout(3)]));
    // The second segment cannot be created.
    let obstacle = store.generation.path().join("records/0000000002.segment");
    std::fs::create_dir_all(&obstacle).unwrap();
    store.defragment()(CompactionPriority::AtOnce).unwrap_err();
    assert_eq!(files(&store), BTreeSet::from([obstacle]));
    store.defragment()(CompactionPriority::AtOnce).unwrap();
    assert!(!store.is_outdated());
    assert_eq!(rows(&*store.snapshot(), Table::Key, b"", b"").len(), 3_000);
}

#[test]
fn an_incremental_defragmentation_rewrites_only_segments_with_much_garbage() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    commit(&mut store, (0..64).map(|n| record(n, &vec![7; 1 << 20])));
    let before = Vec::from_iter(files(&store));
    commit(&mut store, (16..30).chain([40]).map(removal));
    let reader = store.snapshot();
    store.defragment_automatically()(CompactionPriority::Incremental).unwrap();
    assert_eq!(store.size().allocated >> 20, 50);
    assert_eq!(rows(&*reader, Table::Key, b"", b"").len(), 49, "its files stay for it");
    drop(reader);
    let is_there = before.iter().map(|file| file.exists());
    assert_eq!(Vec::from_iter(is_there), [true, false, true, true]);
    assert_eq!(files(&store).len(), 4);
}

/// Otherwise files would pile up: a quiet member syncs after each write.
#[test]
fn small_checkpoints_share_a_file_and_those_of_many_starts_are_joined() {
    let root = memory_dir();
    for start in 0..5 {
        let mut store = Store::open(root.path()).unwrap();
        (0..10).for_each(|n| commit(&mut store, [record(10 * start + n, b"small")]));
        assert_eq!(files(&store).len() as u64, start + 1);
    }
    let mut store = Store::open(root.path()).unwrap();
    store.defragment()(CompactionPriority::AtOnce).unwrap();
    assert_eq!(files(&store).len(), 2);
    assert_eq!(rows(&*store.snapshot(), Table::Key, b"", b"").len(), 50);
}

#[test]
fn any_damage_of_a_segment_is_found_and_names_the_file() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    commit(&mut store, [record(1, &[7; 50_000]), record(2, &noise(2))]);
    let file = files(&store).pop_first().unwrap();
    drop(store);
    let whole = std::fs::read(&file).unwrap();
    let flipped = (0..whole.len()).step_by(19).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 4;
        Some(bytes)
    });
    for content in flipped.chain([Some(whole[..whole.len() - 1].to_vec()), None]) {
        content
            .map_or_else(|| std::fs::remove_file(&file), |it| std::fs::write(&file, it))
            .unwrap();
        let read = |store: Store| {
            let read =
                store.snapshot().scan(Table::Key, b"", b"", &mut |_, _| ControlFlow::Continue(()));
            assert_eq!(store.damage(), read.clone().err());
            read
        };
        let fault = Store::open(root.path()).and_then(read).unwrap_err();
        assert!(fault.is_damage && fault.what.contains(file.to_str().unwrap()), "{fault:?}");
    }
}

/// Makes the system fail to open a file, whoever the user is, while `run` runs.
fn while_unopenable<T>(file: &Path, run: impl FnOnce() -> T) -> T {
    let content = std::fs::read(file).unwrap();
    std::fs::remove_file(file).unwrap();
    std::os::unix::fs::symlink(file, file).unwrap();
    let outcome = run();
    std::fs::remove_file(file).unwrap();
    std::fs::write(file, content).unwrap();
    outcome
}

#[test]
fn error_of_the_system_is_no_damage() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    commit(&mut store, [record(1, b"sound")]);
    let file = files(&store).pop_first().unwrap();
    let snapshot = store.snapshot();
    let fault = while_unopenable(&file, || snapshot.get(Table::Key, &key(1))).unwrap_err();
    assert!(!fault.is_damage && !fault.what.contains("damage"), "{fault:?}");
    assert_eq!(store.damage(), None);
    assert_eq!(snapshot.get(Table::Key, &key(1)), Ok(Some("sound".into())));

    let current = store.generation.path().join("keyspaces/1/current");
    drop((snapshot, store));
    let fault = while_unopenable(&current, || Store::open(root.path()).map(drop)).unwrap_err();
    assert!(!fault.is_damage && !fault.what.contains("damage"), "{fault:?}");
    assert!(!Store::open(root.path()).unwrap().is_empty().unwrap());
}

#[test]
fn what_an_interrupted_checkpoint_wrote_is_ignored_and_removed() {
    let root = memory_dir();
    let mut store = Store::open(root.path()).unwrap();
    commit(&mut store, [record(1, b"listed")]);
    let listed = files(&store).pop_first().unwrap();
    let unlisted = listed.with_file_name("0000000002.segment");
    drop(store);
    std::fs::write(&listed, b"listed and more").unwrap();
    std::fs::write(&unlisted, b"unlisted").unwrap();
    let mut store = Store::open(root.path()).unwrap();
    commit(&mut store, [record(2, b"again")]);
    let values = rows(&*store.snapshot(), Table::Key, b"", b"").into_iter().map(|row| row.1);
    assert_eq!(Vec::from_iter(values), ["listed", "again"]);
    assert!(!unlisted.exists());
}
