//! The simulator and madsim give equal verdicts. For more seeds, run `quorate-sim on-madsim --seeds
//! 500`, built with `--cfg madsim`.
#![cfg(madsim)]

use quorate_sim_tests::second::{ask_both, plan, try_out};

const SECONDS: u64 = 5;

#[test]
fn both_schedulers_find_nothing() {
    for seed in 0..10 {
        let opinions = ask_both(&plan(seed, 3, SECONDS));
        assert_eq!(opinions.world, None, "seed {seed}");
        assert_eq!(opinions.trial.violation, None, "seed {seed}");
        // Calls take longer on madsim, so fewer fit into the same time.
        assert!(opinions.trial.answered > 50, "seed {seed}: {:?}", opinions.trial);
    }
}

#[test]
fn madsim_run_is_deterministic() {
    let plan = plan(3, 3, SECONDS);
    assert_eq!(try_out(&plan), try_out(&plan));
}
