//! Decides which calls an [unfit](Unfit) member sends away.
//!
//! ```text
//!   three endpoints   call -> refused -> another member answers
//!   one endpoint      call -> refused -> refused -> told to reconnect -> ... -> admitted
//! ```
//!
//! Clients that repeat a refused call do not say whether they have other endpoints, or whether
//! these work. But a call that keeps coming back has nowhere else to go. It is then admitted, and
//! waits as it would in etcd. Other clients stay as in etcd, unless their gateway has seen a
//! member that serves, or the disk is nearly full.
//!
//! To "send a call away" is to refuse it or end it, so that its client tries another member. Equal
//! requests on one connection are taken for attempts of one call. They are counted in "rounds",
//! of which at most one begins in each 50 ms:
//!
//! | Round | 1 | 2 | 3 | 4 | 5 |
//! |---|---|---|---|---|---|
//! | lease renewals | refused | reconnect | admitted | | |
//! | other calls | refused | refused | reconnect | reconnect | admitted |
//!
//! A refusal costs a client nothing, so it comes at once. The end of a stream has a price, so it
//! comes only when the trouble has lasted.
//!
//! Invariants
//! - A refused call has had no effect.
//! - A write under way never ends early, because it could still take effect.
//! - etcd's client does not use up its 100 attempts in short trouble.

mod gateway_messages;
mod libraries;
mod required_leader;
mod resets;
mod resume_points;

use alloc::collections::BTreeMap;
use core::net::SocketAddr;

pub use gateway_messages::{GatewayQuestion, GatewayReport, OtherMembers};
use libraries::SHORT_TROUBLE_MAX;
pub use libraries::{Library, Price};
pub use required_leader::LeaderNeed;
pub use resets::Resets;
pub use resume_points::ResumePoints;

use crate::ids::LogIndex;
use crate::member::Unfit;
use crate::time::{Duration, Time};

/// Attempts of a call within this time count as one round: they may have come back by chance.
const ROUND: Duration = Duration::from_millis(50);
/// The rounds in which a client is told to reconnect, so that a load balancer can choose anew.
const RECONNECT_ROUNDS: u32 = 2;
/// The time for which a watch stays. It then resumes before it would end for lack of a leader.
const WATCH_STAY: Duration = Duration::from_millis(2_500);
/// Watches end one after another within this time, because each may cost a login.
const WATCH_SPREAD_MS: u64 = 701;
/// The time for which a renewal waits. A lease of 5 s outlasts this and three rounds of refusals.
const RENEWAL_WAIT: Duration = Duration::from_millis(700);
/// The time for which an admitted stream of renewals stays. A lease of 10 s outlasts it.
const RENEWALS_STAY: Duration = Duration::from_secs(3);
/// A call that is sent away and has not come back in this time has found another member.
const SERVED_ELSEWHERE_AFTER: Duration = Duration::from_millis(600);
/// A member that has applied no entry for this time would not answer an admitted call.
const STALL: Duration = Duration::from_secs(5);
/// The [holds](Redirects::hold) of a login, and of other calls. A client with several endpoints may
/// be held at only one of them, and uses up its attempts at the others.
const LOGIN_HOLD: Duration = Duration::from_secs(3);
const CALL_HOLD: Duration = Duration::from_millis(1_200);
/// The longest wait of a health check. Members have replaced their broken connections by then.
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(10);
/// Time between two removals of old calls.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// The most calls that are remembered, and the most connections. Other calls are refused.
const REMEMBERED_MAX: usize = 65_536;
/// The time for which a gateway's report of a member that serves is believed.
const GATEWAY_REPORT_TTL: Duration = Duration::from_secs(1);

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
    /// A login. It may be repeated, because a second login only makes a second token.
    Login,
    /// A stream of watches with a token. etcd's client logs in before it resumes that stream, and
    /// closes the watches for good if the login fails.
    WatchWithLogin,
}

impl Kind {
    /// Whether its calls are streams.
    pub const fn is_stream(self) -> bool {
        self.is_watch() || matches!(self, Self::Renewals)
    }

    /// Whether its calls are streams of watches.
    pub const fn is_watch(self) -> bool {
        matches!(self, Self::Watch | Self::WatchWithLogin)
    }

    /// The time in which etcd's client is back if all of its endpoints refuse. Between two
    /// attempts, it waits for up to 25, 100 and 500 ms.
    const fn retry_time_max(self) -> Duration {
        Duration::from_millis(match self {
            Self::Read | Self::Write | Self::Login => 250,
            Self::Watch | Self::WatchWithLogin => 600,
            Self::Renewals => 2_000,
        })
    }

    /// The round from which a call is admitted. Renewals come back slowly, while their leases run.
    const fn admitted_round(self) -> u32 {
        if matches!(self, Self::Renewals) { 3 } else { 5 }
    }
}

/// One attempt of a call.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The number of its connection.
    pub connection: u64,
    /// The address from which that connection comes.
    pub from: Option<SocketAddr>,
    /// Its client's library.
    pub library: Library,
    /// Whether it is a stream whose client follows gRPC's health service, and so avoids this
    /// member.
    pub checks_health: bool,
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
    /// It is admitted, and its client is told to open another connection for further calls.
    AdmitAsLast,
    /// It is refused in a form that its client repeats.
    Refuse,
    /// It is refused, and its client is told to open another connection.
    Reconnect,
}

/// Attempts with the same key look like one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CallKey {
    connection: u64,
    fingerprint: u64,
}

/// The attempts that look like one call.
#[derive(Debug)]
struct AttemptHistory {
    /// The rounds that have begun, up to the one in which the call is admitted.
    rounds: u32,
    round_ends: Time,
    /// An equal request from then on is a new call.
    forgotten_at: Time,
    /// The longest timeout of any attempt. It is taken for the one with which the call began.
    timeout_max: Option<Duration>,
}

impl AttemptHistory {
    const fn new(now: Time) -> Self {
        Self { rounds: 0, round_ends: now, forgotten_at: now, timeout_max: None }
    }

    fn record(&mut self, attempt: Attempt) {
        if attempt.at >= self.round_ends {
            self.rounds = attempt.kind.admitted_round().min(self.rounds + 1);
            self.round_ends = attempt.at + ROUND;
        }
        self.timeout_max = self.timeout_max.max(attempt.timeout);
    }

    /// Returns the round of a recorded attempt, from 1.
    ///
    /// A client that polls sends equal requests, which look like one call that keeps coming back.
    /// But each new call has its whole timeout, and a repeated one has less. So an attempt is in no
    /// later round than the used part of its timeout allows.
    fn round_of(&self, attempt: Attempt) -> u32 {
        debug_assert!(self.rounds >= 1, "the first attempt of a call begins its first round");
        let (Some(whole), Some(left)) = (self.timeout_max, attempt.timeout) else {
            return self.rounds;
        };
        let rounds_passed = (whole - left).as_nanos() / ROUND.as_nanos();
        self.rounds.min(u32::try_from(rounds_passed + 1).unwrap_or(u32::MAX))
    }
}

/// The last applied entry.
#[derive(Clone, Copy, Debug)]
struct ApplyProgress {
    index: LogIndex,
    /// From when the member counts as stalled, unless it applies another entry.
    stalled_from: Time,
}

/// One member's memory of the calls that it has sent away.
#[derive(Debug, Default)]
pub struct Redirects {
    unfit: Option<Unfit>,
    unfit_since: Time,
    calls: BTreeMap<CallKey, AttemptHistory>,
    /// Until when the gateway of each connection is known to have a member that serves.
    gateways: BTreeMap<SocketAddr, Time>,
    next_sweep: Time,
    /// Since when calls have been sent away, and none has kept coming back. If that lasts, their
    /// clients have found a member that serves.
    served_elsewhere_since: Option<Time>,
    applied: Option<ApplyProgress>,
}

impl Redirects {
    /// How often a shell asks [`ends`](Self::ends) about each open call of an unfit member.
    pub const INTERVAL: Duration = Duration::from_millis(100);
    /// A younger connection is told to reconnect only at this age. Rounds are counted by
    /// connection, so the calls of a client with one endpoint would otherwise never be admitted.
    pub const CONNECTION_AGE_MIN: Duration = Duration::from_secs(2);

    /// Like [`INTERVAL`](Self::INTERVAL), but longer for the many watches that stay for long.
    pub fn interval_for(attempt: Attempt) -> Duration {
        let may_end_soon = attempt.library.repeats() || attempt.checks_health;
        if may_end_soon || !attempt.kind.is_watch() { Self::INTERVAL } else { 10 * Self::INTERVAL }
    }

    /// Takes the replica's [`Fitness`](crate::member::Note::Fitness).
    pub fn handle_fitness(&mut self, now: Time, unfit: Option<Unfit>) {
        if self.unfit.is_some() != unfit.is_some() {
            *self = Self { unfit_since: now, ..Self::default() };
        }
        self.unfit = unfit;
    }

    /// Takes the last applied entry, before an attempt. Without it, no call has a
    /// [hold](Self::hold).
    pub fn handle_applied(&mut self, now: Time, index: LogIndex) {
        let stalled_from = match self.applied {
            // An unfit member counts as stalled until it has shown progress.
            None => now,
            Some(before) if before.index < index => now + STALL,
            Some(_) => return,
        };
        self.applied = Some(ApplyProgress { index, stalled_from });
    }

    /// Notes that the gateway which connects from this address knows another member that serves.
    pub fn handle_better_member(&mut self, now: Time, from: SocketAddr) {
        self.sweep(now);
        let has_room = self.gateways.len() < REMEMBERED_MAX || self.gateways.contains_key(&from);
        if self.unfit.is_some() && has_room {
            self.gateways.insert(from, now + GATEWAY_REPORT_TTL);
        }
    }

    fn has_better_member(&self, now: Time, attempt: Attempt) -> bool {
        attempt.from.and_then(|from| self.gateways.get(&from)).is_some_and(|until| now < *until)
    }

    /// Since when this member cannot serve that kind of call.
    pub fn unfit_since(&self, kind: Kind) -> Option<Time> {
        // The leader answers renewals, without this member's disk.
        let is_served = self.unfit? == Unfit::LogBehind && kind == Kind::Renewals;
        (!is_served).then_some(self.unfit_since)
    }

    /// Whether this call is sent away. If not, it waits as in etcd.
    pub fn sends_away(&self, now: Time, attempt: Attempt) -> bool {
        match attempt.library {
            // A member with a hung disk also refuses new renewals: it may not know their token.
            Library::Go | Library::Repeating => self.unfit.is_some(),
            // A second refusal fails its call, so it is refused only where waiting would not help.
            Library::Java => self.is_disk_full() && attempt.kind != Kind::Renewals,
            Library::Node | Library::Other => self.has_long_had_no_events_for(now, attempt.kind),
        }
    }

    /// Whether even clients that may not resume a stream are sent away with it. A watch would
    /// otherwise be silent until an operator makes room, while etcd stops on a full disk.
    fn has_long_had_no_events_for(&self, now: Time, kind: Kind) -> bool {
        self.has_no_events_for(kind) && now >= self.unfit_since + SHORT_TROUBLE_MAX
    }

    fn has_no_events_for(&self, kind: Kind) -> bool {
        kind.is_watch() && self.is_disk_full()
    }

    fn is_disk_full(&self) -> bool {
        self.unfit == Some(Unfit::DiskFull)
    }

    /// Decides on a new attempt. Equal requests have the same `fingerprint`, which matters only if
    /// this member [sends the call away](Self::sends_away).
    pub fn handle_attempt(&mut self, attempt: Attempt, fingerprint: u64) -> Verdict {
        if !self.sends_away(attempt.at, attempt) {
            return self.admit_without_repeat(attempt);
        }
        // The call would fail here anyway, so its client's other calls need not come back first.
        if !attempt.library.repeats() {
            return Verdict::Reconnect;
        }
        let round = self.count_round(attempt, fingerprint);
        let admitted_round = attempt.kind.admitted_round();
        if round >= admitted_round {
            self.served_elsewhere_since = None;
            // A watch would get no events here until an operator makes room.
            return if self.has_no_events_for(attempt.kind) {
                Verdict::Reconnect
            } else {
                Verdict::Admit
            };
        }
        self.note_sent_away(attempt);
        if round > 1 && round + RECONNECT_ROUNDS >= admitted_round {
            return Verdict::Reconnect;
        }
        Verdict::Refuse
    }

    /// A load balancer that has no member left takes no new connection, and notices a recovery only
    /// seconds later. So a connection is given up only if it is useless, or a better one is sure.
    fn admit_without_repeat(&self, attempt: Attempt) -> Verdict {
        let fails = self.is_disk_full() && !attempt.kind.is_stream();
        if fails || self.has_better_member(attempt.at, attempt) {
            return Verdict::AdmitAsLast;
        }
        Verdict::Admit
    }

    /// The time for which an admitted attempt first waits for this member to be fit. If the member
    /// is not, the attempt is refused after all.
    ///
    /// Equal calls without a timeout look like one call that keeps coming back. A hold spares them
    /// a wait in vain, and stretches the attempts of a call that has nowhere else to go.
    pub fn hold(&self, attempt: Attempt) -> Option<Duration> {
        let stalled_from = self.applied.filter(|_| self.unfit.is_some())?.stalled_from;
        if attempt.timeout.is_some() || attempt.kind.is_stream() || attempt.at < stalled_from {
            return None;
        }
        if !attempt.library.repeats() {
            return None;
        }
        Some(if attempt.kind == Kind::Login { LOGIN_HOLD } else { CALL_HOLD })
    }

    /// Whether an admitted call ends now, so that its client repeats it. A watch first needs
    /// [`StreamSentAway`](crate::member::StateInput::StreamSentAway). For a stream of renewals, ask
    /// [`ends_renewals`](Self::ends_renewals).
    pub fn ends(&self, now: Time, attempt: Attempt) -> bool {
        if !self.sends_away(now, attempt) && !self.may_end_once(attempt) {
            return self.ends_for_gateway(now, attempt);
        }
        let is_older = attempt.at < self.unfit_since;
        match attempt.kind {
            Kind::Write => false,
            Kind::Read | Kind::Login => is_older,
            Kind::Renewals => is_older || now >= attempt.at + RENEWALS_STAY,
            Kind::Watch | Kind::WatchWithLogin => self.ends_watch(now, attempt),
        }
    }

    /// Whether a stream ends now, in which a renewal has waited since `sent_at`. A stream without
    /// such a renewal stays.
    pub fn ends_renewals(&self, now: Time, stream: Attempt, sent_at: Time) -> bool {
        now >= sent_at + RENEWAL_WAIT && self.ends(now, stream)
    }

    fn ends_watch(&self, now: Time, attempt: Attempt) -> bool {
        let jitter = Duration::from_millis(attempt.at.0 % WATCH_SPREAD_MS);
        if now < attempt.at.max(self.unfit_since) + WATCH_STAY + jitter {
            return false;
        }
        if attempt.kind == Kind::Watch || self.has_long_had_no_events_for(now, attempt.kind) {
            return true;
        }
        // Only a gateway or other calls show that a member exists which can answer the login.
        self.has_better_member(now, attempt)
            || self
                .served_elsewhere_since
                .is_some_and(|since| now >= since + SERVED_ELSEWHERE_AFTER)
    }

    /// Whether a stream that may not resume has waited for as long as a gateway ever lets it.
    fn ends_for_gateway(&self, now: Time, attempt: Attempt) -> bool {
        let Attempt { library, kind, .. } = attempt;
        let Some(since) = self.unfit_since(kind).filter(|_| kind.is_stream()) else { return false };
        let price = Price::of(library, false).max(Price::Events);
        let is_waiting_for_answer = kind == Kind::Renewals;
        self.has_better_member(now, attempt)
            && now >= since + price.trouble_max(is_waiting_for_answer)
    }

    /// Whether a stream may end whose client only resumes it. Such a client waits ever longer
    /// between attempts, so it is sent away only once.
    fn may_end_once(&self, attempt: Attempt) -> bool {
        attempt.checks_health && self.unfit_since(attempt.kind) > Some(attempt.at)
    }

    /// Whether an admitted stream begins although it requires a leader. It may resume one that
    /// etcd would still have kept.
    pub fn waives_leader(&self, attempt: Attempt, election_timeout: Duration) -> bool {
        let leaderless_max = LeaderNeed::Entries.checks_max() * election_timeout;
        let since = self.unfit_since(attempt.kind);
        let may_resume = attempt.kind.is_stream() && self.sends_away(attempt.at, attempt);
        may_resume && since.is_some_and(|since| attempt.at < since + leaderless_max)
    }

    /// The time for which a health check with this timeout waits for an unfit member to recover.
    /// etcd says that it serves as soon as a fault is over, and patient callers rely on that.
    /// Probes have short timeouts or none, and learn of a fault in time.
    pub fn health_wait(timeout: Option<Duration>) -> Duration {
        HEALTH_WAIT_MAX.min(timeout.unwrap_or_default() / 10)
    }

    fn note_sent_away(&mut self, attempt: Attempt) {
        // Renewals come back slowly, and a call that is about to time out does not come back at
        // all. So neither shows by staying away that another member serves.
        if attempt.kind == Kind::Renewals
            || attempt.timeout.is_some_and(|left| left < SERVED_ELSEWHERE_AFTER)
        {
            return;
        }
        // Members that fail together notice it one after another, and keep their calls until then.
        if attempt.at >= self.unfit_since + SERVED_ELSEWHERE_AFTER {
            self.served_elsewhere_since.get_or_insert(attempt.at);
        }
    }

    /// The time after which an admitted attempt may come back.
    fn stay(&self, attempt: Attempt) -> Duration {
        match attempt.kind {
            Kind::Renewals => RENEWALS_STAY,
            _ => self.hold(attempt).unwrap_or_default(),
        }
    }

    fn sweep(&mut self, now: Time) {
        if now >= self.next_sweep {
            self.calls.retain(|_, it| now < it.forgotten_at);
            self.gateways.retain(|_, until| now < *until);
            self.next_sweep = now + SWEEP_INTERVAL;
        }
    }

    /// Records an attempt, and returns the round that it is in, from 1.
    fn count_round(&mut self, attempt: Attempt, fingerprint: u64) -> u32 {
        let Attempt { connection, kind, at: now, .. } = attempt;
        self.sweep(now);
        let key = CallKey { connection, fingerprint };
        let known = self.calls.remove(&key).filter(|history| now < history.forgotten_at);
        let mut history = known.unwrap_or(AttemptHistory::new(now));
        history.record(attempt);
        // An admitted attempt stays here for a while before it can come back. If the call were
        // forgotten meanwhile, it would have to go through all its refusals again.
        let is_admitted = history.rounds == kind.admitted_round();
        let stay = if is_admitted { self.stay(attempt) } else { Duration::ZERO };
        history.forgotten_at = now + stay + kind.retry_time_max();
        let round = history.round_of(attempt);
        if self.calls.len() < REMEMBERED_MAX {
            self.calls.insert(key, history);
        }
        round
    }
}

#[cfg(test)]
mod tests;
