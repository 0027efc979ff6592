//! Decides when followers replace their leader before an election timeout has passed.
//!
//! ```text
//!   leader      --heartbeat--X
//!   follower 2  ...suspects, tells 3........majority, best log: stands --> pre-vote, vote
//!   follower 3  ......suspects, tells 2.....majority...........backs 2 --> grants both
//! ```
//!
//! A follower suspects a leader that refuses connections, or that is silent for longer than the
//! follower's tolerance. Any message of the leader ends the suspicion. Once a majority suspects,
//! its members stand for election in turns, the best [`Rank`] first. A member "backs" the candidate
//! of a turn by answering its request for a pre-vote, which raft would ignore while it has a
//! leader. The "tolerance" grows when a leader that was silent turns out to be alive, and shrinks
//! slowly.
//!
//! Invariants
//! - Raft's rules for votes are unchanged, so a wrong suspicion costs an election and never data.
//! - Until a member asks for votes, a suspicion changes nothing in raft.
//! - A member backs one candidate in each turn, so two candidates cannot split the vote.
//! - All of this ends an election timeout after the leader's last message. Raft's timeouts follow.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::ids::{MemberId, Term};
use crate::time::{Duration, Time, Wake};

/// The least tolerance, in heartbeat intervals or in tenths of the election timeout, whichever is
/// longer: an operator who raises only that timeout wants fewer early elections, too.
const TOLERANCE_TICKS: u32 = 3;
/// Election timeouts without a long silence after which the tolerance is halved.
const QUIET_ELECTIONS: u32 = 120;
/// Heartbeat intervals that a candidate has for its election.
const TURN_TICKS: u32 = 3;
/// Heartbeat intervals for which the suspicion of another member counts. It is repeated in each.
const REPORT_TICKS: u32 = 2;
/// Heartbeat intervals after a pause of this member in which it suspects nobody: the leader's
/// messages may be waiting in its inbox.
const LISTENING_TICKS: u32 = 2;
/// Divisor of the heartbeat interval: how long a candidate waits for members that may be better.
const SETTLING_PART: u32 = 4;

/// A member's claim to lead. The greatest stands first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) may_stand: bool,
    /// Term and index of its last entry.
    pub(crate) log_end: (u64, u64),
    pub(crate) priority: i64,
    pub(crate) member: Reverse<MemberId>,
}

impl Rank {
    pub(crate) const fn id(self) -> MemberId {
        self.member.0
    }
}

/// The leader that this member follows, or followed last.
#[derive(Clone, Copy, Debug)]
struct WatchedLeader {
    member: MemberId,
    term: Term,
    heard_at: Time,
    /// Whether it has refused a connection since then.
    has_refused: bool,
    /// Whether it has stood for election since then, and so has stepped down.
    has_stood: bool,
}

/// This member's belief that its leader has failed.
#[derive(Debug, Default)]
struct Suspicion {
    /// Whether the other voters have been told since the last tick.
    is_told: bool,
    /// Since when a majority shares it.
    agreed_at: Option<Time>,
    /// The candidate of the last turn, which may be this member, and the end of that turn.
    backed: Option<(MemberId, Time)>,
    /// When this member's own turn begins, if it waits for that.
    stands_at: Option<Time>,
}

/// The voters, as seen by a member that suspects.
pub(crate) struct Voters<F> {
    pub(crate) own: Rank,
    /// The number of voters besides this member and the leader.
    pub(crate) others: usize,
    pub(crate) is_quorum_with: F,
}

/// What a member that suspects its leader must do now.
#[derive(Debug, Default)]
pub(crate) struct FailoverActions {
    /// Whether it sends its suspicion to the other voters.
    pub(crate) tells_others: bool,
    /// Whether a majority has just been reached.
    pub(crate) is_agreed: bool,
    /// Whether it stands for election.
    pub(crate) stands: bool,
}

/// One voter's watch over its leader.
#[derive(Debug)]
pub(crate) struct Failover {
    tick: Duration,
    election_timeout: Duration,
    tolerance_min: Duration,
    tolerance: Duration,
    tolerance_set_at: Time,
    /// A member that did not run suspects no silence before this time.
    listens_until: Time,
    leader: Option<WatchedLeader>,
    /// The leader before it, which may turn out to be alive.
    former: Option<WatchedLeader>,
    suspicion: Option<Suspicion>,
    /// The other voters that suspect this leader, and when each has said so.
    reports: BTreeMap<MemberId, (Rank, Time)>,
}

impl Failover {
    pub(crate) fn new(tick: Duration, election_timeout: Duration) -> Self {
        let tolerance_min = TOLERANCE_TICKS * tick.max(election_timeout / 10);
        Self {
            tick,
            election_timeout,
            tolerance_min,
            tolerance: tolerance_min,
            tolerance_set_at: Time::ZERO,
            listens_until: Time::ZERO,
            leader: None,
            former: None,
            suspicion: None,
            reports: BTreeMap::new(),
        }
    }

    /// Notes a message of this member's leader.
    pub(crate) fn follow(&mut self, now: Time, member: MemberId, term: Term) {
        self.handle_term(term);
        let leader =
            WatchedLeader { member, term, heard_at: now, has_refused: false, has_stood: false };
        self.leader = Some(leader);
        self.suspicion = None;
    }

    /// Ends the watch over a leader of another term.
    pub(crate) fn handle_term(&mut self, term: Term) {
        if self.leader.is_some_and(|leader| leader.term != term) {
            self.end_watch();
        }
    }

    pub(crate) fn end_watch(&mut self) {
        // A suspected leader may still turn out to be alive, and then the tolerance was too low.
        self.former = self.leader.take().filter(|_| self.suspicion.is_some());
        self.suspicion = None;
        self.reports.clear();
    }

    /// Notes a message of any member. If that is the present or former leader, raises the tolerance
    /// to twice the silence that it has survived. Returns the new tolerance after a false alarm.
    pub(crate) fn note_alive(
        &mut self,
        now: Time,
        member: MemberId,
        stands: bool,
    ) -> Option<Duration> {
        if let Some(leader) = self.leader.as_mut().filter(|it| it.member == member) {
            leader.has_stood |= stands;
        }
        let former = self.former.take_if(|it| it.member == member);
        let leader = former.or(self.leader.filter(|it| it.member == member))?;
        let silence = now.since(leader.heard_at);
        // A leader that stands for election had stepped down, so its silence says nothing about the
        // network.
        if stands || leader.has_stood {
            return None;
        }
        // Raft's own timeouts would have replaced such a leader, too.
        if leader.has_refused || silence >= 2 * self.election_timeout {
            return None;
        }
        let needed = (2 * silence).min(self.election_timeout);
        let was_suspected = former.is_some() || self.suspicion.is_some();
        let was_own_pause = now < self.listens_until && !was_suspected;
        if needed < self.tolerance || was_own_pause {
            return None;
        }
        let is_false_alarm = was_suspected && needed > self.tolerance;
        self.tolerance = needed;
        self.tolerance_set_at = now;
        is_false_alarm.then_some(needed)
    }

    pub(crate) fn handle_refused(&mut self, member: MemberId) {
        // Its process has ended, so its silence was no false alarm.
        if self.former.is_some_and(|it| it.member == member) {
            self.former = None;
        }
        if let Some(leader) = self.leader.as_mut().filter(|it| it.member == member) {
            leader.has_refused = true;
            self.suspicion.get_or_insert_default();
        }
    }

    /// Notes that another voter suspects the leader of that term.
    pub(crate) fn handle_report(&mut self, now: Time, term: Term, rank: Rank) {
        if self.leader.is_some_and(|leader| leader.term == term) {
            self.reports.insert(rank.id(), (rank, now));
        }
    }

    /// Returns the suspected leader, and whether it refuses connections.
    pub(crate) fn suspect(&self) -> Option<(MemberId, bool)> {
        self.suspicion.as_ref().and(self.leader).map(|it| (it.member, it.has_refused))
    }

    /// Returns the candidate of the present turn.
    pub(crate) fn backed(&self, now: Time) -> Option<MemberId> {
        let (candidate, until) = self.suspicion.as_ref()?.backed?;
        (now < until).then_some(candidate)
    }

    /// Backs a candidate, unless it is another one's turn. Returns whether it does.
    pub(crate) fn back(&mut self, now: Time, candidate: MemberId) -> bool {
        if let (None, Some(suspicion)) = (self.backed(now), &mut self.suspicion) {
            suspicion.backed = Some((candidate, now + TURN_TICKS * self.tick));
        }
        self.backed(now) == Some(candidate)
    }

    pub(crate) fn on_tick(&mut self, now: Time) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.is_told = false;
        }
        let tolerance_min = self.tolerance_min;
        let is_quiet = now.since(self.tolerance_set_at) >= QUIET_ELECTIONS * self.election_timeout;
        if is_quiet && self.tolerance > tolerance_min {
            self.tolerance = tolerance_min.max(self.tolerance / 2);
            self.tolerance_set_at = now;
            self.check_silence(now);
        }
    }

    /// Notes how `late` this member's tick is. It has not listened for that time.
    pub(crate) fn note_late(&mut self, now: Time, late: Duration) {
        if late >= self.tick / SETTLING_PART {
            self.listens_until = now + LISTENING_TICKS * self.tick;
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Time, late: Duration) {
        self.note_late(now, late);
        self.check_silence(now);
    }

    fn check_silence(&mut self, now: Time) {
        let Some(leader) = self.leader else { return };
        let silence = now.since(leader.heard_at);
        if silence >= self.election_timeout {
            self.end_watch();
        } else if silence >= self.tolerance && now >= self.listens_until {
            self.suspicion.get_or_insert_default();
        }
    }

    pub(crate) fn poll_actions(
        &mut self,
        now: Time,
        voters: &Voters<impl Fn(&[MemberId]) -> bool>,
    ) -> FailoverActions {
        let Some(suspicion) = &mut self.suspicion else { return FailoverActions::default() };
        let mut actions =
            FailoverActions { tells_others: !suspicion.is_told, ..FailoverActions::default() };
        suspicion.is_told = true;
        self.reports.retain(|_, (_, at)| now.since(*at) < REPORT_TICKS * self.tick);
        suspicion.stands_at = None;
        if !(voters.is_quorum_with)(&Vec::from_iter(self.reports.keys().copied())) {
            return actions;
        }
        actions.is_agreed = suspicion.agreed_at.is_none();
        let agreed_at = *suspicion.agreed_at.get_or_insert(now);
        let first_at = match suspicion.backed {
            // All others have reported, so no better candidate can turn up.
            None if self.reports.len() >= voters.others => agreed_at,
            // The turns of the others end a little later than the candidate's own.
            backed => backed.map_or(agreed_at, |(_, until)| until) + self.tick / SETTLING_PART,
        };
        // Each better candidate has a turn first, so that two never stand at once.
        let better = self.reports.values().filter(|(rank, _)| *rank > voters.own).count();
        let at = first_at + better as u32 * TURN_TICKS * self.tick;
        if voters.own.may_stand {
            suspicion.stands_at = (now < at).then_some(at);
            actions.stands = at <= now && self.back(now, voters.own.id());
        }
        actions
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let at = match &self.suspicion {
            Some(suspicion) => suspicion.stands_at?,
            None => self.listens_until.max(self.leader?.heard_at + self.tolerance),
        };
        Some(Wake { at, timer: "failover" })
    }

    pub(crate) fn check_invariants(&self, term: Term) {
        let is_watching = self.suspicion.is_some() || !self.reports.is_empty();
        assert!(
            self.leader.map_or(!is_watching, |leader| leader.term == term),
            "the watch over the leader does not belong to term {term}: {self:?}"
        );
    }
}
