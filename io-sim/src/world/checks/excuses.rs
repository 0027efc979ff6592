//! The limits of `docs/identity.md`, which alone excuse a failure.
//!
//! ```text
//!   crossed --an objection that the limit concerns--> excused --faults end--> remedy --> judged
//! ```
//!
//! No limit keeps a fault away, and none excuses a panic. All that clients saw before the crossing
//! is still checked. The operator's [remedy](crate::world::operations::remedies) ends the excuse.

use quorate_core::ids::{MemberId, Term};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::faults::impostors::Stray;
use crate::world::faults::losses::Lost;
use crate::world::observe::{Observer, Sent, Verdict, Violation};
use crate::world::shell_observation::ShellObservation;

/// The oracles that demand progress, which needs a majority.
const NEED_MAJORITY: [&str; 5] = ["join", "leader", "liveness", "served", "settled"];
/// The oracles that take all members for those of one history.
const NEED_ONE_HISTORY: [&str; 11] = [
    "admin",
    "agreement",
    "durability",
    "facts",
    "history",
    "join",
    "lease",
    "linear",
    "membership",
    "raft",
    "restore",
];

/// A row of the manual's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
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

    /// Whether the manual names this among the consequences.
    fn concerns(self, violation: &Violation) -> bool {
        let Violation { verdict, oracle, .. } = violation;
        match verdict {
            Verdict::Liveness => NEED_MAJORITY.contains(oracle),
            _ if self == Self::LostMajority => false,
            Verdict::Correctness => NEED_ONE_HISTORY.contains(oracle),
            // A member that meets a second history stops.
            Verdict::Crash => *oracle == "history",
        }
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(crate) fn cross(&mut self, limit: Limit) {
        if self.crossed.is_none() && self.violation.is_none() {
            self.note(None, || format!("! {}", limit.word()));
            self.crossed = Some((limit, self.now()));
        }
    }

    /// A process has decided who it is. Notes whether it could know of that member's lost disk.
    pub(crate) fn note_told_of_loss(&mut self, node: usize) {
        let member = &self.nodes[node];
        if let Some(Lost::Disk { is_told }) =
            self.losses.get_mut(&member.id()).map(|it| &mut it.what)
        {
            *is_told |= member.host.told_of.contains(&member.id());
        }
    }

    /// Notes if a member promises something that its lost disk may contradict.
    pub(crate) fn note_promise(&mut self, node: usize, sent: Sent) {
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
    pub(crate) fn note_role(&mut self, node: usize) {
        let copy = &self.nodes[node];
        if copy.host.stray == Some(Stray::Copy)
            && copy.role.is_leader
            && self.machine_of(copy.config.member).is_some_and(|it| !self.nodes[it].is_up())
        {
            self.cross(Limit::Copy);
        }
        if self.nodes[node].host.stray == Some(Stray::LeftOut) && self.nodes[node].role.is_leader {
            self.cross(Limit::Rollback);
        }
    }

    /// Notes that machine `at` takes a message of machine `from`.
    pub(crate) fn note_taken(&mut self, at: usize, from: usize, kind: Option<MessageType>) {
        let sender = &self.nodes[from];
        let receiver = &self.nodes[at];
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
    pub(crate) fn has_lost_majority(&self) -> bool {
        let has_entry_of_leader = |node: usize| self.nodes[node].disk.log.last_term() > Term(1);
        let has_begun = (0..self.nodes.len()).any(has_entry_of_leader);
        let is_late_founder = |node: usize| has_begun && !has_entry_of_leader(node);
        let is_whole = |node: &usize| {
            self.is_inside(*node) && !self.lacks_data(*node) && !is_late_founder(*node)
        };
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

    /// Ends the run with this violation, unless a limit excuses it. Returns whether one does.
    pub(crate) fn object_unless_excused(&mut self, violation: Violation) -> bool {
        let crossed = self.crossed.map(|(limit, _)| limit);
        let limit = crossed.or_else(|| self.has_lost_majority().then_some(Limit::LostMajority));
        let Some(limit) = limit.filter(|limit| limit.concerns(&violation)) else {
            self.violation.get_or_insert(violation);
            return false;
        };
        if !std::mem::replace(&mut self.is_excused, true) {
            self.note(None, || format!("! {} excuses: {}", limit.word(), violation.what));
            self.count_fired(limit.word());
        }
        self.end_first_history();
        true
    }

    /// Lets the oracles give their verdict on the history that they have followed from its first
    /// entry. It may part here, or a recovery or a restore may replace it.
    pub(crate) fn end_first_history(&mut self) {
        let since = Time(self.crossed.map_or(self.now(), |(_, at)| at));
        let seen = ShellObservation::HistoryParted { since };
        if !std::mem::replace(&mut self.has_parted, true)
            && let Some(observer) = &mut self.observer
            && let Err(violation) = observer.observe_shell(Time(self.queue.now()), &seen)
        {
            self.violation.get_or_insert(violation);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::driver::SECOND;
    use crate::world::factory::Core;
    use crate::world::observe::Observation;
    use crate::world::plan::Setup;
    use crate::world::{Plan, Report, Schedule, Shape, Wanted};

    /// Makes one objection at each of these seconds. For the oracle `panic`, it really panics.
    struct Objector(Vec<(u64, Verdict, &'static str)>);

    impl Observer for Objector {
        fn observe(&mut self, at: Time, _: &Observation) -> Result<(), Violation> {
            if self.0.first().is_none_or(|(second, ..)| at.0 < second * SECOND) {
                return Ok(());
            }
            let (_, verdict, oracle) = self.0.remove(0);
            assert_ne!(oracle, "panic", "a bug");
            Err(Violation { verdict, oracle, what: String::new() })
        }
    }

    /// Empties so many of three machines in second 3. The faults end in second 10.
    fn run(emptied: u64, objections: &[(u64, Verdict, &'static str)]) -> Report<Objector> {
        let shape = Shape { seconds: 10, rate: 5, watchers: 1, keepers: 1, ..Shape::R3 };
        let setup = (0..emptied).map(|node| Setup::Empty { node, at: 3 * SECOND, rest: SECOND });
        let schedule = Schedule::new(Plan::calm(1, shape), setup.collect());
        schedule.run(Core::default(), Objector(objections.to_vec()), Wanted::default())
    }

    fn failure(emptied: u64, objections: &[(u64, Verdict, &'static str)]) -> Option<&'static str> {
        run(emptied, objections).violation.map(|violation| violation.oracle)
    }

    #[test]
    fn limit_excuses_only_the_oracles_that_it_concerns_and_no_panic() {
        let lost_write = (8, Verdict::Correctness, "raft");
        assert_eq!(failure(3, &[lost_write]), None);
        assert_eq!(failure(2, &[lost_write]), Some("raft"));
        for (verdict, oracle) in [
            (Verdict::Crash, "panic"),
            (Verdict::Crash, "halt"),
            (Verdict::Correctness, "bounds"),
            (Verdict::Correctness, "kept"),
            (Verdict::Liveness, "spin"),
        ] {
            assert_eq!(failure(3, &[lost_write, (9, verdict, oracle)]), Some(oracle));
        }
    }

    #[test]
    fn remedy_ends_the_excuse() {
        let report = run(2, &[(9, Verdict::Liveness, "served")]);
        assert_eq!((&report.violation, report.limit()), (&None, Some("limit-majority")));
        assert_eq!(report.fired.get("recovered-stopped"), Some(&1));
        assert_eq!(failure(2, &[(21, Verdict::Liveness, "served")]), Some("served"));
    }
}
