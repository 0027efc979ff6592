//! The conditions under which a member takes part in an election, although it may be an old copy.
//!
//! ```text
//!   opens with data --> asks its peers, with elections suspended --> requires their entries
//! ```
//!
//! Voters that were put back to old copies of their directories could elect one of themselves, and
//! overwrite committed entries that a peer still has. So a member *requires* the committed entries
//! that its peers show: it votes for no log that lacks them, not even for its own. For a short time
//! it also *prefers* a peer's longer log, whose last entries may be committed, too.
//!
//! Invariant: without a rollback, each log that can win an election has the committed entries that
//! are required here. Only the suspension and the preference for a longer log delay an election,
//! and both end by themselves.

use alloc::collections::BTreeMap;
use alloc::string::String;

use crate::address_book::GREETINGS_MAX;
use crate::evidence::{Action, Evidence, LogPosition};
use crate::ids::{LogIndex, MemberId, Term};
use crate::member::ReplicaInput;
use crate::time::{Duration, Time};

/// Election timeouts that a peer with a longer log gets to be elected. It campaigns within two.
const PREFERENCE_TIMEOUTS: u32 = 3;

/// The entries that a peer has shown, and that this member lacks.
#[derive(Debug)]
struct NewerLog {
    /// Its last committed entry, if this member lacks that.
    committed: Option<LogPosition>,
    /// Its last entry, for as long as its log is preferred.
    end: Option<LogPosition>,
    /// When the peer first showed a newer log.
    since: Time,
}

/// An entry without which no log gets this member's vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct RequiredEntry {
    position: LogPosition,
    /// The peer that has it.
    holder: Option<MemberId>,
}

/// Tells the replica which entry an election requires.
#[derive(Debug, Default)]
pub(super) struct FirstElection {
    election_timeout: Duration,
    /// The member waits for the first answers until then at most.
    suspended_until: Option<Time>,
    has_had_leader: bool,
    newer_logs: BTreeMap<MemberId, NewerLog>,
    /// The requirement that the replica has got last.
    reported: RequiredEntry,
}

impl FirstElection {
    pub(super) fn new(election_timeout: Duration, suspended_until: Option<Time>) -> Self {
        Self { election_timeout, suspended_until, ..Self::default() }
    }

    pub(super) const fn is_suspended(&self) -> bool {
        self.suspended_until.is_some()
    }

    pub(super) const fn resume(&mut self) {
        self.suspended_until = None;
    }

    /// A leader tells this member what it lacks.
    pub(super) fn on_leader(&mut self) {
        self.has_had_leader = true;
        self.suspended_until = None;
        self.newer_logs.clear();
    }

    /// Replaces what is required or preferred because of that peer, as `action` says.
    pub(super) fn on_peer_compared(
        &mut self,
        now: Time,
        peer: &Evidence<'_>,
        action: Action,
        is_voter: bool,
    ) {
        let earlier = self.newer_logs.remove(&peer.member);
        // A single voter that was rolled back commits entries which its cluster has never had.
        if peer.log.is_only_voter || self.newer_logs.len() == GREETINGS_MAX {
            return;
        }
        let committed = match action {
            Action::RequireCommitted => Some(peer.log.committed),
            Action::PreferLonger => None,
            _ => return,
        };
        let since = earlier.map_or(now, |earlier| earlier.since);
        // A learner cannot be elected, so waiting for it would gain nothing.
        let is_preferred = is_voter && !self.has_had_leader && now < self.preferred_until(since);
        let end = peer.log.end.filter(|_| is_preferred);
        self.newer_logs.insert(peer.member, NewerLog { committed, end, since });
    }

    /// Forgets the peers whose data is gone, or does not count.
    pub(super) fn forget(&mut self, is_gone: impl Fn(MemberId) -> bool) {
        self.newer_logs.retain(|peer, _| !is_gone(*peer));
    }

    fn preferred_until(&self, since: Time) -> Time {
        since + self.election_timeout * PREFERENCE_TIMEOUTS
    }

    /// The peer with the newest committed entry that this member lacks, and since when it does.
    pub(super) fn peer_with_missing_entries(&self) -> Option<(MemberId, Time)> {
        let holders = self.newer_logs.iter().filter(|(_, log)| log.committed.is_some());
        holders.max_by_key(|(_, log)| log.committed).map(|(peer, log)| (*peer, log.since))
    }

    pub(super) fn handle_timeout(&mut self, now: Time) {
        self.suspended_until = self.suspended_until.filter(|until| now < *until);
        let span = self.election_timeout * PREFERENCE_TIMEOUTS;
        for log in self.newer_logs.values_mut() {
            if log.since + span <= now {
                log.end = None;
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Time> {
        let preferred = self.newer_logs.values().filter(|log| log.end.is_some());
        let ends = preferred.map(|log| self.preferred_until(log.since));
        ends.chain(self.suspended_until.filter(|until| *until < Time::FAR)).min()
    }

    /// Returns the replica's input, if the required entry has changed.
    pub(super) fn poll_input(&mut self) -> Option<ReplicaInput> {
        let shown = self.newer_logs.iter().filter_map(|(peer, log)| {
            log.committed
                .max(log.end)
                .map(|position| RequiredEntry { position, holder: Some(*peer) })
        });
        let required = if self.is_suspended() {
            // No log has this entry, so the replica neither campaigns nor votes.
            RequiredEntry { position: LogPosition::UNREACHABLE, holder: None }
        } else {
            shown.max().unwrap_or_default()
        };
        let RequiredEntry { position: LogPosition { term, index }, holder } = required;
        let input = ReplicaInput::RequireEntry { holder, term: Term(term), index: LogIndex(index) };
        (core::mem::replace(&mut self.reported, required) != required).then_some(input)
    }
}

/// The reason why a member votes for none of the others, as the rest of "the cluster ".
pub(super) fn explain(holder: &str) -> String {
    alloc::format!(
        "waits for a leader that has the writes of {holder}, which this member lacks. If voters \
         were put back to old copies, let {holder} and most voters reach each other. If it is no \
         voter, or is gone for good, run `quorate ctl cluster recover --force`"
    )
}
