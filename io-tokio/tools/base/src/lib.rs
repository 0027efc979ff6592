//! The tools that carry traffic, and the code that all tools share.
//!
//! `quorate-tools` has the commands that mostly wait for a server or a person. Release builds
//! optimize only this crate, which saves a quarter of the time in which the tools are compiled.
//!
//! **This crate promises nothing.** Use its items through `quorate-tools`, which exports `bench`,
//! `proxy` and `tcp_gateway` as a whole. So a new item in these three must stay private.

#[doc(hidden)]
pub mod bench;
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod command_line;
#[doc(hidden)]
pub mod proxy;
#[doc(hidden)]
pub mod registry;
#[doc(hidden)]
pub mod renamed;
#[doc(hidden)]
pub mod tcp_gateway;

/// The commands and flags of `quorate bench`, for completions.
pub fn declared_bench() -> clap::Command {
    bench::declared("bench")
}
