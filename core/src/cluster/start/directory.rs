//! The steps that a starting process takes on its data directory, before and after it has decided
//! which member of which cluster it is.
//!
//! ```text
//!   check --has entries--> opens
//!     '--has none--> Lifecycle decides --steps--> opens
//! ```
//!
//! Invariant: a machine that may have data never tells the others that it has none.

use alloc::string::String;
use alloc::vec::Vec;

use super::{BlankLog, Decision};

/// The contents of a data directory, as a starting process first finds them.
#[derive(Clone, Debug)]
pub struct Contents {
    /// Whether it has a log, if only an empty one.
    pub has_log: bool,
    /// Whether it has a store with rows. That matters only without a log.
    pub has_rows: bool,
    /// The message for the operator that an earlier run has left, when it found that its peers'
    /// data has another history than its own.
    pub marker: Option<String>,
}

/// The reason why a process ends before it speaks to another machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory has a marker, with this message. If it started, the member would serve its
    /// diverged data until a peer connects.
    OtherHistory(String),
    /// The log is lost, or its disk is not mounted yet.
    StoreWithoutLog,
}

/// A change of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Remove the log, which has no entries.
    RemoveBlankLog,
    /// Create an empty log with the decision's IDs.
    CreateLog,
    /// Note that the log is its member's first one.
    NoteFirstLog,
    /// Put the staged backup in place, with a log.
    InstallRestore,
}

impl Contents {
    /// Checks that a process may start on it.
    ///
    /// # Errors
    /// Says why not.
    pub fn check(self) -> Result<(), Refusal> {
        if let Some(advice) = self.marker {
            return Err(Refusal::OtherHistory(advice));
        }
        if self.has_rows && !self.has_log {
            return Err(Refusal::StoreWithoutLog);
        }
        Ok(())
    }
}

/// Returns the steps that carry out a decision, in order. `has_staged` says that `--restore-from`
/// has prepared a backup for installation.
pub fn steps(decision: &Decision, log: Option<BlankLog>, has_staged: bool) -> Vec<Step> {
    let restores = has_staged && decision.is_founder;
    let is_own = |log: BlankLog| (log.cluster, log.member) == (decision.cluster, decision.member);
    let keeps_log = !restores && log.is_some_and(is_own);
    let due = [
        (Step::RemoveBlankLog, log.is_some() && !keeps_log),
        (Step::InstallRestore, restores),
        (Step::CreateLog, !restores && !keeps_log),
        (Step::NoteFirstLog, !restores && !decision.has_served),
    ];
    due.into_iter().filter_map(|(step, is_due)| is_due.then_some(step)).collect()
}
