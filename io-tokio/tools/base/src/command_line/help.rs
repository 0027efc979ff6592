//! Help texts and usage errors, in the layout of Go's cobra.
//!
//! ```text
//! Gets a key, or a range of keys                $ tool get --nope
//!                                               Error: unknown flag: --nope
//! Usage:                                        Usage:
//!   tool get [options] <key> [flags]              tool get [options] <key> [flags]
//!
//! Flags:                                        Flags:
//!       --limit int   maximum number of results ...
//! ```
//!
//! Each command declares its operands as one positional argument, whose value name is shown
//! unchanged.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

use super::flags::{is_boolean, kind};
use super::mistakes::{TYPOS_MAX, describe_stray, describe_unknown, typos};
use super::quote::quote;

/// Least width of the column of command names.
const NAME_WIDTH_MIN: usize = 11;

/// A title, and the commands listed under it.
pub type Group = (&'static str, &'static [&'static str]);

/// The help of a tool.
pub struct Manual<'a> {
    /// The tool's root command, with Go's rules for flags.
    pub root: &'a Command,
    /// How its commands are grouped.
    pub groups: &'a [Group],
    /// The last line of every help text.
    pub footer: String,
}

/// The output of a call that only prints text: help, or a usage error.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// To standard output.
    pub out: String,
    /// To standard error.
    pub err: String,
    /// The exit code.
    pub code: u8,
}

impl Reply {
    /// Prints it and returns the exit code.
    pub fn print(&self) -> ExitCode {
        eprint!("{}", self.err);
        match super::print(self.out.as_bytes()) {
            Ok(()) => ExitCode::from(self.code),
            Err(failure) => failure.end(),
        }
    }
}

impl Manual<'_> {
    /// Follows words through the subcommands; the path begins with the tool itself.
    pub fn locate(&self, words: &[OsString]) -> Vec<&Command> {
        locate(self.root, words)
    }

    /// The help text of a command.
    pub fn help(&self, path: &[&Command]) -> String {
        let command = path[path.len() - 1];
        let about = command.get_long_about().or_else(|| command.get_about());
        let about = about.map(ToString::to_string).unwrap_or_default();
        format!("{}\n\n{}{}\n", about.trim_end(), self.usage(path), self.footer)
    }

    /// The usage part of a help text.
    pub fn usage(&self, path: &[&Command]) -> String {
        let command = path[path.len() - 1];
        let name = shown(path);
        let mut text = "Usage:".to_owned();
        if command.has_subcommands() {
            text += &format!("\n  {name} [command]");
        } else {
            text += &format!("\n  {name}{} [flags]", operands(command));
        }
        if let Some(examples) = command.get_after_help() {
            text += &format!("\n\nExamples:\n{examples}");
        }
        text += &self.commands(path);
        if path.len() > 1 {
            let own: Vec<&Arg> = command.get_arguments().filter(|arg| is_shown(arg)).collect();
            text += "\n\nFlags:\n";
            text += lines(own, Some(command.get_name())).trim_end();
        }
        let inherited = path[..path.len() - 1].iter().skip(1);
        let inherited = inherited.flat_map(|command| command.get_arguments());
        let inherited: Vec<&Arg> = inherited.filter(|arg| arg.is_global_set()).collect();
        if !inherited.is_empty() {
            text += "\n\nGlobal Flags:\n";
            text += lines(inherited, None).trim_end();
        }
        if command.has_subcommands() {
            text += &format!(
                "\n\nUse \"{name} [command] --help\" for more information about a command."
            );
        }
        text + "\n"
    }

    /// The list of subcommands.
    fn commands(&self, path: &[&Command]) -> String {
        let command = path[path.len() - 1];
        let mut below: Vec<&Command> =
            command.get_subcommands().filter(|command| !command.is_hide_set()).collect();
        below.sort_by_key(|command| command.get_name());
        let width = below.iter().map(|command| command.get_name().len()).max().unwrap_or(0);
        let width = width.max(NAME_WIDTH_MIN);
        let line = |command: &&Command| {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            format!("\n  {:width$} {about}", command.get_name())
        };
        if below.is_empty() || path.len() > 1 {
            let lines: String = below.iter().map(line).collect();
            return if lines.is_empty() {
                lines
            } else {
                format!("\n\nAvailable Commands:{lines}")
            };
        }
        let group = |(title, names): &Group| {
            let members = below.iter().filter(|command| names.contains(&command.get_name()));
            format!("\n\n{title}{}", members.map(line).collect::<String>())
        };
        self.groups.iter().map(group).collect()
    }

    /// The list of global flags.
    pub fn options(&self) -> String {
        lines(self.root.get_arguments().filter(|arg| is_shown(arg)).collect(), None)
    }

    /// The reply to words that cannot be parsed.
    pub fn complain(&self, words: &[OsString], error: &clap::Error) -> Reply {
        let path = self.locate(words);
        let unknown = invalid_subcommand(error);
        // `--help` is an ordinary flag here, so clap demands the operands beside it.
        let is_help = error.kind() == ErrorKind::MissingRequiredArgument && asks_for_help(words);
        if is_help || (unknown.is_some() && path.len() > 1) {
            return Reply { out: self.help(&path), ..Reply::default() };
        }
        let text = match unknown {
            Some(word) => describe_unknown(&shown(&path), &word, &self.suggest(&word)),
            // `mistakes` has written the whole text.
            None if error.kind() == ErrorKind::InvalidSubcommand => {
                error.to_string().replacen("error: ", "", 1)
            }
            None => format!("{}\n{}\n", self.wrong(&path, words, error), self.usage(&path)),
        };
        // Commands that count their operands themselves have that exit code, too.
        let is_stray = error.kind() == ErrorKind::TooManyValues || stray_operand(error).is_some();
        let code = if is_stray { 128 } else { 1 };
        Reply { out: String::new(), err: format!("Error: {text}"), code }
    }

    /// Suggests commands with similar names, as etcdctl does.
    fn suggest(&self, word: &str) -> Vec<&str> {
        let word = word.to_lowercase();
        let is_meant = |name: &&str| name.starts_with(&word) || typos(name, &word) <= TYPOS_MAX;
        self.root.get_subcommands().map(Command::get_name).filter(is_meant).collect()
    }

    fn wrong(&self, path: &[&Command], words: &[OsString], error: &clap::Error) -> String {
        let flag = context(error, ContextKind::InvalidArg);
        let long = flag.split([' ', '=']).next().unwrap_or_default().trim_end_matches('[');
        let known = long.strip_prefix("--").and_then(|name| find(path, name));
        let value = context(error, ContextKind::InvalidValue);
        match (error.kind(), known) {
            (ErrorKind::ValueValidation, Some(known)) => {
                let cause = std::error::Error::source(error);
                let cause = cause.map(ToString::to_string).unwrap_or_default();
                let short = known.get_short().map(|short| format!("-{short}, "));
                let flag = short.unwrap_or_default() + long;
                format!("invalid argument {} for \"{flag}\" flag: {cause}", quote(value.as_bytes()))
            }
            (ErrorKind::InvalidValue | ErrorKind::WrongNumberOfValues, Some(known)) => {
                let last = words.last().map(|word| word.to_string_lossy()).unwrap_or_default();
                match known.get_short().filter(|short| last == format!("-{short}")) {
                    Some(short) => format!("flag needs an argument: '{short}' in -{short}"),
                    None => format!("flag needs an argument: {long}"),
                }
            }
            (ErrorKind::MissingRequiredArgument, _) => {
                let missing = error.get(ContextKind::InvalidArg).map(ToString::to_string);
                // Most names of operands have brackets already, and clap adds its own.
                let missing = missing.unwrap_or_default().replace("<<", "<").replace(">>", ">");
                format!("missing argument: {missing}")
            }
            _ => unreadable(words, error),
        }
    }
}

pub(super) fn locate<'a>(root: &'a Command, words: &[OsString]) -> Vec<&'a Command> {
    let mut path = vec![root];
    let mut words = words.iter().map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        if word == "--" {
            break;
        }
        if word.len() > 1 && word.starts_with('-') {
            if takes_next(&path, &word) {
                words.next();
            }
            continue;
        }
        match path.last().and_then(|command| meant(command, &word)) {
            Some(command) => path.push(command),
            None => break,
        }
    }
    path
}

/// The word that clap has not found among the subcommands.
pub(super) fn invalid_subcommand(error: &clap::Error) -> Option<String> {
    let word = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    word.filter(|_| error.kind() == ErrorKind::InvalidSubcommand)
}

/// The operand for which a command has declared no place.
fn stray_operand(error: &clap::Error) -> Option<String> {
    let word = context(error, ContextKind::InvalidArg);
    (error.kind() == ErrorKind::UnknownArgument && !word.starts_with('-')).then_some(word)
}

fn asks_for_help(words: &[OsString]) -> bool {
    words.iter().take_while(|word| *word != "--").any(|word| word == "--help" || word == "-h")
}

/// Says why words cannot be parsed, except for errors in a flag's value.
pub fn unreadable(words: &[OsString], error: &clap::Error) -> String {
    if let Some(word) = stray_operand(error) {
        return describe_stray(&word);
    }
    match error.kind() {
        ErrorKind::UnknownArgument => unknown_flag(words, &context(error, ContextKind::InvalidArg)),
        _ => error.to_string().lines().next().unwrap_or_default().replace("error: ", ""),
    }
}

fn unknown_flag(words: &[OsString], flag: &str) -> String {
    if flag.starts_with("--") {
        return format!("unknown flag: {flag}");
    }
    let letter = flag.chars().nth(1).unwrap_or('-');
    let mut words = words.iter().map(|word| word.to_string_lossy());
    let word = words.find(|word| word.starts_with('-') && word.contains(letter));
    let word = word.unwrap_or_else(|| flag.into());
    let letters = word.find(letter).map_or("", |at| &word[at..]);
    format!("unknown shorthand flag: {letter:?} in -{letters}")
}

fn context(error: &clap::Error, kind: ContextKind) -> String {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    }
}

pub(super) fn shown(path: &[&Command]) -> String {
    path.iter().map(|command| command.get_name()).collect::<Vec<_>>().join(" ")
}

/// The operands of a command, as its usage shows them.
fn operands(command: &Command) -> String {
    let names = command.get_positionals().filter_map(Arg::get_value_names).flatten();
    names.filter(|name| !name.is_empty()).map(|name| format!(" {name}")).collect()
}

fn is_shown(arg: &Arg) -> bool {
    !arg.is_positional() && !arg.is_hide_set()
}

/// Finds a flag of any command on the path.
fn find<'a>(path: &[&'a Command], name: &str) -> Option<&'a Arg> {
    let mut all = path.iter().flat_map(|command| command.get_arguments());
    all.find(|arg| arg.get_long() == Some(name))
}

/// Whether the next word is this flag's value.
fn takes_next(path: &[&Command], word: &str) -> bool {
    let flag = match word.strip_prefix("--") {
        Some(name) => find(path, name),
        None => {
            let mut all = path.iter().flat_map(|command| command.get_arguments());
            all.find(|arg| arg.get_short() == word.chars().last())
        }
    };
    !word.contains('=') && flag.is_some_and(|flag| !is_boolean(flag))
}

/// Finds a subcommand by its name or an unambiguous beginning of it.
fn meant<'a>(command: &'a Command, word: &str) -> Option<&'a Command> {
    if let Some(exact) = command.find_subcommand(word) {
        return Some(exact);
    }
    let mut all = command.get_subcommands().filter(|command| command.get_name().starts_with(word));
    all.next().filter(|_| all.next().is_none())
}

/// Lists flags, one per line, sorted by name.
fn lines(flags: Vec<&Arg>, helped: Option<&str>) -> String {
    let mut lines: Vec<(String, String, String)> = flags.into_iter().map(line).collect();
    if let Some(name) = helped {
        let flag = "  -h, --help".to_owned();
        let about = format!("help for {name}");
        lines.push(("help".to_owned(), flag, about));
    }
    lines.sort();
    let width = lines.iter().map(|(_, flag, _)| flag.len()).max().unwrap_or(0);
    lines.iter().map(|(_, flag, about)| format!("{flag:width$}   {about}\n")).collect()
}

fn line(arg: &Arg) -> (String, String, String) {
    let long = arg.get_long().unwrap_or_default();
    let mut flag = match arg.get_short() {
        Some(short) => format!("  -{short}, --{long}"),
        None => format!("      --{long}"),
    };
    let kind = kind(arg);
    if !kind.is_empty() {
        flag += &format!(" {kind}");
    }
    let mut about = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let values = arg.get_default_values().iter();
    let default = values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(",");
    match kind {
        _ if matches!(&*default, "" | "0" | "false" | "0s") => {}
        "string" => about += &format!(" (default {})", quote(default.as_bytes())),
        "strings" => about += &format!(" (default [{default}])"),
        _ => about += &format!(" (default {default})"),
    }
    (long.to_owned(), flag, about)
}
