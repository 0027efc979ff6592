//! Reports of who fills or loads the store, which `quorate ctl` and `quorate utl` share.
//!
//! Invariants
//! - Keys, user names, user agents and errors are escaped, so each stays within its line.
//! - With its default number of rows, a report has at most 24 lines.

pub(crate) mod clients;
pub(crate) mod prefixes;
pub(crate) mod text;

use prost::Message;
use quorate_io_tokio::gateway::go_message;

use crate::command_line::Failure;

/// Most rows that a member returns.
pub(crate) const ROWS_MAX: u32 = 1_000;

/// Checks the value of `--rows`.
pub(crate) fn check_rows(rows: u64) -> Result<u32, Failure> {
    let rows = u32::try_from(rows).ok().filter(|rows| (1..=ROWS_MAX).contains(rows));
    rows.ok_or_else(|| Failure::usage(format!("set --rows to a number from 1 to {ROWS_MAX}")))
}

/// The message with this name as a line of JSON, in the dialect of the other commands.
pub(crate) fn as_json(name: &str, message: &impl Message) -> String {
    let json = go_message(&format!("quorateusage.{name}"), &message.encode_to_vec());
    json.expect("the message was encoded just now") + "\n"
}
