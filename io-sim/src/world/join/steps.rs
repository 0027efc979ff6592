//! Checks each step of an autopilot against what has really happened.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::autopilot::Reply;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::lifecycle::Input;
use quorate_core::member::{Facts, Roster, Step};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfChangeType;

use super::{BY_HAND, Join, ORACLE};
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::links::exchanges::{ANSWER_MAX, AnswerFacts};
use crate::world::observe::{Observer, Verdict};

/// Answers of a member back to the one whose commit a spare must have applied.
const ANSWERS_KEPT: usize = 2;

/// The facts that a leader can know, with the times of its own clock.
#[derive(Default)]
pub(super) struct LeaderKnowledge {
    term: Term,
    elected_at: Time,
    /// The last answers of each member at its URL: when, and what the leader had applied then.
    answers: BTreeMap<MemberId, VecDeque<(Time, LogIndex)>>,
    /// When each member has last shown that it works: it was sound, and up to date or further
    /// than at its answer before.
    worked_at: BTreeMap<MemberId, Time>,
    /// The last entry that each member had ever applied, at its last answer.
    reached: BTreeMap<MemberId, LogIndex>,
    /// The URLs whose last reply was that of an older release.
    unsupported: BTreeSet<String>,
    /// The members whose profiles were in the last reply of each URL, and the simulator's time.
    senders: BTreeMap<String, (Vec<MemberId>, u64)>,
    /// When it has logged its next step, by the simulator's time.
    announced_at: u64,
}

type CheckResult = Result<(), &'static str>;

/// A step at the moment at which a leader takes it.
struct Check<'a, F: Factory, O> {
    world: &'a World<F, O>,
    join: &'a Join,
    known: &'a LeaderKnowledge,
    facts: &'a Facts,
    now: Time,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Begins the knowledge of a member that has become leader.
    pub(crate) fn follow_leader(&mut self, node: usize) {
        let member = &self.nodes[node];
        let (Some(join), Some(view)) = (&mut self.join, &member.view) else { return };
        let known = &mut join.machines[node].knowledge;
        let role = view.facts().role;
        if role.is_leader && role.term != known.term {
            let elected_at = member.clock.local(self.queue.now());
            *known = LeaderKnowledge { term: role.term, elected_at, ..LeaderKnowledge::default() };
        }
    }

    pub(crate) fn note_announcement(&mut self, node: usize, text: &str) {
        let now = self.now();
        let Some(join) = &mut self.join else { return };
        join.machines[node].knowledge.announced_at = now;
        join.machines[node].wants_restart_since =
            text.ends_with("restart this machine").then_some(now);
    }

    pub(crate) fn note_replies(&mut self, node: usize, input: &Input, answer_facts: &AnswerFacts) {
        let member = &self.nodes[node];
        let (Some(join), Some(view)) = (&mut self.join, &member.view) else { return };
        let Input::Replied { url, replies } = input else { return };
        let known = &mut join.machines[node].knowledge;
        let facts = view.facts();
        known.unsupported.remove(url);
        known.unsupported.extend(replies.contains(&Reply::Unsupported).then(|| url.clone()));
        known.senders.insert(url.clone(), (answer_facts.from.clone(), self.queue.now()));
        let listed = facts.members.iter().find(|it| it.peer_ur_ls.first() == Some(url));
        if let Some(id) =
            listed.map(|it| MemberId(it.id)).filter(|id| answer_facts.from.contains(id))
        {
            let answers = known.answers.entry(id).or_default();
            let now = member.clock.local(self.queue.now());
            answers.push_front((now, facts.applied));
            answers.truncate(ANSWERS_KEPT);
            let reached = self.past.get(&id).map_or(LogIndex(0), |past| past.applied);
            let before = known.reached.insert(id, reached).unwrap_or(reached);
            let due = facts.committed.min(before.next());
            if answer_facts.sound.iter().any(|(sound, applied)| *sound == id && *applied >= due) {
                known.worked_at.insert(id, now);
            }
        }
    }

    pub(crate) fn check_step(&mut self, node: usize, step: &Step) {
        let member = &self.nodes[node];
        let (Some(join), Some(view)) = (&self.join, &member.view) else { return };
        if !member.is_member() {
            return;
        }
        let known = &join.machines[node].knowledge;
        let facts = &**view.facts();
        let check = Check { world: self, join, known, facts, now: member.clock.local(self.now()) };
        let Some(change) = step.change() else {
            let leaving = step.roster().map(Roster::leaving);
            let is_new =
                |it: &&pb::Member| Some(MemberId(it.id)) == leaving && !check.is_leaving(it);
            let Some(leaving) = facts.members.iter().find(is_new) else { return };
            let id = MemberId(leaving.id);
            let checked = check.dismissal(leaving);
            return self.conclude_step("retired-dismissed", id, checked.and(check.permission(id)));
        };
        let concerned = facts.members.iter().find(|it| it.id == change.node_id);
        let (word, checked) = match (change.r#type(), concerned) {
            (ConfChangeType::ConfChangeAddNode, Some(spare)) => {
                ("spare-promoted", check.promotion(spare))
            }
            (ConfChangeType::ConfChangeRemoveNode, Some(retired)) if check.is_leaving(retired) => {
                ("retired-removed", check.quorum_without(retired))
            }
            (ConfChangeType::ConfChangeRemoveNode, Some(spare)) if spare.is_learner => {
                ("spare-removed", check.silence(spare))
            }
            (ConfChangeType::ConfChangeRemoveNode, Some(voter)) => {
                let is_sick = check.silence(voter).is_err() && check.sickness(voter).is_ok();
                (if is_sick { "sick-removed" } else { "voter-removed" }, check.removal(voter))
            }
            (_, Some(_)) => ("url-changed", Ok(())),
            (_, None) => ("spare-added", Ok(())),
        };
        let id = MemberId(change.node_id);
        self.conclude_step(word, id, checked.and(check.permission(id)));
    }

    fn conclude_step(&mut self, word: &'static str, id: MemberId, checked: CheckResult) {
        if let Err(why) = checked {
            let what = format!("the autopilot takes the step {word} for member {id}, but {why}");
            self.object(Verdict::Correctness, ORACLE, what);
        }
        self.count_fired(word);
    }
}

impl<F: Factory, O: Observer> Check<'_, F, O> {
    fn permission(&self, id: MemberId) -> CheckResult {
        let runs_older_release = |member: &pb::Member| {
            let node = self.world.machine_of(MemberId(member.id));
            // A copy of its directory that runs this release looks as if the member had moved.
            let is_new_copy = |it: usize| {
                self.world.nodes[it].config.member.get() == member.id
                    && self.world.knows_profiles(it)
            };
            // It may have gone back to the older release since it has answered at another URL.
            let has_answered = self.known.senders.values().any(|(senders, at)| {
                senders.contains(&MemberId(member.id)) && self.world.now() <= at + ANSWER_MAX
            });
            member.id != self.facts.member.get()
                && !has_answered
                && !(0..self.world.nodes.len()).any(is_new_copy)
                && member.peer_ur_ls.iter().any(|url| self.known.unsupported.contains(url))
                && node.is_some_and(|node| !self.world.knows_profiles(node))
        };
        require(!self.facts.members.iter().any(runs_older_release), "one runs an older release")?;
        require(id != BY_HAND, "it was added by hand")
    }

    fn promotion(&self, spare: &pb::Member) -> CheckResult {
        let Self { world, facts, .. } = self;
        let places =
            facts.roster.voters() + usize::from(facts.voters().any(|it| self.is_retired(it)));
        require(facts.voters().count() < places, "no voter is missing")?;
        require(!self.is_retired(spare), "it is retired")?;
        let id = MemberId(spare.id);
        let due = self.known.answers.get(&id).and_then(|answers| answers.get(ANSWERS_KEPT - 1));
        let reached = world.past.get(&id).map(|past| past.applied);
        require(due.is_none_or(|(_, due)| reached >= Some(*due)), "it has not caught up")?;
        self.quorum(facts.voters().chain([spare]).collect())
    }

    fn removal(&self, voter: &pb::Member) -> CheckResult {
        let facts = self.facts;
        let voters = facts.voters().count();
        let wanted = facts.roster.voters();
        if voters <= wanted {
            let is_spare =
                |it: &&pb::Member| it.is_learner && facts.roster.contains(MemberId(it.id));
            let spares = facts.members.iter().filter(is_spare).filter(|it| self.has_run(it));
            require(voters + spares.count() > wanted, "no spare replaces it")?;
            if !self.is_retired(voter) {
                self.silence(voter).or(self.sickness(voter))?;
            }
        }
        self.quorum_without(voter)
    }

    fn dismissal(&self, member: &pb::Member) -> CheckResult {
        let has_surplus = self.facts.voters().count() > self.facts.roster.voters();
        require(member.is_learner || has_surplus, "no spare has taken its vote")?;
        let mut machines = self.world.nodes.iter().zip(&self.join.machines);
        let named = machines.find(|(node, _)| node.config.name == member.name);
        require(named.is_some_and(|(_, it)| it.is_to_retire.is_some()), "nobody has retired it")
    }

    fn is_leaving(&self, member: &pb::Member) -> bool {
        self.facts.roster.leaving() == MemberId(member.id)
    }

    fn is_retired(&self, member: &pb::Member) -> bool {
        self.facts.roster.is_retired(&member.name) || self.is_leaving(member)
    }

    fn sickness(&self, member: &pb::Member) -> CheckResult {
        let worked_at = self.known.worked_at.get(&MemberId(member.id));
        let idle = self.now.since(*worked_at.unwrap_or(&self.known.elected_at));
        require(idle >= self.join.replace_after, "it was neither silent nor sick")
    }

    fn quorum_without(&self, member: &pb::Member) -> CheckResult {
        self.quorum(self.facts.voters().filter(|voter| voter.id != member.id).collect())
    }

    /// The leader itself must have missed the member, unless another machine has its address.
    fn silence(&self, member: &pb::Member) -> CheckResult {
        let answers = self.known.answers.get(&MemberId(member.id));
        let heard_at = answers.and_then(VecDeque::front).map_or(self.known.elected_at, |it| it.0);
        let is_silent = self.now.since(heard_at) >= self.join.replace_after;
        require(is_silent || member.peer_ur_ls.is_empty(), "it was not silent")
    }

    fn quorum(&self, voters: Vec<&pb::Member>) -> CheckResult {
        let running = voters.iter().filter(|voter| self.has_run(voter)).count();
        require(2 * running > voters.len(), "the running voters are then no quorum")
    }

    /// Whether the member still ran when the step was announced. No step is safe from a fault that
    /// strikes during it.
    fn has_run(&self, member: &pb::Member) -> bool {
        let id = MemberId(member.id);
        self.world.nodes.iter().any(|node| node.is_up() && node.config.member == id)
            || self.world.past.get(&id).is_some_and(|it| it.stopped_at >= self.known.announced_at)
    }
}

const fn require(holds: bool, otherwise: &'static str) -> CheckResult {
    if holds { Ok(()) } else { Err(otherwise) }
}
