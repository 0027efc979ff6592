//! Reads from a newly opened log what a member must know before it has published any applied state.

use alloc::collections::BTreeSet;

use ::raft::eraftpb::ConfChangeType;
use prost::Message as _;
use quorate_proto::raftpb::ConfChange;

use crate::config::Peer;
use crate::evidence::LogState;
use crate::ids::{LogIndex, MemberId, Term};
use crate::membership::Change;
use crate::raft::confchange::parse_change;
use crate::storage::LogContents;

/// Describes the log. `founders` are the members that its first entries will add, if it is empty.
pub(crate) fn describe(own: MemberId, log: &LogContents, founders: &[Peer]) -> LogState {
    let mut state = LogState::of(log);
    state.is_only_voter = learners_of_single_voter(own, log).is_some();
    founders.iter().for_each(|founder| state.note_founder(founder.id.get(), &founder.name));
    // A leader may have sent only a part of the first entries.
    let has_all_founders = log.has_data() || log.hard_state.term <= Term(1);
    if log.metadata.index > LogIndex(0) || !has_all_founders {
        return state;
    }
    for entry in log.entries.iter().take_while(|entry| entry.term == Term(1)) {
        let change = ConfChange::decode(entry.data.clone()).ok();
        if let Some(Change::Add(founder)) = change.as_ref().and_then(Change::load) {
            state.note_founder(founder.id, &founder.name);
        }
    }
    state
}

/// `None` if the log has another voter, or may get one by an entry that is not committed yet.
pub(super) fn learners_of_single_voter(
    own: MemberId,
    log: &LogContents,
) -> Option<BTreeSet<MemberId>> {
    let members = &log.metadata.conf_state;
    let mut voters = BTreeSet::from_iter([&members.voters[..], &members.voters_outgoing].concat());
    let mut learners = BTreeSet::from_iter(members.learners.iter().copied());
    let committed = log.hard_state.commit.max(log.metadata.index);
    for entry in &log.entries {
        for change in parse_change(entry).into_iter().flat_map(|change| change.changes) {
            let id = change.node_id;
            match change.get_change_type() {
                ConfChangeType::AddNode => _ = voters.insert(id),
                ConfChangeType::AddLearnerNode => _ = learners.insert(id),
                ConfChangeType::RemoveNode if entry.index > committed => {}
                ConfChangeType::RemoveNode => _ = (voters.remove(&id), learners.remove(&id)),
            }
        }
    }
    learners.remove(&own.get());
    let is_only_voter = log.has_data() && voters.into_iter().eq([own.get()]);
    is_only_voter.then(|| learners.into_iter().map(MemberId).collect())
}
