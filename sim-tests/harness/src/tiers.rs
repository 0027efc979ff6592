//! Keeps variants of a test out of the default run, as long as another check covers their decision.
//!
//! ```text
//! #[test]
//! #[release_tier(covered_by = "sim-tests/src/oracle/lease/mod.rs")]
//! fn lease_outlives_the_loss_of_a_follower() { ... }
//! ```
//!
//! The cover is a test of the same program that the default run has, or a path in the workspace: an
//! oracle, a saved schedule, a transcript, or a file with unit tests.

use std::env;
use std::path::Path;

use crate::Test;

const VARIABLE: &str = "QUORATE_RELEASE_TIER";

/// Whether all variants of tests shall run, at their full length.
pub fn is_release_tier() -> bool {
    env::var_os(VARIABLE).is_some_and(|value| value == "1")
}

pub(crate) fn reason_to_skip(test: &Test) -> Option<String> {
    let cover = test.covered_by.filter(|_| !is_release_tier())?;
    Some(format!("runs with {VARIABLE}=1; covered by {cover}"))
}

/// Refuses a cover that has been renamed, deleted, or moved to the release tier itself.
pub(crate) fn check_covers(tests: &[&Test]) -> Result<(), String> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let runs_by_default = |test: &Test| test.ignored.is_none() && test.covered_by.is_none();
    for test in tests {
        let Some(cover) = test.covered_by else { continue };
        let is_test = tests.iter().any(|other| other.name() == cover && runs_by_default(other));
        if !is_test && !workspace.join(cover).is_file() {
            return Err(format!(
                "{} is covered by `{cover}`, which is neither a file of the workspace nor a test \
                 of the default run. Name another cover, or remove #[release_tier]",
                test.name()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(path: &'static str, covered_by: Option<&'static str>) -> Test {
        Test { path, ignored: None, covered_by, function: || () }
    }

    #[test]
    fn cover_must_be_a_file_or_a_test_of_the_default_run() {
        let default = test("program::default", None);
        let moved = test("program::moved", Some("default"));
        let ignored = Test { ignored: Some("too long"), ..test("program::ignored", None) };
        for (cover, is_accepted) in [
            ("default", true),
            ("sim-tests/src/oracle/mod.rs", true),
            ("moved", false),
            ("ignored", false),
            ("variant", false),
            ("renamed", false),
            ("sim-tests/src/oracle", false),
            ("", false),
        ] {
            let variant = test("program::variant", Some(cover));
            let checked = check_covers(&[&default, &moved, &ignored, &variant]);
            assert_eq!(checked.is_ok(), is_accepted, "{cover}: {checked:?}");
        }
    }
}
