//! Prepares Raft when a member starts: builds the raft crate's settings, and aligns the log with
//! the store.

use alloc::format;

use ::raft::Config as RaftConfig;

use crate::error::StorageFault;
use crate::ids::{LogIndex, MemberId, Term};
use crate::limits;
use crate::member::Config;
use crate::storage::{Entry, EntryKind, LogContents, SnapshotMetadata};
use crate::tight_limits::TightLimit;

/// The most bytes of committed entries in one `Ready`.
const COMMITTED_BYTES_MAX: u64 = 1 << 20;

/// Returns the crate's settings.
pub(crate) fn crate_config(config: &Config, applied: LogIndex) -> RaftConfig {
    let tight_limits = config.tight_limits;
    let append_bytes_max =
        tight_limits.bound(TightLimit::AppendBytes, limits::APPEND_BYTES_MAX as usize);
    RaftConfig {
        id: config.member.get(),
        election_tick: config.election_ticks(),
        heartbeat_tick: 1,
        applied: applied.get(),
        max_size_per_msg: append_bytes_max as u64,
        max_inflight_msgs: tight_limits
            .bound(TightLimit::AppendsInFlight, limits::APPENDS_IN_FLIGHT_MAX),
        check_quorum: true,
        pre_vote: true,
        max_uncommitted_size: limits::UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: COMMITTED_BYTES_MAX,
        ..RaftConfig::default()
    }
}

/// Returns the last membership change that the log itself proves to be committed, or 0.
///
/// That is the second-to-last change, because a change is proposed only after the previous one is
/// committed. A member that did not know this could stand for election in a membership two changes
/// old, whose quorums need not overlap with the current ones.
///
/// The entries of term 1 that add the *founders*, the cluster's initial members, count either all
/// or not at all. A prefix of them is a membership that never existed, in which a minority of the
/// founders would be a quorum.
fn last_committed_change(entries: &[Entry]) -> LogIndex {
    let adds_founder = |entry: &&Entry| entry.term <= Term(1);
    if entries.last().is_none_or(|last| adds_founder(&last)) {
        // A power failure may have truncated the log before all founders were written.
        return LogIndex(0);
    }
    let mut changes = entries.iter().rev().filter(|entry| entry.kind != EntryKind::Normal);
    let last_founder = changes.next().filter(adds_founder);
    last_founder.or_else(|| changes.next()).map_or(LogIndex(0), |entry| entry.index)
}

/// Aligns the log with the store. Inconsistencies on which the raft crate would panic are returned
/// as faults.
pub(crate) fn load_log(
    stored: &SnapshotMetadata,
    mut log: LogContents,
    own: MemberId,
) -> Result<LogContents, StorageFault> {
    let fault = |what: &str| Err(StorageFault::new(format!("the log and the store: {what}")));
    if log.metadata.index > stored.index {
        return fault("the log begins after the store ends");
    }
    let mut last = log.metadata.index;
    let mut term = log.metadata.term;
    for entry in &log.entries {
        if entry.index != last.next() || entry.term < term {
            return fault("entries do not follow one another");
        }
        last = entry.index;
        term = entry.term;
    }
    if last < stored.index {
        if log.hard_state.commit > stored.index {
            return fault("the log ends before what was committed");
        }
        // The store is ahead, as after a crash in the installation of a snapshot. It has the effect
        // of all these entries, so the log starts over where the store ends.
        log.metadata = stored.clone();
        log.entries.clear();
        last = stored.index;
        term = stored.term;
    }
    if log.hard_state.commit > last {
        return fault("the log ends before what was committed");
    }
    // The commit index is written with a later batch, so the store may be ahead of it.
    let known = stored.index.max(last_committed_change(&log.entries));
    log.hard_state.commit = log.hard_state.commit.max(known);
    if log.hard_state.term < term {
        // A snapshot was installed in the store, but the log does not know of it. This member may
        // have voted in that term before it lost its data. A vote for itself keeps it from voting
        // a second time.
        log.hard_state.term = term;
        log.hard_state.vote = own.get();
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::storage::HardState;

    fn log(kinds: &[EntryKind], commit: u64) -> LogContents {
        let entry = |(n, kind): (usize, &EntryKind)| Entry {
            term: Term(2),
            index: LogIndex(n as u64 + 1),
            kind: *kind,
            ..Entry::default()
        };
        let entries = kinds.iter().enumerate().map(entry).collect::<Vec<_>>();
        let hard_state = HardState { commit: LogIndex(commit), ..HardState::default() };
        LogContents { entries, hard_state, ..LogContents::default() }
    }

    fn committed(kinds: &[EntryKind], commit: u64) -> u64 {
        let loaded =
            load_log(&SnapshotMetadata::default(), log(kinds, commit), MemberId(1)).unwrap();
        loaded.hard_state.commit.get()
    }

    #[test]
    fn conf_change_followed_by_another_counts_as_committed() {
        use EntryKind::{ConfChange, Normal};
        assert_eq!(committed(&[Normal, ConfChange, Normal], 1), 1);
        assert_eq!(committed(&[Normal, ConfChange, Normal, ConfChange], 1), 2);
        assert_eq!(committed(&[ConfChange, ConfChange, ConfChange, Normal], 4), 4);
    }

    #[test]
    fn founders_count_all_or_none_wherever_the_log_is_torn() {
        use EntryKind::{ConfChange, Normal};
        let kinds = [ConfChange, ConfChange, ConfChange, Normal, ConfChange, ConfChange];
        let mut entries = log(&kinds, 0).entries;
        entries[..3].iter_mut().for_each(|entry| entry.term = Term(1));
        let settled = (0..=6).map(|length| last_committed_change(&entries[..length]).get());
        assert_eq!(Vec::from_iter(settled), [0, 0, 0, 0, 3, 3, 5]);
    }
}
