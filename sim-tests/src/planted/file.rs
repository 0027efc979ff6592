//! Parses the file of a planted bug, `sim-tests/planted/NAME.bug`. The build script uses this, too.
//!
//! ```text
//! origin: databend 1051: a member forgets its vote when it restarts
//! mistake: open(): does not load the vote
//! consequence: a member votes twice in one term; two leaders
//! oracle: durability
//!
//! file: core/src/raft/node/mod.rs
//! - vote: start.hard_state.vote
//! + vote: if planted!("vote-forgotten") { 0 } else { start.hard_state.vote }
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The content of one file.
#[derive(Debug)]
pub(crate) struct BugFile {
    /// The file's name without its extension.
    pub(crate) name: String,
    /// Project and issue in which the bug occurred, or the class of bugs it stands for.
    pub(crate) origin: String,
    /// The function, and what its wrong version does.
    pub(crate) mistake: String,
    pub(crate) consequence: String,
    /// The oracle that is expected to find it.
    pub(crate) oracle: String,
    /// Why the simulator misses it, if it does.
    pub(crate) not_found: Option<String>,
    /// An earlier name, which commands still accept.
    pub(crate) former_name: Option<String>,
    pub(crate) places: Vec<Place>,
}

/// One replacement in a source file.
#[derive(Debug, Default)]
pub(crate) struct Place {
    /// Path from the root of the workspace.
    pub(crate) path: String,
    /// Lines of the text to replace. It may begin and end within a line.
    pub(crate) right: Vec<String>,
    /// Lines of the text that replaces it.
    pub(crate) wrong: Vec<String>,
}

impl BugFile {
    /// Reads all `.bug` files of a folder, sorted by name.
    pub(crate) fn read_all(folder: &Path) -> io::Result<Vec<Self>> {
        let mut bugs = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let file_name = path.file_name().unwrap_or_default().to_string_lossy();
            let Some(name) = file_name.strip_suffix(".bug") else { continue };
            let named = |error| io::Error::other(format!("{}: {error}", path.display()));
            bugs.push(Self::parse(name, &std::fs::read_to_string(&path)?).map_err(named)?);
        }
        bugs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(bugs)
    }

    /// The source files that the bug changes.
    pub(crate) fn paths(&self) -> Vec<&str> {
        let mut paths: Vec<_> = self.places.iter().map(|place| place.path.as_str()).collect();
        paths.dedup();
        paths
    }

    fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut fields = BTreeMap::new();
        let mut places = Vec::<Place>::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            if let Some(path) = line.strip_prefix("file: ") {
                places.push(Place { path: path.to_owned(), ..Place::default() });
                continue;
            }
            match (places.last_mut(), line.split_at_checked(2), line.split_once(": ")) {
                (Some(place), Some(("- ", text)), _) => place.right.push(text.to_owned()),
                (Some(place), Some(("+ ", text)), _) => place.wrong.push(text.to_owned()),
                (None, _, Some((key, value))) => drop(fields.insert(key, value.to_owned())),
                _ => return Err(format!("cannot read the line `{line}`")),
            }
        }
        let branch = format!("planted!(\"{name}\")");
        if !places.iter().flat_map(|place| &place.wrong).any(|line| line.contains(&branch)) {
            return Err(format!("no `+` line contains {branch}"));
        }
        let mut take = |key| fields.remove(key).ok_or_else(|| format!("`{key}:` is missing"));
        let bug = Self {
            name: name.to_owned(),
            origin: take("origin")?,
            mistake: take("mistake")?,
            consequence: take("consequence")?,
            oracle: take("oracle")?,
            not_found: take("not found").ok(),
            former_name: take("former name").ok(),
            places,
        };
        fields.keys().next().map_or(Ok(bug), |key| Err(format!("`{key}:` is unknown")))
    }
}
