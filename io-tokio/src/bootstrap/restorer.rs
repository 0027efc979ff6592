//! Runs the attempts of `--restore-from` on another thread, so that this process keeps answering
//! its peers. An attempt *stages* the backup's data: it prepares the data on disk, to be installed
//! later.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use quorate_core::lifecycle::Input;
use quorate_core::start::Decision;
use tokio::sync::oneshot;

use crate::background;
use crate::backup::restore::{Caller, RestoreSettings};
use crate::disk::staged::Staged;
use crate::mutex::Mutex;

/// The restore of one start. Dropping it cancels the attempt, and discards the staged data. It does
/// not wait for the thread, which may hang in a call of the bucket.
pub(crate) struct Restorer {
    settings: RestoreSettings,
    member: PathBuf,
    is_cancelled: Arc<AtomicBool>,
    staged: Arc<Mutex<Option<Staged>>>,
}

impl Restorer {
    /// Reads nothing yet. `member` is the path of the folder `member` in the data directory.
    pub(crate) fn new(settings: RestoreSettings, member: &Path) -> Self {
        let (is_cancelled, staged) = Default::default();
        Self { settings, member: member.to_owned(), is_cancelled, staged }
    }

    /// Begins an attempt. The core asks for the next one only after this one's outcome.
    pub(super) fn attempt(&self, decision: Decision) -> BoxFuture<'static, Input> {
        let settings = self.settings.clone();
        let member = self.member.clone();
        let caller = Caller::Server(Arc::clone(&self.is_cancelled));
        let outdated = self.take_staged();
        let place = Arc::clone(&self.staged);
        let (sender, outcome) = oneshot::channel();
        let thread = background::start("restore", 0, move || {
            drop(outdated);
            let keep = |staged| *place.lock() = Some(staged);
            sender.send(settings.stage(&decision, &member, &caller).map(keep)).ok();
        });
        let waiting = async move {
            thread.map_err(|error| format!("cannot start a thread: {error}"))?;
            let outcome = outcome.await.map_err(|_| "its thread has panicked; see the log")?;
            outcome.map_err(|failure| failure.text.replace(":\n  ", ": ").replace("\n  ", "; "))
        };
        waiting.map(Input::Restored).boxed()
    }

    /// The data of the last attempt, if that has succeeded.
    pub(crate) fn take_staged(&self) -> Option<Staged> {
        self.staged.lock().take()
    }
}

impl Drop for Restorer {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}
