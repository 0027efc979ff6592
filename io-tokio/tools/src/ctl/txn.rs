//! `txn`: a transaction read from standard input.

use std::ffi::OsString;
use std::io::{BufRead, Lines, StdinLock};

use clap::{Args, Parser};
use quorate_io_tokio::cli::Called;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};

use super::print::PrintAnswers as _;
use super::{delete, get, line, put};
use crate::client::Session;
use crate::command_line::{self, Failure};

/// The long help of `txn`.
pub(super) const ABOUT: &str = "Runs several requests in one transaction.

Reads three lists from standard input, each ended by an empty line: comparisons, the requests to run
if all comparisons hold, and the requests to run otherwise.

mod(\"key1\") > \"0\"

put key1 \"overwrote-key1\"

put key1 \"created-key1\"
put key2 \"some extra key\"

A comparison is of ver(sion), c(reate), m(od), val(ue) or lease, with =, !=, < or >.";

/// Flags of `txn`.
#[derive(Args, Debug)]
pub(super) struct Arguments {
    /// print a prompt before each list
    #[arg(short, long)]
    interactive: bool,
    #[arg(value_name = "[options]")]
    operands: Vec<OsString>,
}

/// One request of a transaction.
#[derive(Debug, Parser)]
#[command(infer_subcommands = true, disable_help_flag = true, disable_help_subcommand = true)]
enum Operation {
    Get(get::Arguments),
    Put(put::Arguments),
    Del(delete::Arguments),
}

/// Runs `txn`.
pub(super) async fn txn(args: Arguments, session: &Session) -> Result<(), Failure> {
    if !args.operands.is_empty() {
        return Err(Failure::usage("txn command does not accept argument"));
    }
    let mut lines = std::io::stdin().lock().lines();
    let say = |what: &str| match args.interactive {
        true => command_line::print(format!("{what}\n").as_bytes()),
        false => Ok(()),
    };
    say("compares:")?;
    let compare = read_compares(&mut lines)?;
    say("success requests (get, put, del):")?;
    let success = read_operations(&mut lines, session.called).await?;
    say("failure requests (get, put, del):")?;
    let failure = read_operations(&mut lines, session.called).await?;
    let answer = session.send(None, &TxnRequest { compare, success, failure }).await?;
    session.printer()?.print(&answer)
}

/// Reads the next line; `None` if it is empty.
fn next(lines: &mut Lines<StdinLock<'_>>) -> Result<Option<String>, Failure> {
    let line = lines.next().ok_or_else(|| Failure::input("EOF"))?;
    let line = line.map_err(|error| Failure::input(error.to_string()))?;
    Ok(Some(line.trim().to_owned()).filter(|line| !line.is_empty()))
}

fn read_compares(lines: &mut Lines<StdinLock<'_>>) -> Result<Vec<Compare>, Failure> {
    let mut compares = Vec::new();
    while let Some(line) = next(lines)? {
        compares.push(line::parse_compare(&line)?);
    }
    Ok(compares)
}

async fn read_operations(
    lines: &mut Lines<StdinLock<'_>>,
    called: Called,
) -> Result<Vec<RequestOp>, Failure> {
    let mut operations = Vec::new();
    while let Some(line) = next(lines)? {
        operations.push(RequestOp { request: Some(parse_operation(&line, called).await?) });
    }
    Ok(operations)
}

async fn parse_operation(text: &str, called: Called) -> Result<Request, Failure> {
    let mut words = line::split(text)?;
    if words.len() < 2 {
        return Err(Failure::input(format!("invalid txn compare request: {text}")));
    }
    words.insert(0, "txn".into());
    let operation = command_line::flags::parse::<Operation>(&words, called).map_err(|error| {
        let why = match called {
            Called::Etcd => String::new(),
            Called::Quorate => format!(": {}", command_line::help::unreadable(&words, &error)),
        };
        Failure::input(format!("invalid txn request: {text}{why}"))
    })?;
    Ok(match operation {
        Operation::Get(args) => Request::RequestRange(args.request()?),
        // Standard input holds the transaction, not values.
        Operation::Put(args) => Request::RequestPut(args.request(|| None)?),
        Operation::Del(args) => Request::RequestDeleteRange(args.request().await?),
    })
}
