//! Tests with processes neither sleep nor measure time, so that they pass on a slow machine. They
//! wait for conditions with the functions of their `support/` folders.

use super::rules::{Finding, finding};
use super::scan::Source;

const RULE: &str = "wall clock";

/// Paths of files that may use the wall clock. Say in a comment why each must.
pub(crate) const EXCEPTIONS: &[&str] = &[];

/// Finds sleeps, measurements and deadlines.
pub(crate) fn uses(source: &Source) -> Vec<Finding> {
    if !source.path.starts_with("io-tokio/program/tests/") || source.path.contains("/support/") {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (call, then) in [("sleep(", ""), ("elapsed(", ""), ("Instant::now()", "+")] {
        for (place, _) in source.code.match_indices(call) {
            if source.code[place + call.len()..].trim_start().starts_with(then) {
                let why = format!("{call} depends on the machine's speed");
                findings.push(finding(RULE, source, source.line_of(place), why));
            }
        }
    }
    findings
}

/// Removes this rule's findings in these files, and adds one for each file that has none.
pub(crate) fn except(findings: &mut Vec<Finding>, paths: &[&str]) {
    for path in paths {
        let count = findings.len();
        findings.retain(|it| it.rule != RULE || it.path != *path);
        if findings.len() == count {
            let why = "this exception is not needed".to_owned();
            findings.push(finding("exception", &Source::new(path, ""), RULE, why));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST: &str = "io-tokio/program/tests/acceptance/a.rs";

    #[test]
    fn wall_clock_in_process_tests_is_found() {
        let text = "sleep(a);\nb.elapsed();\nInstant::now()\n + c;\nInstant::now(); // sleep(a)";
        let lines = |path| -> Vec<String> {
            uses(&Source::new(path, text)).into_iter().map(|it| it.subject).collect()
        };
        assert_eq!(lines(TEST), ["1", "2", "3"]);
        assert!(lines("io-tokio/program/tests/acceptance/support/a.rs").is_empty());
        assert!(lines("io-tokio/src/a.rs").is_empty());
    }

    #[test]
    fn needless_exception_is_found() {
        let mut findings = uses(&Source::new(TEST, "sleep(a)"));
        except(&mut findings, &[TEST, "b.rs"]);
        let left: Vec<_> = findings.iter().map(|it| (it.rule, it.path.as_str())).collect();
        assert_eq!(left, [("exception", "b.rs")]);
    }
}
