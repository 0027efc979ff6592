//! Finds leaders whose log contradicts this member's, and keeps their entries away.
//!
//! Raft takes two entries of one term and index for the same. That is wrong after a majority was
//! rolled back, which then uses its terms again. Each of these proves that two logs have parted:
//! - An entry of an append, or the one before it, has this member's term but another
//!   [`fingerprint`].
//! - It has another term than an entry that is committed here.
//! - The leader's read index is below an entry that was committed here before it was asked.
//!
//! ```text
//!   member                                    leader
//!      <------ an append that contradicts -------
//!   answers that leader no more
//!      ------- asks for a read index ----------->   a quorum without the member confirms it
//!      <------ the read index -------------------   with its stamp of the disputed entry
//!   gives way, unless its own history has a leader
//! ```
//!
//! So a leader without a majority of its own stops nobody. It steps down, and gets no more votes.
//! A damaged append stops nobody either: the member follows again when the stamps agree.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_proto::raftpb::{Entry, EntryType, Message, MessageType as Kind};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ids::MemberId;
use crate::member::Config;

/// Bytes at each end of an entry that its fingerprint covers. The request's ID is among them.
const SAMPLE_BYTES: usize = 128;
/// Most leaders that are remembered.
const LEADERS_MAX: usize = 16;
/// Election timeouts that this member's own history gets to find a leader.
const TIMEOUTS_ALONE_MAX: usize = 5;

/// Tells entries of one term and index apart, at a cost that does not grow with them. Never 0.
pub(crate) fn fingerprint(is_normal: bool, data: &[u8]) -> u64 {
    // Tools write changes of membership anew, each on its own member.
    let data = if is_normal { data } else { b"change" };
    let sample = data.len().min(SAMPLE_BYTES);
    let head = xxh3_64_with_seed(&data[..sample], data.len() as u64);
    (xxh3_64_with_seed(&data[data.len() - sample..], head) >> 32) + 1
}

/// The term of an entry, and its fingerprint; 0 if that is not known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    pub(crate) term: u64,
    pub(crate) fingerprint: u64,
}

impl Stamp {
    fn of(entry: &Entry) -> Self {
        let is_normal = entry.r#type() == EntryType::EntryNormal;
        Self { term: entry.term, fingerprint: fingerprint(is_normal, &entry.data) }
    }

    const fn sent_in(message: &Message) -> Self {
        Self { term: message.log_term, fingerprint: message.reject_hint }
    }

    fn contradicts(self, other: Self, is_committed: bool) -> bool {
        if self.term != other.term {
            return is_committed;
        }
        self.fingerprint != other.fingerprint && self.fingerprint != 0 && other.fingerprint != 0
    }
}

/// The context of a question for a read index, which the answer repeats.
struct Question {
    /// The member, its start and a counter make it unique, as raft's reads require.
    member: u64,
    boot: u64,
    number: u64,
    committed: u64,
    /// The term in which the leader has another history, and the entry that showed it; or 0.
    parted_in: u64,
    disputed: u64,
}

impl Question {
    fn encode(&self) -> Entry {
        let Self { member, boot, number, committed, parted_in, disputed } = *self;
        let words = [member, boot, number, committed, parted_in, disputed];
        Entry { data: words.into_iter().flat_map(u64::to_be_bytes).collect(), ..Entry::default() }
    }

    fn answered_by(message: &Message) -> Option<Self> {
        let entry =
            message.entries.first().filter(|_| message.r#type() == Kind::MsgReadIndexResp)?;
        let words: [[u8; 8]; 6] = entry.data.as_chunks().0.try_into().ok()?;
        let [member, boot, number, committed, parted_in, disputed] = words.map(u64::from_be_bytes);
        Some(Self { member, boot, number, committed, parted_in, disputed })
    }
}

/// As leader: adds the stamp of the entry that the asking member disputes to a read index.
pub(crate) fn stamp_answer(answer: &mut Message, own_stamp: impl Fn(u64) -> Option<Stamp>) {
    if let Some(stamp) = Question::answered_by(answer).and_then(|it| own_stamp(it.disputed)) {
        answer.log_term = stamp.term;
        answer.reject_hint = stamp.fingerprint;
    }
}

/// The meaning of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// Raft gets it.
    Usual,
    /// Raft does not get it.
    Dropped,
    /// It proves that its sender leads another history.
    Parted,
    /// That history has a working majority, and this member's has none.
    Outvoted,
}

/// The leaders of other histories, as one process knows them.
#[derive(Debug)]
pub(crate) struct PartedLogs {
    own: MemberId,
    leaders: BTreeMap<MemberId, Proof>,
    /// Ticks since a leader was found to be one of them, or since this member had another leader.
    ticks_alone: usize,
    ticks_alone_max: usize,
    questions: Questions,
}

/// The last finding against a leader.
#[derive(Clone, Copy, Debug)]
struct Proof {
    term: u64,
    /// The index of the entry that an append contradicted, and this member's stamp of it.
    disputed: Option<(u64, Stamp)>,
}

impl Proof {
    fn is_refuted_by(&self, answer: &Message, question: &Question) -> bool {
        let Some((index, own)) = self.disputed else { return false };
        let theirs = Stamp::sent_in(answer);
        // A leader that has cut the entry knows its term at most.
        let is_comparable = own.fingerprint == 0 || theirs.fingerprint != 0;
        index == question.disputed && is_comparable && !own.contradicts(theirs, true)
    }
}

#[derive(Debug)]
struct Questions {
    boot: u64,
    asked: u64,
    /// The leader that is asked at the next tick, and its term.
    due: Option<(MemberId, u64)>,
}

impl PartedLogs {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            own: config.member,
            leaders: BTreeMap::new(),
            ticks_alone: 0,
            ticks_alone_max: TIMEOUTS_ALONE_MAX * config.election_ticks(),
            questions: Questions { boot: config.boot, asked: 0, due: None },
        }
    }

    /// Whether that member has led another history.
    pub(crate) fn has_parted(&self, member: MemberId) -> bool {
        self.leaders.contains_key(&member)
    }

    /// Checks a message against the leaders that are known. This log ends in `last_term`.
    pub(crate) fn check_sender(&mut self, message: &Message, last_term: u64) -> Finding {
        if let Some(question) = Question::answered_by(message)
            && question.boot == self.questions.boot
        {
            return self.handle_answer(message, &question);
        }
        let from = MemberId(message.from);
        let Some(&Proof { term, .. }) = self.leaders.get(&from) else { return Finding::Usual };
        match message.r#type() {
            Kind::MsgVote | Kind::MsgPreVote if last_term < term && term <= message.log_term => {
                Finding::Dropped
            }
            _ if message.term != term => Finding::Usual,
            Kind::MsgApp | Kind::MsgHeartbeat => {
                self.questions.due = Some((from, term));
                Finding::Dropped
            }
            Kind::MsgSnap | Kind::MsgReadIndexResp | Kind::MsgTimeoutNow => Finding::Dropped,
            _ => Finding::Usual,
        }
    }

    /// Compares a valid append of a current leader with the entries that this member has.
    pub(crate) fn check_append(
        &mut self,
        append: &Message,
        committed: u64,
        own_stamp: impl Fn(u64) -> Option<Stamp>,
    ) -> Finding {
        let before = own_stamp(append.index).map(|own| (append.index, own, Stamp::sent_in(append)));
        let pair = |entry: &Entry| Some((entry.index, own_stamp(entry.index)?, Stamp::of(entry)));
        for (index, own, theirs) in before.into_iter().chain(append.entries.iter().filter_map(pair))
        {
            if own.contradicts(theirs, index <= committed) {
                return self.part_from(append, Some((index, own)));
            }
        }
        // It may only be late. If the leader's log ends there, all its appends look like this.
        let is_short = append.index + (append.entries.len() as u64) < committed;
        self.questions.due = is_short.then_some((MemberId(append.from), append.term));
        Finding::Usual
    }

    /// Returns the question for a read index, if one is due.
    pub(crate) fn on_tick(&mut self, has_leader: bool, committed: u64) -> Option<Message> {
        let is_alone = !has_leader && !self.leaders.is_empty();
        self.ticks_alone =
            if is_alone { self.ticks_alone_max.min(self.ticks_alone + 1) } else { 0 };
        let (leader, term) = self.questions.due.take()?;
        self.questions.asked += 1;
        let proof = self.leaders.get(&leader).filter(|it| it.term == term);
        let question = Question {
            member: self.own.get(),
            boot: self.questions.boot,
            number: self.questions.asked,
            committed,
            parted_in: proof.map_or(0, |it| it.term),
            disputed: proof.and_then(|it| it.disputed).map_or(0, |(index, _)| index),
        };
        Some(Message {
            r#type: Kind::MsgReadIndex as i32,
            to: leader.get(),
            from: self.own.get(),
            entries: Vec::from([question.encode()]),
            ..Message::default()
        })
    }

    fn handle_answer(&mut self, answer: &Message, question: &Question) -> Finding {
        let leader = MemberId(answer.from);
        let Some(proof) = self.leaders.get(&leader).filter(|it| it.term >= answer.term) else {
            let is_behind = answer.index < question.committed;
            return if is_behind { self.part_from(answer, None) } else { Finding::Dropped };
        };
        if question.parted_in != answer.term {
            return Finding::Dropped;
        }
        if proof.is_refuted_by(answer, question) {
            self.leaders.remove(&leader);
            return Finding::Dropped;
        }
        if self.ticks_alone < self.ticks_alone_max {
            return Finding::Dropped;
        }
        self.ticks_alone = 0;
        Finding::Outvoted
    }

    fn part_from(&mut self, message: &Message, disputed: Option<(u64, Stamp)>) -> Finding {
        if self.leaders.len() == LEADERS_MAX {
            self.leaders.pop_first();
        }
        self.leaders.insert(MemberId(message.from), Proof { term: message.term, disputed });
        self.ticks_alone = 0;
        Finding::Parted
    }
}
