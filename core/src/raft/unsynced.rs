//! Batches on their way to the log's disk, and messages that must not be sent before them.
//!
//! ```text
//! batch 7 ---------------- batch 8 ---------------- batch 9 ---->  not yet written
//!   |                                              |
//!   held: vote to 2                                held: append response to 3, removal of 4
//! ```

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use quorate_proto::raftpb::{self, MessageType as Kind};

use crate::ids::LogIndex;
use crate::invariants::is_affordable;
use crate::storage::{Entry, EntryKind, SnapshotMetadata};
use crate::time::{Duration, Time, Wake};

/// Most messages that wait for the disk; the oldest are dropped.
const HELD_MAX: usize = 8_192;

/// Batches emitted and not yet persisted.
#[derive(Debug)]
pub(crate) struct UnsyncedBatches {
    /// The number of the last batch that was emitted.
    emitted: u64,
    batches: VecDeque<UnsyncedBatch>,
    held: VecDeque<HeldMessage>,
    /// Committed entries that are held back, from a membership change on.
    held_entries: VecDeque<HeldEntries>,
    /// The last batch that carries a new term or vote, or the commit of a membership change.
    delaying_number: u64,
    timeout: Duration,
    is_stalled: bool,
}

/// The data kept of an emitted batch.
#[derive(Debug)]
pub(crate) struct UnsyncedBatch {
    /// Its number, raised by one from batch to batch.
    pub(crate) number: u64,
    /// The number of the raft crate's `Ready` in this batch.
    pub(crate) ready: u64,
    /// Whether a leader's messages wait for it.
    pub(crate) delays_messages: bool,
    pub(crate) snapshot: Option<SnapshotMetadata>,
    pub(crate) emitted_at: Time,
}

#[derive(Debug)]
struct HeldMessage {
    /// The number of the batch that must be on disk first.
    after_batch: u64,
    message: raftpb::Message,
}

#[derive(Debug)]
struct HeldEntries {
    /// The number of the batch that must be on disk first.
    after_batch: u64,
    entries: Vec<Entry>,
}

impl UnsyncedBatches {
    /// The disk counts as stalled after `timeout` without an answer.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            emitted: 0,
            batches: VecDeque::new(),
            held: VecDeque::new(),
            held_entries: VecDeque::new(),
            delaying_number: 0,
            timeout,
            is_stalled: false,
        }
    }

    /// Returns the number of the next batch.
    pub(crate) fn next_number(&self) -> u64 {
        self.emitted + 1
    }

    /// Notes an emitted batch.
    pub(crate) fn note_emitted(&mut self, batch: UnsyncedBatch) {
        self.emitted = batch.number;
        if batch.delays_messages {
            self.delaying_number = batch.number;
        }
        if batch.snapshot.is_some() {
            // The snapshot to install contains their effect.
            self.held_entries.clear();
        }
        self.batches.push_back(batch);
    }

    /// Notes a `Ready` with nothing to persist. Returns its number if it may be reported as
    /// persisted at once. Otherwise it is reported with the last batch, because raft takes a report
    /// to cover all earlier ones.
    pub(crate) fn note_empty(&mut self, ready: u64) -> Option<u64> {
        match self.batches.back_mut() {
            Some(batch) => {
                batch.ready = ready;
                None
            }
            None => Some(ready),
        }
    }

    /// Returns a message if it may be sent now; holds it back otherwise.
    pub(crate) fn hold(&mut self, message: raftpb::Message) -> Option<raftpb::Message> {
        let after_batch = match message.r#type() {
            // Promises: they must survive a crash of this member.
            Kind::MsgVote | Kind::MsgVoteResp | Kind::MsgAppResp => self.emitted,
            // A refusal tells this member's term. If this member is a candidate whose disk hangs,
            // that term is not durable, and must not end the election of the next candidate.
            Kind::MsgPreVoteResp if message.reject => self.delaying_number,
            // No promises. A heartbeat's answer says which term this member is in now, and that it
            // has seen no later one: a leader deposed by later votes cannot gather a quorum of
            // them, since those votes were durable before they counted. Forwarded proposals and
            // reads belong to others; pre-votes are not binding.
            Kind::MsgHeartbeatResp
            | Kind::MsgReadIndex
            | Kind::MsgProp
            | Kind::MsgPreVote
            | Kind::MsgPreVoteResp => 0,
            // A leader's messages: its term must be durable before others see it, and so must the
            // commit of a membership change. Only a sole voter leads before its vote is durable.
            _ => self.delaying_number,
        };
        if self.is_written(after_batch) {
            return Some(message);
        }
        crate::probe!("message waited for fsync");
        // Raft repeats lost messages; only a peer that floods a stalled disk gets here.
        if self.held.len() == HELD_MAX {
            self.held.pop_front();
        }
        self.held.push_back(HeldMessage { after_batch, message });
        None
    }

    /// Returns committed entries if they may be applied now; holds them back otherwise. A
    /// membership change is applied only after its commit is on this member's disk. Otherwise a
    /// restart could forget a change that others already know. At most
    /// `limits::APPLY_GAP_MAX` entries are handed out and not applied.
    pub(crate) fn hold_committed(&mut self, entries: Vec<Entry>) -> Option<Vec<Entry>> {
        let is_change = |entry: &Entry| entry.kind != EntryKind::Normal;
        let after_batch = if entries.iter().any(is_change) {
            self.emitted
        } else {
            // Entries are applied in order, so these wait behind any that are held.
            self.held_entries.back().map_or(0, |held| held.after_batch)
        };
        if self.is_written(after_batch) {
            return Some(entries);
        }
        crate::probe!("membership change waited for fsync");
        self.held_entries.push_back(HeldEntries { after_batch, entries });
        None
    }

    /// Whether everything up to the batch `number` is on disk.
    fn is_written(&self, number: u64) -> bool {
        self.batches.front().is_none_or(|batch| batch.number > number)
    }

    /// Takes out the oldest held entries that may be applied now.
    pub(crate) fn take_released_entries(&mut self) -> Option<Vec<Entry>> {
        if !self.is_written(self.held_entries.front()?.after_batch) {
            return None;
        }
        self.held_entries.pop_front().map(|held| held.entries)
    }

    /// Takes out batches up to `number`, which are on disk, and the messages that may be sent.
    pub(crate) fn handle_persisted(
        &mut self,
        number: u64,
    ) -> (Vec<UnsyncedBatch>, Vec<raftpb::Message>) {
        let written = self.batches.partition_point(|batch| batch.number <= number);
        let batches: Vec<UnsyncedBatch> = self.batches.drain(..written).collect();
        let mut released = Vec::new();
        let mut still_held = VecDeque::with_capacity(self.held.len());
        for held in self.held.drain(..) {
            if held.after_batch <= number {
                released.push(held.message);
            } else {
                still_held.push_back(held);
            }
        }
        self.held = still_held;
        (batches, released)
    }

    /// Returns the number of the last batch emitted.
    pub(crate) fn emitted(&self) -> u64 {
        self.emitted
    }

    /// Whether all batches are on disk.
    pub(crate) fn is_clear(&self) -> bool {
        self.batches.is_empty()
    }

    /// Since when the oldest batch waits for the disk.
    pub(crate) fn waits_since(&self) -> Option<Time> {
        self.oldest().map(|(_, since)| since)
    }

    /// Whether a snapshot is being installed.
    pub(crate) fn is_installing(&self) -> bool {
        self.batches.iter().any(|batch| batch.snapshot.is_some())
    }

    /// Whether the disk has not answered for too long.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Checks for a stalled disk. Returns the oldest unwritten batch when a stall begins.
    pub(crate) fn poll_stall(&mut self, now: Time) -> Option<u64> {
        let late = self.oldest().filter(|(_, since)| now.since(*since) >= self.timeout);
        let was_stalled = core::mem::replace(&mut self.is_stalled, late.is_some());
        late.filter(|_| !was_stalled).map(|(number, _)| number)
    }

    /// Disregards a pause of this member itself: the disk's silence in it proves nothing.
    pub(crate) fn note_pause(&mut self, gap: Duration) {
        self.batches.iter_mut().for_each(|batch| batch.emitted_at += gap);
    }

    /// When to check next.
    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let (_, since) = self.oldest().filter(|_| !self.is_stalled)?;
        Some(Wake { at: since + self.timeout, timer: "log stall" })
    }

    /// Whether committed entries wait for the disk.
    pub(crate) fn holds_entries(&self) -> bool {
        !self.held_entries.is_empty()
    }

    /// The replica wakes at `wake`, and raft has handed out the entries up to `emitted`.
    pub(crate) fn check_invariants(&self, now: Time, wake: Time, emitted: LogIndex) {
        let Self { batches, held, held_entries, is_stalled, timeout, .. } = self;
        let is_watched = match self.oldest() {
            None => !is_stalled,
            Some((_, since)) if *is_stalled => since + *timeout <= now,
            Some((_, since)) => wake <= since + *timeout,
        };
        assert!(
            is_watched,
            "at {now}, the oldest batch is {:?}, stalled: {is_stalled}, and the timer at {wake}",
            self.oldest()
        );
        let last = held_entries.back().and_then(|held| held.entries.last());
        assert_eq!(last.map_or(emitted, |it| it.index), emitted, "entries have overtaken others");
        if !is_affordable(batches.len() + held.len() + held_entries.len(), now) {
            return;
        }
        let numbers = self.emitted + 1 - batches.len() as u64..=self.emitted;
        assert!(
            batches.iter().map(|batch| batch.number).eq(numbers.clone()),
            "the unwritten batches are not {numbers:?}: {batches:?}"
        );
        let mut awaited = held
            .iter()
            .map(|it| it.after_batch)
            .chain(held_entries.iter().map(|it| it.after_batch));
        let stray = awaited.find(|number| !numbers.contains(number));
        assert_eq!(stray, None, "a message or an entry waits for a batch outside {numbers:?}");
        assert!(held.len() <= HELD_MAX, "{} messages wait for the disk", held.len());
        assert_eq!(
            batches.iter().rfind(|batch| batch.delays_messages).map(|batch| batch.number),
            Some(self.delaying_number).filter(|number| numbers.contains(number)),
            "a leader's messages do not wait for the last batch that delays them"
        );
    }

    fn oldest(&self) -> Option<(u64, Time)> {
        let oldest = self.batches.front()?;
        Some((oldest.number, oldest.emitted_at))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::ids::{LogIndex, Term};

    fn batch(number: u64, at: u64) -> UnsyncedBatch {
        UnsyncedBatch {
            number,
            ready: number,
            delays_messages: number == 1,
            snapshot: None,
            emitted_at: Time(at),
        }
    }

    fn message(kind: Kind) -> raftpb::Message {
        raftpb::Message { r#type: kind as i32, ..raftpb::Message::default() }
    }

    #[test]
    fn acknowledgements_wait_for_their_batch_and_earlier_ones() {
        let mut disk = UnsyncedBatches::new(Duration::from_nanos(10));
        disk.note_emitted(batch(1, 0));
        disk.note_emitted(batch(2, 0));
        assert_eq!(disk.hold(message(Kind::MsgAppResp)), None);
        assert_eq!(disk.hold(message(Kind::MsgApp)), None);
        assert!(disk.hold(message(Kind::MsgHeartbeatResp)).is_some());
        disk.note_emitted(batch(3, 0));
        assert_eq!(disk.hold(message(Kind::MsgVoteResp)), None);
        let released = |disk: &mut UnsyncedBatches, number| {
            let (_, released) = disk.handle_persisted(number);
            released.iter().map(|message| message.r#type()).collect::<Vec<_>>()
        };
        assert_eq!(released(&mut disk, 2), [Kind::MsgAppResp, Kind::MsgApp]);
        assert!(disk.hold(message(Kind::MsgApp)).is_some());
        assert_eq!(released(&mut disk, 3), [Kind::MsgVoteResp]);
        assert!(disk.hold(message(Kind::MsgVote)).is_some());
    }

    #[test]
    fn conf_change_and_later_entries_wait_for_the_disk() {
        let mut disk = UnsyncedBatches::new(Duration::from_nanos(10));
        let entry = |index, kind| {
            Vec::from([Entry { term: Term(1), index: LogIndex(index), kind, data: Bytes::new() }])
        };
        disk.note_emitted(batch(1, 0));
        assert!(disk.hold_committed(entry(1, EntryKind::Normal)).is_some());
        disk.note_emitted(batch(2, 0));
        assert_eq!(disk.hold_committed(entry(2, EntryKind::ConfChange)), None);
        assert_eq!(disk.hold_committed(entry(3, EntryKind::Normal)), None);
        disk.handle_persisted(1);
        assert_eq!(disk.take_released_entries(), None);
        disk.handle_persisted(2);
        assert_eq!(disk.take_released_entries(), Some(entry(2, EntryKind::ConfChange)));
        assert_eq!(disk.take_released_entries(), Some(entry(3, EntryKind::Normal)));
        assert_eq!(disk.take_released_entries(), None);
        assert!(disk.hold_committed(entry(4, EntryKind::Normal)).is_some());
    }

    #[test]
    fn snapshot_replaces_held_entries() {
        let mut disk = UnsyncedBatches::new(Duration::from_nanos(10));
        let kind = EntryKind::ConfChange;
        let change = Entry { term: Term(1), index: LogIndex(2), kind, data: Bytes::new() };
        disk.note_emitted(batch(1, 0));
        assert_eq!(disk.hold_committed(Vec::from([change])), None);
        disk.note_emitted(UnsyncedBatch {
            snapshot: Some(SnapshotMetadata::default()),
            ..batch(2, 0)
        });
        disk.handle_persisted(2);
        assert_eq!(disk.take_released_entries(), None);
    }

    #[test]
    fn stalled_disk_is_reported_once() {
        let mut disk = UnsyncedBatches::new(Duration::from_nanos(10));
        disk.note_emitted(batch(1, 100));
        assert_eq!(disk.poll_stall(Time(109)), None);
        assert_eq!(disk.poll_timeout().map(|wake| wake.at), Some(Time(110)));
        assert_eq!(disk.poll_stall(Time(110)), Some(1));
        assert_eq!(disk.poll_stall(Time(119)), None);
        assert_eq!(disk.poll_timeout(), None);
        disk.handle_persisted(1);
        assert_eq!(disk.poll_stall(Time(130)), None);
        assert!(!disk.is_stalled());
    }
}
