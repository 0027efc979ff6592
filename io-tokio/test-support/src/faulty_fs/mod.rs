//! A simulated disk: a FUSE file system in the test's memory, which knows what was synced and loses
//! the rest in a power failure.
//!
//! ```text
//!   a process under test                      the test
//!   write  fsync  rename ..  --- kernel --->  serve.rs   one call after another
//!                             (FUSE)             |
//!                                             disk.rs    files and folders, in two versions:
//!                                                        current, and last synced
//! ```
//!
//! A [`Loss`] defines the result of a power failure. The disk can also freeze at exactly the n-th
//! change, so that the writing process is killed in the middle of it. Other faults: syncs that
//! fail, a full disk, and slow syncs.
//!
//! - Only a completed sync of a file makes its bytes durable, and only a completed sync of a folder
//!   makes the names in it durable. File systems that journal names guarantee more than this, POSIX
//!   does not.
//! - After a failed sync, its data can still be read, but the next sync does not make them durable.
//! - A durable sector of 512 bytes is old or new, never torn. One that was never durable may
//!   contain anything, if the loss says so.
//! - Needs root and `/dev/fuse`. Without them [`FaultyFs::mount`] fails. A killed test
//!   leaves a mount without a server in the folder for temporary files.
//!
//! Not included: links, renames between folders, and damage to durable data.

mod content;
mod disk;
mod serve;

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fuser::{BackgroundSession, Config, MountOption};

pub use content::{Loss, Rng};
use disk::Disk;
use serve::Server;

/// Number of concurrent calls: more than the number of a member's threads that use its disk.
const CALLS_MAX: usize = 16;

/// Faults of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Every sync fails.
    pub fails_syncs: bool,
    /// Calls that need more space fail.
    pub is_full: bool,
    /// Every change and every sync blocks.
    pub hangs: bool,
    /// Syncs of these report success and do nothing.
    pub lies_about: Option<Synced>,
    /// Additional duration of every sync.
    pub sync_delay: Duration,
}

/// The targets of a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Synced {
    /// The bytes of a file.
    File,
    /// The names in a folder.
    Folder,
}

/// The change at which the disk freezes, counted from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Counts all changes.
    Change(u64),
    /// Counts syncs of folders, which make names durable.
    FolderSync(u64),
}

/// A mounted file system that loses unsynced data and injects faults.
pub struct FaultyFs {
    shared: Arc<Shared>,
    session: Option<BackgroundSession>,
}

/// State shared by the test and the serving threads.
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    disk: Disk,
    faults: Faults,
    /// The change at which the disk will freeze.
    moment: Option<Moment>,
    /// Whether it is frozen: calls are not answered until their processes are dead.
    is_frozen: bool,
}

impl FaultyFs {
    /// Mounts an empty disk in this folder. The error says why that is not possible.
    pub fn mount(folder: &Path) -> Result<Self, String> {
        let state =
            State { disk: Disk::new(), faults: Faults::default(), moment: None, is_frozen: false };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        match serve(&shared, folder) {
            Ok(session) => Ok(Self { shared, session: Some(session) }),
            Err(error) => Err(format!("a FUSE mount needs root and /dev/fuse: {error}")),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().expect("no thread panics holding it")
    }

    /// Sets or ends the disk's faults.
    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
        self.shared.changed.notify_all();
    }

    /// Freezes the disk at that change, which is not executed.
    pub fn freeze_at(&self, moment: Moment) {
        self.state().moment = Some(moment);
    }

    /// Waits until the disk is frozen. Returns false if it is not in time.
    pub fn wait_until_frozen(&self, within: Duration) -> bool {
        let deadline = Instant::now() + within;
        let mut state = self.state();
        while !state.is_frozen {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            let waited = self.shared.changed.wait_timeout(state, left);
            state = waited.expect("no thread panics holding it").0;
        }
        true
    }

    /// Ends the freeze. Blocked calls fail: their processes must be dead, or about to be.
    pub fn unfreeze(&self) {
        let mut state = self.state();
        state.moment = None;
        state.is_frozen = false;
        self.shared.changed.notify_all();
    }

    /// Applies a power failure. No file may be open.
    pub fn cut(&self, loss: Loss, rng: &mut Rng) {
        self.state().disk.cut(loss, rng);
    }

    /// Number of changes so far.
    pub fn changes(&self) -> u64 {
        self.state().disk.changes()
    }
}

impl Drop for FaultyFs {
    fn drop(&mut self) {
        self.set_faults(Faults::default());
        self.unfreeze();
        if let Some(session) = self.session.take()
            && let Err(error) = session.umount_and_join()
        {
            eprintln!("a disk cannot be unmounted: {error}");
        }
    }
}

fn serve(shared: &Arc<Shared>, folder: &Path) -> std::io::Result<BackgroundSession> {
    let mut config = Config::default();
    config.mount_options = vec![MountOption::FSName("faulty-fs".into())];
    config.n_threads = Some(CALLS_MAX);
    fuser::spawn_mount(Server::new(Arc::clone(shared)), folder, &config)
}
