//! `usage` and `clients`: who fills or loads the store.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use clap::Args;
use quorate_proto::usage::{Absent, ClientsRequest, Sizes};
use tonic::Code;

use super::alarms::Alarm;
use crate::client::{CallError, Calls as _, Refusal, Session};
use crate::command_line::flags::duration;
use crate::command_line::{Failure, print};
use crate::past::is_json;
use crate::usage::prefixes::{self, RowFlags};
use crate::usage::{ROWS_MAX, as_json, check_rows, clients, text};

pub(super) const USAGE_ABOUT: &str = "\
Shows which prefixes and keys fill the store, and which were written recently.

It descends by itself to what matters most. A row includes the rows indented below it. SIZE is
LIVE, the newest versions, plus HISTORY, which a compaction removes. WRITES and WRITTEN cover the
time of --since, and outlast a compaction.";

pub(super) const CLIENTS_ABOUT: &str = "\
Lists the heaviest clients of the whole cluster.

A client is an address, a user and a user agent. CALLS/S, BYTES/S, WATCHES and LEASES are those of
now. The other figures cover the time of --since. -w json has names and prefixes in full.";

/// The time for which members keep their figures.
const SINCE_MAX: Duration = Duration::from_secs(3_600);

/// Operands and flags of `usage`.
#[derive(Args, Debug)]
pub(super) struct Prefixes {
    #[command(flatten)]
    rows: RowFlags,
    /// time in which writes are counted, rounded up to minutes; at most 1h
    #[arg(long, default_value = "1h", value_parser = duration)]
    since: Duration,
    #[arg(value_name = "[prefix]")]
    operands: Vec<OsString>,
}

/// Flags of `clients`.
#[derive(Args, Debug)]
pub(super) struct Clients {
    /// most clients to list, up to 1000
    #[arg(long, default_value_t = 10)]
    rows: u64,
    /// time in which calls are counted, rounded up to minutes; at most 1h
    #[arg(long, default_value = "1h", value_parser = duration)]
    since: Duration,
}

/// Runs `usage`.
pub(super) async fn usage(args: Prefixes, session: &Session) -> Result<(), Failure> {
    let prefix = args.operands.first().map(|it| it.as_bytes()).unwrap_or_default();
    let request = args.rows.request(prefix, check_since(args.since)?)?;
    let is_json = is_json(&session.globals.write_out)?;
    let client = session.client().await?;
    let answer = client.send(session.within(), &request).await.map_err(explain)?;
    warn_of_absent(&answer.absent);
    if is_json {
        return print(as_json("PrefixesResponse", &answer).as_bytes());
    }
    let mut lines = vec![format!(
        "Store: {} at revision {}. Writes are those of {}.",
        text::fullness(answer.store_bytes, answer.quota_bytes),
        answer.revision,
        text::period(answer.seconds)
    )];
    let alarms = Alarm::fetch(&client, session).await;
    lines.extend(alarms.first().into_iter().flat_map(|it| it.lines()).map(String::from));
    lines.extend(prefixes::tree(prefix, &answer, true));
    lines.push(next_step(&answer.total.unwrap_or_default()));
    print_lines(&lines)
}

fn next_step(total: &Sizes) -> String {
    if *total == Sizes::default() {
        return "Nothing is stored here. `usage --children` lists the top level.".to_owned();
    }
    let last = match total.history_bytes > total.live_bytes {
        true => "`compaction REVISION` frees the history",
        false => "`usage PREFIX` looks closer",
    };
    format!("Next: `clients` names who writes; `limit set` bounds a prefix; {last}.")
}

/// Runs `clients`.
pub(super) async fn clients(args: Clients, session: &Session) -> Result<(), Failure> {
    let rows = check_rows(args.rows)?;
    let is_json = is_json(&session.globals.write_out)?;
    // The client with the most of one figure need not be among the rows of the table.
    let rows_max = if is_json { rows } else { ROWS_MAX };
    let request = ClientsRequest { rows_max, seconds: check_since(args.since)? };
    let answer = session.client().await?.send(session.within(), &request).await.map_err(explain)?;
    warn_of_absent(&answer.absent);
    if is_json {
        return print(as_json("ClientsResponse", &answer).as_bytes());
    }
    let period = text::period(answer.seconds);
    let mut lines = vec![format!("Clients of {period}. Rates, watches and leases are of now.")];
    lines.extend(clients::table(&answer, rows as usize));
    lines.push(String::new());
    lines.extend(clients::heaviest(&answer));
    lines.push("Next: `limit set` holds a client back; `--since 1m` shows recent load.".into());
    print_lines(&lines)
}

fn check_since(since: Duration) -> Result<u32, Failure> {
    if since.is_zero() || since > SINCE_MAX {
        return Err(Failure::usage("members keep the last hour; set --since between 1m and 1h"));
    }
    Ok(since.as_secs().max(1) as u32)
}

pub(super) fn print_lines(lines: &[String]) -> Result<(), Failure> {
    print((lines.join("\n") + "\n").as_bytes())
}

/// Names the members whose figures are missing, on standard error.
pub(super) fn warn_of_absent(absent: &[Absent]) {
    for member in absent {
        let why = match member.lacks_limits {
            true => "it runs etcd or an earlier release, which neither counts nor limits".into(),
            false => text::word(&member.reason),
        };
        eprintln!("Warning: figures of member {} are missing: {why}", text::word(&member.name));
    }
}

/// Whether the server lacks the service.
pub(super) fn is_unimplemented(error: &CallError) -> bool {
    matches!(error, CallError::Refused(status) if status.code() == Code::Unimplemented)
}

/// Whether the call was refused because its user is not root.
pub(super) fn needs_root(error: &CallError) -> bool {
    matches!(error.refusal(), Some(Refusal::PermissionDenied | Refusal::UserEmpty))
}

/// Says what to do about an error of the service.
pub(super) fn explain(error: CallError) -> Failure {
    Failure::new(match &error {
        _ if is_unimplemented(&error) => "this endpoint runs etcd or an earlier release of \
            Quorate, which lacks this command; set --endpoints to a member of this release. \
            `quorate utl usage` shows the sizes in a snapshot of any of them"
            .to_owned(),
        _ if needs_root(&error) => format!("{error}; set --user to a user with the role root"),
        CallError::Refused(status) if !error.is_lost() => status.message().to_owned(),
        _ => error.to_string(),
    })
}
