//! The `quorate` executable: the server, or one of its tools.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Transparent huge pages make a small heap occupy many times its size. An error is harmless.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    quorate_io_tokio::version::set_commit(env!("QUORATE_COMMIT"));
    quorate_tools::main().unwrap_or_else(quorate_io_tokio::process::main)
}
