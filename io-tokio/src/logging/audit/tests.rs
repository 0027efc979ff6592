//! A property test: whatever happens to the files, no line is torn or lost without a count.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::iter::repeat_with;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

const SEEDS: u64 = 30;
const STEPS: usize = 100;
/// It only ends hangs.
const DEADLINE: Duration = Duration::from_secs(180);
const UNLIMITED: usize = usize::MAX;

/// A log, and the programs that disturb it.
struct Trial {
    rng: StdRng,
    dir: TempDir,
    path: PathBuf,
    log: AuditLog,
    room: Arc<Mutex<usize>>,
    counted: Arc<AtomicU64>,
    events: u64,
    /// The lines that were taken out of the files, as a log shipper keeps them.
    shipped: Vec<u8>,
}

impl Trial {
    fn new(seed: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("elsewhere")).unwrap();
        let path = dir.path().join("audit.log");
        let settings = AuditSettings {
            output: LogOutput::File(path.clone()),
            rotation: Rotation { megabytes_max: 1, ..Rotation::default() },
            write_prefixes: Vec::new(),
            read_prefixes: Vec::new(),
        };
        let room = Arc::new(Mutex::new(UNLIMITED));
        let counted = Arc::new(AtomicU64::new(0));
        let mut output = Output::open(&settings.output, Some(settings.rotation)).unwrap();
        output.room = Some(Arc::clone(&room));
        let counter = Arc::clone(&counted);
        let on_drop = move || _ = counter.fetch_add(1, Ordering::Relaxed);
        let log = AuditLog::start(output, &settings, on_drop).unwrap();
        let rng = StdRng::seed_from_u64(seed);
        Self { rng, dir, path, log, room, counted, events: 0, shipped: Vec::new() }
    }

    /// Moves, links and a full disk hit the writer while it works. They may fail if it is faster.
    fn step(&mut self, number: usize) {
        let other = self.dir.path().join(format!("elsewhere/{number}.log"));
        match self.rng.random_range(0..16) {
            0 => _ = fs::rename(&self.path, self.dir.path().join(format!("moved-{number}"))),
            1 => _ = fs::canonicalize(&self.path).and_then(|file| fs::rename(file, other)),
            2 => {
                let _ = fs::rename(&self.path, self.dir.path().join(format!("moved-{number}")));
                let _ = symlink(other, &self.path);
            }
            3 => *self.room.lock() = self.rng.random_range(0..100),
            4 => *self.room.lock() = self.rng.random_range(0..500_000),
            5..=7 => *self.room.lock() = UNLIMITED,
            8 => self.truncate(),
            9 => self.delete(),
            _ => (0..self.rng.random_range(1..20)).for_each(|_| self.push()),
        }
    }

    fn push(&mut self) {
        let bytes_max = if self.rng.random_bool(0.5) { 100 } else { 200_000 };
        let filler = "x".repeat(self.rng.random_range(0..bytes_max));
        self.log.push(&json!({ "event": self.events, "filler": filler }), false);
        self.events += 1;
    }

    /// Lets the writer finish. Nobody can keep a line that arrives between a copy and its removal.
    fn settle(&self) {
        *self.room.lock() = UNLIMITED;
        // One flush ends after a few seconds, however busy the machine is.
        let waits = (DEADLINE.as_secs() / FLUSH_MAX.as_secs()) as usize;
        assert!(repeat_with(|| self.log.writer.flush()).take(waits).any(|missing| missing == 0));
    }

    /// Truncates the file to nothing, or within a line, which the writer must then count.
    fn truncate(&mut self) {
        self.settle();
        let Ok(content) = fs::read(&self.path) else { return };
        let lines: Vec<&[u8]> = content.split_inclusive(|byte| *byte == b'\n').collect();
        let kept = self.rng.random_range(0..=lines.len()) * self.rng.random_range(0..2);
        let mut bytes: usize = lines[..kept].iter().map(|line| line.len()).sum();
        let mut rest = &lines[kept..];
        if let [torn, later @ ..] = rest
            && parse(torn).get("event").is_some()
            && self.rng.random_bool(0.5)
        {
            bytes += self.rng.random_range(1..torn.len() - 1);
            rest = later;
        }
        self.shipped.extend(rest.concat());
        OpenOptions::new().write(true).open(&self.path).unwrap().set_len(bytes as u64).unwrap();
        self.push();
        self.settle();
    }

    fn delete(&mut self) {
        self.settle();
        let Ok(file) = fs::canonicalize(&self.path) else { return };
        self.shipped.extend(fs::read(&file).unwrap());
        fs::remove_file(file).unwrap();
    }
}

fn parse(line: &[u8]) -> Value {
    assert!(line.ends_with(b"\n"), "a line is unfinished");
    serde_json::from_slice(line).expect("every line is JSON")
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file() && !path.is_symlink()).collect()
}

#[test]
fn every_event_is_a_whole_line_or_is_counted_as_dropped() {
    let mut all_dropped = 0;
    let mut rotated = 0;
    let mut rotated_behind_links = 0;
    for seed in 0..SEEDS {
        let mut trial = Trial::new(seed);
        (0..STEPS).for_each(|number| trial.step(number));
        trial.settle();
        let near = files_in(trial.dir.path());
        let far = files_in(&trial.dir.path().join("elsewhere"));
        let contents = near.iter().chain(&far).map(|path| fs::read(path).unwrap());
        let mut written = BTreeSet::new();
        let mut dropped = 0;
        for content in contents.chain([trial.shipped.clone()]) {
            for line in content.split_inclusive(|byte| *byte == b'\n').map(parse) {
                match line["event"].as_u64() {
                    Some(event) => assert!(written.insert(event), "seed {seed}: {event} twice"),
                    None => dropped += line["dropped"].as_u64().unwrap(),
                }
            }
        }
        assert_eq!(written.len() as u64 + dropped, trial.events, "seed {seed}");
        assert_eq!(trial.counted.load(Ordering::Relaxed), dropped, "seed {seed}");
        let has_stamp = |path: &&PathBuf| path.file_name().unwrap().len() > 24;
        rotated += near.iter().filter(has_stamp).count();
        rotated_behind_links += far.iter().filter(has_stamp).count();
        all_dropped += dropped;
    }
    assert!(all_dropped > 0 && rotated > 0 && rotated_behind_links > 0);
}
