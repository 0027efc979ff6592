//! The page `docs/planted-bugs.md`.

use std::collections::BTreeMap;

use super::run::Found;
use super::{BUGS, Bug, StrikeList};

/// Beginning of the page.
const HEAD: &str = "\
# Planted bugs

`quorate-sim planted` writes this page. It builds the simulator with all planted bugs, and notes for
each seed which of them would strike. Then it turns one on, runs the seeds in which it strikes until
one fails, and shrinks that seed. The small schedules are kept in `sim-tests/regressions/planted`,
and every test run replays them. Bugs that a run does not include keep their rows.

*Strikes in* counts the seeds in which the wrong code would run. A bug that is not found needs
another generator if there are none, and another oracle otherwise.

Bugs from `vote-forgotten` on were planted before their author had seen the generator. Of these 54,
25 were found within 18 seeds before anything was changed; the others ran for 3 to 230 seeds only.
Since then the generator has become wider and the oracles have new rules: 49 are found now. All
other rows, and the strikes, are from earlier generators.

";

/// Head of the table.
const TABLE: &str = "\
| Bug | Real bug | Seeds to find | Strikes in | CPU seconds | Found by | Shrunk to | To shrink |
|---|---|---|---|---|---|---|---|
";

/// Why a bug is not found.
const REASONS: &[(&str, &str)] = &[
    ("heartbeat-beyond-log", "never reached: a member that lost its log asks for a snapshot first"),
    ("barrier-reused", "matters only if a late answer comes between two elections"),
    ("outdated-snapshot-offered", "no effect: the next snapshot after a transfer is a new one"),
    ("hash-counts-tombstone", "seen only by etcd members: all others count it, too"),
    ("old-snapshot-taken", "rarely reached"),
];

/// The newest result for each bug: the cells of its row, without that of the strikes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Page {
    rows: BTreeMap<String, [String; 5]>,
}

impl Page {
    /// Reads the rows of a page.
    pub(super) fn parse(page: &str) -> Self {
        let parse = |row: &str| {
            let row = row.strip_prefix("| ")?.strip_suffix('|')?;
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let [name, _, seeds, _, cpu, found, shrunk, shrink] = cells[..] else { return None };
            Some((name.to_owned(), [seeds, cpu, found, shrunk, shrink].map(str::to_owned)))
        };
        let rows = page.split_once("|---|\n").map_or("", |(_, rows)| rows);
        Self { rows: rows.lines().filter_map(parse).collect() }
    }

    /// Replaces the row of a bug.
    pub(super) fn insert(&mut self, bug: &Bug, found: &Found) {
        let reason = REASONS.iter().find(|(name, _)| *name == bug.name).map(|(_, why)| *why);
        let seconds = |centis: u64| match centis {
            0 => String::new(),
            _ => format!("{}.{:02}", centis / 100, centis % 100),
        };
        let cells = match found.seed {
            Some(seed) => [
                (seed + 1).to_string(),
                seconds(found.cpu_centis),
                found.signature.clone(),
                found.shrunk.clone(),
                seconds(found.shrink_centis),
            ],
            None => {
                let seeds = format!("not found in {}", found.seeds_covered);
                let reason = reason.unwrap_or_default().to_owned();
                [seeds, seconds(found.cpu_centis), reason, String::new(), String::new()]
            }
        };
        self.rows.insert(bug.name.to_owned(), cells);
    }

    /// The page: one row per bug. The list has the strikes in `seeds_max` seeds.
    pub(super) fn text(&self, list: &StrikeList, seeds_max: u64) -> String {
        let mut page = [HEAD, TABLE].concat();
        let not_run = ["not run", "", "", "", ""].map(str::to_owned);
        for Bug { name, from, .. } in BUGS {
            let [seeds, cpu, found, shrunk, shrink] = self.rows.get(*name).unwrap_or(&not_run);
            let strikes = list.seeds_of(name, seeds_max).len();
            page += &format!("| {name} | {from} | {seeds} | {strikes} | {cpu} ");
            page += &format!("| {found} | {shrunk} | {shrink} |\n");
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_keeps_what_was_not_hunted_now() {
        let found = Found {
            seed: Some(11),
            signature: String::from("Correctness, durability"),
            cpu_centis: 1_205,
            shrunk: String::from("1 faults"),
            shrink_centis: 300,
            ..Found::default()
        };
        let mut page = Page::default();
        page.insert(&BUGS[0], &found);
        page.insert(&BUGS[1], &Found { seeds_covered: 30, cpu_centis: 7, ..Found::default() });
        let strikes = [(BUGS[0].name, 4)];
        let list = StrikeList::parse(&StrikeList::line(5, Some(&strikes)));
        let text = page.text(&list, 30);
        let rows: Vec<&str> = text.lines().skip(HEAD.lines().count() + 2).collect();
        let row = |n: usize, cells| format!("| {} | {} | {cells} |", BUGS[n].name, BUGS[n].from);
        assert_eq!(rows[0], row(0, "12 | 1 | 12.05 | Correctness, durability | 1 faults | 3.00"));
        assert_eq!(rows[1], row(1, "not found in 30 | 0 | 0.07 |  |  | "));
        assert_eq!(rows[2], row(2, "not run | 0 |  |  |  | "));
        assert_eq!(Page::parse(&text).text(&list, 30), text);
        assert_eq!(Page::parse("| another | page |\n"), Page::default());
    }

    #[test]
    fn reasons_are_for_bugs() {
        for (name, _) in REASONS {
            assert!(BUGS.iter().any(|bug| bug.name == *name), "{name}");
        }
    }
}
