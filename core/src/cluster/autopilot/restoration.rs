//! The progress of `--restore-from` on the machine that founds the cluster.
//!
//! ```text
//!   Due --Restore--> Reading --Restored(Ok)--> Staged --all agree once more--> Decided
//!    ^------Restored(Err)---'
//! ```
//!
//! Reading a backup takes long, and a machine with data may start meanwhile. So the staged data
//! counts only after new answers of all machines.

use alloc::format;
use alloc::string::String;

use crate::time::{Duration, Time};

/// Time between a failed attempt and the next one.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// Time after which staged data is read again. A cluster may have run unseen meanwhile.
const STAGED_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreStage {
    DueAt(Time),
    Reading { since: Time, is_outdated: bool },
    StagedUntil(Time),
}

#[derive(Debug)]
pub(super) struct Restoration {
    stage: RestoreStage,
    last_failure: Option<String>,
}

impl Restoration {
    pub(super) const fn new(now: Time) -> Self {
        Self { stage: RestoreStage::DueAt(now), last_failure: None }
    }

    pub(super) fn is_staged(&self, now: Time) -> bool {
        matches!(self.stage, RestoreStage::StagedUntil(end) if now < end)
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.last_failure.is_some()
    }

    /// Whether the shell must begin to read the backup now.
    pub(super) fn poll_attempt(&mut self, now: Time) -> bool {
        let is_due = matches!(
            self.stage,
            RestoreStage::DueAt(at) | RestoreStage::StagedUntil(at) if at <= now
        );
        if is_due {
            self.stage = RestoreStage::Reading { since: now, is_outdated: false };
        }
        is_due
    }

    pub(super) fn handle_outcome(&mut self, now: Time, outcome: Result<(), String>) {
        let RestoreStage::Reading { since, is_outdated } = self.stage else { return };
        self.last_failure = outcome.err();
        self.stage = match self.has_failed() || is_outdated {
            // An attempt that fails late has downloaded much, so it is repeated less often.
            true => RestoreStage::DueAt(now + RETRY_MIN.max(now.since(since))),
            false => RestoreStage::StagedUntil(now + STAGED_MAX),
        };
    }

    /// Notes that a cluster runs. It may add to the backup what the staged data lacks.
    pub(super) fn on_cluster_found(&mut self, now: Time) {
        self.last_failure = None;
        match &mut self.stage {
            RestoreStage::DueAt(_) => {}
            RestoreStage::Reading { is_outdated, .. } => *is_outdated = true,
            RestoreStage::StagedUntil(_) => self.stage = RestoreStage::DueAt(now),
        }
    }

    /// The rest of a sentence that begins with the machine.
    pub(super) fn describe(&self, backup: &str) -> String {
        match &self.last_failure {
            None => format!("restores {backup}"),
            Some(why) => format!("keeps trying to restore {backup}: {why}"),
        }
    }
}
