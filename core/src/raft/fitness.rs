//! Decides whether a member is unfit: it cannot serve its clients, and other members may.
//!
//! ```text
//!   tick   |   |   |   |   |   |   |   |   |   |   |   |   |
//!   fault  X------------- tolerance ------>unfit....over|fit
//! ```
//!
//! Invariants
//! - Trouble that all members share makes none unfit. So a disk counts as slow only by an entry
//!   that a quorum has, and a missing leader only if the silent voters could elect one.
//! - The tolerance is counted in ticks, so a pause of the member itself uses up only one.

use crate::ids::LogIndex;
use crate::member::{Config, Unfit};
use crate::time::{Duration, Time};

/// The tolerance in tenths of the election timeout. A fast failover ends earlier, also if its first
/// candidate fails.
const TOLERANCE_TENTHS: u32 = 7;
/// Election timeouts for which applying may stand still. One entry can take long on all members.
const APPLY_ELECTIONS: usize = 3;

/// A member's contact with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// It leads, and hears a quorum.
    Leads,
    /// It hears its leader.
    Follows,
    /// It has no leader, and the voters that it does not hear are too few to have one.
    Leaderless,
    /// The voters that it does not hear are a quorum.
    Lost,
}

/// The replica's contact and log positions at a tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signs {
    pub(crate) contact: Contact,
    pub(crate) committed: LogIndex,
    pub(crate) persisted: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) is_damaged: bool,
    pub(crate) is_sole_voter: bool,
}

/// One member's watch over itself.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    opened_at: Time,
    silence_max: Duration,
    log_ticks_max: usize,
    apply_ticks_max: usize,
    /// Whether the leader sends no entries, because the disk is nearly full.
    pub(crate) is_paused: bool,
    /// The commit index of the leader's last append.
    pub(crate) leader_commit: LogIndex,
    /// That of its last heartbeat, which ends where it has this member's acknowledgements.
    pub(crate) acknowledged: Option<LogIndex>,
    lost_ticks: usize,
    /// A committed entry that this member must acknowledge, and the ticks that it has taken.
    owed: (LogIndex, usize),
    /// Why the last such entry was late, if it was.
    late: Option<Unfit>,
    /// The last applied entry, and the ticks for which the next one has waited.
    applying: (LogIndex, usize),
    unfit: Option<Unfit>,
}

impl Fitness {
    pub(crate) fn new(config: &Config, now: Time) -> Self {
        let tolerance = config.election_timeout * TOLERANCE_TENTHS / 10;
        // Without fast failover, followers do not speak to each other before their timeouts.
        let usual_election = 2 * config.election_timeout;
        Self {
            opened_at: now,
            silence_max: if config.has_fast_failover { tolerance } else { usual_election },
            log_ticks_max: (config.election_ticks() * TOLERANCE_TENTHS as usize).div_ceil(10),
            apply_ticks_max: config.election_ticks() * APPLY_ELECTIONS,
            ..Self::default()
        }
    }

    /// Whether a member that was last heard at this time counts as silent.
    pub(crate) fn is_silent(&self, now: Time, heard_at: Option<Time>) -> bool {
        now.since(heard_at.unwrap_or(self.opened_at)) >= self.silence_max
    }

    pub(crate) fn forget_leader(&mut self) {
        self.leader_commit = LogIndex(0);
        self.acknowledged = None;
    }

    /// Returns the new verdict, if it has changed.
    pub(crate) fn on_tick(&mut self, signs: Signs) -> Option<Option<Unfit>> {
        let is_cut_off = self.watch_contact(signs.contact);
        self.watch_log(signs);
        let is_stuck = self.watch_applying(signs);
        let reasons = [
            is_cut_off.then_some(Unfit::CutOff),
            signs.is_damaged.then_some(Unfit::Damaged),
            self.is_paused.then_some(Unfit::DiskFull),
            is_stuck.then_some(Unfit::NotApplying),
            self.late,
        ];
        let unfit = reasons.into_iter().flatten().next().filter(|_| !signs.is_sole_voter);
        (core::mem::replace(&mut self.unfit, unfit) != unfit).then_some(unfit)
    }

    /// Returns whether the member is cut off. That ends only with a leader, because the messages
    /// of failing elections come and go.
    fn watch_contact(&mut self, contact: Contact) -> bool {
        // After a pause, the messages of the others arrive between the first and the second tick.
        const TICKS: usize = 2;
        self.lost_ticks = match contact {
            Contact::Lost => TICKS.min(self.lost_ticks + 1),
            Contact::Leaderless if self.lost_ticks == TICKS => TICKS,
            Contact::Leaderless | Contact::Leads | Contact::Follows => 0,
        };
        self.lost_ticks == TICKS
    }

    fn watch_log(&mut self, signs: Signs) {
        let committed = signs.committed.max(self.leader_commit);
        let owed = self.owed.0.min(committed);
        let ticks = self.owed.1;
        let is_written = signs.persisted >= owed;
        // Only a new heartbeat shows that the leader still lacks the acknowledgement.
        let is_unheard = match self.acknowledged.take() {
            None if is_written && ticks > 0 && signs.contact == Contact::Follows => return,
            acknowledged => acknowledged.is_some_and(|index| index < owed),
        };
        if is_written && !is_unheard {
            self.late.take_if(|_| ticks < self.log_ticks_max);
            self.owed = (committed, 0);
            return;
        }
        self.owed.1 = self.log_ticks_max.min(ticks + 1);
        if self.owed.1 == self.log_ticks_max {
            self.late.get_or_insert(if is_written { Unfit::CutOff } else { Unfit::LogBehind });
        }
    }

    /// Returns whether applying has stood still for too long.
    fn watch_applying(&mut self, signs: Signs) -> bool {
        let (applied, ticks) = self.applying;
        let waits = applied == signs.applied && applied < signs.committed.min(signs.persisted);
        let ticks = if waits { self.apply_ticks_max.min(ticks + 1) } else { 0 };
        self.applying = (signs.applied, ticks);
        ticks == self.apply_ticks_max
    }
}
