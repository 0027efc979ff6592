//! Refuses mistakes that etcd's tools let pass. Under their names, these mistakes still pass.
//!
//! | Mistake | etcd's tools |
//! |---|---|
//! | `lease remove 1`, `help lase` | print the help, and succeed |
//! | `put key two words`, `member list 1` | ignore the last operand |
//! | `--limit 010` | read 8 |
//! | `--rev -5` | read the newest revision |
//!
//! The checks follow from the declarations of commands, so they also hold for a new command.

use std::any::TypeId;
use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use quorate_io_tokio::cli::{Called, is_misread_as_octal};

use super::help::{invalid_subcommand, locate, shown};
use super::quote::quote;

/// The ID of operands whose command has a better error for too many of them.
pub const COUNTED_BY_COMMAND: &str = "counted_by_command";
/// Most letters that may differ between a mistyped command and a suggestion.
pub(super) const TYPOS_MAX: usize = 2;
/// Words that people take for each other. The first one that is a command is suggested.
const SYNONYMS: [&[&str]; 5] = [
    &["remove", "delete", "del", "revoke", "disarm", "rm", "unset", "clear", "drop"],
    &["list", "get", "status", "show", "ls", "info"],
    &["new", "add", "set", "put", "grant", "create"],
    &["enable", "on", "start", "run"],
    &["disable", "off", "cancel", "stop"],
];

/// Parses words, of which the first is the tool's name.
pub fn match_words(
    root: &Command,
    words: &[OsString],
    called: Called,
) -> Result<ArgMatches, clap::Error> {
    let parsed = root.clone().try_get_matches_from(words);
    if called == Called::Etcd {
        return parsed;
    }
    let matches = parsed.map_err(|error| match invalid_subcommand(&error) {
        Some(word) => {
            // clap's own command `help` is not among the declarations.
            let words: Vec<_> = words[1..].iter().filter(|it| *it != "help").cloned().collect();
            let mut path = locate(root, &words);
            // `locate` also follows abbreviations, which not all tools take.
            path.retain(|command| command.has_subcommands());
            unknown_command(&path, &word)
        }
        None => error,
    })?;
    check(&[root], &matches).map(|()| matches)
}

/// Checks the last command of the path, and those below it.
fn check(path: &[&Command], matches: &ArgMatches) -> Result<(), clap::Error> {
    let command = path[path.len() - 1];
    for arg in command.get_arguments() {
        let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        let values: Vec<String> = values.map(|it| it.to_string_lossy().into_owned()).collect();
        if !arg.is_positional() {
            values.iter().try_for_each(|word| check_number(arg, word))?;
        } else if command.get_name() == "help" {
            check_topic(path[0], &values)?;
        } else {
            check_count(arg, &values)?;
        }
    }
    let below = matches.subcommand();
    match below.and_then(|(name, below)| Some((command.find_subcommand(name)?, below))) {
        Some((command, matches)) => check(&[path, &[command]].concat(), matches),
        None => Ok(()),
    }
}

fn check_number(arg: &Arg, word: &str) -> Result<(), clap::Error> {
    let kind = arg.get_value_parser().type_id();
    let flag = arg.get_long().unwrap_or_default();
    let advice = match word {
        _ if kind != TypeId::of::<i64>() && kind != TypeId::of::<u64>() => return Ok(()),
        _ if is_misread_as_octal(word) => {
            "leave out the leading zero, which makes the number octal"
        }
        // Scripts for etcdctl write -1 for "none", which is also what it means.
        _ if word.starts_with('-') && word != "-1" => "write a number of 0 or more",
        _ => return Ok(()),
    };
    let text = format!("invalid argument \"{word}\" for \"--{flag}\" flag: {advice}\n");
    Err(clap::Error::raw(ErrorKind::ValueValidation, text))
}

fn check_topic(root: &Command, words: &[String]) -> Result<(), clap::Error> {
    let path = locate(root, &words.iter().map(OsString::from).collect::<Vec<_>>());
    match words.get(path.len() - 1) {
        Some(word) => Err(unknown_command(&path, word)),
        None => Ok(()),
    }
}

fn check_count(arg: &Arg, operands: &[String]) -> Result<(), clap::Error> {
    // An empty variable of a script loses nothing if it is ignored.
    let count = operands.iter().rposition(|word| !word.is_empty()).map_or(0, |last| last + 1);
    let text = match operands_max(arg).filter(|most| count > *most) {
        None => return Ok(()),
        Some(0) => describe_stray(&operands[count - 1]) + "\n",
        // The operand that is too many may be a password, so it is not shown.
        Some(most) => format!(
            "too many arguments: the command takes at most {most}; put text with spaces in quotes\n"
        ),
    };
    Err(clap::Error::raw(ErrorKind::TooManyValues, text))
}

pub(super) fn describe_stray(word: &str) -> String {
    format!("unexpected argument {}; leave it out", quote(word.as_bytes()))
}

/// The number of operands that the usage shows: 2 for `[options] <key> [range_end]`.
fn operands_max(arg: &Arg) -> Option<usize> {
    let usage = arg.get_value_names()?.first()?.as_str();
    // A remark in parentheses, or another argument, may follow.
    let usage = usage.split('(').next()?.split("[--]").next()?.replace("[options]", "");
    let is_bounded = usage.is_empty() || (usage.contains(['<', '[']) && !usage.contains("..."));
    let is_counted = is_bounded && !arg.is_last_set() && arg.get_id() != COUNTED_BY_COMMAND;
    is_counted.then(|| usage.matches(['<', '[']).count())
}

/// Suggests all commands of the group if none is near.
fn unknown_command(path: &[&Command], word: &str) -> clap::Error {
    let below = path.last().into_iter().flat_map(|command| command.get_subcommands());
    let names: Vec<&str> = below.map(Command::get_name).collect();
    let meant = Some(nearest(&names, word)).filter(|meant| !meant.is_empty()).unwrap_or(names);
    let text = describe_unknown(&shown(path), word, &meant);
    clap::Error::raw(ErrorKind::InvalidSubcommand, text)
}

/// The error text for a word that is no command of `name`, in the layout of Go's cobra.
pub fn describe_unknown(name: &str, word: &str, suggestions: &[&str]) -> String {
    let lines: String = suggestions.iter().map(|name| format!("\t{name}\n")).collect();
    let lines = if lines.is_empty() { lines } else { format!("\n\nDid you mean this?\n{lines}") };
    format!(
        "unknown command {} for {}{lines}\nRun '{name} --help' for usage.\n",
        quote(word.as_bytes()),
        quote(name.as_bytes())
    )
}

/// Finds a synonym of the word, or else the names that it begins, or else the most similar ones.
pub fn nearest<'a>(names: &[&'a str], word: &str) -> Vec<&'a str> {
    let word = word.to_lowercase();
    let mut synonyms = SYNONYMS.into_iter().filter(|all| all.contains(&&*word)).flatten();
    if let Some(synonym) = synonyms.find(|synonym| names.contains(synonym)) {
        return vec![synonym];
    }
    let distance = |name: &str| if name.starts_with(&word) { 0 } else { typos(name, &word) };
    let least = names.iter().map(|name| distance(name)).min().filter(|it| *it <= TYPOS_MAX);
    names.iter().copied().filter(|name| Some(distance(name)) == least).collect()
}

/// The edit distance between two words.
pub(super) fn typos(one: &str, other: &str) -> usize {
    let mut row: Vec<usize> = (0..=other.chars().count()).collect();
    for (number, letter) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], number + 1);
        for (place, wanted) in other.chars().enumerate() {
            let changed = diagonal + usize::from(letter != wanted);
            diagonal = row[place + 1];
            row[place + 1] = changed.min(row[place] + 1).min(diagonal + 1);
        }
    }
    row[other.chars().count()]
}
