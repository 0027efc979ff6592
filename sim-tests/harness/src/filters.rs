//! Selects tests by any number of filters, and refuses a filter that selects none.

use std::fs;
use std::os::unix::process::parent_id;

use libtest_mimic::{Arguments, Trial};

/// libtest-mimic takes one filter only, so this lists the tests that match none as skipped.
pub(crate) fn apply(
    arguments: &mut Arguments,
    further_filters: Vec<String>,
    trials: &[Trial],
) -> Result<(), String> {
    let with_filter = |filter| Arguments { filter: Some(filter), ..arguments.clone() };
    let mut selections: Vec<Arguments> = further_filters.into_iter().map(with_filter).collect();
    selections.push(arguments.clone());
    for selection in &selections {
        let Some(filter) = &selection.filter else { continue };
        let is_unused = trials.iter().all(|trial| selection.is_filtered_out(trial));
        if is_unused && !shares_filters_with_other_programs() {
            return Err(format!("the filter `{filter}` matches no test; --list names the tests"));
        }
    }
    let is_left_out = |trial: &&Trial| selections.iter().all(|it| it.is_filtered_out(trial));
    arguments.skip = trials.iter().filter(is_left_out).map(|it| it.name().to_owned()).collect();
    arguments.filter = None;
    arguments.exact = true;
    Ok(())
}

/// `cargo test NAME` gives the filter to every test program, and most have no such test. Cargo does
/// not tell a program which others it runs, so this reads its command line.
fn shares_filters_with_other_programs() -> bool {
    let line = fs::read_to_string(format!("/proc/{}/cmdline", parent_id())).unwrap_or_default();
    runs_several_programs(&line.split('\0').collect::<Vec<_>>())
}

fn runs_several_programs(command: &[&str]) -> bool {
    if !command.first().is_some_and(|program| program.ends_with("cargo")) {
        return false;
    }
    let flags = command.iter().take_while(|word| **word != "--");
    let mut named_programs = 0;
    for flag in flags.map(|word| word.split_once('=').map_or(*word, |(flag, _value)| flag)) {
        match flag {
            "--test" => named_programs += 1,
            "--lib" | "--bin" | "--bins" | "--tests" | "--all-targets" => return true,
            _ => {}
        }
    }
    named_programs != 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_shared_unless_cargo_runs_one_program() {
        for (command, expected) in [
            ("/bin/cargo test --workspace lease", true),
            ("cargo test --test acceptance --test disk lease", true),
            ("cargo test --lib --test disk lease", true),
            ("cargo test -p quorate --test acceptance lease", false),
            ("cargo test --test=acceptance -- lease --test-threads=1", false),
            ("bash", false),
            ("", false),
        ] {
            let words: Vec<&str> = command.split(' ').collect();
            assert_eq!(runs_several_programs(&words), expected, "{command}");
        }
    }
}
