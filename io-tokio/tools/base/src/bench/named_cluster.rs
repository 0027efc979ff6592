//! Makes sure that load only reaches a cluster that the user named.
//!
//! ```text
//! --endpoints, --discovery-srv  ──>  this cluster; variables do not count
//! ETCDCTL_ENDPOINTS             ──>  this one, with the other variables of `quorate ctl`
//! neither                       ──>  the default endpoint; writes need --yes or an answer
//! ```

use std::ffi::OsString;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::cli::{Arguments, Command};
use crate::command_line::{Failure, environment};

/// The flags that name a cluster.
const NAMES: [&str; 2] = ["endpoints", "discovery_srv"];

/// Whether the command line names a cluster.
fn is_named(matches: &ArgMatches) -> bool {
    NAMES.iter().any(|id| matches.value_source(id) == Some(ValueSource::CommandLine))
}

/// Returns the words with flags from the environment, unless the words name a cluster.
pub(super) fn with_environment(
    root: &clap::Command,
    matches: &ArgMatches,
    words: &[OsString],
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<OsString>, Failure> {
    let Some((name, rest)) = words.split_first().filter(|_| !is_named(matches)) else {
        return Ok(words.to_vec());
    };
    // `quorate ctl` has more flags than this tool, and flags on the command line count first.
    let is_free = |arg: &clap::Arg| {
        matches.value_source(arg.get_id().as_str()) != Some(ValueSource::CommandLine)
    };
    let free: Vec<String> = root
        .get_arguments()
        .filter(|arg| is_free(arg))
        .filter_map(|arg| arg.get_long().map(environment::variable))
        .collect();
    let variables = variables.filter(|(name, _)| free.iter().any(|it| name == it.as_str()));
    let given = environment::read(root, matches, variables)?;
    given.print_remarks();
    Ok([std::slice::from_ref(name), &given.words, rest].concat())
}

/// Refuses to write to a cluster that nobody named, unless `--yes` is given or `ask`, if there is a
/// terminal, returns a yes.
pub(super) fn check(
    matches: &ArgMatches,
    args: &Arguments,
    ask: Option<impl FnOnce(&str) -> String>,
) -> Result<(), Failure> {
    let is_reading = matches!(args.command, Some(Command::Range(_)));
    if is_reading || args.yes || is_named(matches) {
        return Ok(());
    }
    let endpoints = args.reach.endpoints.join(",");
    let Some(ask) = ask else {
        return Err(Failure::usage(format!(
            "this would write to {endpoints}, the default; name a cluster with --endpoints or \
             ETCDCTL_ENDPOINTS, or set --yes"
        )));
    };
    let answer = ask(&format!("This writes to {endpoints}, the default. Continue? [y/N] "));
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::interrupted("stopped; nothing was written")),
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::bench::declared;

    /// The endpoints for a command line, and the outcome of the check.
    fn outcome(
        line: &str,
        variables: &[(&str, &str)],
        answer: Option<&str>,
    ) -> (String, Result<(), Failure>) {
        let root = declared("bench");
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let matches = root.clone().try_get_matches_from(&words).unwrap();
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let words = with_environment(&root, &matches, &words, variables).unwrap();
        let matches = root.try_get_matches_from(words).unwrap();
        let args = Arguments::from_arg_matches(&matches).unwrap();
        let ask = answer.map(|answer| |_: &str| answer.to_owned());
        (args.reach.endpoints.join(","), check(&matches, &args, ask))
    }

    #[test]
    fn the_command_line_names_the_cluster_and_then_the_environment() {
        let all = [
            ("ETCDCTL_ENDPOINTS", "a:1,b:1"),
            ("ETCDCTL_CACERT", "ca"),
            ("ETCDCTL_WRITE_OUT", "json"),
        ];
        assert_eq!(outcome("bench put", &all, None), ("a:1,b:1".to_owned(), Ok(())));
        assert_eq!(outcome("bench put --cacert=x", &all, None), ("a:1,b:1".to_owned(), Ok(())));
        for line in ["bench put --endpoints=c:1", "bench --endpoints c:1 put"] {
            assert_eq!(outcome(line, &all, None), ("c:1".to_owned(), Ok(())));
        }
        assert_eq!(outcome("bench put --discovery-srv=d", &all, None).1, Ok(()));
    }

    #[test]
    fn a_cluster_that_nobody_named_is_written_to_only_after_a_yes() {
        let usual = "127.0.0.1:2379";
        let empty = [("ETCDCTL_ENDPOINTS", "")];
        for command in ["put", "txn-put", "txn-mixed", "mixed", "watch", "watch-latency"] {
            let (endpoints, refused) = outcome(&format!("bench {command}"), &empty, None);
            let refused = refused.unwrap_err();
            assert_eq!((endpoints.as_str(), refused.code), (usual, 128));
            assert!(refused.text.contains(usual) && refused.text.ends_with("or set --yes"));
        }
        for command in ["watch-get", "lease-keepalive"] {
            assert!(outcome(&format!("bench {command}"), &[], None).1.is_err());
        }
        assert_eq!(outcome("bench put --yes", &[], None).1, Ok(()));
        assert_eq!(outcome("bench range a", &[], None).1, Ok(()));
        assert_eq!(outcome("bench put", &[], Some("Y\n")).1, Ok(()));
        for no in ["", "\n", "no\n"] {
            assert_eq!(outcome("bench put", &[], Some(no)).1.unwrap_err().code, 5);
        }
    }
}
