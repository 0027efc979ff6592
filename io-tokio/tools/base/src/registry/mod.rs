//! The service registry: three ordinary clients, which work with etcd too.
//!
//! ```text
//!   register --SkyDNS's format--> cluster --reader--> state --> discover: DNS and HTTP
//!   other programs, their formats --^                    '----> render: files
//! ```
//!
//! `state`, `dns`, and the state machines of `register` decide; they do no I/O and read no clock.

mod datacenters;
mod discover;
mod dns;
mod link;
pub mod maintenance;
mod reader;
mod register;
mod render;
pub mod services;
mod shell;
mod state;
mod state_file;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::client::internal::set_user_agent;
use quorate_io_tokio::logging::LogLevel;

use crate::client::Session;
use crate::command_line::mistakes::match_words;
use crate::command_line::{self, Failure, flags};

pub use dns::fixed_server;

/// The declarations of the commands.
pub fn declared() -> [clap::Command; 3] {
    [register::Arguments::command(), discover::Arguments::command(), render::Arguments::command()]
        .map(flags::as_go)
}

/// Runs the command that the first word names, if it is one of these.
pub fn main(words: &[OsString]) -> Option<ExitCode> {
    let name = words.first()?.to_str()?;
    if !["register", "discover", "render"].contains(&name) {
        return register::supervisor::main(words);
    }
    let command = declared().into_iter().find(|command| command.get_name() == name)?;
    let command = command.bin_name(format!("quorate {name}"));
    let matches = match match_words(&command, words, Called::Quorate) {
        Ok(matches) => matches,
        Err(error) => return Some(flags::print_usage(&error)),
    };
    set_user_agent("quorate-registry");
    Some(command_line::serve(LogLevel::Info, async {
        let session = Session::new(&matches)?;
        match name {
            "register" => register::run(parse(&matches)?, &session).await,
            "discover" => discover::run(parse(&matches)?, &session).await,
            _ => render::run(parse(&matches)?, &session).await,
        }
    }))
}

fn parse<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(matches).map_err(|error| Failure::new(error.to_string()))
}

#[cfg(test)]
mod tests;
