//! Crash cycles: a process with the real log and store is killed again and again, sometimes with a
//! power failure. After each restart, everything that was reported as durable must exist, and
//! nothing that was never written.
//!
//! ```text
//! QUORATE_CRASH_CYCLES=10000   number of cycles
//! QUORATE_CRASH_SEED=7         seed of the first cycle; each has its own
//! ```
//!
//! Each cycle opens what the previous one left; the folder is replaced from time to time. The
//! process dies at a random change of its disk, sometimes while it opens. Then unsynced data are
//! lost, torn or kept at random (`faulty_fs`).

use std::io::{BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use quorate_core::storage::Table;
use quorate_io_tokio::disk::store::Store;
use quorate_test_harness::{ignore, is_release_tier};

use super::member;
use super::model::Model;
use super::reports::{PREFIX, Report};
use crate::faulty_fs::{Faults, FaultyFs, Loss, Moment, Rng, Synced};
use crate::wait::Stopwatch;

/// Variable for the process under test: its folder, its seed, and the size of its log segments.
pub(crate) const LIFE_ENV: &str = "QUORATE_CRASH_LIFE";
/// Maximum number of checks whether a process has made all its changes. Counting checks instead of
/// time allows for a machine that pauses for a while.
const LOOKS_MAX: u32 = 2_400;
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// Changes after which a process may die while it opens; opening takes about this many.
const OPENING_CHANGES: u64 = 20;
/// Like `OPENING_CHANGES`, in a new folder.
const CREATION_CHANGES: u64 = 500;
/// Changes after which a process may die once it has opened.
const LIFE_CHANGES: u64 = 400;
const LIFE_FOLDER_SYNCS: u64 = 12;
/// Number of cycles in one folder.
const CYCLES_PER_FOLDER: u64 = 40;
/// Maximum number of changes that a loss reverts.
const REACH: u64 = 120;

/// Totals of several cycles.
#[derive(Debug, Default)]
struct Stats {
    cycles: u64,
    /// Number of processes that died before they had opened.
    opening: u64,
    /// Number of losses by kind: nothing, everything, the end, scattered parts.
    losses: [u64; 4],
    /// Number of refused starts because of garbage in the log's last write, which are allowed.
    refused: u64,
    words: u64,
    changes: u64,
    folders: u64,
}

/// Cycles on one disk.
struct Cycles {
    disk: FaultyFs,
    root: tempfile::TempDir,
    model: Model,
    folder: PathBuf,
    segment_bytes: u64,
    has_garbage: bool,
    /// Whether processes die just before names are synced, half of them without a power failure.
    is_about_names: bool,
    stats: Stats,
}

impl Cycles {
    fn begin() -> Self {
        let root = tempfile::tempdir().unwrap();
        let disk = FaultyFs::mount(root.path()).unwrap_or_else(|why| ignore(why));
        let model = Model::default();
        let stats = Stats::default();
        let folder = PathBuf::new();
        let segment_bytes = 0;
        let has_garbage = false;
        let is_about_names = false;
        Self { disk, root, model, folder, segment_bytes, has_garbage, is_about_names, stats }
    }

    fn go_elsewhere(&mut self, rng: &mut Rng) {
        if self.stats.folders > 0 {
            std::fs::remove_dir_all(&self.folder).unwrap();
        }
        self.stats.folders += 1;
        self.folder = self.root.path().join(self.stats.folders.to_string());
        self.segment_bytes = 16_384 << rng.below(5);
        self.model = Model::default();
        self.has_garbage = false;
    }

    /// Runs one process, kills it and applies a loss. Returns an error if the next start found
    /// wrong data.
    fn cycle(&mut self, seed: u64) -> Result<(), String> {
        let mut rng = Rng::new(seed);
        if self.stats.cycles.is_multiple_of(CYCLES_PER_FOLDER) {
            self.go_elsewhere(&mut rng);
        }
        self.stats.cycles += 1;
        let before = self.disk.changes();
        if rng.one_in(4) && !self.is_about_names {
            let is_fresh = !self.folder.exists();
            let changes = if is_fresh { CREATION_CHANGES } else { OPENING_CHANGES };
            self.disk.freeze_at(Moment::Change(1 + rng.below(changes)));
        }
        let moment = match rng.below(3) {
            _ if self.is_about_names => Moment::FolderSync(1 + rng.below(LIFE_FOLDER_SYNCS)),
            0 => Moment::FolderSync(1 + rng.below(LIFE_FOLDER_SYNCS)),
            _ => Moment::Change(1 + rng.below(LIFE_CHANGES)),
        };
        let (words, has_ended) = self.live(seed, moment);
        let changes = self.disk.changes();
        self.stats.changes += changes - before;
        self.model.start();
        for report in words {
            self.stats.words += 1;
            match self.model.hear(report) {
                Err(why) if self.has_garbage && why.contains("log segment") => {
                    self.stats.refused += 1;
                    self.go_elsewhere(&mut rng);
                    return Ok(());
                }
                outcome => outcome?,
            }
        }
        if has_ended {
            return Err("it ended, and said nothing".into());
        }
        self.stats.opening += u64::from(!self.model.has_opened);
        self.has_garbage &= !self.model.has_opened;
        let loss = self.draw_loss(changes, &mut rng);
        self.disk.cut(loss, &mut rng);
        Ok(())
    }

    /// Runs a process until its disk freezes, at the latest at `moment` after it has opened, and
    /// kills it. Returns its reports, and whether it ended by itself.
    fn live(&self, seed: u64, moment: Moment) -> (Vec<Report>, bool) {
        let mut child = start(&self.folder, seed, self.segment_bytes);
        let out = BufReader::new(child.stdout.take().unwrap());
        let go_ahead = child.stdin.take().unwrap();
        std::thread::scope(|scope| {
            let listening = scope.spawn(|| self.listen(out, go_ahead, moment));
            let mut looks = 0;
            let mut has_ended = false;
            while !has_ended && !self.disk.wait_until_frozen(LOOK_PAUSE) {
                has_ended = child.try_wait().unwrap().is_some();
                looks += 1;
                if looks == LOOKS_MAX {
                    break;
                }
            }
            // The process dies before the disk answers again, so it never sees the result of its
            // last call.
            child.kill().unwrap();
            self.disk.unfreeze();
            child.wait().unwrap();
            let words = listening.join().unwrap();
            assert!(looks < LOOKS_MAX, "it lives for ever: seed {seed}, {:?}", words.last());
            (words, has_ended)
        })
    }

    /// Reads all reports. After the process has opened, it waits until its changes are counted.
    fn listen(&self, out: impl BufRead, mut go_ahead: ChildStdin, moment: Moment) -> Vec<Report> {
        let lines = out.lines().map_while(Result::ok);
        let words = lines.filter_map(|line| serde_json::from_str(line.strip_prefix(PREFIX)?).ok());
        let count = |report: &Report| {
            if matches!(report, Report::Found(_)) {
                self.disk.freeze_at(moment);
                // A freeze during the opening may have got the process killed already.
                go_ahead.write_all(b"\n").ok();
            }
        };
        words.inspect(count).collect()
    }

    fn draw_loss(&mut self, changes: u64, rng: &mut Rng) -> Loss {
        let (kind, loss) = match rng.below(10) {
            1..=5 if self.is_about_names => (0, Loss::None),
            0 | 1 => (0, Loss::None),
            2 => (1, Loss::All),
            3 | 4 => (2, Loss::After(changes - rng.below(REACH.min(changes) + 1))),
            _ => {
                let unit = if rng.one_in(2) { 512 } else { 4096 };
                let has_garbage = rng.one_in(8);
                (3, Loss::Scattered { unit, has_garbage })
            }
        };
        self.stats.losses[kind] += 1;
        self.has_garbage |= matches!(loss, Loss::Scattered { has_garbage: true, .. });
        loss
    }
}

fn start(folder: &Path, seed: u64, segment_bytes: u64) -> Child {
    let life = format!("{seed} {segment_bytes} {}", folder.display());
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(LIFE_ENV, life).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.spawn().unwrap()
}

/// Runs instead of the tests in the process that `start` spawns.
pub(crate) fn run_process_under_test(life: &str) {
    let mut parts = life.splitn(3, ' ');
    let mut number = || parts.next().unwrap().parse().unwrap();
    let seed = number();
    let segment_bytes = number();
    member::live(Path::new(parts.next().unwrap()), seed, segment_bytes);
}

fn number_from(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |value| value.parse().unwrap())
}

#[test]
fn durable_data_survives_every_crash() {
    let mut cycles = Cycles::begin();
    let count = number_from("QUORATE_CRASH_CYCLES", if is_release_tier() { 60 } else { 20 });
    let first = number_from("QUORATE_CRASH_SEED", 1);
    let begun = Stopwatch::start();
    for seed in first..first + count {
        if let Err(why) = cycles.cycle(seed) {
            panic!("cycle of seed {seed}, of those from {first} on: {why}\n{:?}", cycles.stats);
        }
        if cycles.stats.cycles.is_multiple_of(500) {
            eprintln!("{begun} {:?}", cycles.stats);
        }
    }
    println!("{begun} {:?}", cycles.stats);
}

/// A process renames a file and dies before the new name is synced. The next one uses the new name
/// and removes files that it no longer needs; then the power fails.
#[test]
fn replaced_files_stay_until_renames_are_synced() {
    let mut cycles = Cycles::begin();
    cycles.is_about_names = true;
    let first = number_from("QUORATE_CRASH_SEED", 1);
    for seed in first..first + number_from("QUORATE_CRASH_CYCLES", 40) {
        if let Err(why) = cycles.cycle(seed) {
            panic!("cycle of seed {seed}, of those from {first} on: {why}\n{:?}", cycles.stats);
        }
    }
}

/// When fjall opens, it removes files that renamed ones replaced, so the new names must be durable
/// by then. fjall does not sync the folders of tables itself.
#[test]
fn store_syncs_its_directories_on_open() {
    let root = tempfile::tempdir().unwrap();
    let disk = FaultyFs::mount(root.path()).unwrap_or_else(|why| ignore(why));
    let folder = root.path().join("store");
    drop(Store::open(&folder).unwrap());
    disk.freeze_at(Moment::FolderSync(Table::ALL.len() as u64));
    std::thread::scope(|scope| {
        let opening = scope.spawn(|| Store::open(&folder).map(drop));
        let is_reached = disk.wait_until_frozen(crate::DEADLINE);
        disk.unfreeze();
        // The call that was blocked has failed by now.
        let _ = opening.join().unwrap();
        assert!(is_reached, "the folder of each table is synced");
    });
}

#[test]
fn disk_that_skips_syncs_is_detected() {
    for lie in [Synced::File, Synced::Folder] {
        let mut cycles = Cycles::begin();
        cycles.disk.set_faults(Faults { lies_about: Some(lie), ..Faults::default() });
        let found = (1..=300).find_map(|seed| cycles.cycle(seed).err().map(|why| (seed, why)));
        let (seed, why) = found.expect("cycles that lose something");
        println!("{lie:?}: cycle {seed}: {why:.200}");
    }
}
