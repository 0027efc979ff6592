//! Decides whether a member is unfit: it cannot serve its clients, and other members may.
//!
//! ```text
//!   tick   |   |   |   |   |   |   |   |   |   |   |   |   |
//!   fault  X------------- tolerance ------>unfit....over|fit
//! ```
//!
//! A member is unfit if it is cut off from a majority, its data is damaged, its disk is nearly
//! full, it has stopped applying, or it takes too long to acknowledge a committed entry. The
//! "tolerance" is the time for which it may be silent or late before that counts.
//!
//! Invariants
//! - A fault that all members share makes none of them unfit. So a disk counts as slow only if it
//!   lacks an entry that a quorum has, and a missing leader counts only if the silent voters could
//!   elect one.
//! - The tolerance is counted in Raft ticks, so a pause of this process uses up only one tick.

use crate::ids::LogIndex;
use crate::member::{Config, Unfit};
use crate::time::{Duration, Time};

/// The tolerance, in tenths of the election timeout. A fast failover finishes within it, even if
/// its first candidate fails.
const TOLERANCE_TENTHS: u32 = 7;
/// The number of election timeouts for which applying may stall. It is generous because one entry
/// can take long on all members.
const APPLY_ELECTIONS: usize = 3;

/// A member's contact with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// It leads, and hears a quorum.
    Leads,
    /// It hears its leader.
    Follows,
    /// It has no leader, and the voters that it does not hear are too few to elect one.
    Leaderless,
    /// The voters that it does not hear are a quorum.
    Lost,
}

/// This member's contact with the others, and its log indexes, at a tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaStatus {
    pub(crate) contact: Contact,
    pub(crate) committed: LogIndex,
    pub(crate) persisted: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) is_damaged: bool,
    pub(crate) is_sole_voter: bool,
}

/// A log index, and the ticks for which this member has been stuck at it.
#[derive(Clone, Copy, Debug, Default)]
struct IndexWait {
    index: LogIndex,
    ticks: usize,
}

/// One member's check of its own health.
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
    /// The commit index of the leader's heartbeat, if one came since the last tick. A leader caps
    /// it at what this member has acknowledged, so it shows which acknowledgements have arrived.
    pub(crate) acknowledged: Option<LogIndex>,
    /// Consecutive ticks at which the contact was [`Lost`](Contact::Lost).
    lost_ticks: usize,
    /// A committed entry that this member must acknowledge, and the ticks that it has taken.
    acknowledging: IndexWait,
    /// Why the last awaited acknowledgement was late, if it was.
    late_reason: Option<Unfit>,
    /// The last applied entry, and the ticks for which the next one has waited.
    applying: IndexWait,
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

    /// Returns why this member is unfit, if it is.
    pub(crate) const fn unfit(&self) -> Option<Unfit> {
        self.unfit
    }

    /// Updates the checks, and returns whether [`unfit`](Self::unfit) has changed.
    pub(crate) fn on_tick(&mut self, status: ReplicaStatus) -> bool {
        let is_cut_off = self.check_contact(status.contact);
        self.check_log(status);
        let is_stuck = self.check_applying(status);
        let reasons = [
            is_cut_off.then_some(Unfit::CutOff),
            status.is_damaged.then_some(Unfit::Damaged),
            self.is_paused.then_some(Unfit::DiskFull),
            is_stuck.then_some(Unfit::NotApplying),
            self.late_reason,
        ];
        let before = self.unfit;
        // A sole voter is never unfit, because no other member could serve in its place.
        self.unfit = if status.is_sole_voter { None } else { reasons.into_iter().flatten().next() };
        self.unfit != before
    }

    /// Returns whether the member is cut off. It stays so until there is a leader, because messages
    /// arrive only on and off during failing elections.
    fn check_contact(&mut self, contact: Contact) -> bool {
        // Wait two ticks: after a pause of this process, the others' messages arrive only between
        // the first and the second.
        const TICKS: usize = 2;
        self.lost_ticks = match contact {
            Contact::Lost => TICKS.min(self.lost_ticks + 1),
            Contact::Leaderless if self.lost_ticks == TICKS => TICKS,
            Contact::Leaderless | Contact::Leads | Contact::Follows => 0,
        };
        self.lost_ticks == TICKS
    }

    /// Times the acknowledgement of one committed entry after another, and sets `late_reason`.
    fn check_log(&mut self, status: ReplicaStatus) {
        let committed = status.committed.max(self.leader_commit);
        // The known commit index falls when a leader is forgotten.
        let awaited = self.acknowledging.index.min(committed);
        let ticks = self.acknowledging.ticks;
        let is_written = status.persisted >= awaited;
        let acknowledged = self.acknowledged.take();
        // Only a new heartbeat shows whether the leader still lacks the acknowledgement. Without
        // one, a wait that has begun neither ends nor grows.
        let needs_heartbeat = is_written && ticks > 0 && status.contact == Contact::Follows;
        if needs_heartbeat && acknowledged.is_none() {
            return;
        }
        let leader_lacks_acknowledgement = acknowledged.is_some_and(|index| index < awaited);
        if is_written && !leader_lacks_acknowledgement {
            // Only an entry that was in time makes the member fit again. Otherwise a disk that is
            // always slow would seem to recover with each write that it finishes.
            if ticks < self.log_ticks_max {
                self.late_reason = None;
            }
            self.acknowledging = IndexWait { index: committed, ticks: 0 };
            return;
        }
        self.acknowledging.ticks = self.log_ticks_max.min(ticks + 1);
        if self.acknowledging.ticks == self.log_ticks_max && self.late_reason.is_none() {
            // If the entry is on disk, this member hears the leader but is not heard by it.
            self.late_reason = Some(if is_written { Unfit::CutOff } else { Unfit::LogBehind });
        }
    }

    /// Returns whether applying has stood still for too long.
    fn check_applying(&mut self, status: ReplicaStatus) -> bool {
        // An entry is applied only once it is in this member's log on disk. `check_log` times that
        // wait.
        let has_work = status.applied < status.committed.min(status.persisted);
        let is_stuck = has_work && status.applied == self.applying.index;
        let ticks = if is_stuck { self.apply_ticks_max.min(self.applying.ticks + 1) } else { 0 };
        self.applying = IndexWait { index: status.applied, ticks };
        ticks == self.apply_ticks_max
    }
}
