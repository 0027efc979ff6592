//! `quorate-sim`: runs seeds and replays failures.

mod cli;

use std::process::ExitCode;

use quorate_sim_tests::scenario::CoreMembers;

// A build with planted bugs counts its memory: see `cli/mutants/trial.rs`.
#[cfg(not(planted))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::main::<CoreMembers>()
}
