//! The exceptions to Quorate's guarantees. Nothing else excuses a violation.
//!
//! An exception is a situation in which no member knows enough to act safely, such as the loss of
//! most disks. `docs/identity.md` lists them under the names `limit-...`. The simulator sees all
//! machines, so it can tell when a run gets into one, and from then on it tolerates the violations
//! that the manual names as consequences.
//!
//! ```text
//!   exception --a violation that it covers--> excused --faults end--> remedy --> checked again
//! ```
//!
//! Faults are injected whether or not they lead to an exception, and no exception excuses a panic.
//! All that clients saw before it is still checked. The operator's
//! [remedy](crate::world::operations::remedies), a recovery or a restore, ends the excuse.

use quorate_core::ids::{MemberId, Term};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::faults::impostors::Impostor;
use crate::world::faults::losses::LossKind;
use crate::world::observe::{Observer, Sent, Verdict, Violation};
use crate::world::shell_observation::ShellObservation;

/// The oracles that demand progress, which needs a majority.
const NEED_MAJORITY: [&str; 5] = ["join", "leader", "liveness", "served", "settled"];
/// The oracles that assume that all members share one history of committed entries.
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

/// An exception to the guarantees: one row of the table in `docs/identity.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exception {
    /// The voters that have their data are no majority. It excuses only that the cluster waits.
    LostMajority,
    /// An emptied machine has taken part, and had reached nobody that knew its earlier disk.
    UnnoticedLoss,
    /// A member that was rolled back has taken part before anybody could tell it what it lacks.
    Rollback,
    /// A copy has taken part, because its original was away.
    Copy,
}

/// The exception that a run is in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ActiveException {
    kind: Exception,
    since: u64,
}

impl Exception {
    /// Its name in the manual, and among the counts of a run.
    const fn word(self) -> &'static str {
        match self {
            Self::LostMajority => "limit-majority",
            Self::UnnoticedLoss => "limit-emptied",
            Self::Rollback => "limit-rollback",
            Self::Copy => "limit-copy",
        }
    }

    /// Whether the manual names this violation among the exception's consequences.
    fn covers(self, violation: &Violation) -> bool {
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
    /// Notes that the run has got into an exception. Only the first since the last remedy counts.
    pub(crate) fn enter_exception(&mut self, exception: Exception) {
        if self.exception.is_none() && self.violation.is_none() {
            self.note(None, || format!("! {}", exception.word()));
            self.exception = Some(ActiveException { kind: exception, since: self.now() });
        }
    }

    /// Called when a process has decided which member it is. Notes whether a peer has told it by
    /// then that this member had another disk. If so, the loss of that disk is no exception.
    pub(crate) fn note_told_of_loss(&mut self, node: usize) {
        let member = &self.nodes[node];
        if let Some(LossKind::Disk { knows_of_loss }) =
            self.losses.get_mut(&member.id()).map(|loss| &mut loss.what)
        {
            *knows_of_loss |= member.host.told_of.contains(&member.id());
        }
    }

    /// Enters an exception if a member that cannot know of its loss sends a vote or an
    /// acknowledgement which may contradict what it had promised before the loss.
    pub(crate) fn note_promise(&mut self, node: usize, sent: Sent) {
        use MessageType::{MsgAppResp, MsgHeartbeatResp, MsgVote, MsgVoteResp};
        let Some(loss) = self.losses.get(&sent.from).filter(|_| !sent.reject) else { return };
        let is_vote = matches!(sent.kind, MsgVote | MsgVoteResp);
        let may_vote_twice = is_vote && sent.term <= loss.term;
        // With a shortened log, it may elect a candidate that lacks committed entries.
        let votes_with_lost_entries = is_vote && self.lacks_data(node);
        // It has forgotten a higher term, so it may help an old leader to commit.
        let follows_deposed_leader =
            matches!(sent.kind, MsgAppResp | MsgHeartbeatResp) && sent.term < loss.term;
        if !(may_vote_twice || votes_with_lost_entries || follows_deposed_leader) {
            return;
        }
        match loss.what {
            LossKind::Disk { knows_of_loss: false } => {
                self.enter_exception(Exception::UnnoticedLoss)
            }
            LossKind::NewestData { is_held_by_others: false } => {
                self.enter_exception(Exception::Rollback)
            }
            // The member knows of the loss, all others have the data, or its log is intact.
            LossKind::Disk { .. } | LossKind::NewestData { .. } | LossKind::Rows => {}
        }
    }

    /// Enters an exception if an impostor leads. A sole voter elects itself without a message, so
    /// [`Self::note_taken`] would miss it.
    pub(crate) fn note_role(&mut self, node: usize) {
        let process = &self.nodes[node];
        if !process.role.is_leader {
            return;
        }
        let is_original_down =
            || self.machine_of(process.config.member).is_some_and(|at| !self.nodes[at].is_up());
        match process.host.impostor {
            Some(Impostor::Copy) if is_original_down() => self.enter_exception(Exception::Copy),
            Some(Impostor::LeftOut) => self.enter_exception(Exception::Rollback),
            _ => {}
        }
    }

    /// Called when machine `at` accepts a message of machine `from`. Enters an exception if one of
    /// them is an impostor, and the receiver has no means to notice that.
    pub(crate) fn note_taken(&mut self, at: usize, from: usize, kind: Option<MessageType>) {
        // A pre-vote changes no term, vote or log at its receiver.
        if kind == Some(MessageType::MsgPreVote) {
            return;
        }
        let sender = &self.nodes[from];
        let receiver = &self.nodes[at];
        let has_applied_beyond = |fork_point| receiver.applied.index > fork_point;
        let has_log_of_its_own = || receiver.disk.log.last().get() > 1;
        match (sender.host.impostor, receiver.host.impostor) {
            (Some(Impostor::Copy), None) | (None, Some(Impostor::Copy)) => {
                self.enter_exception(Exception::Copy)
            }
            (Some(Impostor::Fork(fork_point)), None) if !has_applied_beyond(fork_point) => {
                self.enter_exception(Exception::Rollback);
            }
            (None, Some(Impostor::Mistaken)) if !has_log_of_its_own() => {
                self.enter_exception(Exception::UnnoticedLoss);
            }
            _ => {}
        }
    }

    /// Whether so many disks or machines are lost that no leader can be elected.
    ///
    /// The newest membership is not the only one that counts. An election needs a candidate with
    /// the longest log, and that candidate asks the voters that it knows itself.
    pub(crate) fn has_lost_majority(&self) -> bool {
        // Term 1 has only the entries with which a cluster is founded.
        let has_entry_of_leader = |node: usize| self.nodes[node].disk.log.last_term() > Term(1);
        let has_had_leader = (0..self.nodes.len()).any(has_entry_of_leader);
        let is_unreached_founder = |node: usize| has_had_leader && !has_entry_of_leader(node);
        let has_data = |node: &usize| {
            self.is_surviving(*node) && !self.lacks_data(*node) && !is_unreached_founder(*node)
        };
        let lacks_majority = |members: &[pb::Member]| {
            let voters = || members.iter().filter(|member| !member.is_learner);
            let machines = voters().filter_map(|voter| self.machine_of(MemberId(voter.id)));
            2 * machines.filter(has_data).count() <= voters().count()
        };
        let survivors = || (0..self.nodes.len()).filter(has_data).map(|node| &self.nodes[node]);
        let longest_log = survivors().map(|member| member.disk.log.last()).max();
        let no_candidate_has_majority = || {
            survivors()
                .filter(|member| Some(member.disk.log.last()) == longest_log)
                .all(|candidate| lacks_majority(&candidate.known))
        };
        // If every fault has respected the quorum, a lost majority is the cluster's own doing.
        self.has_risked_quorum
            && (lacks_majority(&self.member_list.members) || no_candidate_has_majority())
    }

    /// Ends the run with this violation, unless an exception excuses it. Returns whether one does.
    pub(crate) fn report_unless_excused(&mut self, violation: Violation) -> bool {
        let entered = self.exception.map(|active| active.kind);
        let exception =
            entered.or_else(|| self.has_lost_majority().then_some(Exception::LostMajority));
        let Some(exception) = exception.filter(|exception| exception.covers(&violation)) else {
            self.violation.get_or_insert(violation);
            return false;
        };
        if !self.is_excused {
            self.is_excused = true;
            self.note(None, || format!("! {} excuses: {}", exception.word(), violation.what));
            self.count_fired(exception.word());
        }
        self.end_first_history();
        true
    }

    /// Asks the oracles, once, for their verdict on the history that they have followed from its
    /// first entry. After this, it may fork, or a recovery or a restore may replace it.
    pub(crate) fn end_first_history(&mut self) {
        if self.has_ended_first_history {
            return;
        }
        self.has_ended_first_history = true;
        let since = Time(self.exception.map_or(self.now(), |active| active.since));
        let seen = ShellObservation::HistoryParted { since };
        if let Some(observer) = &mut self.observer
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
    fn exception_excuses_only_the_oracles_that_it_covers_and_no_panic() {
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
