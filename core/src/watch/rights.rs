//! Watches end when their users lose the right to read their keys.
//!
//! The *hub* holds all watchers of the member. A *synced* watcher gets events as they are applied.
//! A watcher that is *behind* waits in its stream's catch-up queue.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::hub::Hub;
use super::stream::Message;
use super::watcher::{Slot, SyncState};

/// A user, and a pair `key`, `range_end`.
type PermissionQuery<'a> = (&'a Arc<str>, (&'a Bytes, &'a Bytes));

impl Hub {
    /// Checks all watches, and all requests to create one, after permissions changed. `check`
    /// returns the reason that the client of a forbidden watch gets.
    pub fn check(
        &mut self,
        check: impl Fn(&Arc<str>, (&Bytes, &Bytes)) -> Result<(), &'static str>,
    ) {
        let denial_of = |(user, keys): PermissionQuery<'_>| check(user, keys).err();
        let mut synced: Vec<Slot> = Vec::new();
        for (slot, watcher) in self.watchers.iter_mut() {
            let (key, range_end) = watcher.keys.to_pair();
            watcher.revoked =
                watcher.revoked.or_else(|| denial_of((&watcher.user, (&key, &range_end))));
            if watcher.revoked.is_some() && watcher.sync_state == SyncState::Synced {
                synced.push(slot);
            }
        }
        // A revoked watcher must get no further event. It is canceled in its turn to catch up, when
        // its stream has room for that response.
        for slot in synced {
            self.fall_behind(slot, self.revision.next());
        }
        let refuse = |message: &Message| {
            let Message::Request(request, user) = message else { return None };
            let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
                return None;
            };
            let reason = denial_of((user, (&create.key, &create.range_end)))?;
            Some(Message::Refused(reason.to_string()))
        };
        self.streams.values_mut().for_each(|stream| stream.messages.replace(refuse));
    }

    /// Cancels a watch that was taken from the catch-up queue, if its permission was revoked;
    /// returns whether it was. As after a compaction, the watch keeps its id until the client
    /// cancels it.
    pub(super) fn end_revoked(&mut self, slot: Slot) -> bool {
        let Some(watcher) = self.watchers.get_mut(slot) else { return false };
        let Some(reason) = watcher.revoked else { return false };
        watcher.sync_state = SyncState::Canceled;
        let stream = watcher.stream;
        let id = watcher.id;
        let frame = self.header.revoked(id, reason, self.revision);
        self.push(stream, frame);
        true
    }
}
