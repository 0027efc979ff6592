//! `del`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use quorate_proto::etcdserverpb::DeleteRangeRequest;

use super::get::{bytes, range};
use super::print::PrintAnswers as _;
use crate::client::{Calls as _, Session};
use crate::command_line::Failure;
use crate::command_line::quote::quote;

/// Time to interrupt the command before a range is deleted.
const SECOND_THOUGHTS: Duration = Duration::from_secs(2);

/// Operands and flags of `del`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// delete all keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// print the deleted keys and values
    #[arg(long)]
    prev_kv: bool,
    /// delete this key and all keys after it
    #[arg(long)]
    from_key: bool,
    /// delete a range without waiting 2 seconds first
    #[arg(long)]
    range: bool,
    #[arg(value_name = "[options] <key> [range_end]")]
    operands: Vec<OsString>,
}

/// Runs `del`.
pub(super) async fn delete(args: Arguments, session: &Session) -> Result<(), Failure> {
    let request = args.request().await?;
    let client = session.client().await?;
    let answer = client.send(session.within(), &request).await?;
    session.printer()?.print(&answer)
}

impl Arguments {
    /// Builds the request; waits first if it deletes a range.
    pub(super) async fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        let (key, range_end) = match self.operands.as_slice() {
            [key] => (key, None),
            [key, end] => (key, Some(end)),
            _ => {
                return Err(Failure::usage(
                    "del command needs one argument as key and an optional argument as range_end",
                ));
            }
        };
        let end = range_end.map(bytes);
        let (from, to) = range(bytes(key), end.clone(), self.prefix, self.from_key)?;
        if let Some(end) = end.filter(|_| !self.range) {
            eprintln!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command \
                 within next 2 seconds to cancel. You can provide `--range` flag to avoid the \
                 delay.",
                quote(&from),
                quote(&end)
            );
            tokio::time::sleep(SECOND_THOUGHTS).await;
        }
        Ok(DeleteRangeRequest { key: from, range_end: to, prev_kv: self.prev_kv })
    }
}
