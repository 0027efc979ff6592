//! Sends random requests to a Quorate process and to a real etcd. Every answer, every watch event
//! and every hash of the history must be equal.
//!
//! ```text
//! QUORATE_COMPAT_ETCD=path         the etcd to compare with; else one on PATH, else
//!                                  target/reference-etcd/etcd, which .ci/clients builds
//! QUORATE_COMPAT_SEEDS=200         number of scripts
//! QUORATE_COMPAT_OPERATIONS=500    operations per script
//! QUORATE_COMPAT_SEED=17           first seed; runs one script unless SEEDS is set
//! ```

use std::env;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;

use super::differences::DIFFERENCES;
use super::rng;
use super::run::{Mismatch, Stats, run};
use crate::support::{is_quick, number_from, reference_etcd};

/// Default number of scripts in a long run, and of operations.
const SEEDS: u64 = 8;
const OPERATIONS: u64 = 500;
/// Number of concurrent scripts.
const PARALLEL_RUNS: usize = 4;

#[test]
fn random_scripts_get_etcds_responses() {
    let etcd = reference_etcd::find();
    let seeds = if is_quick() { 2 } else { SEEDS };
    let usual = if env::var_os("QUORATE_COMPAT_SEED").is_some() { 1 } else { seeds };
    let count = number_from("QUORATE_COMPAT_SEEDS", usual);
    let operations = number_from("QUORATE_COMPAT_OPERATIONS", OPERATIONS);
    let first = number_from("QUORATE_COMPAT_SEED", 1);
    let seeds = Mutex::new(first..first + count);
    let results = Mutex::new(Vec::new());
    let run_some = || {
        while let Some(seed) = take(&seeds) {
            let result = run_one(&etcd, seed, operations);
            if let Err(mismatch) = &result {
                report(seed, operations, mismatch);
            }
            results.lock().unwrap().push((seed, result));
        }
    };
    std::thread::scope(|scope| {
        (0..PARALLEL_RUNS).for_each(|_| drop(scope.spawn(run_some)));
    });
    let mut total = Stats::default();
    let mut failed = Vec::new();
    for (seed, result) in results.into_inner().unwrap() {
        match result {
            Ok(stats) => total.add(stats),
            Err(_) => failed.push(seed),
        }
    }
    eprintln!("{count} scripts against {}: {total:#?}", etcd.display());
    assert!(failed.is_empty(), "answers differ in the scripts of seeds {failed:?}");
}

fn take(seeds: &Mutex<Range<u64>>) -> Option<u64> {
    seeds.lock().expect("nobody panics while holding it").next()
}

fn run_one(etcd: &Path, seed: u64, operations: u64) -> Result<Stats, Mismatch> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let operations = usize::try_from(operations).expect("a number of operations");
    runtime.expect("a runtime").block_on(run(etcd, seed, operations))
}

fn report(seed: u64, operations: u64, mismatch: &Mismatch) {
    eprintln!("--- seed {seed}: the answers differ after {} operations", mismatch.after);
    eprintln!("{}", mismatch.what);
    eprintln!(
        "repeat: QUORATE_COMPAT_SEED={seed} QUORATE_COMPAT_OPERATIONS={operations} \
         cargo test -p quorate --test acceptance compat:: -- --nocapture"
    );
}

#[test]
fn known_differences_are_documented() {
    let path = crate::support::round::workspace().join("docs/differences.md");
    let text = std::fs::read_to_string(path).expect("the list of differences");
    let tested =
        text.split("\n## ").find_map(|part| part.strip_prefix("Answers to unusual requests\n"));
    let tested = tested.expect("its part about this test");
    let documented: Vec<&str> =
        tested.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let known: Vec<&str> = DIFFERENCES.iter().map(|known| known.name).collect();
    assert_eq!(documented, known);
}

#[test]
fn same_seed_draws_same_values() {
    let draw = |seed| {
        let mut rng = rng::Rng::new(seed);
        (0..20).map(|_| rng.draw()).collect::<Vec<_>>()
    };
    assert_eq!(draw(7), draw(7));
    assert_ne!(draw(7), draw(8));
}
