//! Batches a leader's appends to followers for which nobody waits.
//!
//! Each append costs its follower a sync, and each commit costs a message. A write needs only a
//! quorum, so while entries follow each other closely, the rest is held back for a short delay:
//!
//! | Follower | Entries | Commit index |
//! |---|---|---|
//! | has watchers, reads, or waits for its own proposal | at once | at once |
//! | is among the fastest that form a quorum | at once | within the delay |
//! | any other | within the delay | within the delay |
//!
//! Invariants
//! - A message is only late, as in a slow network. If a follower of the quorum fails, a write waits
//!   one delay longer.
//! - Only a follower that [says](super::hints) that it has no watchers is ever kept waiting.
//! - At most one message of [`HELD_BYTES_MAX`] is held for each follower.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_proto::raftpb::{EntryType, Message, MessageType};

use super::hints::UNWATCHED;
use super::message::{end_of, merge_append};
use crate::ids::{LogIndex, MemberId};
use crate::time::{Duration, Time, Wake};

/// Appends in a row, each within the delay of the one before, from which on batching saves work.
const STREAK_MIN: u32 = 8;
/// Bytes of entries at which a batch is sent early.
const HELD_BYTES_MAX: usize = 256 << 10;
/// Delays for which a follower that has read is expected to read again.
const READING_DELAYS: u32 = 20;

/// A follower, as its leader sees it.
#[derive(Debug, Default)]
struct Follower {
    /// Whether it has said that it has no watchers.
    is_unwatched: bool,
    /// Until when it is expected to read again.
    reads_until: Time,
    /// The last entry whose commit it waits for.
    awaited: u64,
    /// The commit index that it was told.
    commit_sent: u64,
    held: Option<HeldAppend>,
    /// An entry that it has not acknowledged, and when that was sent.
    unacknowledged: Option<(u64, Time)>,
    /// Moving average of the time until it acknowledges.
    latency: Duration,
}

/// A batch: the appends for one follower, merged into one.
#[derive(Debug)]
struct HeldAppend {
    append: Message,
    due: Time,
}

impl Follower {
    /// Whether a client of this follower would notice a delay.
    fn is_waiting(&self, now: Time) -> bool {
        !self.is_unwatched || now < self.reads_until || self.commit_sent < self.awaited
    }

    /// Ranks a follower for the quorum, the lowest first. One that waits gets the entries anyway,
    /// so it is preferred unless it is much slower.
    fn cost(&self, now: Time) -> Duration {
        // An append that is still unanswered counts, or a follower that has failed would keep its
        // good average.
        let latency =
            self.latency.max(self.unacknowledged.map_or(Duration::ZERO, |(_, at)| now.since(at)));
        if self.is_waiting(now) { latency / 2 } else { latency }
    }

    fn send(&mut self, now: Time, append: Message, out: &mut Vec<Message>) {
        // A follower commits no further than the append reaches.
        let (last_index, _) = end_of(&append);
        self.commit_sent = self.commit_sent.max(append.commit.min(last_index));
        self.unacknowledged =
            self.unacknowledged.or(append.entries.last().map(|entry| (entry.index, now)));
        out.push(append);
    }

    fn release(&mut self, now: Time, out: &mut Vec<Message>) {
        if let Some(HeldAppend { append, .. }) = self.held.take() {
            self.send(now, append, out);
        }
    }

    /// Adds an append to the batch. One that does not fit begins the next batch.
    fn hold(&mut self, now: Time, due: Time, append: Message, out: &mut Vec<Message>) {
        // A membership change takes effect only where it is applied, so its commit is not delayed.
        if append.entries.iter().any(|entry| entry.r#type() != EntryType::EntryNormal) {
            let (last_index, _) = end_of(&append);
            self.awaited = self.awaited.max(last_index);
        }
        let rest = match &mut self.held {
            Some(held) => merge_append(&mut held.append, append, HELD_BYTES_MAX),
            None => Some(append),
        };
        if let Some(rest) = rest {
            self.release(now, out);
            self.held = Some(HeldAppend { append: rest, due });
        }
    }

    fn is_full(&self) -> bool {
        let entries = self.held.iter().flat_map(|held| &held.append.entries);
        entries.map(|it| it.data.len() + size_of_val(it)).sum::<usize>() >= HELD_BYTES_MAX
    }

    /// Sends the batch's entries and keeps its commit index, so that the follower applies many
    /// entries at once.
    fn release_entries(&mut self, now: Time, out: &mut Vec<Message>) {
        let Some(HeldAppend { mut append, due }) = self.held.take() else { return };
        if append.commit > self.commit_sent {
            let (index, log_term) = end_of(&append);
            let Message { r#type, to, from, term, commit, .. } = append;
            let rest = Message { r#type, to, from, term, commit, ..Message::default() };
            self.held = Some(HeldAppend { append: Message { index, log_term, ..rest }, due });
            append.commit = self.commit_sent;
        }
        self.send(now, append, out);
    }
}

/// The appends that a leader holds back.
#[derive(Debug)]
pub(crate) struct AppendBatches {
    delay: Duration,
    followers: BTreeMap<MemberId, Follower>,
    /// Appends in a row that each came within the delay, up to [`STREAK_MIN`].
    streak: u32,
    appended_at: Time,
}

impl AppendBatches {
    pub(crate) fn new(delay: Duration) -> Self {
        Self { delay, followers: BTreeMap::new(), streak: 0, appended_at: Time::ZERO }
    }

    /// Notes a member's answer to an append.
    pub(crate) fn handle_answer(&mut self, now: Time, answer: &Message) {
        let follower = self.followers.entry(MemberId(answer.from)).or_default();
        follower.is_unwatched = !answer.reject && answer.context == UNWATCHED;
        let is_answered = |(index, _): &mut (u64, Time)| !answer.reject && *index <= answer.index;
        if let Some((_, sent_at)) = follower.unacknowledged.take_if(is_answered) {
            follower.latency = (7 * follower.latency + now.since(sent_at)) / 8;
        }
    }

    /// Notes that a follower's proposals have entered the log up to here.
    pub(crate) fn note_proposed(&mut self, by: MemberId, until: LogIndex) {
        self.followers.entry(by).or_default().awaited = until.get();
    }

    /// Takes a leader's messages, and returns those to send now.
    pub(crate) fn pass(
        &mut self,
        now: Time,
        messages: Vec<Message>,
        is_voter: impl Fn(MemberId) -> bool,
        is_quorum_with: impl Fn(&[MemberId]) -> bool,
    ) -> Vec<Message> {
        let has_entries =
            |it: &Message| it.r#type() == MessageType::MsgApp && !it.entries.is_empty();
        let mut quorum = Vec::new();
        if messages.iter().any(has_entries) {
            let is_close = now.since(self.appended_at) < self.delay;
            self.appended_at = now;
            self.streak = if is_close { STREAK_MIN.min(self.streak + 1) } else { 0 };
            // A follower that gets no entries, as during its snapshot, helps no write to commit.
            let gets_entries = |member: MemberId| {
                messages.iter().any(|it| it.to == member.get() && has_entries(it))
            };
            let followers = self.followers.keys().copied();
            quorum.extend(followers.filter(|member| is_voter(*member) && gets_entries(*member)));
            quorum.sort_by_key(|member| self.followers[member].cost(now));
            let needed = (0..quorum.len()).find(|count| is_quorum_with(&quorum[..*count]));
            quorum.truncate(needed.unwrap_or(usize::MAX));
        }
        let mut out = Vec::with_capacity(messages.len());
        for message in messages {
            let to = MemberId(message.to);
            match (message.r#type(), self.followers.get_mut(&to)) {
                (MessageType::MsgApp, Some(follower)) => {
                    let is_needed = has_entries(&message) && quorum.contains(&to);
                    follower.hold(now, now + self.delay, message, &mut out);
                    if self.streak < STREAK_MIN || follower.is_waiting(now) || follower.is_full() {
                        follower.release(now, &mut out);
                    } else if is_needed {
                        follower.release_entries(now, &mut out);
                    }
                }
                (MessageType::MsgReadIndexResp, Some(follower)) => {
                    follower.reads_until = now + self.delay.saturating_mul(READING_DELAYS);
                    follower.release(now, &mut out);
                    out.push(message);
                }
                _ => out.push(message),
            }
        }
        out
    }

    /// Takes out all batches if one is due, so that they share one timer.
    pub(crate) fn take_due(&mut self, now: Time) -> Vec<Message> {
        let mut out = Vec::new();
        if self.poll_timeout().is_some_and(|wake| wake.at <= now) {
            self.followers.values_mut().for_each(|follower| follower.release(now, &mut out));
        }
        out
    }

    /// Takes out all batches, and forgets the followers.
    pub(crate) fn take_all(&mut self) -> Vec<Message> {
        let followers = core::mem::replace(self, Self::new(self.delay)).followers;
        followers.into_values().filter_map(|follower| Some(follower.held?.append)).collect()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let at = self
            .followers
            .values()
            .filter_map(|follower| Some(follower.held.as_ref()?.due))
            .min()?;
        Some(Wake { at, timer: "batch of appends" })
    }

    pub(crate) fn check_invariants(&self, now: Time, wake: Time, is_leader: bool) {
        assert!(is_leader || self.followers.is_empty(), "a follower batches appends: {self:?}");
        for follower in self.followers.values() {
            let is_timed = |held: &HeldAppend| (wake..=now + self.delay).contains(&held.due);
            assert!(
                follower.held.as_ref().is_none_or(is_timed) && !follower.is_full(),
                "at {now}, with a timer at {wake}, this batch is held: {follower:?}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use quorate_proto::raftpb::Entry;

    use super::*;

    #[test]
    fn no_write_waits_for_a_follower_that_gets_no_entries() {
        let idle = 2;
        let working = 3;
        let mut batches = AppendBatches::new(Duration::from_millis(5));
        let mut now = Time::ZERO;
        batches.handle_answer(now, &Message { from: idle, reject: true, ..Message::default() });
        for index in 1..=3 * u64::from(STREAK_MIN) {
            let append = Message {
                r#type: MessageType::MsgApp as i32,
                to: working,
                index: index - 1,
                entries: vec![Entry { index, ..Entry::default() }],
                ..Message::default()
            };
            let sent = batches.pass(now, vec![append], |_| true, |others| !others.is_empty());
            assert_eq!(sent.len(), 1, "entry {index} is held back");
            now += Duration::from_millis(1);
            let context = UNWATCHED;
            batches
                .handle_answer(now, &Message { from: working, index, context, ..<_>::default() });
        }
    }
}
