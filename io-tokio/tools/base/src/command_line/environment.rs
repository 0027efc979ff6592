//! Flags from the environment: `ETCDCTL_COMMAND_TIMEOUT` sets `--command-timeout`.
//!
//! A flag set both ways is an error: one of the two would silently lose. Unknown variables and
//! invalid values are ignored, with a warning.

use std::ffi::{OsStr, OsString};

use clap::ArgMatches;
use clap::parser::ValueSource;
use quorate_io_tokio::logging;
use quorate_io_tokio::secrets::hide_in_value;

use super::Failure;

const PREFIX: &str = "ETCDCTL_";
/// Prefix of variables that only the command `watch` reads.
const WATCH: &str = "ETCDCTL_WATCH_";
const SHADOWED: &str = "conflicting environment variable is shadowed by corresponding command-line \
                        flag (either unset environment variable or disable flag))";

/// The flags that the environment sets, and warnings about ignored variables.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EnvironmentFlags {
    pub words: Vec<OsString>,
    pub remarks: Vec<Warning>,
}

impl EnvironmentFlags {
    /// Prints the warnings to standard error.
    pub(crate) fn print_remarks(&self) {
        for (what, variable) in &self.remarks {
            logging::print_line("warn", what, &[("environment-variable", variable)]);
        }
    }
}

/// A warning: what is wrong, and the variable with its value.
pub(crate) type Warning = (&'static str, String);

/// Reads flags from the environment, except for those on the command line.
pub fn read(
    root: &clap::Command,
    matches: &ArgMatches,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<EnvironmentFlags, Failure> {
    let mut given = EnvironmentFlags::default();
    let is_watch = matches.subcommand_name() == Some("watch");
    for (name, value) in variables {
        let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else { continue };
        if is_watch && name.starts_with(WATCH) {
            continue;
        }
        let flag = name[PREFIX.len()..].to_lowercase().replace('_', "-");
        let known = root.get_arguments().find(|arg| arg.get_long() == Some(flag.as_str()));
        let Some(arg) = known.filter(|arg| !arg.is_hide_set() && variable(&flag) == name) else {
            given.remarks.push(remark("unrecognized environment variable", name, &value));
            continue;
        };
        let id = arg.get_id().as_str();
        if matches.value_source(id) == Some(ValueSource::CommandLine) {
            logging::print_line("fatal", SHADOWED, &[("environment-variable", name)]);
            return Err(Failure::already_reported());
        }
        if value.is_empty() {
            continue;
        }
        let mut word = OsString::from(format!("--{flag}="));
        word.push(&value);
        if root.clone().try_get_matches_from([OsStr::new("ctl"), word.as_os_str()]).is_err() {
            given.remarks.push(remark("invalid value of environment variable", name, &value));
            continue;
        }
        given.words.push(word);
    }
    Ok(given)
}

/// The variable that sets a flag.
pub(crate) fn variable(flag: &str) -> String {
    PREFIX.to_owned() + &flag.to_uppercase().replace('-', "_")
}

fn remark(what: &'static str, name: &str, value: &OsStr) -> Warning {
    (what, format!("{name}={}", hide_in_value(name, &value.to_string_lossy())))
}
