//! Draws a sample of mutants that compile, and builds the simulator with them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::rng::sample;
use quorate_sim_tests::planted::Checkout;

use super::sites::{self, Site};

/// Files and folders of `core/src` that no server runs, or that only check invariants.
const LEFT_OUT: [&str; 10] = [
    "canonical",
    "in_memory",
    "invariants",
    "mutants",
    "planted",
    "probes",
    "released",
    "renamed",
    "stage",
    "tests",
];

/// A mutant in a build. Its number is its place in the list.
pub(super) struct Mutant {
    /// Path and line.
    pub(super) place: String,
    /// The kind of change, and the source text that it concerns.
    pub(super) change: String,
}

/// The text of each file of the core, and all mutants.
pub(super) struct Sources {
    texts: BTreeMap<PathBuf, String>,
    sites: Vec<(PathBuf, Site)>,
}

impl Sources {
    /// Reads the files whose path contains a text.
    pub(super) fn read(root: &Path, within: &str) -> io::Result<Self> {
        let mut texts = BTreeMap::new();
        let mut paths = vec![PathBuf::from("core/src")];
        while let Some(path) = paths.pop() {
            if LEFT_OUT.iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
                continue;
            }
            if root.join(&path).is_dir() {
                for entry in fs::read_dir(root.join(&path))? {
                    paths.push(path.join(entry?.file_name()));
                }
            } else if path.extension().is_some_and(|it| it == "rs")
                && path.to_string_lossy().contains(within)
            {
                texts.insert(path.clone(), fs::read_to_string(root.join(path))?);
            }
        }
        let mut all = Vec::new();
        for (path, text) in &texts {
            let named = |error| io::Error::other(format!("{}: {error}", path.display()));
            all.extend(sites::find(text).map_err(named)?.into_iter().map(|it| (path.clone(), it)));
        }
        if all.is_empty() {
            return Err(io::Error::other(format!("no file with mutants contains `{within}`")));
        }
        Ok(Self { texts, sites: all })
    }

    /// Number of all mutants.
    pub(super) fn mutants(&self) -> usize {
        self.sites.len()
    }

    /// Builds the simulator with the first mutants in the sample's random order. Those of a
    /// function that does not compile give way to the next ones.
    pub(super) fn build_sample(
        &self,
        checkout: &Checkout,
        number: u64,
        count: usize,
    ) -> io::Result<(PathBuf, Vec<Mutant>)> {
        let mut order: Vec<usize> = (0..self.sites.len()).collect();
        order.sort_by_key(|site| sample(number, 0, 0, *site as u64));
        loop {
            let mut chosen: Vec<usize> = order.iter().copied().take(count).collect();
            chosen.sort_by_key(|site| (&self.sites[*site].0, self.sites[*site].1.line));
            let errors = match checkout.build_changed("mutants", self.apply(&chosen))? {
                Ok(binary) => {
                    return Ok((binary, chosen.iter().map(|it| self.name(*it)).collect()));
                }
                Err(errors) => errors,
            };
            let places: Vec<_> = errors.lines().filter_map(parse_error).collect();
            chosen.retain(|site| {
                let (path, site) = &self.sites[*site];
                places.iter().any(|(file, line)| file == path && site.function.contains(line))
            });
            if chosen.is_empty() {
                return Err(io::Error::other(format!("cannot build the simulator:\n{errors}")));
            }
            order.retain(|site| !chosen.contains(site));
        }
    }

    fn apply(&self, chosen: &[usize]) -> BTreeMap<PathBuf, String> {
        let mut by_file = BTreeMap::<_, Vec<_>>::new();
        for (number, site) in chosen.iter().enumerate() {
            let (path, site) = &self.sites[*site];
            by_file.entry(path.clone()).or_default().push((number, site));
        }
        let apply = |(path, sites): (PathBuf, Vec<_>)| {
            let text = sites::apply(&self.texts[&path], &sites);
            (path, text)
        };
        by_file.into_iter().map(apply).collect()
    }

    fn name(&self, site: usize) -> Mutant {
        let (path, site) = &self.sites[site];
        let place = format!("{}:{}", path.display(), site.line);
        Mutant { place, change: site.describe(&self.texts[path]) }
    }
}

/// Reads path and line of an error of the compiler: `core/src/a.rs:7:9: error[E0308]: ..`.
fn parse_error(line: &str) -> Option<(&Path, usize)> {
    let mut parts = line.split_once(": error")?.0.split(':');
    Some((Path::new(parts.next()?), parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_core_parses_with_all_its_mutants() {
        let checkout = Checkout::open(Path::new(".")).unwrap();
        let sources = Sources::read(checkout.root(), "").unwrap();
        assert!(sources.mutants() > 5_000, "{}", sources.mutants());
        for (path, text) in sources.apply(&(0..sources.mutants()).collect::<Vec<_>>()) {
            assert_eq!(text.lines().count(), sources.texts[&path].lines().count(), "{path:?}");
            syn::parse_file(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        }
    }

    #[test]
    fn only_errors_name_a_function_that_does_not_compile() {
        let error = "core/src/a.rs:7:9: error[E0308]: mismatched types";
        assert_eq!(parse_error(error), Some((Path::new("core/src/a.rs"), 7)));
        assert_eq!(parse_error("core/src/a.rs:7:9: warning: unused"), None);
        assert_eq!(parse_error("error: could not compile `quorate-core`"), None);
    }
}
