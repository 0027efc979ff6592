//! Makes the merges (LSM compactions) of fjall, the storage engine, ask the disk budget for space,
//! through a filter that fjall calls for each row.
//!
//! A merge that is refused waits for space instead of failing, because fjall accepts no more writes
//! after a failed merge.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use quorate_core::disk_budget::Work;
use tracing::warn;

use crate::disk::budget::SpaceClaim;

/// Interval at which a waiting merge asks again.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// Creates the filters of one database.
pub(super) struct MergeSpace {
    pub(super) folder: PathBuf,
    /// Whether the database is closing, and waits for its merges.
    pub(super) is_over: Arc<AtomicBool>,
}

impl Factory for MergeSpace {
    fn name(&self) -> &str {
        "disk budget"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let claim = SpaceClaim::begin(Work::StoreMerge, &self.folder, 0).ok();
        Box::new(Merge { claim, is_over: Arc::clone(&self.is_over) })
    }
}

struct Merge {
    claim: Option<SpaceClaim>,
    is_over: Arc<AtomicBool>,
}

impl CompactionFilter for Merge {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let Some(claim) = &mut self.claim else { return Ok(Verdict::Keep) };
        let bytes = row.key().len() + row.value()?.len();
        let Err(refusal) = claim.ask(bytes) else { return Ok(Verdict::Keep) };
        warn!(error = %refusal, "the store waits for disk space to merge its files");
        while !self.is_over.load(Ordering::Relaxed) {
            std::thread::sleep(ASK_INTERVAL);
            if claim.ask(bytes).is_ok() {
                return Ok(Verdict::Keep);
            }
        }
        Err(io::Error::other(refusal).into())
    }
}
