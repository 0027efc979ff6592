//! The newest view, shared with readers on all threads.
//!
//! A *view* is an immutable snapshot of the keys and of the member's status. A *turn* is one
//! iteration of the state's event loop, which applies entries and publishes views.
//!
//! The index of keys is copy-on-write while a view of it exists. To save the copies, a view that
//! had no reader lately is withdrawn before entries are applied, and the index changes in place. A
//! reader that comes in between waits for the next view. After that, views are not withdrawn for
//! some turns.
//!
//! ```text
//!  apply  publish                 apply  publish
//!  |--------|-------- view --------|--------|-------- view --------     without readers
//!  --- view ---|------------- view -----------|------------- view --     with readers
//! ```
//!
//! The *facts* of a view, which are all but its keys (members, leader, sizes), are always
//! available.
//!
//! Invariants:
//! - No reader waits longer than one turn of the state's loop.
//! - A view never changes for the readers that hold it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use quorate_core::View;
use quorate_core::error::Refusal;
use quorate_core::member::Facts;
use tokio::sync::Notify;

/// Turns for which views are not withdrawn after one was read.
const TURNS_KEPT_AFTER_READ: u32 = 64;

/// The newest view, for readers.
pub(super) struct Published {
    newest: ArcSwap<NewestState>,
    /// Whether the view was read since the state's loop last cleared this flag.
    is_read: AtomicBool,
    /// Whether the state's loop has ended, so that no view will follow.
    is_closed: AtomicBool,
    /// Wakes readers when a view is published, or when none will follow.
    changed: Notify,
}

struct NewestState {
    facts: Arc<Facts>,
    /// `None` while it is withdrawn.
    view: Option<View>,
}

impl NewestState {
    fn of(view: View) -> Self {
        Self { facts: Arc::clone(view.facts()), view: Some(view) }
    }
}

impl Published {
    fn new(view: View) -> Self {
        Self {
            newest: ArcSwap::from_pointee(NewestState::of(view)),
            is_read: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    /// Returns the facts of the newest view, without the keys.
    pub(super) fn facts(&self) -> Arc<Facts> {
        Arc::clone(&self.newest.load().facts)
    }

    /// Reads the facts without cloning them.
    pub(super) fn with_facts<T>(&self, read: impl FnOnce(&Facts) -> T) -> T {
        read(&self.newest.load().facts)
    }

    /// Returns the newest view. If it is withdrawn, waits for the next one.
    pub(super) async fn view(&self) -> Result<View, Refusal> {
        loop {
            if let Some(view) = self.try_view() {
                return Ok(view);
            }
            let changed = self.changed.notified();
            if self.is_closed.load(Ordering::SeqCst) {
                return Err(Refusal::Stopped);
            }
            // A view may have been published before `notified` was called.
            if let Some(view) = self.try_view() {
                return Ok(view);
            }
            changed.await;
        }
    }

    pub(super) fn try_view(&self) -> Option<View> {
        // Checked first, since a store by each reader would bounce the cache line between CPUs.
        if !self.is_read.load(Ordering::Relaxed) {
            self.is_read.store(true, Ordering::Relaxed);
        }
        self.newest.load().view.clone()
    }
}

/// Publishes views, for the state's loop. After it is dropped, no view follows.
pub(super) struct Publisher {
    published: Arc<Published>,
    /// Remaining turns in which the view is not withdrawn.
    turns_left: u32,
}

impl Publisher {
    pub(super) fn new(view: View) -> Self {
        Self { published: Arc::new(Published::new(view)), turns_left: 0 }
    }

    pub(super) fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published)
    }

    pub(super) fn publish(&self, view: View) {
        self.published.newest.store(Arc::new(NewestState::of(view)));
        self.published.changed.notify_waiters();
    }

    /// Withdraws the view if it had no readers lately. Called before entries are applied, after
    /// which a new view must be published.
    pub(super) fn withdraw_if_unread(&mut self) {
        if self.published.is_read.swap(false, Ordering::Relaxed) {
            self.turns_left = TURNS_KEPT_AFTER_READ;
        }
        if self.turns_left > 0 {
            self.turns_left -= 1;
            return;
        }
        let facts = self.published.facts();
        self.published.newest.store(Arc::new(NewestState { facts, view: None }));
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.published.is_closed.store(true, Ordering::SeqCst);
        self.published.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use quorate_core::ids::LogIndex;
    use tokio::task::{JoinHandle, yield_now};

    use crate::grpc::reads::view_without_keys;

    fn view(applied: u64) -> View {
        let mut facts = Facts::default();
        facts.applied = LogIndex(applied);
        view_without_keys(facts)
    }

    /// Starts a reader, which waits if the view is withdrawn.
    async fn reader(published: &Arc<Published>) -> JoinHandle<Result<u64, Refusal>> {
        let published = Arc::clone(published);
        let reader =
            tokio::spawn(
                async move { published.view().await.map(|view| view.facts().applied.get()) },
            );
        yield_now().await;
        reader
    }

    #[tokio::test]
    async fn reader_during_apply_gets_the_next_view() {
        let mut publisher = Publisher::new(view(1));
        let published = publisher.published();
        publisher.withdraw_if_unread();
        let waiting = reader(&published).await;
        assert!(!waiting.is_finished());
        assert_eq!(published.facts().applied, LogIndex(1), "these are always there");
        publisher.publish(view(2));
        assert_eq!(waiting.await.unwrap(), Ok(2));
    }

    #[tokio::test]
    async fn recently_read_view_is_retained() {
        let mut publisher = Publisher::new(view(1));
        let published = publisher.published();
        published.view().await.unwrap();
        for turn in 0..TURNS_KEPT_AFTER_READ {
            publisher.withdraw_if_unread();
            assert!(published.newest.load().view.is_some(), "turn {turn}");
        }
        publisher.withdraw_if_unread();
        assert!(published.newest.load().view.is_none());
    }

    #[tokio::test]
    async fn nobody_waits_for_a_view_that_will_not_come() {
        let mut publisher = Publisher::new(view(1));
        let published = publisher.published();
        publisher.withdraw_if_unread();
        let waiting = reader(&published).await;
        drop(publisher);
        assert_eq!(waiting.await.unwrap(), Err(Refusal::Stopped));
        assert_eq!(reader(&published).await.await.unwrap(), Err(Refusal::Stopped));
    }
}
