//! Parses the command line, the environment and the configuration file into settings.
//!
//! ```text
//! argv ───parse─┐  (or a configuration file instead of both)
//!               ├──> Flags (typed values) ──Settings::of──> Settings (validated together)
//! ETCD_* ───────┘
//! ```
//!
//! Invariants
//! - Every flag is declared once, in `table.rs`; its environment name follows from its name.
//! - The syntax is that of Go's `flag` package: `-x v`, `--x v`, `--x=v`; a boolean takes a value
//!   only after `=`; the last of repeated flags wins; the first word that is not a flag ends them.
//!   clap refuses a single dash before a long name, hence this parser.
//! - Repeated prefixes of the audit log add up, so that none is silently left out.
//! - A setting given both on the command line and in the environment is an error, as in etcd: one
//!   of the two would silently lose. Empty variables count as unset.
//! - With `--config-file`, all other flags and the environment are ignored, with a warning.
//! - None of these rules silently shortens a list of machines or prefixes: see
//!   `written_lists/mod.rs`.
//! - Exit codes: 2 for unknown flags and unreadable values, 1 for settings that contradict each
//!   other.
//!
//! See etcd v3.7.1 `server/etcdmain/config.go`, `server/embed/config.go`

#[doc(hidden)]
pub use crate::released::cli::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_cli::*;

mod accepted;
mod audit;
mod backup;
mod consensus;
mod discovery;
mod features;
mod file;
pub(crate) mod found_data;
mod join;
mod machine_names;
mod numbers;
mod outdated;
mod parse;
#[cfg(feature = "internal")]
mod review;
mod security;
pub mod settings;
mod table;
mod written_lists;
mod yaml;

pub use discovery::{Discovery, SrvNames};
pub use features::Feature;
#[cfg(feature = "internal")]
pub use numbers::is_misread_as_octal;
pub use parse::{CliError, Outcome, help, parse};
pub use security::secure_clients;
pub use table::{Flag, Flags, Section};
#[cfg(feature = "internal")]
pub use {outdated::Outdated, review::Review, review::review};

/// The name the program was called by; it decides the default data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Called {
    /// `quorate`, or anything else.
    Quorate,
    /// `etcd`: data directories are named as etcd names them.
    Etcd,
}

impl Called {
    /// Takes the program's path, the first word of the command line.
    pub fn by(program: &str) -> Self {
        match program.rsplit('/').next() {
            Some("etcd") => Self::Etcd,
            _ => Self::Quorate,
        }
    }

    /// The default data directory of the member `name`.
    pub fn data_dir(self, name: &str) -> String {
        match self {
            Self::Quorate => format!("{name}.quorate"),
            Self::Etcd => format!("{name}.etcd"),
        }
    }
}

#[cfg(test)]
mod tests;
