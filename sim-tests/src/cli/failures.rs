//! The failures of many seeds, one group for each that differs, and which of them are known.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use quorate_io_sim::world::Schedule;
use quorate_sim_tests::failure::{Failure, Found};

use super::about;

/// Seeds that fail in the same way.
#[derive(Debug)]
pub(super) struct Group {
    /// The failure of the lowest seed.
    pub(super) first: Failure,
    /// The mutation of that seed that failed, if the seed itself did not.
    pub(super) mutation: Option<Schedule>,
    /// Number of seeds.
    pub(super) seeds: u64,
    /// Whether the file of known failures lists it.
    pub(super) is_known: bool,
}

/// All failures, by signature.
#[derive(Debug, Default)]
pub(super) struct Failures {
    known: Vec<String>,
    groups: BTreeMap<String, Group>,
}

/// A line of the file of known failures without its comment, and without the seeds that
/// `--keep-going` prints before a failure.
fn known_text(line: &str) -> &str {
    let line = line.split(" #").next().unwrap_or_default().trim();
    match line.split_once(": ") {
        _ if line.starts_with('#') => "",
        Some((seeds, text)) if seeds.contains(" seeds, first ") => text,
        _ => line,
    }
}

impl Failures {
    /// No failures yet. Reads the known ones, if there is a file of them.
    pub(super) fn new(known: Option<&Path>) -> Result<Self, io::Error> {
        let text = known.map(|path| std::fs::read_to_string(path).map_err(|it| about(path, it)));
        let text = text.transpose()?.unwrap_or_default();
        let lines = text.lines().map(known_text).filter(|line| !line.is_empty());
        Ok(Self { known: lines.map(str::to_owned).collect(), groups: BTreeMap::new() })
    }

    /// Adds a failure. Returns whether it is a new one, not a known one.
    pub(super) fn add(&mut self, failure: Failure, mutation: Option<Schedule>) -> bool {
        let signature = failure.signature();
        let is_known = self.known.iter().any(|line| signature.starts_with(line.as_str()));
        match self.groups.get_mut(&signature) {
            None => {
                self.groups
                    .insert(signature, Group { first: failure, mutation, seeds: 1, is_known });
            }
            Some(group) => {
                group.seeds += 1;
                if failure.seed < group.first.seed {
                    group.first = failure;
                    group.mutation = mutation;
                }
            }
        }
        !is_known
    }

    /// Signatures and groups, in order of their first seed.
    pub(super) fn in_order(&self) -> Vec<(&str, &Group)> {
        let mut groups: Vec<_> =
            self.groups.iter().map(|(it, group)| (it.as_str(), group)).collect();
        groups.sort_by_key(|(_, group)| group.first.seed);
        groups
    }

    /// The kind of the first failure that is not known.
    pub(super) fn found(&self) -> Found {
        let groups = self.in_order();
        let first = groups.iter().find(|(_, group)| !group.is_known);
        first.map_or(Found::Nothing, |(_, group)| group.first.found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(seed: u64, text: &str) -> Failure {
        Failure { seed, found: Found::Wrong, oracle: "raft", text: text.to_owned() }
    }

    #[test]
    fn failures_that_differ_only_in_numbers_are_one_and_known_ones_do_not_fail() {
        let path = std::env::temp_dir().join(format!("quorate-known-{}", std::process::id()));
        let line = "Correctness, raft: term N has two leaders";
        std::fs::write(&path, format!("# issue 12\n\n{line}\n")).unwrap();
        let mut failures = Failures::new(Some(&path)).unwrap();
        std::fs::remove_file(&path).unwrap();
        let leaders =
            |term| format!("Correctness, raft, at 1.5s: term {term} has two leaders: 1 and 2");
        assert!(!failures.add(failure(7, &leaders(3)), None));
        assert!(!failures.add(failure(5, &leaders(4)), None));
        assert_eq!(failures.found(), Found::Nothing);
        assert!(
            failures.add(failure(9, "Correctness, raft, at 2.5s: member 1 writes nothing"), None)
        );
        assert_eq!(failures.found(), Found::Wrong);
        let groups = failures.in_order();
        let seen = groups.iter().map(|(_, group)| (group.first.seed, group.seeds, group.is_known));
        assert_eq!(seen.collect::<Vec<_>>(), [(5, 2, true), (9, 1, false)]);
        assert!(Failures::new(Some(Path::new("/nowhere/known"))).is_err());
    }

    #[test]
    fn known_failure_may_have_its_seeds_and_a_comment() {
        for line in
            ["Crash, halt: N", " Crash, halt: N # issue 5", "2 seeds, first 0: Crash, halt: N"]
        {
            assert_eq!(known_text(line), "Crash, halt: N");
        }
        assert_eq!(known_text("# Crash"), "");
    }
}
