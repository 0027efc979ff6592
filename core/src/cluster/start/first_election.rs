//! The conditions under which a member takes part in an election, although it may be an old copy.
//!
//! ```text
//!   opens with data --> asks its peers, and holds its vote --> requires what they have shown
//! ```
//!
//! Invariant: without a rollback, each log that can win an election has the committed entries that
//! are required here. Only the hold and the preference for a longer log delay an election, and both
//! end by themselves.

use alloc::collections::BTreeMap;
use alloc::string::String;

use crate::address_book::GREETINGS_MAX;
use crate::evidence::{Action, Evidence, LogPosition};
use crate::ids::{LogIndex, MemberId, Term};
use crate::member::ReplicaInput;
use crate::time::{Duration, Time};

/// Election timeouts that a peer with a longer log gets to be elected. It stands within two.
const PREFERENCE_TIMEOUTS: u32 = 3;

/// The entries that a peer has shown, and that this member lacks.
#[derive(Debug)]
struct NewerLog {
    committed: Option<LogPosition>,
    end: Option<LogPosition>,
    /// When the peer first showed a newer log.
    since: Time,
}

#[derive(Debug, Default)]
pub(super) struct FirstElection {
    election_timeout: Duration,
    /// The member waits for the first answers until then at most.
    held_until: Option<Time>,
    has_had_leader: bool,
    newer: BTreeMap<MemberId, NewerLog>,
    /// The entry that the replica knows to be required, and its holder.
    told: (LogPosition, Option<MemberId>),
}

impl FirstElection {
    pub(super) fn new(election_timeout: Duration, held_until: Option<Time>) -> Self {
        Self { election_timeout, held_until, ..Self::default() }
    }

    pub(super) const fn is_held(&self) -> bool {
        self.held_until.is_some()
    }

    pub(super) const fn release(&mut self) {
        self.held_until = None;
    }

    /// A leader tells this member what it lacks.
    pub(super) fn on_leader(&mut self) {
        self.has_had_leader = true;
        self.held_until = None;
        self.newer.clear();
    }

    /// Follows the table's action for a peer of this history.
    pub(super) fn follow(&mut self, now: Time, peer: &Evidence<'_>, action: Action, votes: bool) {
        let earlier = self.newer.remove(&peer.member);
        // An only voter that was rolled back commits entries which its cluster has never had.
        if peer.log.is_only_voter || self.newer.len() == GREETINGS_MAX {
            return;
        }
        let committed = match action {
            Action::RequireCommitted => Some(peer.log.committed),
            Action::PreferLonger => None,
            _ => return,
        };
        let since = earlier.map_or(now, |earlier| earlier.since);
        let is_preferred = votes && !self.has_had_leader && now < self.preferred_until(since);
        let end = peer.log.end.filter(|_| is_preferred);
        self.newer.insert(peer.member, NewerLog { committed, end, since });
    }

    /// Forgets the peers whose data is gone, or does not count.
    pub(super) fn forget(&mut self, is_gone: impl Fn(MemberId) -> bool) {
        self.newer.retain(|peer, _| !is_gone(*peer));
    }

    fn preferred_until(&self, since: Time) -> Time {
        since + self.election_timeout * PREFERENCE_TIMEOUTS
    }

    /// The peer with the newest committed entry that this member lacks, and since when it does.
    pub(super) fn holder(&self) -> Option<(MemberId, Time)> {
        let holders = self.newer.iter().filter(|(_, log)| log.committed.is_some());
        holders.max_by_key(|(_, log)| log.committed).map(|(peer, log)| (*peer, log.since))
    }

    pub(super) fn handle_timeout(&mut self, now: Time) {
        self.held_until.take_if(|until| *until <= now);
        let span = self.election_timeout * PREFERENCE_TIMEOUTS;
        for log in self.newer.values_mut() {
            log.end.take_if(|_| log.since + span <= now);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Time> {
        let preferred = self.newer.values().filter(|log| log.end.is_some());
        let ends = preferred.map(|log| self.preferred_until(log.since));
        ends.chain(self.held_until.filter(|until| *until < Time::FAR)).min()
    }

    /// Returns the replica's input, if the required entry has changed.
    pub(super) fn poll_input(&mut self) -> Option<ReplicaInput> {
        let shown = self.newer.iter().filter_map(|(peer, log)| {
            log.committed.max(log.end).map(|position| (position, Some(*peer)))
        });
        let held = self.held_until.map(|_| (LogPosition::UNREACHABLE, None));
        let required = held.or_else(|| shown.max()).unwrap_or_default();
        let (LogPosition { term, index }, holder) = required;
        let input = ReplicaInput::RequireEntry { holder, term: Term(term), index: LogIndex(index) };
        (core::mem::replace(&mut self.told, required) != required).then_some(input)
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
