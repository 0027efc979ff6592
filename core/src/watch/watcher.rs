//! One watch: its options and its progress.
//!
//! The *hub* owns all watchers of a member. A *synced* watcher has been sent all events so far. A
//! watcher that is *behind* waits in its stream's catch-up queue. Whenever it reaches the front, it
//! is sent one *slice*: its events from a bounded run of revisions.

use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_proto::etcdserverpb::WatchCreateRequest;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

use crate::history::KeyRange;
use crate::ids::{Revision, StreamId, WatchId};

/// A watcher's position in `Slots`. The slots of removed watchers are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

/// One watch of one stream.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamId,
    pub(super) id: WatchId,
    pub(super) keys: KeyRange,
    /// The user that created it; empty if none was named.
    pub(super) user: Arc<str>,
    /// Why that user lost the permission, if so. The watch is then canceled when it reaches the
    /// front of the catch-up queue.
    pub(super) revoked: Option<&'static str>,
    /// The revision it asked to start from; 0 for "now".
    pub(super) start: Revision,
    /// The first revision that the watcher has not been sent. For a synced watcher this is only a
    /// lower bound, because revisions that change none of its keys do not advance it.
    pub(super) next: Revision,
    pub(super) options: WatchOptions,
    pub(super) sync_state: SyncState,
    /// Whether no events were sent since the last progress tick.
    pub(super) is_idle: bool,
    /// How many more slices are read by scanning the changes of all keys. At 0, the next slice is
    /// first looked up in the store's key index, which is cheaper only if the watched keys seldom
    /// change.
    pub(super) scans_left: u8,
}

/// Options of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WatchOptions {
    pub(super) puts: bool,
    pub(super) deletes: bool,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    pub(super) progress: bool,
}

/// How a watcher gets changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncState {
    /// As they are applied: the hub finds the watcher in its index of synced watchers.
    Synced,
    /// By catching up. The number is the watcher's key in its stream's catch-up queue,
    /// `Stream::behind`, where the lowest number is served first.
    Behind(u64),
    /// Not at all: a compaction or a revoked permission ended it. It still holds its id.
    Canceled,
}

impl WatchOptions {
    /// Reads the options of a request; unknown filters are ignored.
    pub(super) fn parse(request: &WatchCreateRequest) -> Self {
        Self {
            puts: !request.filters.contains(&(FilterType::Noput as i32)),
            deletes: !request.filters.contains(&(FilterType::Nodelete as i32)),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
        }
    }

    /// Whether the filters let this event pass.
    pub(super) fn accept(self, event: &Event) -> bool {
        if event.r#type == EventType::Delete as i32 { self.deletes } else { self.puts }
    }
}

/// All watchers, by slot.
#[derive(Debug, Default)]
pub(super) struct Slots {
    watchers: Vec<Option<Watcher>>,
    free: Vec<Slot>,
}

impl Slots {
    /// Gives a watcher its slot.
    pub(super) fn insert(&mut self, watcher: Watcher) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.watchers.push(None);
            Slot(u32::try_from(self.watchers.len() - 1).expect("a watcher takes over 100 bytes"))
        });
        self.watchers[slot.0 as usize] = Some(watcher);
        slot
    }

    /// Removes a watcher.
    pub(super) fn remove(&mut self, slot: Slot) -> Option<Watcher> {
        let watcher = self.watchers.get_mut(slot.0 as usize)?.take()?;
        self.free.push(slot);
        Some(watcher)
    }

    /// The watcher at `slot`.
    pub(super) fn get(&self, slot: Slot) -> Option<&Watcher> {
        self.watchers.get(slot.0 as usize)?.as_ref()
    }

    /// The watcher at `slot`, to be changed.
    pub(super) fn get_mut(&mut self, slot: Slot) -> Option<&mut Watcher> {
        self.watchers.get_mut(slot.0 as usize)?.as_mut()
    }

    /// All watchers, in the order of their slots.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Slot, &mut Watcher)> {
        let numbered = (0u32..).map(Slot).zip(&mut self.watchers);
        numbered.filter_map(|(slot, watcher)| Some((slot, watcher.as_mut()?)))
    }

    /// The number of watchers.
    pub(super) fn len(&self) -> usize {
        self.watchers.len() - self.free.len()
    }

    /// How many slots there are, free ones included.
    pub(super) const fn slots(&self) -> usize {
        self.watchers.len()
    }

    pub(super) fn check_invariants(&self) {
        let vacant = self.watchers.iter().filter(|watcher| watcher.is_none()).count();
        let are_vacant = self.free.iter().all(|slot| self.get(*slot).is_none());
        assert!(
            are_vacant && vacant == self.free.len(),
            "{vacant} slots are free: {:?}",
            self.free
        );
    }
}
