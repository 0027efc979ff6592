//! Waits for a disk that is full, hangs or fails reads. Exiting would not help, because a restarted
//! process would find the same disk.
//!
//! A member is *fenced* when its stored state is damaged or unreadable. It then serves nothing
//! until the leader repairs it with a snapshot.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::autopilot::FormerCluster;
use quorate_core::disk_budget::{NoSpace, Work};
use quorate_core::error::StorageFault;
use tracing::warn;

use super::{MemberOptions, Stopped};
use crate::background;
use crate::cli::settings::Settings;
use crate::disk::budget::{self, SpaceClaim};
use crate::disk::other_history::OtherHistory;
use crate::disk::store::Store;
use crate::disk::{DataDir, set_aside, unreadable};
use crate::driver::CoreHandle;
use crate::logging::LastLogged;

/// The interval of attempts on a disk that takes no writes.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time in which the leader may repair an unreadable store, before it is read again. It doubles
/// after each failure, because a large snapshot takes long.
const REREAD_PAUSE_MIN: Duration = Duration::from_secs(5);
const REREAD_PAUSE_MAX: Duration = Duration::from_secs(60);
const READABLE_AGAIN: &str =
    "the disk reads the store again, and no member has repaired it: the member must open it anew";

/// Locks the data directory; waits while another process uses it. A machine whose member was
/// removed also waits for the space that a new member needs.
pub(super) fn lock(settings: &Settings, options: &MemberOptions) -> Result<DataDir, StorageFault> {
    let mut logged = LastLogged::default();
    loop {
        let locked = super::lock(settings, options);
        let has_member = locked.as_ref().is_ok_and(DataDir::is_initialised);
        if has_member || !settings.has_join() || !set_aside::was_removed(&settings.data_dir) {
            return locked;
        }
        let space = check_space(settings, options);
        options.progress.needs_space.store(space.is_err(), Ordering::Relaxed);
        let Err(error) = space else { return locked };
        if options.stop.borrow().is_some() {
            return Err(StorageFault::new("the start was cancelled"));
        }
        if logged.is_due(()) {
            warn!(%error, "this member was removed; the machine joins again once it has space");
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn check_space(settings: &Settings, options: &MemberOptions) -> Result<(), NoSpace> {
    for folder in [&settings.data_dir, &settings.wal_dir] {
        budget::observe(folder);
        SpaceClaim::begin(Work::IncomingSnapshot, folder, options.log_settings().segment_bytes)?;
    }
    Ok(())
}

/// Notes the removal in the folder `member`, however many attempts that takes. Until then, the
/// member's data keeps the machine from founding a cluster.
pub(super) async fn note_removal(member: &Path, former: &FormerCluster) -> Stopped {
    let member = member.to_owned();
    let former = former.clone();
    let why = "this member was removed; the machine joins again once its disk takes writes";
    write_until_done(why, move || set_aside::note_removal(&member, &former)).await;
    Stopped::Removed
}

/// Notes that the member must not start again, however many attempts that takes. A supervisor would
/// restart a process that ends without the note, and that would serve until a peer connects.
pub(super) async fn note_other_history(file: &OtherHistory, advice: &str) {
    let why = format!("{advice}. The process ends once its disk has taken a note of that");
    let file = file.clone();
    let advice = advice.to_owned();
    write_until_done(&why, move || file.create(&advice)).await;
}

async fn write_until_done(
    why: &str,
    write: impl FnOnce() -> Result<(), StorageFault> + Clone + Send + 'static,
) {
    let mut logged = LastLogged::default();
    loop {
        match background::run(write.clone()).await {
            Ok(Ok(())) => return,
            Ok(Err(fault)) if logged.is_due(()) => warn!(error = fault.what, "{why}"),
            _ => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Detects that the disk's read errors have stopped. Without this, a cluster in which read errors
/// have fenced all members would never recover, because none can repair another.
pub(super) struct ReadErrors {
    store: PathBuf,
    /// The process's count of read errors before the store was opened.
    before: u64,
}

impl ReadErrors {
    pub(super) fn from_now(dir: &DataDir) -> Self {
        Self { store: dir.store(), before: unreadable::read_errors() }
    }

    /// Waits for `ended`, or until the member stays fenced although its disk reads everything.
    pub(super) async fn passed_or(
        self,
        core: CoreHandle,
        ended: impl Future<Output = Stopped>,
    ) -> Stopped {
        tokio::select! {
            biased;
            stopped = ended => stopped,
            () = self.until_passed(&core) => {
                warn!("{READABLE_AGAIN}");
                Stopped::Storage(READABLE_AGAIN.to_owned())
            }
        }
    }

    async fn until_passed(&self, core: &CoreHandle) {
        let is_fenced = || core.with_facts(|facts| facts.is_fenced);
        let mut pause = REREAD_PAUSE_MIN;
        loop {
            let was_fenced = is_fenced();
            tokio::time::sleep(if was_fenced { pause } else { RETRY_INTERVAL }).await;
            if !was_fenced || !is_fenced() || unreadable::read_errors() == self.before {
                pause = REREAD_PAUSE_MIN;
                continue;
            }
            if self.is_store_readable().await && is_fenced() {
                return;
            }
            pause = REREAD_PAUSE_MAX.min(2 * pause);
        }
    }

    async fn is_store_readable(&self) -> bool {
        // A shutdown drops this future, and must not wait until a large store is read.
        let waiter = Arc::new(());
        let folder = self.store.clone();
        let awaited = Arc::downgrade(&waiter);
        let find = move || {
            let is_skipped =
                |path: &Path| awaited.strong_count() == 0 || Store::is_given_up(&folder, path);
            unreadable::find(&folder, &is_skipped)
        };
        matches!(background::run(find).await, Ok(None))
    }
}

impl Stopped {
    /// Whether the member has stopped only to open its store anew.
    pub(crate) fn is_readable_again(&self) -> bool {
        matches!(self, Self::Storage(why) if why == READABLE_AGAIN)
    }
}
