//! The limits of `docs/identity.md`, which alone excuse a failure.
//!
//! No limit keeps a fault away. The simulator notes when a run has crossed one, and goes on. If an
//! oracle objects later, the run ends and counts as excused. All that clients saw before the
//! crossing is still checked.

use quorate_core::ids::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use super::driver::World;
use super::factory::Factory;
use super::losses::Lost;
use super::observe::{Observer, Sent, Verdict, Violation};
use super::strays::Stray;

/// A row of the manual's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// The voters that have their data are no majority. It excuses only that the cluster waits.
    LostMajority,
    /// An emptied machine has taken part, and had reached nobody that knew its earlier disk.
    UnnoticedLoss,
    /// A member that was rolled back has taken part before anybody could tell it what it lacks.
    Rollback,
    /// A copy has taken part, because its original was away.
    Copy,
}

impl Limit {
    /// Its name in the manual, and among the counts of a run.
    const fn word(self) -> &'static str {
        match self {
            Self::LostMajority => "limit-majority",
            Self::UnnoticedLoss => "limit-emptied",
            Self::Rollback => "limit-rollback",
            Self::Copy => "limit-copy",
        }
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(super) fn cross(&mut self, limit: Limit) {
        if self.crossed.is_none() && self.violation.is_none() {
            self.note(None, || format!("! {}", limit.word()));
            self.crossed = Some((limit, self.now()));
        }
    }

    /// A process has decided who it is. Notes whether it could know of that member's lost disk.
    pub(super) fn note_told_of_loss(&mut self, node: usize) {
        let member = &self.nodes[node];
        if let Some(Lost::Disk { is_told }) =
            self.losses.get_mut(&member.id()).map(|it| &mut it.what)
        {
            *is_told |= member.host.told_of.contains(&member.id());
        }
    }

    /// Notes if a member promises something that its lost disk may contradict.
    pub(super) fn note_promise(&mut self, node: usize, sent: Sent) {
        use MessageType::{MsgAppResp, MsgHeartbeatResp, MsgVote, MsgVoteResp};
        let Some(loss) = self.losses.get(&sent.from).filter(|_| !sent.reject) else { return };
        let votes = matches!(sent.kind, MsgVote | MsgVoteResp);
        let follows_deposed =
            matches!(sent.kind, MsgAppResp | MsgHeartbeatResp) && sent.term < loss.term;
        let may_contradict = votes && (self.lacks_data(node) || sent.term <= loss.term);
        match loss.what {
            _ if !may_contradict && !follows_deposed => {}
            Lost::Disk { is_told: false } => self.cross(Limit::UnnoticedLoss),
            Lost::NewestData { is_elsewhere: false } => self.cross(Limit::Rollback),
            Lost::Disk { .. } | Lost::NewestData { .. } | Lost::Rows => {}
        }
    }

    /// Notes if a copy leads while its original is down. An only voter needs no message for that.
    pub(super) fn note_role(&mut self, node: usize) {
        let copy = &self.nodes[node];
        if copy.host.stray == Some(Stray::Copy)
            && copy.role.is_leader
            && self.machine_of(copy.config.member).is_some_and(|it| !self.nodes[it].is_up())
        {
            self.cross(Limit::Copy);
        }
    }

    /// Notes that machine `at` takes a message of machine `from`.
    pub(super) fn note_taken(&mut self, at: usize, from: usize, kind: Option<MessageType>) {
        let (sender, receiver) = (&self.nodes[from], &self.nodes[at]);
        match (sender.host.stray, receiver.host.stray) {
            _ if kind == Some(MessageType::MsgPreVote) => {}
            (Some(Stray::Copy), None) | (None, Some(Stray::Copy)) => self.cross(Limit::Copy),
            (Some(Stray::Fork(last)), None) if receiver.applied.0 <= last => {
                self.cross(Limit::Rollback);
            }
            (None, Some(Stray::Mistaken)) if receiver.disk.log.last().get() <= 1 => {
                self.cross(Limit::UnnoticedLoss);
            }
            _ => {}
        }
    }

    /// Whether lost disks and machines leave no majority: of the newest voters, or of those that
    /// a voter with the longest log knows.
    pub(super) fn has_lost_majority(&self) -> bool {
        let is_whole = |node: &usize| self.is_inside(*node) && !self.lacks_data(*node);
        let whole = |members: &[pb::Member]| -> Vec<usize> {
            let voters = members.iter().filter(|member| !member.is_learner);
            voters.filter_map(|it| self.machine_of(MemberId(it.id))).filter(is_whole).collect()
        };
        let lacks_majority = |members: &[pb::Member]| {
            2 * whole(members).len() <= members.iter().filter(|it| !it.is_learner).count()
        };
        let all = || (0..self.nodes.len()).filter(is_whole).map(|node| &self.nodes[node]);
        let longest = all().map(|member| member.disk.log.last()).max();
        let mut best = all().filter(|member| Some(member.disk.log.last()) == longest);
        self.has_risked_quorum
            && (lacks_majority(&self.member_list.members)
                || best.all(|member| lacks_majority(&member.known)))
    }

    /// Returns the violation, or an earlier one, unless a limit excuses it.
    pub(super) fn unless_excused(&mut self, violation: Violation) -> Option<Violation> {
        let waits = violation.verdict == Verdict::Liveness && violation.oracle != "spin";
        let lost = (waits && self.has_lost_majority()).then_some((Limit::LostMajority, u64::MAX));
        let Some((limit, since)) = self.crossed.or(lost) else { return Some(violation) };
        let reviewed = self.observer.as_mut().and_then(O::review);
        if let Some((_, earlier)) = reviewed.filter(|(at, _)| at.0 < since) {
            return Some(earlier);
        }
        self.note(None, || format!("! {} excuses: {}", limit.word(), violation.what));
        self.count_fired(limit.word());
        None
    }
}
