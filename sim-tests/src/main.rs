//! `quorate-sim`: runs seeds and replays failures.

mod cli;

use std::process::ExitCode;

use quorate_sim_tests::scenario::CoreMembers;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::main::<CoreMembers>()
}
