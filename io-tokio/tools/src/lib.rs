//! The command-line tools of the `quorate` program.
//!
//! ```
//! use std::process::ExitCode;
//!
//! // A tool takes a command line, prints its output, and returns the exit code of etcd's tool.
//! let utl = |line: &str| {
//!     quorate_tools::utl::main(&line.split(' ').map(String::from).collect::<Vec<_>>())
//! };
//! assert_eq!(utl("etcdutl version"), ExitCode::SUCCESS);
//! assert_eq!(utl("etcdutl snapshot status missing.db"), ExitCode::from(1));
//! ```
//!
//! | Command | Module | Like |
//! |---|---|---|
//! | `quorate dev` | `dev`: a throw-away cluster for tests, also with faults | |
//! | `quorate ctl` | [`ctl`]: the client | `etcdctl` |
//! | `quorate utl` | [`utl`]: work on the files of a stopped member | `etcdutl` |
//! | `quorate secret` | `secret`: the secret file, and certificates from it | |
//! | `quorate backup` | `backup`: reads the continuous backup | |
//! | `quorate register`, `discover`, `render` | `registry`: the service registry | |
//! | `quorate bench` | `bench`: the load generator | etcd's `benchmark` |
//! | `quorate gateway` | `tcp_gateway`: forwards connections | `etcd gateway` |
//! | `quorate grpc-proxy` | `proxy`: forwards calls | `etcd grpc-proxy` |
//!
//! They share `client`, `command_line`, `past` and `usage`, and use the server's library: its
//! connections, TLS, DNS, and the formats of its files.
//!
//! Release builds do not optimize this crate. Code that runs for each request of a load, or for
//! each key of a store, belongs in `quorate-tools-base` or in the server's library.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_root::*;

#[doc(hidden)]
pub use quorate_tools_base::{bench, proxy, tcp_gateway};

mod backup;
mod completion;
pub mod ctl;
mod dev;
mod entry_point;
mod member_rows;
mod past;
#[doc(hidden)]
pub mod registry {
    pub use quorate_tools_base::registry::fixed_server;
    pub(crate) use quorate_tools_base::registry::{declared, main, maintenance, services};
}
#[doc(hidden)]
pub mod renamed;
mod secret;
mod usage;
pub mod utl;

use std::ffi::OsString;
use std::process::ExitCode;

use quorate_io_tokio::cli::Called;
use quorate_io_tokio::client::internal::set_user_agent;
use quorate_io_tokio::process::first_process;
use quorate_tools_base::{client, command_line};

use command_line::Failure;
use command_line::mistakes::{describe_unknown, nearest};

/// Runs the tool that the name of this program or its first argument calls. Returns `None` if that
/// is none of them, but the server.
pub fn main() -> Option<ExitCode> {
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default().to_string_lossy().into_owned();
    let words: Vec<OsString> = words.collect();
    first_process::end_by_signals();
    if let Some(code) = entry_point::main(&program, &words) {
        return Some(code);
    }
    if let Some(words) = ctl::called(&program, &words) {
        set_user_agent("quorate-ctl");
        return Some(ctl::main(&words));
    }
    if let Some(words) = bench::called(&words) {
        set_user_agent("quorate-bench");
        return Some(bench::main(&words));
    }
    // The remaining commands only take text.
    let text: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(text) = utl::called(&program, &text) {
        return Some(utl::main(&text));
    }
    if text.first().is_some_and(|word| word == "dev") {
        return Some(dev::main(&words));
    }
    if text.first().is_some_and(|word| word == "backup") {
        set_user_agent("quorate-backup");
        return Some(backup::main(&words));
    }
    if text.first().is_some_and(|word| word == "secret") {
        return Some(secret::main(&words));
    }
    if let Some(code) = registry::main(&words).or_else(|| ctl::supervisor::main(&words)) {
        return Some(code);
    }
    if tcp_gateway::is_called(&text) {
        set_user_agent("quorate-gateway");
        return Some(tcp_gateway::main(&text));
    }
    if proxy::is_called(&text) {
        set_user_agent("quorate-grpc-proxy");
        return Some(proxy::main(&text));
    }
    let word = text.first().filter(|_| Called::by(&program) == Called::Quorate)?;
    suggest_tool(word).map(|text| Failure::new(text.trim_end()).end())
}

/// The error for a mistyped tool, or for a command without its tool. The server answers all else.
fn suggest_tool(word: &str) -> Option<String> {
    if word.starts_with('-') || ["", "help", "version"].contains(&word) {
        return None;
    }
    let program = completion::all_tools();
    let having = program.get_subcommands().filter(|tool| tool.find_subcommand(word).is_some());
    let commands: Vec<_> = having.map(|tool| format!("{} {word}", tool.get_name())).collect();
    let tools = program.get_subcommands().map(clap::Command::get_name);
    let tools: Vec<&str> = tools.chain(["gateway", "grpc-proxy"]).collect();
    let meant = match commands.is_empty() {
        true => nearest(&tools, word.trim_start_matches("etcd")),
        false => commands.iter().map(String::as_str).collect(),
    };
    (!meant.is_empty()).then(|| describe_unknown("quorate", word, &meant))
}

#[cfg(test)]
mod tests;
