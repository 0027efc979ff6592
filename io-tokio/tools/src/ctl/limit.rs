//! `limit`: sets, lists and removes limits, and changes the store's quota.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_io_tokio::units::show_bytes;
use quorate_proto::usage::limits_request::Change;
use quorate_proto::usage::{Limit, LimitStatus, LimitsRequest, LimitsResponse};

use super::alarms::Alarm;
use super::usage::{explain, print_lines, warn_of_absent};
use crate::client::{Calls as _, Session};
use crate::command_line::flags::{Operands, Usage as _};
use crate::command_line::{Failure, print};
use crate::past::is_json;
use crate::usage::{as_json, text};

const SET_ABOUT: &str = "\
Adds a limit, or replaces the whole limit of that name.

A limit concerns the calls that match all of its --for flags. Deletions, compactions, renewals and
root's administration are never refused. A call above a rate waits as long as its deadline allows.
--for-prefix concerns calls whose keys lie below the prefix, not wider lists or watches.

  limit set jobs --for-prefix /jobs/ --stored-bytes 100MB
  limit set lister --for-address 10.0.0.7 --calls-per-second 10 --bytes-per-second 1MB
  limit set leaks --for-user app --watches 100 --leases 100 --report-only";

const SCOPE: &str = "Stored bytes hold for the cluster. \
    Rates, watches and leases hold at each member; the highest use is shown.";

/// The subcommands of `limit`.
#[derive(Debug, Subcommand)]
pub(super) enum Arguments {
    /// Adds a limit, or replaces the whole limit of that name
    #[command(long_about = SET_ABOUT)]
    Set(Box<Set>),
    /// Lists the limits, their use, and the calls that they have refused
    List,
    /// Removes a limit
    #[command(operands = "<name>")]
    Remove(Operands),
    /// Sets the quota of all members, such as 8GB; default returns to --quota-backend-bytes
    Quota {
        /// change it even if that stops all writes, or if a member's store is not known
        #[arg(long)]
        force: bool,
        #[arg(value_name = "<size>|default")]
        operands: Vec<OsString>,
    },
}

/// Operands and flags of `limit set`.
#[derive(Args, Debug)]
pub(super) struct Set {
    /// only calls of this user, or with this name in their certificate
    #[arg(long)]
    for_user: Vec<String>,
    /// only calls from this IP address, or from a network such as 10.0.0.0/24
    #[arg(long)]
    for_address: Vec<String>,
    /// only calls whose keys lie below this prefix, not wider lists or watches
    #[arg(long)]
    for_prefix: Vec<OsString>,
    /// most bytes below --for-prefix, history included, such as 100MB
    #[arg(long, value_parser = parse_size)]
    stored_bytes: Option<Size>,
    /// most calls a second, at each member
    #[arg(long)]
    calls_per_second: Option<u64>,
    /// most bytes read and written a second, at each member, such as 1MB
    #[arg(long, value_parser = parse_size)]
    bytes_per_second: Option<Size>,
    /// most open watches, at each member
    #[arg(long)]
    watches: Option<u64>,
    /// most live leases, at each member
    #[arg(long)]
    leases: Option<u64>,
    /// refuse nothing; only count what would wait or be refused
    #[arg(long)]
    report_only: bool,
    #[arg(value_name = "<name>")]
    operands: Vec<OsString>,
}

/// A number of bytes. A flag of the type `u64` would get Go's parser, which knows no units.
#[derive(Clone, Copy, Debug)]
struct Size(u64);

fn parse_size(word: &str) -> Result<Size, String> {
    let wrong = || "write a size such as 500kB, 100MB, 1.5GB or 8GiB".to_owned();
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let digits = &word[..word.len() - unit.len()];
    let unit = unit.trim_start();
    let number: f64 = digits.parse().map_err(|_| wrong())?;
    let factor = bytes_per_unit(unit).ok_or_else(wrong)?;
    let bytes = (number * factor).round();
    let advice = match digits.split_once('.') {
        Some((_, decimals)) if decimals.len() == 3 && number >= 1.0 => {
            "the point could separate thousands; write a size such as 1500kB or 1.5MB"
        }
        Some(_) if factor == 1.0 => "a number with a point needs a unit, such as 1.5MB",
        _ if number > 0.0 && number * factor < 1.0 => "that is less than a byte; write more, or 0",
        _ if bytes >= i64::MAX as f64 => "that is too large; write a size such as 100MB or 8GiB",
        _ => return Ok(Size(bytes as u64)),
    };
    Err(advice.to_owned())
}

fn bytes_per_unit(unit: &str) -> Option<f64> {
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let factor = |base: f64, units: [&str; 5]| {
        units.iter().zip(0..).find(|(it, _)| **it == unit).map(|(_, power)| base.powi(power))
    };
    factor(1_000.0, ["", "k", "m", "g", "t"])
        .or_else(|| factor(1_024.0, ["", "ki", "mi", "gi", "ti"]))
}

fn only_operand(operands: &[OsString], usage: &str) -> Result<String, Failure> {
    match operands {
        [only] => Ok(only.to_string_lossy().into_owned()),
        _ => Err(Failure::usage(usage)),
    }
}

/// Other flags take their last value. Here that would leave a client unlimited in silence.
fn at_most_one<T>(mut values: Vec<T>, flag: &str) -> Result<Option<T>, Failure> {
    if values.len() > 1 {
        return Err(Failure::usage(format!("a limit has one {flag}; set a limit for each")));
    }
    Ok(values.pop())
}

fn parse_prefix(word: OsString) -> Result<Bytes, Failure> {
    let prefix = word.into_vec();
    if prefix.ends_with(b"*") {
        return Err(Failure::usage("--for-prefix takes no pattern; leave out the *"));
    }
    // Keys such as names in LDAP have commas, too.
    if prefix.windows(2).any(|pair| pair == b",/" || pair == b"/,") {
        return Err(Failure::usage("a limit has one --for-prefix, no list; set a limit for each"));
    }
    Ok(prefix.into())
}

fn parse_change(args: Arguments) -> Result<Option<Change>, Failure> {
    Ok(Some(match args {
        Arguments::List => return Ok(None),
        Arguments::Set(set) => Change::Set(Limit {
            name: only_operand(&set.operands, "give the limit one name; --help has examples")?,
            user: at_most_one(set.for_user, "--for-user")?,
            address: at_most_one(set.for_address, "--for-address")?,
            prefix: at_most_one(set.for_prefix, "--for-prefix")?.map(parse_prefix).transpose()?,
            stored_bytes: set.stored_bytes.map(|it| it.0),
            calls_per_second: set.calls_per_second,
            bytes_per_second: set.bytes_per_second.map(|it| it.0),
            watches: set.watches,
            leases: set.leases,
            is_report_only: set.report_only,
        }),
        Arguments::Remove(operands) => {
            Change::Remove(only_operand(&operands, "name one limit; `limit list` shows them")?)
        }
        Arguments::Quota { operands, .. } => {
            let usage = "name a size above 0, such as 8GB, or `default` for --quota-backend-bytes";
            let word = only_operand(&operands, usage)?;
            match parse_size(&word) {
                Ok(Size(bytes)) if bytes > 0 => Change::QuotaBytes(bytes),
                _ if word == "default" => Change::QuotaBytes(0),
                Ok(_) => return Err(Failure::usage(usage)),
                Err(advice) => return Err(Failure::usage(format!("{advice}; or write `default`"))),
            }
        }
    }))
}

/// Runs a subcommand of `limit`; without one, it lists the limits.
pub(super) async fn run(args: Option<Arguments>, session: &Session) -> Result<(), Failure> {
    let force = matches!(args, Some(Arguments::Quota { force: true, .. }));
    let request = LimitsRequest { change: parse_change(args.unwrap_or(Arguments::List))?, force };
    let is_json = is_json(&session.globals.write_out)?;
    let client = session.client().await?;
    let mut answer = client.send(session.within(), &request).await.map_err(explain)?;
    warn_of_absent(&answer.absent);
    if is_json {
        return print(as_json("LimitsResponse", &answer).as_bytes());
    }
    print_lines(&match request.change {
        None => vec![quota(&answer), table(&answer.limits)],
        Some(Change::Set(Limit { name, .. })) => {
            answer.limits.retain(|it| it.limit.as_ref().is_some_and(|it| it.name == name));
            vec![format!("Limit {name} set"), table(&answer.limits)]
        }
        Some(Change::Remove(name)) => vec![format!("Limit {name} removed")],
        Some(Change::QuotaBytes(_)) => {
            let is_raised = Alarm::fetch(&client, session).await.contains(&Alarm::Quota);
            let next = after_quota(&answer, is_raised).map(String::from);
            [quota(&answer)].into_iter().chain(next).collect()
        }
    })
}

fn quota(answer: &LimitsResponse) -> String {
    let origin = match (answer.is_quota_set, answer.quota_bytes) {
        (true, _) => "`limit quota` has set the quota of all members",
        (false, 0) => "This member has no quota",
        (false, _) => "The quota is this member's --quota-backend-bytes",
    };
    format!("Store: {}. {origin}.", text::fullness(answer.store_bytes, answer.quota_bytes))
}

fn after_quota(answer: &LimitsResponse, is_alarm_raised: bool) -> Option<&'static str> {
    if (1..=answer.store_bytes).contains(&answer.quota_bytes) {
        return Some(
            "The store is full, so writes are refused. Next: raise the quota, or delete and \
             compact; then run `alarm disarm`.",
        );
    }
    is_alarm_raised.then_some("The alarm NOSPACE still refuses writes. Next: run `alarm disarm`.")
}

fn table(limits: &[LimitStatus]) -> String {
    if limits.is_empty() {
        return "No limits are set. `limit set --help` has examples.".to_owned();
    }
    let mut rows = vec![["NAME", "FOR", "LIMIT", "DELAYED", "REFUSED"].map(String::from).to_vec()];
    rows.extend(limits.iter().filter_map(cells));
    format!("{}\n{SCOPE}", text::columns(&rows, 0..0).join("\n"))
}

fn cells(status: &LimitStatus) -> Option<Vec<String>> {
    let limit = status.limit.as_ref()?;
    let join = |parts: &[Option<String>]| {
        parts.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(", ")
    };
    let calls = join(&[
        limit.user.as_ref().map(|it| format!("user {}", text::word(it))),
        limit.address.as_ref().map(|it| format!("address {}", text::word(it))),
        limit.prefix.as_ref().map(|it| format!("prefix {}", text::word(it))),
    ]);
    let stored = show_bytes(status.stored_bytes);
    let bounds = join(&[
        limit.stored_bytes.map(|it| format!("{stored} of {} stored", show_bytes(it))),
        limit.calls_per_second.map(|it| format!("{it} calls/s")),
        limit.bytes_per_second.map(|it| format!("{}/s", show_bytes(it))),
        limit.watches.map(|it| format!("{} of {it} watches", status.watches)),
        limit.leases.map(|it| format!("{} of {it} leases", status.leases)),
    ]);
    let mode = if limit.is_report_only { " (report only)" } else { "" };
    let refused = format!("{}{mode}", status.refusals);
    Some(vec![text::word(&limit.name), calls, bounds, status.delays.to_string(), refused])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_or_binary_units() {
        let sizes = ["7", "7B", "4.1 MB", "2g", "8GiB"].map(|it| parse_size(it).unwrap().0);
        assert_eq!(sizes, [7, 7, 4_100_000, 2_000_000_000, 8 << 30]);
        for word in ["", "MB", "-1", "1e3", "1.2.3", "1iB", "99999999TB"] {
            assert!(parse_size(word).is_err(), "{word}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_mean_them_or_refused() {
        let sizes = ["050", "10m", "10Mb", "0.125kB", "1.1KiB", "0"];
        let sizes = sizes.map(|it| parse_size(it).unwrap().0);
        assert_eq!(sizes, [50, 10_000_000, 10_000_000, 125, 1_126, 0]);
        for (words, advice) in [
            (&["1.000", "1.500MB"][..], "thousands"),
            (&["1.5", "1.5B", "0.500", "1."], "needs a unit"),
            (&["0.0001kB"], "less than a byte"),
            (&["1,000", "1,5MB", "1_000", "1 000", "0x10"], "such as 500kB"),
            (&["9223372036854775808"], "too large"),
        ] {
            for word in words {
                assert!(parse_size(word).unwrap_err().contains(advice), "{word}");
            }
        }
    }
}
