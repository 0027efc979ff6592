//! The list of planted bugs, which `build.rs` makes from their files.

use std::io;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Name of the bug, and of its file in `sim-tests/planted/`.
    pub name: &'static str,
    /// Project and issue in which the bug occurred, or the common class of bugs it stands for.
    pub from: &'static str,
    /// Consequence of the bug.
    pub breaks: &'static str,
    /// File, function, and what the wrong code does.
    pub place: &'static str,
    /// Oracle expected to find it first.
    pub oracle: &'static str,
}

/// All planted bugs, sorted by name.
pub const BUGS: &[Bug] = include!(concat!(env!("OUT_DIR"), "/bugs.rs"));

/// Former and current name of each bug that was renamed.
const FORMER_NAMES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/former_names.rs"));

/// Names of the bugs whose file has the field `not found:`.
const OUT_OF_REACH: &[&str] = include!(concat!(env!("OUT_DIR"), "/out_of_reach.rs"));

impl Bug {
    /// Whether its file says why the simulator does not find it.
    #[must_use]
    pub fn is_out_of_reach(&self) -> bool {
        OUT_OF_REACH.contains(&self.name)
    }

    /// Finds a bug by its current or former name.
    pub fn named(name: &str) -> io::Result<&'static Self> {
        let renamed = FORMER_NAMES.iter().find(|(former, _)| *former == name);
        let name = renamed.map_or(name, |(_, current)| current);
        let found = BUGS.iter().find(|bug| bug.name == name);
        found.ok_or_else(|| io::Error::other(format!("no planted bug is called {name}")))
    }
}
