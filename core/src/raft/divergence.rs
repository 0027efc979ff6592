//! Finds leaders whose log contradicts this member's, and keeps their entries away.
//!
//! Raft assumes that two entries with the same term and index are equal. That is wrong after a
//! majority was rolled back, because it then uses its terms again. Each of these proves that the
//! leader's log has diverged from this member's, that is, belongs to another "history":
//! - An entry of an append, or the one before it, has the term of this member's entry but another
//!   [`fingerprint`].
//! - It has another term than an entry that is committed here.
//! - The leader's read index is below an entry that was committed here before it was asked.
//!
//! ```text
//!   member                                    leader
//!      <------ an append that contradicts -------
//!   stops answering that leader
//!      ------- query for a read index ---------->   a quorum without the member confirms it
//!      <------ the read index -------------------   with its digest of the disputed entry
//!   is outvoted, unless its own history has a leader
//! ```
//!
//! The query is an ordinary `MsgReadIndex`, which a leader answers only while a quorum follows it.
//! So a diverged leader without a majority of its own stops nobody. It steps down, and gets no more
//! votes. An append that was damaged on its way stops nobody either: the member follows again when
//! the digests agree.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_proto::raftpb::{Entry, EntryType, Message, MessageType as Kind};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ids::MemberId;
use crate::member::Config;

/// Bytes at each end of an entry that its fingerprint covers. The request's ID is among them.
const SAMPLE_BYTES: usize = 128;
/// Most diverged leaders that are remembered.
const LEADERS_MAX: usize = 16;
/// Election timeouts that this member's own history gets to find a leader.
const LEADERLESS_TIMEOUTS_MAX: usize = 5;

/// Tells entries of one term and index apart, at a cost that does not grow with them. Never 0.
pub(crate) fn fingerprint(is_normal: bool, data: &[u8]) -> u64 {
    // Tools rewrite membership changes, on each member separately. So the bytes of these entries
    // may differ within one history.
    let data = if is_normal { data } else { b"change" };
    let sample = data.len().min(SAMPLE_BYTES);
    let head = xxh3_64_with_seed(&data[..sample], data.len() as u64);
    (xxh3_64_with_seed(&data[data.len() - sample..], head) >> 32) + 1
}

/// Two members compare digests to find out whether they have the same entry at an index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryDigest {
    pub(crate) term: u64,
    /// 0 if it is not known, for example because the entry is cut from the log.
    pub(crate) fingerprint: u64,
}

impl EntryDigest {
    fn of(entry: &Entry) -> Self {
        let is_normal = entry.r#type() == EntryType::EntryNormal;
        Self { term: entry.term, fingerprint: fingerprint(is_normal, &entry.data) }
    }

    /// The digest in a message's [hints](super::hints): of the entry before an append, or of the
    /// disputed entry in the answer to a query.
    const fn sent_in(message: &Message) -> Self {
        Self { term: message.log_term, fingerprint: message.reject_hint }
    }

    fn contradicts(self, other: Self, is_committed: bool) -> bool {
        // It is normal in Raft that a leader replaces an uncommitted entry of another term.
        if self.term != other.term {
            return is_committed;
        }
        let are_both_known = self.fingerprint != 0 && other.fingerprint != 0;
        are_both_known && self.fingerprint != other.fingerprint
    }
}

/// The context of a query for a read index. The answer repeats it, so the member that asks need not
/// remember it.
struct Query {
    /// The member, its boot and a counter make the context unique, as raft's reads require.
    member: u64,
    boot: u64,
    number: u64,
    /// The member's commit index when it asked.
    committed: u64,
    /// The term in which the leader was known to have diverged by then, or 0.
    diverged_in: u64,
    /// The index of the entry that showed it, or 0.
    disputed: u64,
}

impl Query {
    fn encode(&self) -> Entry {
        let Self { member, boot, number, committed, diverged_in, disputed } = *self;
        let words = [member, boot, number, committed, diverged_in, disputed];
        Entry { data: words.into_iter().flat_map(u64::to_be_bytes).collect(), ..Entry::default() }
    }

    /// Returns the query that a message answers. The contexts of ordinary reads are shorter.
    fn answered_by(message: &Message) -> Option<Self> {
        if message.r#type() != Kind::MsgReadIndexResp {
            return None;
        }
        let (words, _) = message.entries.first()?.data.as_chunks();
        let words: [[u8; 8]; 6] = words.try_into().ok()?;
        let [member, boot, number, committed, diverged_in, disputed] =
            words.map(u64::from_be_bytes);
        Some(Self { member, boot, number, committed, diverged_in, disputed })
    }
}

/// Adds this leader's digest of the disputed entry to a read index, if that answers a query.
pub(crate) fn add_disputed_digest(
    answer: &mut Message,
    own_digest: impl Fn(u64) -> Option<EntryDigest>,
) {
    if let Some(digest) = Query::answered_by(answer).and_then(|query| own_digest(query.disputed)) {
        answer.log_term = digest.term;
        answer.reject_hint = digest.fingerprint;
    }
}

/// The result of checking a message. Raft gets it only in the first case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DivergenceVerdict {
    PassToRaft,
    /// It comes from a diverged leader, or answers a query without news.
    Drop,
    /// It proves that its sender leads another history.
    Diverged,
    /// That history has a working majority, and this member's has none.
    Outvoted,
}

/// The leaders that this process has found to have diverged, and its queries to them.
#[derive(Debug)]
pub(crate) struct DivergenceCheck {
    own: MemberId,
    leaders: BTreeMap<MemberId, DivergedLeader>,
    /// Ticks without a leader since the last diverged one was found.
    leaderless_ticks: usize,
    leaderless_ticks_max: usize,
    queries: Queries,
}

/// The last evidence that a leader has diverged.
#[derive(Clone, Copy, Debug)]
struct DivergedLeader {
    term: u64,
    /// `None` if the evidence was a low read index.
    disputed: Option<DisputedEntry>,
}

/// This member's entry that an append has contradicted.
#[derive(Clone, Copy, Debug)]
struct DisputedEntry {
    index: u64,
    digest: EntryDigest,
}

impl DivergedLeader {
    /// Whether the answer shows that the leader has this member's entry after all.
    fn is_cleared_by(&self, answer: &Message, query: &Query) -> bool {
        let Some(DisputedEntry { index, digest: own }) = self.disputed else { return false };
        let theirs = EntryDigest::sent_in(answer);
        // A leader that has cut the entry knows its term at most. Equal terms do not refute a
        // difference of fingerprints.
        let is_comparable = own.fingerprint == 0 || theirs.fingerprint != 0;
        index == query.disputed && is_comparable && !own.contradicts(theirs, true)
    }
}

#[derive(Debug)]
struct Queries {
    /// Identifies this start of the member.
    boot: u64,
    sent: u64,
    /// The leader that is asked at the next tick, and its term.
    due: Option<(MemberId, u64)>,
}

impl DivergenceCheck {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            own: config.member,
            leaders: BTreeMap::new(),
            leaderless_ticks: 0,
            leaderless_ticks_max: LEADERLESS_TIMEOUTS_MAX * config.election_ticks(),
            queries: Queries { boot: config.boot, sent: 0, due: None },
        }
    }

    /// Whether that member has led another history.
    pub(crate) fn has_diverged(&self, member: MemberId) -> bool {
        self.leaders.contains_key(&member)
    }

    /// Handles the answer to a query, and drops the messages of leaders that are known to have
    /// diverged. This member's log ends in `last_term`.
    pub(crate) fn check_sender(&mut self, message: &Message, last_term: u64) -> DivergenceVerdict {
        if let Some(query) = Query::answered_by(message)
            && query.boot == self.queries.boot
        {
            return self.handle_answer(message, &query);
        }
        let from = MemberId(message.from);
        let Some(&DivergedLeader { term, .. }) = self.leaders.get(&from) else {
            return DivergenceVerdict::PassToRaft;
        };
        match message.r#type() {
            // The entries of the other history would make this candidate's log look newer.
            Kind::MsgVote | Kind::MsgPreVote if last_term < term && term <= message.log_term => {
                DivergenceVerdict::Drop
            }
            // The evidence holds for one term. The sender's log may have been replaced since.
            _ if message.term != term => DivergenceVerdict::PassToRaft,
            Kind::MsgApp | Kind::MsgHeartbeat => {
                self.queries.due = Some((from, term));
                DivergenceVerdict::Drop
            }
            Kind::MsgSnap | Kind::MsgReadIndexResp | Kind::MsgTimeoutNow => DivergenceVerdict::Drop,
            _ => DivergenceVerdict::PassToRaft,
        }
    }

    /// Compares a valid append of a current leader with the entries that this member has.
    pub(crate) fn check_append(
        &mut self,
        append: &Message,
        committed: u64,
        own_digest: impl Fn(u64) -> Option<EntryDigest>,
    ) -> DivergenceVerdict {
        let previous =
            own_digest(append.index).map(|own| (append.index, own, EntryDigest::sent_in(append)));
        // An entry is hashed only if this log has its index, which is rare.
        let overlapping = append.entries.iter().filter_map(|entry| {
            Some((entry.index, own_digest(entry.index)?, EntryDigest::of(entry)))
        });
        for (index, own, theirs) in previous.into_iter().chain(overlapping) {
            if own.contradicts(theirs, index <= committed) {
                return self.note_diverged(append, Some(DisputedEntry { index, digest: own }));
            }
        }
        // An append that ends before the commit index may only be late. But if the leader's log
        // ends there, all its appends look like this. Its read index tells the two apart.
        let is_short = append.index + (append.entries.len() as u64) < committed;
        self.queries.due = is_short.then_some((MemberId(append.from), append.term));
        DivergenceVerdict::PassToRaft
    }

    /// Returns a query for a read index, if one is due.
    pub(crate) fn on_tick(&mut self, has_leader: bool, committed: u64) -> Option<Message> {
        if has_leader || self.leaders.is_empty() {
            self.leaderless_ticks = 0;
        } else {
            self.leaderless_ticks = self.leaderless_ticks_max.min(self.leaderless_ticks + 1);
        }
        let (leader, term) = self.queries.due.take()?;
        self.queries.sent += 1;
        let diverged = self.leaders.get(&leader).filter(|known| known.term == term);
        let query = Query {
            member: self.own.get(),
            boot: self.queries.boot,
            number: self.queries.sent,
            committed,
            diverged_in: diverged.map_or(0, |known| known.term),
            disputed: diverged.and_then(|known| known.disputed).map_or(0, |entry| entry.index),
        };
        Some(Message {
            r#type: Kind::MsgReadIndex as i32,
            to: leader.get(),
            from: self.own.get(),
            entries: Vec::from([query.encode()]),
            ..Message::default()
        })
    }

    fn handle_answer(&mut self, answer: &Message, query: &Query) -> DivergenceVerdict {
        let leader = MemberId(answer.from);
        let known = self.leaders.get(&leader).filter(|known| known.term >= answer.term);
        let Some(diverged) = known else {
            // Within one history, a read index covers all that was committed before the query.
            if answer.index < query.committed {
                return self.note_diverged(answer, None);
            }
            return DivergenceVerdict::Drop;
        };
        // If the query left before this member stopped answering that leader, this member itself
        // may have been in the quorum that confirmed it.
        if query.diverged_in != answer.term {
            return DivergenceVerdict::Drop;
        }
        if diverged.is_cleared_by(answer, query) {
            self.leaders.remove(&leader);
            return DivergenceVerdict::Drop;
        }
        // The two histories may have different members, so this one may have a majority, too.
        if self.leaderless_ticks < self.leaderless_ticks_max {
            return DivergenceVerdict::Drop;
        }
        self.leaderless_ticks = 0;
        DivergenceVerdict::Outvoted
    }

    fn note_diverged(
        &mut self,
        message: &Message,
        disputed: Option<DisputedEntry>,
    ) -> DivergenceVerdict {
        if self.leaders.len() == LEADERS_MAX {
            self.leaders.pop_first();
        }
        let leader = DivergedLeader { term: message.term, disputed };
        self.leaders.insert(MemberId(message.from), leader);
        debug_assert!(self.leaders.len() <= LEADERS_MAX, "too many diverged leaders are kept");
        self.leaderless_ticks = 0;
        DivergenceVerdict::Diverged
    }
}
