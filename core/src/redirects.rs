//! Decides which calls an [unfit](Unfit) member sends away.
//!
//! ```text
//!   three endpoints   call -> refused -> another member answers
//!   one endpoint      call -> refused -> refused -> told to reconnect -> ... -> admitted
//! ```
//!
//! A shell asks only about clients that repeat a refused call. Those do not say whether they have
//! other endpoints, or whether these work. But a call that keeps coming back has nowhere else to
//! go. It is then admitted, and waits as it would in etcd.
//!
//! Invariants
//! - A refused call has had no effect.
//! - etcd's client is admitted before it has used up its 100 attempts, which take 0.8 s or more.
//! - A write under way ends early only if its client has shown that another member serves it.

use alloc::collections::BTreeMap;

use crate::member::Unfit;
use crate::time::{Duration, Time};

/// Attempts of a call within this time count as one round: they may have come back by chance.
const ROUND: Duration = Duration::from_millis(50);
/// The round in which a client is told to reconnect, so that a load balancer can choose anew.
const RECONNECT_ROUND: u32 = 3;
/// The round from which a call is admitted.
const ADMITTED_ROUND: u32 = 5;
/// The time for which an admitted stream stays. Then it looks for another member again.
const STAY: Duration = Duration::from_secs(1);
/// A client whose refused calls have not come back in this time has found another member.
const ABSENCE: Duration = Duration::from_millis(600);
/// The longest wait of a health check. Members have replaced their broken connections by then.
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(10);
/// Time between two removals of old calls.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// The most calls, and the most connections, that are remembered. Other calls are refused.
const REMEMBERED_MAX: usize = 65_536;

/// The kinds of calls that need the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A linearizable read.
    Read,
    /// A call that may have an effect.
    Write,
    /// A stream of watches.
    Watch,
    /// A stream that renews leases.
    Renewals,
}

impl Kind {
    /// Whether its calls are streams.
    pub const fn is_stream(self) -> bool {
        matches!(self, Self::Watch | Self::Renewals)
    }

    /// The time in which etcd's client is back if all of its endpoints refuse. Between two
    /// attempts, it waits for up to 25, 100 and 500 ms.
    const fn return_time(self) -> Duration {
        Duration::from_millis(match self {
            Self::Read | Self::Write => 250,
            Self::Watch => 600,
            Self::Renewals => 2_000,
        })
    }
}

/// One attempt of a call.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The number of its connection.
    pub connection: u64,
    /// Its kind.
    pub kind: Kind,
    /// When it arrived.
    pub at: Time,
    /// The time for which its client still waited then, if it has said so.
    pub timeout: Option<Duration>,
}

/// The member's decision on an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is treated as at any other time.
    Admit,
    /// It is refused in a form that its client repeats.
    Refuse,
    /// It is refused, and its client is told to open another connection.
    Reconnect,
}

/// The attempts that look like one call.
#[derive(Debug)]
struct Returns {
    round: u32,
    round_ends: Time,
    forgotten_at: Time,
    timeout_max: Option<Duration>,
}

/// The behaviour of a connection after its first call was sent away.
#[derive(Debug)]
enum Client {
    AbsentSince(Time),
    CameBack,
}

/// One member's memory of the calls that it has sent away.
#[derive(Debug, Default)]
pub struct Redirects {
    unfit: Option<Unfit>,
    unfit_since: Time,
    /// By connection and fingerprint.
    calls: BTreeMap<(u64, u64), Returns>,
    clients: BTreeMap<u64, Client>,
    next_sweep: Time,
}

impl Redirects {
    /// How often a shell asks [`ends`](Self::ends) about each open call of an unfit member.
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// Takes the replica's [`Fitness`](crate::member::Note::Fitness).
    pub fn handle_fitness(&mut self, now: Time, unfit: Option<Unfit>) {
        if self.unfit.is_some() != unfit.is_some() {
            *self = Self { unfit_since: now, ..Self::default() };
        }
        self.unfit = unfit;
    }

    /// Since when this member cannot serve that kind of call.
    pub fn unfit_since(&self, kind: Kind) -> Option<Time> {
        // The leader answers renewals, without this member's disk.
        let is_served = (self.unfit?, kind) == (Unfit::LogBehind, Kind::Renewals);
        (!is_served).then_some(self.unfit_since)
    }

    /// Decides on a new attempt. Equal requests have the same `fingerprint`.
    pub fn handle_attempt(&mut self, attempt: Attempt, fingerprint: u64) -> Verdict {
        if self.unfit_since(attempt.kind).is_none() {
            return Verdict::Admit;
        }
        self.note_sent_away(attempt.at, attempt);
        let round = self.count_round(attempt, fingerprint);
        if round < RECONNECT_ROUND {
            return Verdict::Refuse;
        }
        self.clients.entry(attempt.connection).and_modify(|it| *it = Client::CameBack);
        if round < ADMITTED_ROUND { Verdict::Reconnect } else { Verdict::Admit }
    }

    /// Whether an admitted call ends now. The outcome of a write is then unknown. Clients repeat
    /// the other kinds.
    pub fn ends(&mut self, now: Time, attempt: Attempt) -> bool {
        let Some(since) = self.unfit_since(attempt.kind) else { return false };
        if attempt.at >= since {
            return attempt.kind.is_stream() && now >= attempt.at + STAY;
        }
        if attempt.kind == Kind::Write {
            let client = self.clients.get(&attempt.connection);
            return matches!(client, Some(Client::AbsentSince(at)) if now >= *at + ABSENCE);
        }
        self.note_sent_away(now, attempt);
        true
    }

    /// Whether a stream may end whose client only resumes it. Such a client waits ever longer
    /// between attempts, so it is sent away only once.
    pub fn may_end_once(&self, attempt: Attempt) -> bool {
        attempt.kind.is_stream() && self.unfit_since(attempt.kind) > Some(attempt.at)
    }

    /// Whether an admitted stream begins although it requires a leader. It may resume one that
    /// etcd would have kept for the time `leaderless_max`.
    pub fn waives_leader(&self, attempt: Attempt, leaderless_max: Duration) -> bool {
        let since = self.unfit_since(attempt.kind);
        attempt.kind.is_stream() && since.is_some_and(|since| attempt.at < since + leaderless_max)
    }

    /// The time for which a health check with this timeout waits for an unfit member to recover.
    /// etcd says that it serves as soon as a fault is over, and patient callers rely on that.
    /// Probes have short timeouts or none, and learn of a fault in time.
    pub fn health_wait(timeout: Option<Duration>) -> Duration {
        HEALTH_WAIT_MAX.min(timeout.unwrap_or_default() / 10)
    }

    fn note_sent_away(&mut self, now: Time, attempt: Attempt) {
        // Renewals come back too slowly to show an absence, and so does a call that has no time.
        let ends_soon = attempt.timeout.is_some_and(|it| attempt.at + it < now + ABSENCE);
        if attempt.kind != Kind::Renewals && !ends_soon && self.clients.len() < REMEMBERED_MAX {
            self.clients.entry(attempt.connection).or_insert(Client::AbsentSince(now));
        }
    }

    /// Returns the round that this attempt is in, from 1.
    fn count_round(&mut self, attempt: Attempt, fingerprint: u64) -> u32 {
        let Attempt { connection, kind, at: now, timeout } = attempt;
        if now >= self.next_sweep {
            self.calls.retain(|_, it| now < it.forgotten_at);
            self.next_sweep = now + SWEEP_INTERVAL;
        }
        let key = (connection, fingerprint);
        let known = self.calls.remove(&key).filter(|it| now < it.forgotten_at);
        let new = Returns { round: 0, round_ends: now, forgotten_at: now, timeout_max: None };
        let mut returns = known.unwrap_or(new);
        if now >= returns.round_ends {
            returns.round = ADMITTED_ROUND.min(returns.round + 1);
            returns.round_ends = now + ROUND;
        }
        let stays = kind.is_stream() && returns.round == ADMITTED_ROUND;
        returns.forgotten_at = now + kind.return_time() + if stays { STAY } else { Duration::ZERO };
        returns.timeout_max = returns.timeout_max.max(timeout);
        // A new call with an equal request has its whole timeout, and a repeated one has less.
        let age = returns.timeout_max.zip(timeout).map(|(whole, left)| whole - left);
        let is_reached = |round: &u32| age.is_none_or(|age| age >= (round - 1) * ROUND);
        let round = (1..=returns.round).rfind(is_reached).unwrap_or(1);
        if self.calls.len() < REMEMBERED_MAX {
            self.calls.insert(key, returns);
        }
        round
    }
}

#[cfg(test)]
mod tests;
