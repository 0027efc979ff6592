//! Checks that the streams, watchers, queues and timers of the *hub*, which holds all watch streams
//! of a member, agree.

use alloc::sync::Arc;

use super::Hub;
use super::stream::Stream;
use super::watcher::SyncState;
use crate::history::KeyRange;
use crate::ids::{Revision, StreamId, Term};
use crate::invariants::{Timer, is_affordable};
use crate::time::Time;

impl Hub {
    /// Panics if streams, watchers, queues and timers disagree. The more streams and watchers there
    /// are, the less often the full check runs.
    pub fn check_invariants(&self, now: Time) {
        self.recent.check_invariants(self.revision, now);
        self.history_cache.check_invariants(self.revision, self.behind);
        self.throttle.check_invariants(now);
        if !is_affordable(8 * self.streams.len() + 4 * self.watchers.slots(), now) {
            return;
        }
        self.watchers.check_invariants();
        for (&id, stream) in &self.streams {
            stream.check_invariants(id);
            self.check_watchers(id, stream);
            self.check_queues(id, stream, now);
        }
        let sum = |of: fn(&Stream) -> usize| self.streams.values().map(of).sum::<usize>();
        assert_eq!(sum(|it| it.ids.len()), self.watchers.len(), "watchers belong to no stream");
        assert_eq!(sum(|it| it.behind.len()), self.behind, "watchers behind are miscounted");
        let ticking = sum(|it| it.tick.iter().len());
        assert_eq!(ticking, self.ticks.len(), "progress timers belong to no stream");
        let mut indexed = 0;
        self.synced.check_invariants(&mut |keys, slot| {
            let watcher = self.watchers.get(slot);
            let fits =
                watcher.is_some_and(|it| it.sync_state == SyncState::Synced && it.keys == *keys);
            assert!(fits, "the index of synced watchers has {keys:?} for {watcher:?}");
            indexed += 1;
        });
        assert_eq!(indexed, sum(|it| it.synced), "synced watchers are missing in their index");
        for &(start, id) in &self.early_progress {
            let waits_for = self.streams.get(&id).and_then(|stream| stream.progress_waits_for);
            let is_early = waits_for == Some(start) && start > self.revision;
            assert!(is_early, "stream {id} is queued for revision {start} at {}", self.revision);
        }
    }

    /// Checks the hub against the `State` that owns it, after all waiting responses were taken.
    pub(crate) fn check_drained(
        &self,
        timer: Timer,
        term: Term,
        revision: Revision,
        may_read: impl Fn(&Arc<str>, &KeyRange) -> bool,
    ) {
        let own = (self.header.term, self.revision);
        assert_eq!(own, (term, revision), "the watch hub is not at the state's term and revision");
        assert!(self.ready.is_empty(), "streams {:?} have frames to take", self.ready);
        if !self.catching_up.is_empty() {
            timer.check_covers("catching up watchers", self.throttle.due());
        }
        if let Some(&(at, _)) = self.ticks.first() {
            timer.check_covers("a progress notification", at);
        }
        if is_affordable(16 * self.watchers.len() + self.streams.len(), timer.now) {
            let slots = self.streams.values().flat_map(|stream| stream.ids.values());
            for watcher in slots.filter_map(|slot| self.watchers.get(*slot)) {
                let is_allowed =
                    watcher.revoked.is_some() || may_read(&watcher.user, &watcher.keys);
                assert!(is_allowed, "a watcher goes on without permission: {watcher:?}");
            }
        }
    }

    fn check_watchers(&self, id: StreamId, stream: &Stream) {
        let mut synced = 0;
        let mut behind = 0;
        let mut notified = 0;
        for (&watch, &slot) in &stream.ids {
            let found = self.watchers.get(slot).filter(|it| (it.stream, it.id) == (id, watch));
            let Some(watcher) = found else {
                panic!("watch {watch} of stream {id} has no watcher")
            };
            let fits = match watcher.sync_state {
                SyncState::Synced => {
                    synced += 1;
                    watcher.revoked.is_none() && watcher.next >= watcher.start
                }
                SyncState::Behind(turn) => {
                    behind += 1;
                    stream.behind.get(&turn) == Some(&slot)
                }
                SyncState::Canceled => true,
            };
            assert!(fits, "a watcher is not where its state says: {watcher:?}");
            notified += usize::from(watcher.options.progress);
        }
        assert_eq!(
            (synced, behind, notified),
            (stream.synced, stream.behind.len(), stream.notified),
            "stream {id} miscounts watchers that are synced, behind, or want progress"
        );
    }

    /// Checks that the stream is in the queue of everything that it waits for.
    fn check_queues(&self, id: StreamId, stream: &Stream, now: Time) {
        let has_frames = stream.credit > 0 && !stream.frames.is_empty();
        let is_listed = stream.is_ready && self.ready.contains(&id);
        assert!(
            is_listed || !(has_frames || stream.is_ready),
            "stream {id} is not listed as ready"
        );
        let can_run = stream.has_room() && !stream.behind.is_empty();
        let is_queued = self.catching_up.contains(&id) || self.read_queue.streams.contains(&id);
        let is_listed = stream.is_running && is_queued;
        assert!(is_listed || !(can_run || stream.is_running), "stream {id} never catches up");

        assert!(
            stream.told_up_to.is_none() || !stream.has_room(),
            "stream {id} is never sent away"
        );

        let tick = stream.tick;
        let notified = stream.notified;
        assert_eq!(tick.is_some(), notified > 0, "{notified} watches want progress at {tick:?}");
        if let Some(at) = tick {
            assert!(self.ticks.contains(&(at, id)), "stream {id} has no progress timer at {at}");
            let span = self.progress_interval.saturating_add(self.progress_interval / 10);
            Timer::new(now, self.poll_timeout()).check_deadline("a progress tick", at, span);
        }
        if stream.progress_requested {
            let mut watchers = stream.ids.values().filter_map(|slot| self.watchers.get(*slot));
            let is_queued = |start| self.early_progress.contains(&(start, id));
            let is_early = watchers.any(|watcher| watcher.start > self.revision)
                && stream.progress_waits_for.is_some_and(is_queued);
            let must_wait = is_early || stream.synced < stream.ids.len() || !stream.has_room();
            assert!(must_wait && !stream.ids.is_empty(), "stream {id} is owed its progress");
        }
    }
}
