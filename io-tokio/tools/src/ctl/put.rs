//! `put` and `compaction`.

use std::ffi::OsString;
use std::io::Read as _;

use bytes::Bytes;
use clap::Args;
use quorate_proto::etcdserverpb::{CompactionRequest, PutRequest};

use super::get::bytes;
use super::number::{parse_decimal, parse_lease};
use super::print::PrintAnswers as _;
use crate::client::Session;
use crate::command_line::{self, Failure};

/// The long help of `put`.
pub(super) const ABOUT: &str = "Sets the value of a key.

A word that begins with '-' is read as a flag; write '--' before such a value:

$ put <key> -- <value>
$ put -- <key> <value>

Without a value and without --ignore-value, the value is read from standard input:

$ cat file | put <key>";

/// Operands and flags of `put`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// lease to attach to the key, in hexadecimal
    #[arg(long, default_value = "0")]
    lease: String,
    /// print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// keep the current value
    #[arg(long)]
    ignore_value: bool,
    /// keep the current lease
    #[arg(long)]
    ignore_lease: bool,
    #[arg(value_name = "[options] <key> <value> (<value> can also be given from stdin)")]
    operands: Vec<OsString>,
}

/// Runs `put`.
pub(super) async fn put(args: Arguments, session: &Session) -> Result<(), Failure> {
    let request = args.request(|| {
        let mut value = Vec::new();
        let read = std::io::stdin().lock().read_to_end(&mut value);
        read.is_ok().then(|| value.into())
    })?;
    let answer = session.send(session.within(), &request).await?;
    session.printer()?.print(&answer)
}

impl Arguments {
    /// Builds the request; `read` returns the value if it is not among the operands.
    pub(super) fn request(
        &self,
        read: impl FnOnce() -> Option<Bytes>,
    ) -> Result<PutRequest, Failure> {
        const NEEDS: &str = "put command needs 1 argument and input from stdin or 2 arguments";
        let key = self.operands.first().ok_or_else(|| Failure::usage(NEEDS))?;
        if self.ignore_value && self.operands.len() > 1 {
            return Err(Failure::usage(
                "put command needs only 1 argument when 'ignore-value' is set",
            ));
        }
        let value = match self.operands.get(1) {
            _ if self.ignore_value => Bytes::new(),
            Some(word) => bytes(word),
            None => {
                read().filter(|value| !value.is_empty()).ok_or_else(|| Failure::usage(NEEDS))?
            }
        };
        let lease = parse_lease(&self.lease).map_err(|error| {
            Failure::usage(format!("bad lease ID ({error}), expecting ID in Hex"))
        })?;
        Ok(PutRequest {
            key: bytes(key),
            value,
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}

/// Operands and flags of `compaction`.
#[derive(Args, Debug)]
pub(super) struct Compaction {
    /// wait until the old revisions are deleted from disk
    #[arg(long)]
    physical: bool,
    #[arg(value_name = "[options] <revision>")]
    operands: Vec<OsString>,
}

/// Runs `compaction`.
pub(super) async fn compact(args: Compaction, session: &Session) -> Result<(), Failure> {
    let [revision] = args.operands.as_slice() else {
        return Err(Failure::usage("compaction command needs 1 argument"));
    };
    let revision = parse_decimal(revision).map_err(Failure::new)?;
    let request = CompactionRequest { revision, physical: args.physical };
    session.send(session.within(), &request).await?;
    command_line::print(format!("compacted revision {revision}\n").as_bytes())
}
