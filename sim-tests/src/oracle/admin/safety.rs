//! Whether a membership change may cost the quorum, by etcd's rules.

use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::input::Followers;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::raftpb::{ConfChange, ConfChangeType as Kind};

use crate::oracle::member_list::MemberList;

/// The settings by which a leader decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) learners_max: usize,
    /// Whether changes that may cost the quorum are refused.
    pub(super) is_strict: bool,
}

impl Default for Rules {
    fn default() -> Self {
        Self { learners_max: 1, is_strict: true }
    }
}

/// Like [`check`], for a change that the autopilot (automatic membership management) makes. After
/// such a change, the active voters must be a quorum.
pub(super) fn check_step(
    change: &ConfChange,
    list: &MemberList,
    of: &Followers,
) -> Result<(), Refusal> {
    let mut after = list.clone();
    after.apply(change);
    let voters: Vec<_> = after.list().filter(|(_, is_learner)| !is_learner).collect();
    let active = voters.iter().filter(|(id, _)| of.active.contains(&MemberId(*id))).count();
    if 2 * active > voters.len() { Ok(()) } else { Err(Refusal::Unhealthy) }
}

/// Returns the refusal that a leader with these followers must give to a change, if any.
pub(super) fn check(
    change: &ConfChange,
    list: &MemberList,
    of: &Followers,
    rules: Rules,
) -> Result<(), Refusal> {
    let id = change.node_id;
    let members = list.shown();
    let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|it| it.is_learner);
    let others: Vec<&Member> = voters.iter().copied().filter(|it| it.id != id).collect();
    let started = others.iter().filter(|it| !it.name.is_empty()).count();
    let active = others.iter().filter(|it| of.active.contains(&MemberId(it.id))).count();
    let demand = |holds: bool, refusal| if holds { Ok(()) } else { Err(refusal) };
    let if_strict = |holds: bool, refusal| demand(holds || !rules.is_strict, refusal);
    // The quorums of `others` with and without the member that the change names.
    let quorum_with = others.len().div_ceil(2) + 1;
    let quorum_without = others.len() / 2 + 1;
    match change.r#type() {
        Kind::ConfChangeAddNode if learners.iter().any(|it| it.id == id) => {
            let is_ready = [&of.active, &of.in_sync].iter().all(|it| it.contains(&MemberId(id)));
            demand(is_ready, Refusal::LearnerNotReady)?;
            if_strict(started + 1 >= quorum_with, Refusal::MemberNotEnoughStarted)
        }
        Kind::ConfChangeAddLearnerNode => {
            // Only the autopilot gives a learner a name when it adds it.
            let by_hand = learners.iter().filter(|it| !list.was_added_with_name(it.id));
            demand(by_hand.count() < rules.learners_max, Refusal::TooManyLearners)?;
            if_strict(others.len() == 1 || active >= quorum_with, Refusal::Unhealthy)
        }
        // The second member of a cluster may be added before it starts.
        Kind::ConfChangeAddNode if others.len() > 1 => {
            if_strict(started >= quorum_with, Refusal::MemberNotEnoughStarted)?;
            if_strict(active >= quorum_with, Refusal::Unhealthy)
        }
        Kind::ConfChangeRemoveNode if others.len() < voters.len() => {
            demand(!others.is_empty(), Refusal::MemberNotEnoughStarted)?;
            if_strict(started >= quorum_without, Refusal::MemberNotEnoughStarted)?;
            if_strict(active >= quorum_without, Refusal::Unhealthy)
        }
        _ => Ok(()),
    }
}
