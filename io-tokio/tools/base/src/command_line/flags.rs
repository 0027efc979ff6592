//! Makes clap parse flags as Go's tools do.
//!
//! Tools declare plain clap flags. [`as_go`] then gives them pflag's rules: booleans take a value
//! after `=`, values may begin with a dash, numbers may be written `0x1f`, and errors have Go's
//! words. Flags may stand before the command that they belong to ([`behind_commands`]).

use std::any::TypeId;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Args, Command, Parser};
use quorate_io_tokio::cli::Called;
use quorate_io_tokio::units::parse_duration_with_days;

use super::mistakes::match_words;
use super::quote::quote;

/// The operands of a command without flags. Its usage shows none unless it has [`Usage::operands`].
#[derive(Args, Debug)]
pub struct Operands {
    #[arg(value_name = "")]
    operands: Vec<OsString>,
}

impl std::ops::Deref for Operands {
    type Target = [OsString];

    fn deref(&self) -> &[OsString] {
        &self.operands
    }
}

/// Provides the attribute `#[command(operands = "<name>")]`.
pub trait Usage {
    /// Sets how the usage shows the command's [`Operands`].
    fn operands(self, shown: &'static str) -> Self;
}

impl Usage for Command {
    fn operands(self, shown: &'static str) -> Self {
        self.mut_arg("operands", |arg| arg.value_name(shown))
    }
}

/// Parses words by Go's rules; the first word is the tool's name.
pub fn parse<T: Parser>(
    words: &[impl AsRef<std::ffi::OsStr>],
    called: Called,
) -> Result<T, clap::Error> {
    let words: Vec<OsString> = words.iter().map(|word| word.as_ref().into()).collect();
    let command = as_go(T::command());
    let words = behind_commands(&command, &words);
    T::from_arg_matches(&match_words(&command, &words, called)?)
}

/// The name of this program, for the tools that etcd has as commands of its server.
pub(crate) fn called() -> Called {
    Called::by(&std::env::args_os().next().unwrap_or_default().to_string_lossy())
}

/// Moves flags that a command does not know behind its subcommand: `gateway --endpoints=a start`
/// becomes `gateway start --endpoints=a`. The first word is the tool's name.
pub fn behind_commands(mut command: &Command, words: &[OsString]) -> Vec<OsString> {
    let mut before = Vec::new();
    let mut behind = Vec::new();
    let mut rest = words.iter();
    before.extend(rest.next());
    while let Some(word) = rest.as_slice().first().filter(|_| command.has_subcommands()) {
        let text = word.to_string_lossy();
        if let Some(below) = command.find_subcommand(word) {
            command = below;
            before.extend(rest.next());
        } else if text.len() > 1 && text.starts_with('-') && text != "--" {
            let known = find(command, &text);
            let takes_next = !text.contains('=') && known.is_none_or(|flag| !is_boolean(flag));
            let flag = rest.by_ref().take(1 + usize::from(takes_next));
            if known.is_some() { before.extend(flag) } else { behind.extend(flag) }
        } else {
            break;
        }
    }
    before.into_iter().chain(behind).chain(rest).cloned().collect()
}

/// Finds the flag that a word with one or two dashes names.
fn find<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
    command.get_arguments().find(|arg| match word.starts_with("--") {
        true => arg.get_long() == Some(name),
        false => arg.get_short().is_some_and(|short| name.starts_with(short)),
    })
}

/// Prints a parse error or the requested help, and returns the exit code.
pub fn print_usage(error: &clap::Error) -> ExitCode {
    // A closed output cannot be reported anywhere.
    let _ = error.print();
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Applies Go's rules to the flags of a command and of all its subcommands.
pub fn as_go(command: Command) -> Command {
    command.args_override_self(true).mut_args(arg_as_go).mut_subcommands(as_go)
}

fn arg_as_go(arg: Arg) -> Arg {
    let kind = arg.get_value_parser().type_id();
    match arg.get_action() {
        ArgAction::SetTrue => {
            let is_on = arg.get_default_values().iter().any(|value| value == "true");
            arg.action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .default_value(if is_on { "true" } else { "false" })
                .value_parser(boolean)
        }
        _ if arg.is_positional() => arg,
        _ if kind == TypeId::of::<i64>() => arg.allow_hyphen_values(true).value_parser(integer),
        _ if kind == TypeId::of::<u64>() => arg.allow_hyphen_values(true).value_parser(unsigned),
        _ => arg.allow_hyphen_values(true),
    }
}

/// Whether a flag is a boolean, after [`as_go`].
pub(crate) fn is_boolean(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

/// pflag's name for the type of a flag's value; empty for booleans.
pub(crate) fn kind(arg: &Arg) -> &'static str {
    let kind = arg.get_value_parser().type_id();
    match arg.get_action() {
        _ if kind == TypeId::of::<bool>() => "",
        _ if kind == TypeId::of::<i64>() => "int",
        _ if kind == TypeId::of::<u64>() => "uint",
        _ if kind == TypeId::of::<f64>() => "float",
        _ if kind == TypeId::of::<Duration>() => "duration",
        ArgAction::Append => "strings",
        _ => "string",
    }
}

/// Parses a duration such as `1m30s` or `7d`.
pub fn duration(word: &str) -> Result<Duration, String> {
    parse_duration_with_days(word).ok_or_else(|| {
        let is_number = |c: char| c.is_ascii_digit() || c == '.';
        let after = word.trim_start_matches(is_number);
        let unit = &after[..after.find(is_number).unwrap_or(after.len())];
        let quoted = quote(word.as_bytes());
        match (word.starts_with(is_number), unit) {
            (false, _) => format!("time: invalid duration {quoted}"),
            (true, "") => format!("time: missing unit in duration {quoted}"),
            (true, unit) => {
                format!("time: unknown unit {} in duration {quoted}", quote(unit.as_bytes()))
            }
        }
    })
}

fn boolean(word: &str) -> Result<bool, String> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(strconv_error("ParseBool", word, "invalid syntax")),
    }
}

fn integer(word: &str) -> Result<i64, String> {
    signed(word, magnitude)
}

/// Parses a number with an optional sign.
pub fn signed(
    word: &str,
    magnitude: impl FnOnce(&str) -> Result<u64, &'static str>,
) -> Result<i64, String> {
    let (is_negative, digits) = match word.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, word.strip_prefix('+').unwrap_or(word)),
    };
    let number = magnitude(digits).and_then(|number| {
        let number = i128::from(number);
        i64::try_from(if is_negative { -number } else { number }).map_err(|_| OUT_OF_RANGE)
    });
    number.map_err(|why| strconv_error("ParseInt", word, why))
}

/// Parses a number without a sign, in the base of its prefix.
pub fn unsigned(word: &str) -> Result<u64, String> {
    magnitude(word).map_err(|why| strconv_error("ParseUint", word, why))
}

/// Go's error for a number that exceeds its type.
const OUT_OF_RANGE: &str = "value out of range";

/// Parses a number in the base of its prefix, as `0x1f`.
fn magnitude(digits: &str) -> Result<u64, &'static str> {
    let lower = digits.to_ascii_lowercase();
    let (radix, rest) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some(_) if lower.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    number(&rest.replace('_', ""), radix)
}

/// Parses a number without a sign.
pub fn number(digits: &str, radix: u32) -> Result<u64, &'static str> {
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
        return Err("invalid syntax");
    }
    u64::from_str_radix(digits, radix).map_err(|_| OUT_OF_RANGE)
}

/// Formats an error of Go's `strconv`.
pub fn strconv_error(function: &str, word: &str, why: &str) -> String {
    format!("strconv.{function}: parsing {}: {why}", quote(word.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_may_stand_before_their_command() {
        let below = Command::new("start").arg(Arg::new("a").long("a"));
        let root = Command::new("x")
            .arg(Arg::new("known").long("known").short('k'))
            .subcommand(below.arg(Arg::new("rest").num_args(0..)));
        for (given, meant) in [
            ("x --a=1 start b", "x start --a=1 b"),
            ("x --a 1 --known 2 start", "x --known 2 start --a 1"),
            ("x -k start start --a=1", "x -k start start --a=1"),
            ("x start b --a=1", "x start b --a=1"),
            ("x --a=1", "x --a=1"),
            ("x -- start", "x -- start"),
            ("x", "x"),
        ] {
            let words: Vec<OsString> = given.split(' ').map(OsString::from).collect();
            assert_eq!(behind_commands(&root, &words).join(" ".as_ref()), meant);
        }
    }

    #[test]
    fn numbers_are_written_as_in_go() {
        for (word, number) in [
            ("0", 0),
            ("-5", -5),
            ("+7", 7),
            ("0x1F", 31),
            ("010", 8),
            ("0b101", 5),
            ("0o17", 15),
            ("1_000", 1_000),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(integer(word), Ok(number), "{word}");
        }
        let error = |word| integer(word).unwrap_err();
        assert_eq!(error("5s"), "strconv.ParseInt: parsing \"5s\": invalid syntax");
        assert_eq!(error(""), "strconv.ParseInt: parsing \"\": invalid syntax");
        assert_eq!(error("--1"), "strconv.ParseInt: parsing \"--1\": invalid syntax");
        assert_eq!(
            error("9223372036854775808"),
            "strconv.ParseInt: parsing \"9223372036854775808\": value out of range"
        );
        assert!(unsigned("-1").is_err());
    }
}
