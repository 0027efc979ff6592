//! The model in which the search tests `Start` and `HistoryCheck`: a member starts with two peers,
//! and must find out whether to found a cluster, and whether their data has the same origin
//! (history) as its own.
//!
//! Each peer begins in any of its phases. Answers to the member's questions arrive in every order,
//! and so do the greetings (a peer's IDs and history, sent when it connects) of the first round.
//! The search bounds the number of deviations: an answer that is late or missing, a later greeting,
//! or a peer that reaches its next phase.

mod asker;

use quorate_sim_tests::failure::Found;

use super::memo::{Memo, StateId};
use super::search::{Model, Violation, require};
use asker::{Asker, Disk, Effect, FOUNDED, OWN_CLUSTER, PeerView, Phase, RESTORED, Step};

/// The number of rounds of questions after the last change, within which a member that has opened
/// must reach the right conclusion.
const CALM_ROUNDS: u8 = 2;
/// The history of a cluster that was founded a second time.
const FOUNDED_AGAIN: (u64, u64) = (FOUNDED.0, FOUNDED.1 + 1);

/// The truth about a member and its peers, which the state machines have to find out.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Case {
    disk: Disk,
    /// The peers' cluster.
    cluster: u64,
    /// Whether the member has served in that cluster. Peer 3 then has that in its store.
    has_served: bool,
    /// Whether each peer has another history than the member's data.
    differs: [bool; 2],
}

impl Case {
    fn all() -> Vec<Self> {
        let first = Disk::Empty { listed: 1, is_new: true };
        let grown =
            Self { disk: first, cluster: OWN_CLUSTER, has_served: true, differs: [false; 2] };
        let mut cases = vec![grown];
        let pairs = [[false, false], [false, true], [true, false], [true, true]];
        for [is_new, has_served] in pairs {
            let disk = Disk::Empty { listed: 3, is_new };
            let case = |cluster| Self { disk, cluster, has_served, ..grown };
            cases.extend([OWN_CLUSTER, OWN_CLUSTER + 1].map(case));
        }
        for differs in pairs {
            cases.push(Self { disk: Disk::Restored, has_served: false, differs, ..grown });
            cases.push(Self { disk: Disk::WithData, differs, ..grown });
        }
        cases
    }

    /// Whether the member founded the cluster alone, and the peers were added later.
    const fn has_grown(self) -> bool {
        matches!(self.disk, Disk::Empty { listed: 1, .. })
    }

    /// The phases through which a peer goes.
    fn phases(self, peer: usize) -> &'static [Phase] {
        use Phase::{Begun, Down, Founded, Opened, Served, Starting};
        match self.has_served {
            // The first member of a cluster has served before it adds another one.
            _ if self.differs[peer] || self.has_grown() => &[Down, Served],
            true if peer == 1 => &[Down, Opened, Served],
            true => &[Down, Starting, Opened, Founded, Begun, Served],
            false => &[Down, Starting, Opened, Founded, Begun],
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Hash)]
struct PeerState {
    /// The position in its phases.
    progress: usize,
    is_asked: bool,
    has_greeted: bool,
    /// Whether any answer or greeting has shown that it has data.
    has_shown_data: bool,
    /// Whether its answer in this round has shown that it has data.
    answers_with_data: bool,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct World {
    case: Option<Case>,
    member: StateId,
    /// The members 2 and 3.
    peers: [PeerState; 2],
    is_past_first_round: bool,
    calm_rounds: u8,
    knows_it_is_new: bool,
    has_founded: bool,
    has_stopped: bool,
}

impl World {
    fn case(&self) -> Case {
        self.case.expect("a run begins with its case")
    }

    fn peer_view(&self, peer: usize) -> PeerView {
        let case = self.case();
        let history = match (case.disk, case.differs[peer]) {
            (Disk::Restored, false) => RESTORED,
            (Disk::WithData, true) => FOUNDED_AGAIN,
            _ => FOUNDED,
        };
        let phase = case.phases(peer)[self.peers[peer].progress];
        PeerView { id: peer as u64 + 2, cluster: case.cluster, history, phase }
    }

    fn greetings(&self) -> impl Iterator<Item = Action> {
        let may_greet = |peer: &usize| self.peer_view(*peer).phase >= Phase::Opened;
        (0..2).filter(may_greet).filter(|peer| !self.peers[*peer].has_greeted).map(Action::Greet)
    }

    fn asked(&self) -> impl Iterator<Item = usize> {
        (0..2).filter(|peer| self.peers[*peer].is_asked)
    }

    fn note(&mut self, effect: Effect) -> Result<(), Violation> {
        let case = self.case();
        match effect {
            Effect::Asked(id) => self.peers[id as usize - 2].is_asked = true,
            Effect::Founded => {
                self.has_founded = true;
                let is_known =
                    |it: &PeerState| it.answers_with_data || (case.has_grown() && it.has_greeted);
                let is_new = matches!(case.disk, Disk::Empty { is_new: true, .. });
                require(is_new && !self.peers.iter().any(is_known), || {
                    "the member founds a cluster, although it knows of a running one".into()
                })?;
            }
            Effect::NeverServed { is_certain } => {
                self.knows_it_is_new = true;
                // A member that founds a cluster with another ID, or founds one alone, has not
                // served in that new cluster.
                let is_apart =
                    self.has_founded && (case.cluster != OWN_CLUSTER || case.has_grown());
                require(!is_certain || !case.has_served || is_apart, || {
                    "the member has lost its data, and is certain that it never had any".into()
                })?;
            }
            Effect::Stopped => {
                self.has_stopped = true;
                let others = case.differs.into_iter().filter(|differs| *differs).count();
                require(others > usize::from(case.disk == Disk::WithData), || {
                    format!("the member stops, with another history at {others} of 2 peers")
                })?;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Begin(Case, [usize; 2]),
    Timer,
    Greet(usize),
    Answer { peer: usize, is_missing: bool, is_late: bool },
    Advance(usize),
}

/// The model of a member's start.
#[derive(Default)]
pub(super) struct StartModel {
    memo: Memo<Asker>,
}

impl StartModel {
    /// Applies an action to the model's state, and returns the step that the member takes for it.
    fn step(&self, world: &mut World, action: Action) -> Option<Step> {
        match action {
            Action::Begin(case, progress) => {
                world.case = Some(case);
                world.peers =
                    progress.map(|progress| PeerState { progress, ..PeerState::default() });
                Some(Step::Start(case.disk))
            }
            Action::Timer => {
                world.is_past_first_round = true;
                world.calm_rounds += u8::from(self.memo.summary(world.member).admits.is_some());
                world.peers.iter_mut().for_each(|peer| peer.answers_with_data = false);
                Some(Step::Timer)
            }
            Action::Greet(peer) => {
                let view = world.peer_view(peer);
                world.peers[peer].has_greeted = true;
                world.calm_rounds = 0;
                world.peers[peer].has_shown_data |= view.phase >= Phase::Begun;
                Some(Step::Greeted(view))
            }
            Action::Answer { peer, is_missing, is_late } => {
                let mut view = world.peer_view(peer);
                if is_missing {
                    view.phase = Phase::Down;
                    world.calm_rounds = 0;
                }
                let state = &mut world.peers[peer];
                state.is_asked = false;
                state.answers_with_data = view.phase >= Phase::Begun;
                state.has_shown_data |= state.answers_with_data;
                Some(Step::Answered { peer: view, is_late })
            }
            Action::Advance(peer) => {
                world.peers[peer].progress += 1;
                world.calm_rounds = 0;
                None
            }
        }
    }
}

impl Model for StartModel {
    type State = World;
    type Action = Action;

    fn prompt_actions(&self, world: &World) -> Vec<Action> {
        let mut actions = Vec::new();
        if world.case.is_none() {
            for case in Case::all() {
                for first in 0..case.phases(0).len() {
                    let begin = |second| Action::Begin(case, [first, second]);
                    actions.extend((0..case.phases(1).len()).map(begin));
                }
            }
            return actions;
        }
        let answer = |peer| Action::Answer { peer, is_missing: false, is_late: false };
        actions.extend(world.asked().map(answer));
        if !world.is_past_first_round {
            actions.extend(world.greetings());
        }
        if self.memo.summary(world.member).has_timer && world.calm_rounds < CALM_ROUNDS {
            actions.push(Action::Timer);
        }
        actions
    }

    fn deviations(&self, world: &World) -> Vec<Action> {
        let Some(case) = world.case else { return Vec::new() };
        let may_advance = |peer: &usize| world.peers[*peer].progress + 1 < case.phases(*peer).len();
        let mut actions: Vec<_> = (0..2).filter(may_advance).map(Action::Advance).collect();
        actions.extend(world.greetings());
        for peer in world.asked() {
            let answer = |(is_missing, is_late)| Action::Answer { peer, is_missing, is_late };
            actions.extend([(true, false), (true, true), (false, true)].map(answer));
        }
        actions
    }

    fn apply(&mut self, world: &mut World, action: Action) -> Result<(), Violation> {
        if let Some(step) = self.step(world, action) {
            let effects = self.memo.run(&mut world.member, step)?;
            effects.iter().try_for_each(|effect| world.note(*effect))?;
        }
        let case = world.case();
        let admits = self.memo.summary(world.member).admits;
        for peer in (0..2).filter(|peer| case.differs[*peer] && admits.is_some_and(|it| it[*peer]))
        {
            require(case.disk != Disk::Restored && !world.peers[peer].has_shown_data, || {
                format!("the member takes messages of peer {}, which has another history", peer + 2)
            })?;
        }
        Ok(())
    }

    fn finish(&self, world: &World) -> Result<bool, Violation> {
        let case = world.case();
        let summary = self.memo.summary(world.member);
        let phases = [0, 1].map(|peer| world.peer_view(peer).phase);
        let is_other = [0, 1].map(|peer| case.differs[peer] && phases[peer] == Phase::Served);
        let must_stop = match case.disk {
            Disk::Empty { .. } => false,
            Disk::Restored => is_other.contains(&true),
            Disk::WithData => is_other == [true; 2] && world.peers.iter().any(|it| it.has_greeted),
        };
        let is_refused = |peer: usize| {
            let is_good = !case.differs[peer] && phases[peer] >= Phase::Opened;
            is_good && !world.has_stopped && summary.admits.is_some_and(|it| !it[peer])
        };
        let can_know_it_is_new = matches!(case.disk, Disk::Empty { .. })
            && summary.admits.is_some()
            && !case.has_served
            && (!world.has_founded || case.cluster == OWN_CLUSTER)
            && phases.iter().all(|phase| *phase >= Phase::Founded);
        let text = if must_stop && !world.has_stopped {
            "the member goes on beside another history"
        } else if (0..2).any(is_refused) {
            "the member refuses a peer with its own history"
        } else if can_know_it_is_new && !world.knows_it_is_new {
            "the member never learns that it is new, so it does not vote"
        } else {
            return Ok(world.has_stopped);
        };
        Err(Violation { found: Found::Stuck, text: text.into() })
    }

    fn describe(&self, world: &World, action: Action) -> String {
        let peer = |peer: usize| format!("peer {} ({:?})", peer + 2, world.peer_view(peer).phase);
        match action {
            Action::Begin(case, _) => format!("the member starts: {case:?}"),
            Action::Timer => "the member begins a round of questions".into(),
            Action::Greet(at) => format!("{} greets", peer(at)),
            Action::Answer { peer: at, is_missing, is_late } => {
                let is_silent = is_missing || world.peer_view(at).phase == Phase::Down;
                let verb = if is_silent { "does not answer" } else { "answers" };
                format!("{} {verb}{}", peer(at), if is_late { ", after seconds" } else { "" })
            }
            Action::Advance(at) => format!("{} reaches its next phase", peer(at)),
        }
    }

    fn steps(&self) -> usize {
        self.memo.steps()
    }
}
