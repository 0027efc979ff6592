//! The model in which the search tests `Replica`, a member's Raft state machine: three members go
//! through one membership change.
//!
//! A source is one queue of inputs to a member: its log, its state machine, a link or its timer. In
//! the default ("prompt") order, the first source with inputs hands all of them to its member,
//! which then "drains": it executes all its outputs. When no source has inputs, the next stage of
//! [`SCRIPT`] begins. After the script, timers fire in rounds until the members have converged. A
//! deviation is any other action, and [`Cluster::deviations`] lists them.

mod words;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use quorate_core::ids::LogIndex;
use quorate_proto::raftpb::ConfChangeType;
use quorate_sim_tests::failure::Found;

use super::ids::{MEMBERS, id_of, slot};
use super::member::{Change, Feed, Input, Member, Step, Subject, Summary};
use super::memo::{Memo, StateId};
use super::search::{Model, Violation, fingerprint};

/// Rounds that the script waits for a leader, in case a fault prevents an election.
const ELECTION_ROUNDS: u8 = 4;
/// Rounds without faults after which the members must have converged: ten election timeouts.
const CONVERGENCE_ROUNDS: u8 = 20;

/// The changes to try. Member 1 leads first. Member 3 is an initial member, unless the change adds
/// it.
const CHANGES: [Change; 4] = [
    Change { kind: ConfChangeType::ConfChangeRemoveNode, member: 1 },
    Change { kind: ConfChangeType::ConfChangeRemoveNode, member: 2 },
    Change { kind: ConfChangeType::ConfChangeAddNode, member: 3 },
    Change { kind: ConfChangeType::ConfChangeAddLearnerNode, member: 3 },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Any number of members crash or are cut off, from none up to the bound on faults.
    Fault,
    /// Each member that leads proposes a write.
    Write,
    /// Timers fire in rounds, unless a member that is not cut off leads.
    Elect,
    /// Each member that leads proposes the change.
    Change,
    /// All stores sync, so that the logs are compacted.
    Sync,
    /// Members restart, and are connected again.
    Heal,
    /// Each member's timer fires once.
    Round,
    /// Sources with a long delay continue.
    Resume,
}

const SCRIPT: [Stage; 10] = {
    use Stage::{Change, Elect, Fault, Heal, Resume, Round, Sync, Write};
    [Fault, Write, Elect, Change, Sync, Elect, Heal, Elect, Round, Resume]
};

/// The limits of a search, besides the number of deviations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Crashes and partitions in one run.
    pub(super) faults: u8,
    /// Whether all deviations of a run concern the same member.
    pub(super) is_one_member: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Log,
    State,
    /// The link from this member. A member's own number stands for the reports of its transport.
    Link(u64),
    Timer,
}

/// A queue of inputs, which keeps its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Source {
    member: u64,
    kind: Kind,
}

fn sources(member: u64) -> [Source; 5] {
    let [a, b, c] = MEMBERS.map(Kind::Link);
    [Kind::Log, Kind::State, a, b, c].map(|kind| Source { member, kind })
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Setup {
    change: Change,
    /// The only member that deviations concern, if they are limited to one.
    deviating: Option<u64>,
}

impl Setup {
    fn founders(self) -> u64 {
        if self.change.kind == ConfChangeType::ConfChangeRemoveNode { 3 } else { 2 }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Begin(Setup),
    /// A member takes all inputs of a source, which ends a delay of that source.
    Take {
        source: Source,
        drains: bool,
    },
    /// A member takes only `taken` inputs. The source then waits until all others are empty or, if
    /// `is_long`, until the end of the script.
    Delay {
        source: Source,
        taken: usize,
        is_long: bool,
    },
    /// The next message of a link is lost, and its sender is told.
    Lose(Source),
    Sync(u64),
    /// The member crashes after its log has written `written` items. It restarts at once or, if
    /// `is_long`, stays down until [`Stage::Heal`].
    Crash {
        member: u64,
        written: usize,
        is_long: bool,
    },
    /// All messages from and to the member are lost until [`Stage::Heal`].
    CutOff(u64),
    /// The next member's timer fires, in a round of all members.
    Tick,
    /// The script goes on.
    Advance,
}

/// The values on which all members must agree (leaders, entries), as first reported in this run.
#[derive(Clone, Debug, Default)]
struct ClaimedValues {
    values: Rc<BTreeMap<Subject, u64>>,
    fingerprint: u64,
}

impl Hash for ClaimedValues {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint.hash(hasher);
    }
}

impl ClaimedValues {
    fn claim(&mut self, member: u64, (subject, value): (Subject, u64)) -> Result<(), Violation> {
        let what = match (self.values.get(&subject), subject) {
            (Some(agreed), _) if *agreed == value => return Ok(()),
            (None, _) => {
                Rc::make_mut(&mut self.values).insert(subject, value);
                self.fingerprint ^= fingerprint((subject, value));
                return Ok(());
            }
            (_, Subject::Leader(term)) => format!("a second leader in term {term}"),
            (_, Subject::Position(index)) => {
                format!("another term or other members at entry {index}")
            }
            (_, Subject::Entry(index)) => format!("another entry {index} than was committed"),
        };
        Err(format!("member {member} has {what}").into())
    }

    fn committed(&self) -> LogIndex {
        match self.values.last_key_value() {
            Some((Subject::Entry(index), _)) => *index,
            _ => LogIndex(0),
        }
    }
}

/// A state of the whole cluster.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct World {
    setup: Option<Setup>,
    members: [StateId; 3],
    /// The inputs on all links, sorted by link.
    links: Vec<(Source, Input)>,
    /// The delayed sources, sorted, each with whether its delay is long.
    delayed: Vec<(Source, bool)>,
    cut_off: [bool; 3],
    /// The member that has taken inputs, and has not drained yet.
    undrained: Option<u64>,
    stage: usize,
    /// The timers that have fired in this stage.
    ticks: u8,
    faults: u8,
    agreed: ClaimedValues,
    has_crashed: bool,
    has_installed: bool,
}

impl World {
    fn setup(&self) -> Setup {
        self.setup.expect("a run begins with its setup")
    }

    fn is_before(&self, stage: Stage) -> bool {
        SCRIPT[self.stage..].contains(&stage)
    }

    fn rounds(&self) -> u8 {
        self.ticks / MEMBERS.len() as u8
    }

    fn next_to_tick(&self) -> u64 {
        MEMBERS[usize::from(self.ticks) % MEMBERS.len()]
    }

    fn inputs(&self, source: Source) -> impl Iterator<Item = &Input> {
        self.links.iter().filter(move |(link, _)| *link == source).map(|(_, input)| input)
    }

    fn push(&mut self, from: u64, to: u64, input: Input) {
        let source = Source { member: to, kind: Kind::Link(from) };
        self.links.insert(self.links.partition_point(|(link, _)| *link <= source), (source, input));
    }

    /// Removes the next inputs of a link. The sender of a snapshot is told whether it was
    /// delivered.
    fn pop(&mut self, source: Source, count: usize, delivered: bool) -> Vec<Input> {
        let first = self.links.partition_point(|(link, _)| *link < source);
        let inputs: Vec<_> = self.links.drain(first..first + count).map(|it| it.1).collect();
        for input in &inputs {
            if let (Input::Message { is_snapshot: true, .. }, Kind::Link(from)) =
                (input, source.kind)
            {
                self.push(from, from, Input::SnapshotSent { to: source.member, delivered });
            }
        }
        inputs
    }
}

/// The model of three members.
pub(super) struct Cluster {
    bounds: Bounds,
    memos: [Memo<Member>; 3],
}

impl Cluster {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { bounds, memos: Default::default() }
    }

    fn member(&self, world: &World, member: u64) -> &Summary {
        self.memos[slot(member)].summary(world.members[slot(member)])
    }

    /// The number of inputs that a source has.
    fn waiting(&self, world: &World, source: Source) -> usize {
        match source.kind {
            Kind::Log => self.member(world, source.member).log_items,
            Kind::State => self.member(world, source.member).reports,
            Kind::Link(_) => world.inputs(source).count(),
            Kind::Timer => 1,
        }
    }

    /// The sources of a member that have inputs, delayed or not.
    fn ready(&self, world: &World, member: u64) -> impl Iterator<Item = Source> {
        sources(member).into_iter().filter(move |source| self.waiting(world, *source) > 0)
    }

    /// The source that is next in the prompt order.
    fn next_source(&self, world: &World) -> Option<Source> {
        let mut ready = MEMBERS.into_iter().flat_map(|member| self.ready(world, member));
        let prompt = ready.find(|source| world.delayed.iter().all(|(it, _)| it != source));
        prompt.or_else(|| world.delayed.iter().find(|(_, is_long)| !is_long).map(|it| it.0))
    }

    /// The actions by which a member takes the inputs of any source, or its timer fires.
    fn take_actions(&self, world: &World, member: u64, drains: bool) -> Vec<Action> {
        let all = self.ready(world, member).chain([Source { member, kind: Kind::Timer }]);
        all.map(|source| Action::Take { source, drains }).collect()
    }

    /// The member that leads in the newest term, among those that are not cut off.
    fn leader(&self, world: &World) -> Option<&Summary> {
        let connected = MEMBERS.into_iter().filter(|id| !world.cut_off[slot(*id)]);
        let leaders = connected.map(|id| self.member(world, id)).filter(|it| it.role.is_leader);
        leaders.max_by_key(|it| it.role.term)
    }

    /// Whether all members follow one leader, and have applied its log and all that was committed.
    fn has_converged(&self, world: &World) -> bool {
        let Some(leader) = self.leader(world) else { return false };
        let members = MEMBERS.into_iter().filter(|id| leader.members & (1 << id) != 0);
        let follows = |it: &Summary| {
            (it.role.term, it.role.leader) == (leader.role.term, leader.role.leader)
                && it.applied == leader.persisted
        };
        leader.applied >= world.agreed.committed()
            && members.map(|id| self.member(world, id)).all(follows)
    }

    /// The actions when no source has inputs.
    fn script_actions(&self, world: &World) -> Vec<Action> {
        let is_waiting = |limit| world.rounds() < limit;
        match SCRIPT.get(world.stage) {
            _ if world.next_to_tick() != MEMBERS[0] => vec![Action::Tick],
            Some(Stage::Fault) => {
                let mut actions = vec![Action::Advance];
                for member in MEMBERS.into_iter().filter(|id| self.may_fail(world, *id)) {
                    let crash = Action::Crash { member, written: 0, is_long: true };
                    actions.extend([crash, Action::CutOff(member)]);
                }
                actions
            }
            Some(Stage::Elect) if self.leader(world).is_none() && is_waiting(ELECTION_ROUNDS) => {
                vec![Action::Tick]
            }
            Some(Stage::Round) if is_waiting(1) => vec![Action::Tick],
            Some(_) => vec![Action::Advance],
            None if !self.has_converged(world) && is_waiting(CONVERGENCE_ROUNDS) => {
                vec![Action::Tick]
            }
            None => Vec::new(),
        }
    }

    fn may_fail(&self, world: &World, member: u64) -> bool {
        world.faults < self.bounds.faults && self.member(world, member).is_up
    }

    /// The deviations of a source that is next in the prompt order.
    fn source_deviations(&self, world: &World, source: Source) -> Vec<Action> {
        let mut actions = Vec::new();
        for taken in 0..self.waiting(world, source) {
            actions.extend([false, true].map(|is_long| Action::Delay { source, taken, is_long }));
        }
        if matches!(source.kind, Kind::Link(from) if from != source.member) {
            actions.push(Action::Lose(source));
        }
        actions
    }

    /// The deviations of a member whose turn it is.
    fn member_deviations(&self, world: &World, member: u64) -> Vec<Action> {
        let summary = self.member(world, member);
        let mut actions = self.take_actions(world, member, true);
        actions
            .extend(self.ready(world, member).map(|source| Action::Take { source, drains: false }));
        actions.extend((summary.applied > summary.stored).then_some(Action::Sync(member)));
        if self.may_fail(world, member) {
            let may_last = world.is_before(Stage::Heal);
            for written in 0..=summary.log_items {
                actions.push(Action::Crash { member, written, is_long: false });
                actions.extend(may_last.then_some(Action::Crash {
                    member,
                    written,
                    is_long: true,
                }));
            }
            actions.extend(may_last.then_some(Action::CutOff(member)));
        }
        actions
    }

    /// Lets a member take a step, and puts its messages on their links.
    fn step(&mut self, world: &mut World, member: u64, step: Step) -> Result<(), Violation> {
        let reaches = |to| !world.cut_off[slot(member)] && !world.cut_off[slot(to)];
        let is_reached = MEMBERS.map(|to| reaches(to) && self.member(world, to).is_up);
        let effects = self.memos[slot(member)].run(&mut world.members[slot(member)], step)?;
        world.has_installed |= effects.has_installed;
        effects.claims.iter().try_for_each(|claim| world.agreed.claim(member, *claim))?;
        for (to, input) in &effects.sent {
            match input {
                _ if is_reached[slot(*to)] => world.push(member, *to, input.clone()),
                Input::Message { is_snapshot: true, .. } => {
                    world.push(member, member, Input::SnapshotSent { to: *to, delivered: false });
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn feed(
        &mut self,
        world: &mut World,
        source: Source,
        count: usize,
        drains: bool,
    ) -> Result<(), Violation> {
        let feed = match source.kind {
            Kind::Log => Feed::Log(count),
            Kind::State => Feed::State(count),
            Kind::Link(_) => Feed::Transport(world.pop(source, count, true)),
            Kind::Timer => Feed::Timer,
        };
        world.undrained = (!drains).then_some(source.member);
        self.step(world, source.member, Step::Feed { feed, drains })
    }

    /// Starts the members that are down.
    fn start(&mut self, world: &mut World) -> Result<(), Violation> {
        for id in MEMBERS {
            if !self.member(world, id).is_up {
                self.start_member(world, id)?;
            }
        }
        Ok(())
    }

    fn start_member(&mut self, world: &mut World, id: u64) -> Result<(), Violation> {
        self.step(world, id, Step::Start { id, founders: world.setup().founders() })
    }

    /// Ends a process. Its messages still arrive, except for snapshots, which need a running
    /// sender.
    fn crash(&mut self, world: &mut World, member: u64, written: usize) -> Result<(), Violation> {
        world.faults += 1;
        world.has_crashed = true;
        for source in sources(member) {
            world.pop(source, world.inputs(source).count(), false);
        }
        world.links.retain(|(link, input)| {
            link.kind != Kind::Link(member)
                || !matches!(input, Input::Message { is_snapshot: true, .. })
        });
        let mut delayed = std::mem::take(&mut world.delayed);
        self.step(world, member, Step::Crash { written })?;
        delayed.retain(|(source, _)| self.waiting(world, *source) > 0);
        world.delayed = delayed;
        Ok(())
    }

    /// Tells the followers of a member that stays down that it refuses connections.
    fn refuse_followers(&self, world: &mut World, by: u64) {
        for member in MEMBERS {
            if self.member(world, member).role.leader == Some(id_of(by)) {
                world.push(member, member, Input::ConnectionRefused { by });
            }
        }
    }

    fn sync(&mut self, world: &mut World, member: u64) -> Result<(), Violation> {
        let Summary { applied, stored, .. } = self.member(world, member);
        if applied > stored { self.step(world, member, Step::Sync) } else { Ok(()) }
    }

    fn advance(&mut self, world: &mut World) -> Result<(), Violation> {
        let stage = SCRIPT[world.stage];
        world.stage += 1;
        world.ticks = 0;
        match stage {
            Stage::Write | Stage::Change => {
                let change = (stage == Stage::Change).then_some(world.setup().change);
                for member in MEMBERS {
                    if self.member(world, member).role.is_leader {
                        self.step(world, member, Step::Propose(change))?;
                    }
                }
            }
            Stage::Sync => MEMBERS.into_iter().try_for_each(|member| self.sync(world, member))?,
            Stage::Heal => {
                world.cut_off = [false; 3];
                self.start(world)?;
            }
            Stage::Resume => world.delayed.clear(),
            Stage::Fault | Stage::Elect | Stage::Round => {}
        }
        Ok(())
    }
}

impl Model for Cluster {
    type State = World;
    type Action = Action;

    fn prompt_actions(&self, world: &World) -> Vec<Action> {
        if world.setup.is_none() {
            let choices = if self.bounds.is_one_member { &MEMBERS.map(Some)[..] } else { &[None] };
            let setups = |change| choices.iter().map(move |&deviating| Setup { change, deviating });
            return CHANGES.into_iter().flat_map(setups).map(Action::Begin).collect();
        }
        match (world.undrained, self.next_source(world)) {
            (Some(member), _) => self.take_actions(world, member, true),
            (None, Some(source)) => vec![Action::Take { source, drains: true }],
            (None, None) => self.script_actions(world),
        }
    }

    /// A member deviates only when its source is next, or while all are idle. That skips no order:
    /// steps of different members commute, and a delay lets another source go next.
    fn deviations(&self, world: &World) -> Vec<Action> {
        let Some(setup) = world.setup.filter(|_| world.stage < SCRIPT.len()) else {
            return Vec::new();
        };
        if let Some(member) = world.undrained {
            return self.take_actions(world, member, false);
        }
        let next = self.next_source(world);
        let mut actions = Vec::new();
        for member in MEMBERS {
            let may_deviate = setup.deviating.is_none_or(|only| only == member);
            let has_turn = next.is_none_or(|source| source.member == member);
            if may_deviate && has_turn && self.member(world, member).is_up {
                actions.extend(next.iter().flat_map(|next| self.source_deviations(world, *next)));
                actions.extend(self.member_deviations(world, member));
            }
        }
        actions
    }

    fn apply(&mut self, world: &mut World, action: Action) -> Result<(), Violation> {
        if let Action::Take { source, .. } | Action::Delay { source, .. } | Action::Lose(source) =
            action
        {
            world.delayed.retain(|(delayed, _)| *delayed != source);
        }
        match action {
            Action::Begin(setup) => {
                world.setup = Some(setup);
                self.start(world)?;
            }
            Action::Take { source, drains } => {
                self.feed(world, source, self.waiting(world, source), drains)?;
            }
            Action::Delay { source, taken, is_long } => {
                world.delayed.push((source, is_long));
                world.delayed.sort_unstable();
                if taken > 0 {
                    self.feed(world, source, taken, true)?;
                }
            }
            Action::Lose(source) => {
                world.pop(source, 1, false);
                if let Kind::Link(from) = source.kind
                    && self.member(world, from).is_up
                {
                    world.push(from, from, Input::Unreachable { to: source.member });
                }
            }
            Action::Sync(member) => self.sync(world, member)?,
            Action::Crash { member, written, is_long } => {
                self.crash(world, member, written)?;
                if is_long {
                    self.refuse_followers(world, member);
                } else {
                    self.start_member(world, member)?;
                }
            }
            Action::CutOff(member) => {
                world.faults += 1;
                world.cut_off[slot(member)] = true;
            }
            Action::Tick => {
                let member = world.next_to_tick();
                world.ticks += 1;
                if self.member(world, member).is_up {
                    self.feed(world, Source { member, kind: Kind::Timer }, 1, true)?;
                }
            }
            Action::Advance => self.advance(world)?,
        }
        Ok(())
    }

    fn finish(&self, world: &World) -> Result<bool, Violation> {
        let Some(leader) = self.leader(world).filter(|_| self.has_converged(world)) else {
            let text =
                format!("the members differ after {CONVERGENCE_ROUNDS} rounds without faults");
            return Err(Violation { found: Found::Stuck, text });
        };
        let has_changed = u64::from(leader.members.count_ones()) != world.setup().founders();
        let leaders = world.agreed.values.keys().filter(|it| matches!(it, Subject::Leader(_)));
        Ok(has_changed && world.has_installed && world.has_crashed && leaders.count() > 1)
    }

    fn describe(&self, world: &World, action: Action) -> String {
        words::describe(self, world, action)
    }

    fn steps(&self) -> usize {
        self.memos.iter().map(Memo::steps).sum()
    }
}
