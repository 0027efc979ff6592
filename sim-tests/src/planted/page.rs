//! Generates `docs/planted-bugs.md`.

use super::file::BugFile;

const HEAD: &str = "\
# Planted bugs

Mistakes that servers of this kind have made, kept to prove that the simulator finds them. Each is a
file in `sim-tests/planted/`, and none is in the source.
[The simulator](internals/simulator.md#planted-bugs) can turn each one on.
`cargo sim planted --no-run` generates this page.

| Bug | Origin | Consequence | Expected oracle |
|---|---|---|---|
";

const NOT_FOUND: &str = "
## Bugs that the simulator misses

| Bug | Reason |
|---|---|
";

/// The page: a row for each bug, then those that no seed is known to find.
pub(super) fn text(bugs: &[BugFile]) -> String {
    let mut all = String::new();
    let mut missed = String::new();
    for BugFile { name, origin, consequence, oracle, not_found, .. } in bugs {
        let link = format!("[{name}](../sim-tests/planted/{name}.bug)");
        all += &format!("| {link} | {origin} | {consequence} | `{oracle}` |\n");
        if let Some(reason) = not_found {
            missed += &format!("| {name} | {reason} |\n");
        }
    }
    [HEAD, &all, NOT_FOUND, &missed].concat()
}
