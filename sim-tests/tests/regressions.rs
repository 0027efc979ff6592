//! Replays every schedule that once failed, twice and under all oracles.

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use quorate_sim_tests::failure::replay;

fn schedules(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the folder of regressions can be read");
    let paths = entries.map(|entry| entry.expect("the entries of the folder can be read").path());
    let (folders, files): (Vec<_>, Vec<_>) = paths.partition(|path| path.is_dir());
    let mut found: Vec<_> = folders.iter().flat_map(|folder| schedules(folder)).collect();
    let is_schedule = |path: &PathBuf| path.extension().is_some_and(|it| it == "schedule");
    found.extend(files.into_iter().filter(is_schedule));
    found.sort();
    found
}

#[test]
fn saved_schedules_pass() {
    let found = schedules(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions")));
    assert!(!found.is_empty(), "there are regressions");
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(path) = found.get(next.fetch_add(1, Ordering::Relaxed)) {
            let text = std::fs::read_to_string(path).expect("a schedule can be read");
            assert!(catch_unwind(|| replay(&text)).is_ok(), "{} fails", path.display());
        }
    };
    let processors = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..processors).for_each(|_| _ = scope.spawn(work)));
}
