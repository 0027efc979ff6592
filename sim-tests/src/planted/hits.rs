//! The seeds that hit the branch of each planted bug. In all others it changes nothing, so they
//! need not be run to know that they do not find it.
//!
//! ```text
//!   17 barrier-reused=2 read-before-applied=30
//!   18 fails                                     without any planted bug
//! ```

use std::collections::BTreeMap;

/// How often a seed hits each bug, by name; `None` if the seed fails without any bug.
type Hits = Option<BTreeMap<String, u64>>;

/// The planted bugs that each seed hits.
#[derive(Debug, Default)]
pub struct StrikeList {
    seeds: BTreeMap<u64, Hits>,
}

impl StrikeList {
    /// Reads the list. An incomplete line, whose writer was stopped, does not count.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        Self { seeds: lines.filter_map(parse_line).collect() }
    }

    /// Whether the list has this seed.
    #[must_use]
    pub fn contains(&self, seed: u64) -> bool {
        self.seeds.contains_key(&seed)
    }

    /// The seeds below `seeds_max` that hit a bug, lowest first.
    #[must_use]
    pub fn seeds_of(&self, bug: &str, seeds_max: u64) -> Vec<u64> {
        let hits = |hits: &Hits| hits.as_ref().is_some_and(|it| it.contains_key(bug));
        let seeds = self.seeds.range(..seeds_max);
        seeds.filter(|(_, it)| hits(it)).map(|(seed, _)| *seed).collect()
    }

    /// The line for a seed, with the hits of each bug, or `None` if the seed fails.
    #[must_use]
    pub fn line(seed: u64, hits: Option<&[(&str, u64)]>) -> String {
        let Some(hits) = hits else { return format!("{seed} fails\n") };
        let hits: String = hits.iter().map(|(name, n)| format!(" {name}={n}")).collect();
        format!("{seed}{hits}\n")
    }
}

fn parse_line(line: &str) -> Option<(u64, Hits)> {
    let (seed, hits) = line.split_once(' ').unwrap_or((line, ""));
    let seed = seed.parse().ok()?;
    if hits == "fails" {
        return Some((seed, None));
    }
    let parse = |hit: &str| {
        let (name, times) = hit.split_once('=')?;
        Some((name.to_owned(), times.parse().ok()?))
    };
    Some((seed, Some(hits.split_whitespace().filter_map(parse).collect())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_parsed_from_its_complete_lines() {
        let hits = [("vote-forgotten", 30), ("old-snapshot-taken", 2)];
        let lines = [
            StrikeList::line(3, Some(&hits)),
            StrikeList::line(5, None),
            StrikeList::line(7, Some(&[])),
            StrikeList::line(8, Some(&hits[1..])),
        ];
        assert_eq!(lines[0], "3 vote-forgotten=30 old-snapshot-taken=2\n");
        let list = StrikeList::parse(&format!("{}9 vote-forgotten=1", lines.concat()));
        let known: Vec<u64> = (0..10).filter(|seed| list.contains(*seed)).collect();
        assert_eq!(known, [3, 5, 7, 8]);
        assert_eq!(list.seeds_of("vote-forgotten", 100), [3]);
        assert_eq!(list.seeds_of("old-snapshot-taken", 100), [3, 8]);
        assert_eq!(list.seeds_of("old-snapshot-taken", 8), [3]);
    }
}
