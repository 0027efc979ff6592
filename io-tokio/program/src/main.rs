//! The `quorate` executable: the server, or one of its tools.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_io_tokio::platform::avoid_huge_pages();
    quorate_io_tokio::version::set_commit(env!("QUORATE_COMMIT"));
    quorate_tools::main().unwrap_or_else(quorate_io_tokio::process::main)
}
