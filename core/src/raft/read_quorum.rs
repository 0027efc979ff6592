//! Chooses which followers a leader asks to confirm its read barriers.
//!
//! A read barrier is Raft's ReadIndex: heartbeats confirm that the leader still leads.
//!
//! For each read barrier the raft crate asks every follower. A quorum is enough, at half the cost
//! in a cluster of three. So all followers are asked once per tick. Until the next tick, only the
//! *fastest*, those that answered first, are asked, unless their answers are late.
//!
//! ```text
//!   tick -- barrier ----- barrier ---- barrier ....... late ----- barrier -- tick -- barrier
//!           all           fastest      fastest         all        all                all
//!              `-- quorum of answers: the fastest          `-- quorum of answers: ...
//! ```
//!
//! Invariants
//! - The periodic heartbeats go to all followers, so elections and activity checks work as usual.
//! - A heartbeat that is not sent could have been lost as well: only the latency depends on it.
//! - While barriers are rarer than ticks, all followers are asked for each of them.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::raftpb::{self, MessageType};

use crate::ids::MemberId;
use crate::time::{Duration, Time, Wake};

/// Time-out of the fastest followers, as a multiple of their last response time.
const TIMEOUT_FACTOR: u32 = 4;
/// Shortest such time-out: a shorter one proves nothing on a busy host.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// The followers that a leader asks to confirm a read barrier.
#[derive(Debug, Default)]
pub(crate) struct ReadQuorum {
    /// The followers that answered first when all were asked; with the leader they are a quorum.
    fastest: Vec<MemberId>,
    /// How long the fastest have to answer before all followers are asked.
    timeout: Duration,
    /// Whether the next barrier asks all followers.
    must_ask_all: bool,
    /// The barrier for which all followers were asked, until a quorum has answered.
    round: Option<Round>,
    /// Since when barriers have been waiting without any of them being answered.
    waits_since: Option<Time>,
}

/// A barrier for which all followers were asked.
#[derive(Debug)]
struct Round {
    context: Bytes,
    asked_at: Time,
    answered: Vec<MemberId>,
}

impl ReadQuorum {
    /// Resets the choice, because this member does not lead or the fastest may no longer be a
    /// quorum. Returns whether waiting barriers were sent only to the fastest.
    pub(crate) fn forget(&mut self) -> bool {
        let waits_for_fastest = self.poll_timeout().is_some();
        *self = Self::default();
        waits_for_fastest
    }

    /// Makes the next barrier ask all followers, because a tick has passed.
    pub(crate) fn note_tick(&mut self) {
        self.must_ask_all = true;
    }

    /// Forgets the fastest followers if `to`, which cannot be reached, is one of them. Returns
    /// whether waiting barriers were sent only to the fastest.
    pub(crate) fn handle_unreachable(&mut self, to: MemberId) -> bool {
        if !self.fastest.contains(&to) {
            return false;
        }
        self.fastest.clear();
        self.waits_since.is_some()
    }

    /// Removes barrier heartbeats to followers that need not be asked.
    pub(crate) fn choose(&mut self, now: Time, messages: &mut Vec<raftpb::Message>) {
        let Some(last) = messages.iter().rfind(|message| asks_confirmation(message)) else {
            return;
        };
        if self.must_ask_all || self.round.is_none() {
            let context = last.context.clone();
            self.round = Some(Round { context, asked_at: now, answered: Vec::new() });
        }
        let asks_all = self.must_ask_all || self.fastest.is_empty();
        self.must_ask_all = false;
        if !asks_all {
            crate::probe!("read barrier sent to a quorum only");
            messages.retain(|message| {
                !asks_confirmation(message) || self.fastest.contains(&MemberId(message.to))
            });
        }
    }

    /// Whether a message answers the barrier for which all followers were asked.
    pub(crate) fn awaits(&self, message: &raftpb::Message) -> bool {
        let is_answer = message.r#type == MessageType::MsgHeartbeatResp as i32;
        is_answer && self.round.as_ref().is_some_and(|round| round.context == message.context)
    }

    /// Notes a voter's answer to the barrier for which all followers were asked.
    pub(crate) fn handle_answer(
        &mut self,
        now: Time,
        from: MemberId,
        is_quorum: impl Fn(&[MemberId]) -> bool,
    ) {
        let Some(round) = &mut self.round else { return };
        if !round.answered.contains(&from) {
            round.answered.push(from);
        }
        if is_quorum(&round.answered) {
            self.timeout = TIMEOUT_MIN.max(TIMEOUT_FACTOR * now.since(round.asked_at));
            self.fastest = core::mem::take(&mut round.answered);
            self.round = None;
        }
    }

    /// Notes how many barriers wait for a quorum, and whether some were just answered.
    pub(crate) fn note_waiting(&mut self, now: Time, count: usize, is_served: bool) {
        let since = self.waits_since.filter(|_| !is_served).unwrap_or(now);
        self.waits_since = (count > 0).then_some(since);
    }

    /// When to ask all followers, if no barrier is answered before.
    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let since = self.waits_since.filter(|_| !self.fastest.is_empty())?;
        Some(Wake { at: since + self.timeout, timer: "quorum of a barrier" })
    }

    /// Whether to ask all followers now. From then on all are asked, until a quorum answers.
    pub(crate) fn handle_timeout(&mut self, now: Time) -> bool {
        let is_late = self.poll_timeout().is_some_and(|wake| wake.at <= now);
        if is_late {
            crate::probe!("quorum of a read barrier was late");
            self.fastest.clear();
            self.must_ask_all = true;
        }
        is_late
    }

    /// Panics if the state is inconsistent. `wake` is the caller's next timer, and `reads` the
    /// number of waiting barriers. `is_quorum` returns `None` if it cannot tell.
    pub(crate) fn check_invariants(
        &self,
        wake: Time,
        is_leader: bool,
        reads: usize,
        is_quorum: impl Fn(&[MemberId]) -> Option<bool>,
    ) {
        let Self { fastest, round, waits_since, timeout, .. } = self;
        let is_reset = fastest.is_empty() && round.is_none();
        assert!(is_leader || is_reset, "a follower chooses whom to ask: {self:?}");
        assert!(reads > 0 || waits_since.is_none(), "no barrier waits, but {self:?}");
        if let Some(Round { answered, .. }) = round.as_ref().filter(|it| !it.answered.is_empty()) {
            assert_ne!(is_quorum(answered), Some(true), "a round outlasts its quorum: {self:?}");
        }
        if fastest.is_empty() {
            return;
        }
        assert_ne!(is_quorum(fastest), Some(false), "the followers {fastest:?} are no quorum");
        assert!(
            *timeout >= TIMEOUT_MIN
                && (reads == 0 || waits_since.is_some_and(|since| wake <= since + *timeout)),
            "{reads} barriers wait, and the timer is at {wake}, but {self:?}"
        );
    }
}

/// Whether a message asks a follower to confirm a barrier.
fn asks_confirmation(message: &raftpb::Message) -> bool {
    message.r#type == MessageType::MsgHeartbeat as i32 && !message.context.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    use alloc::vec;

    fn questions(context: &'static str) -> Vec<raftpb::Message> {
        let ask = |to| raftpb::Message {
            r#type: MessageType::MsgHeartbeat as i32,
            to,
            context: Bytes::from_static(context.as_bytes()),
            ..raftpb::Message::default()
        };
        vec![ask(2), ask(3)]
    }

    /// Returns the followers that are asked.
    fn asked(read_quorum: &mut ReadQuorum, now: Time, context: &'static str) -> Vec<u64> {
        let mut messages = questions(context);
        read_quorum.choose(now, &mut messages);
        read_quorum.note_waiting(now, 1, false);
        messages.iter().map(|message| message.to).collect()
    }

    /// Answers in a cluster of three, where any follower is a quorum with the leader.
    fn answer(read_quorum: &mut ReadQuorum, now: Time, from: u64, context: &'static str) {
        let mut message = questions(context).remove(0);
        message.r#type = MessageType::MsgHeartbeatResp as i32;
        if read_quorum.awaits(&message) {
            read_quorum.handle_answer(now, MemberId(from), |answered| !answered.is_empty());
        }
        read_quorum.note_waiting(now, 0, true);
    }

    fn at(millis: u64) -> Time {
        Time::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn only_the_fastest_quorum_is_asked_until_the_next_tick() {
        let mut read_quorum = ReadQuorum::default();
        assert_eq!(asked(&mut read_quorum, at(0), "a"), [2, 3]);
        answer(&mut read_quorum, at(0), 3, "a");
        answer(&mut read_quorum, at(1), 2, "a");
        assert_eq!(asked(&mut read_quorum, at(2), "b"), [3]);
        answer(&mut read_quorum, at(3), 3, "b");
        read_quorum.note_tick();
        assert_eq!(asked(&mut read_quorum, at(4), "c"), [2, 3]);
        assert_eq!(asked(&mut read_quorum, at(4), "d"), [3], "one barrier a tick");
        answer(&mut read_quorum, at(5), 2, "c");
        assert_eq!(asked(&mut read_quorum, at(6), "e"), [2]);
    }

    #[test]
    fn all_followers_are_asked_when_the_fast_quorum_is_late() {
        let mut read_quorum = ReadQuorum::default();
        asked(&mut read_quorum, at(0), "a");
        answer(&mut read_quorum, at(2), 3, "a");
        assert_eq!(read_quorum.poll_timeout(), None, "nobody waits");
        assert_eq!(asked(&mut read_quorum, at(10), "b"), [3]);
        let late = at(10) + TIMEOUT_FACTOR * Duration::from_millis(2);
        assert_eq!(read_quorum.poll_timeout().map(|wake| wake.at), Some(late));
        assert!(!read_quorum.handle_timeout(late - Duration::from_nanos(1)));
        assert!(read_quorum.handle_timeout(late));
        assert_eq!(asked(&mut read_quorum, late, "b"), [2, 3]);
        assert_eq!(asked(&mut read_quorum, late, "c"), [2, 3]);
        assert_eq!(read_quorum.poll_timeout(), None, "there is nobody else to ask");
        answer(&mut read_quorum, late, 2, "b");
        assert_eq!(asked(&mut read_quorum, late, "d"), [2]);
    }

    #[test]
    fn fast_quorum_timeout_restarts_with_each_response() {
        let mut read_quorum = ReadQuorum::default();
        asked(&mut read_quorum, at(0), "a");
        answer(&mut read_quorum, at(0), 3, "a");
        asked(&mut read_quorum, at(5), "b");
        asked(&mut read_quorum, at(6), "c");
        let due = |read_quorum: &ReadQuorum| read_quorum.poll_timeout().map(|wake| wake.at);
        assert_eq!(due(&read_quorum), Some(at(5) + TIMEOUT_MIN));
        read_quorum.note_waiting(at(6), 1, true);
        assert_eq!(due(&read_quorum), Some(at(6) + TIMEOUT_MIN));
    }

    #[test]
    fn a_lost_follower_is_not_asked_alone() {
        let mut read_quorum = ReadQuorum::default();
        asked(&mut read_quorum, at(0), "a");
        answer(&mut read_quorum, at(0), 3, "a");
        assert!(!read_quorum.handle_unreachable(MemberId(2)));
        assert_eq!(asked(&mut read_quorum, at(1), "b"), [3]);
        assert!(read_quorum.handle_unreachable(MemberId(3)), "barrier b waits for it");
        assert_eq!(asked(&mut read_quorum, at(1), "c"), [2, 3]);
    }

    #[test]
    fn periodic_heartbeats_go_to_all_followers() {
        let mut read_quorum = ReadQuorum::default();
        asked(&mut read_quorum, at(0), "a");
        answer(&mut read_quorum, at(0), 3, "a");
        let mut messages = questions("");
        read_quorum.choose(at(1), &mut messages);
        assert_eq!(messages, questions(""));
    }
}
