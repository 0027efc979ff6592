//! A running member and its twin behind one perfect log.
//!
//! One side is the writer: its proposals are committed at once, to both sides. Those of the other
//! side are dropped. So both states stay equal, and a proposal that the other side repeats for long
//! is a duty that the writer has forgotten.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::ids::{LogIndex, Term, Token};
use quorate_core::input::Followers;
use quorate_core::member::{Config, StateInput, ToReplica, ToState};
use quorate_core::storage::{Entry, EntryKind, SnapshotMetadata};
use quorate_core::time::{Duration, Time};
use quorate_core::{Machine as _, Role};
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::peer::Report;

use super::isolated::{Effects, IsolatedMember};
use super::meant::ExpectedDifferences;
use super::{Inputs, fields};
use crate::world::factory::Factory;

/// A restart begins every period anew, so it may put a duty off by the longest one. No period, and
/// no lease that can end in a run, is longer than this.
const DELAY_MAX: Duration = Duration::from_secs(1_800);
/// Steps at one instant that show a timer which is always due.
const STEPS_AT_ONCE_MAX: u64 = 100_000;
const NAMES: [&str; 2] = ["the running member", "the twin"];

/// The running member, and then its twin.
pub(super) struct Pair<'a, F: Factory> {
    sides: [IsolatedMember<'a, F>; 2],
    config: Config,
    opened_at: Time,
    now: Time,
    last: LogIndex,
    role: Role,
    /// The side whose proposals both get; `None` if each gets its own.
    writer: Option<usize>,
    /// Each side's last proposal of each kind, by the number of its first field.
    proposed: [BTreeMap<u64, Bytes>; 2],
}

impl<'a, F: Factory> Pair<'a, F> {
    pub(super) fn new(
        sides: [IsolatedMember<'a, F>; 2],
        config: Config,
        now: Time,
        stored: SnapshotMetadata,
        role: Role,
    ) -> Self {
        let last = stored.index;
        let proposed = Default::default();
        Self { sides, config, opened_at: now, now, last, role, writer: Some(0), proposed }
    }

    /// Tells the twin what the running member has been told, and lets that one's clients go.
    pub(super) fn begin(&mut self, inputs: &Inputs) -> Result<(), String> {
        let [running, twin] = &mut self.sides;
        twin.drain(self.now);
        inputs.of_replica.iter().for_each(|input| twin.replica.handle(self.now, input.clone()));
        if let Some((id, in_term)) = inputs.open_change.filter(|it| it.1 == self.role.term) {
            let dropped = ToState::ProposalDropped { id, in_term };
            running.give(self.now, StateInput::FromReplica(dropped));
        }
        for stream in &inputs.streams {
            running.give(self.now, StateInput::StreamClosed { stream: *stream });
        }
        for input in inputs.newest.iter().filter(|it| !is_call(it) && !is_report(it)) {
            twin.give(self.now, input.clone());
        }
        self.begin_term(inputs)
    }

    /// Repairs both if they are fenced, because a fenced member puts off most of its work.
    pub(super) fn repair(
        &mut self,
        inputs: &Inputs,
        expected: &mut ExpectedDifferences,
    ) -> Result<(), String> {
        if !self.sides.iter().all(IsolatedMember::is_fenced) {
            return Ok(());
        }
        self.rest(0, Duration::ZERO)?;
        let [running, twin] = &self.sides;
        fields::compare(expected, "effects", &running.effects, &twin.effects)?;
        self.last = running.factory.snapshot_metadata(&running.state).index;
        self.sides.iter_mut().for_each(|side| side.repair(self.now));
        self.begin_term(inputs)
    }

    /// Makes both the leader of the next term, if they follow.
    pub(super) fn elect(&mut self) -> Result<(), String> {
        let is_voter = |view: &quorate_core::View| {
            view.facts().voters().any(|it| it.id == self.config.member.get())
        };
        if self.role.is_leader || !self.sides[0].view.as_ref().is_some_and(is_voter) {
            return Ok(());
        }
        let term = Term(self.role.term.get() + 1);
        let leader = Some(self.config.member);
        self.role = Role { term, leader, is_leader: true };
        self.give_both(&StateInput::FromReplica(ToState::Role(self.role)));
        self.begin_term(&Inputs::default())
    }

    /// Gives both the first entry of their leader, and the reports of their followers.
    fn begin_term(&mut self, inputs: &Inputs) -> Result<(), String> {
        if self.role.leader.is_some() {
            self.commit(Bytes::new(), EntryKind::Normal);
        }
        // A new leader keeps clients' changes until its replica has reported the followers.
        if self.role.is_leader && !inputs.newest.iter().any(has_followers) {
            let own = vec![self.config.member];
            let followers = Followers { active: own.clone(), in_sync: own };
            self.give_both(&StateInput::FromReplica(ToState::Followers(followers)));
        }
        for input in &inputs.newest {
            if let StateInput::Report { from, report } = input {
                // Only the running member knows its digests of earlier entries.
                let mut report = Report { digests: Vec::new(), ..report.clone() };
                // It may also have repeated its limits for that follower already.
                if let Some((release, _)) = report.version.split_once('+') {
                    report.version = release.into();
                }
                self.give_both(&StateInput::Report { from: *from, report });
            }
        }
        self.pass(Duration::ZERO)
    }

    fn give_both(&mut self, input: &StateInput) {
        self.sides.iter_mut().for_each(|side| side.give(self.now, input.clone()));
    }

    fn commit(&mut self, data: Bytes, kind: EntryKind) {
        self.last = self.last.next();
        let entries = vec![Entry { index: self.last, term: self.role.term, kind, data }];
        self.give_both(&StateInput::FromReplica(ToState::Committed { entries }));
    }

    /// Answers the proposals and barriers of one side. Returns whether there were any.
    fn answer(&mut self, side: usize) -> bool {
        let asked = std::mem::take(&mut self.sides[side].asked);
        for message in &asked {
            let index = self.sides[side].factory.snapshot_metadata(&self.sides[side].state).index;
            let answer = match message.clone() {
                ToReplica::Barrier { context } => ToState::BarrierReached { context, index },
                ToReplica::Propose { id, data, kind, in_term, .. } => {
                    let field = prost::encoding::decode_varint(&mut &data[..]).unwrap_or(0);
                    self.proposed[side].insert(field, data.clone());
                    match self.writer {
                        // A fenced writer would not apply its alarm, and would keep it waiting.
                        Some(writer) if writer == side && !self.sides[side].is_fenced() => {
                            self.commit(data, kind);
                            continue;
                        }
                        Some(_) => ToState::ProposalDropped { id, in_term },
                        None => {
                            let entry = Entry { index: index.next(), term: in_term, kind, data };
                            ToState::Committed { entries: vec![entry] }
                        }
                    }
                }
                _ => continue,
            };
            self.sides[side].give(self.now, StateInput::FromReplica(answer));
        }
        !asked.is_empty()
    }

    /// Lets time pass from timer to timer.
    pub(super) fn pass(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        let mut steps = 0;
        while steps < STEPS_AT_ONCE_MAX {
            steps += 1;
            if self.answer(0) || self.answer(1) {
                continue;
            }
            let timers = self.sides.iter().filter_map(|side| side.state.poll_timeout());
            let Some(at) = timers.map(|wake| wake.at).min().filter(|at| *at <= end) else {
                self.now = end;
                return Ok(());
            };
            if at > self.now {
                self.now = at;
                steps = 0;
            }
            self.sides.iter_mut().for_each(|side| side.wake(self.now));
        }
        let timers = self.sides.each_ref().map(|side| side.state.poll_timeout());
        Err(format!("from members at rest: they never stop working, with the timers {timers:?}"))
    }

    /// Lets at least this time pass, and more until neither side has work left.
    pub(super) fn rest(&mut self, writer: usize, least: Duration) -> Result<(), String> {
        self.writer = Some(writer);
        // Whatever waits for an answer is given up or repeated in each round.
        let round = self.config.write_timeout() + Duration::from_secs(1);
        self.pass(least.max(round))?;
        loop {
            let before = self.last;
            self.proposed = Default::default();
            self.sides
                .iter_mut()
                .for_each(|side| (side.effects, side.batches) = Default::default());
            self.pass(round)?;
            let entries = self.last.get() - before.get();
            let writes = self.sides.iter().position(|side| side.batches > entries);
            let mut others = self.proposed[1 - writer].iter();
            let owed = others.find(|(field, _)| !self.proposed[writer].contains_key(field));
            let what = match (owed, writes) {
                (Some((_, data)), _) => {
                    let request = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
                    let request = fields::without_defaults(&request);
                    format!("only {} proposes {request}", NAMES[1 - writer])
                }
                (None, Some(side)) => format!("{} never stops writing", NAMES[side]),
                (None, None) => return Ok(()),
            };
            if self.now.since(self.opened_at) > DELAY_MAX {
                return Err(format!("in their duties: {what}"));
            }
        }
    }

    /// Compares what both have published and sent, their rows, and all fields of their states.
    pub(super) fn compare_memory(&self, expected: &mut ExpectedDifferences) -> Result<(), String> {
        let [a, b] = &self.sides;
        fields::compare(expected, "effects", &a.effects, &b.effects)?;
        let [a, b] = [a, b].map(|it| it.view.as_ref());
        fields::compare(expected, "view", &a, &b)?;
        let [a, b] = [a, b].map(|it| it.map(|view| view.kv().hash_stored()));
        fields::compare(expected, "rows", &a, &b)?;
        let [a, b] = self.sides.each_ref().map(|it| it.factory.memory(&it.replica, &it.state));
        let (Some([_, state]), Some([_, twin_state])) = (a, b) else { return Ok(()) };
        fields::compare(expected, "state", state, twin_state)
    }

    /// Returns both sides, and their time.
    pub(super) fn finish(self) -> ([IsolatedMember<'a, F>; 2], Time) {
        (self.sides, self.now)
    }

    /// Makes the running member's newest call of each kind again, and compares the answers.
    pub(super) fn compare_service(
        &mut self,
        inputs: &Inputs,
        expected: &mut ExpectedDifferences,
    ) -> Result<(), String> {
        self.writer = None;
        for (number, call) in (0..).zip(inputs.newest.iter().filter(|it| is_call(it))) {
            let mut call = call.clone();
            if let StateInput::Request { token, .. } | StateInput::Read { token } = &mut call {
                *token = Token(u64::MAX / 2 + number);
            }
            self.sides.iter_mut().for_each(|side| side.effects = Effects::default());
            self.give_both(&call);
            while self.answer(0) || self.answer(1) {}
            fields::compare(expected, "service", &self.sides[0].effects, &self.sides[1].effects)?;
        }
        self.sides.iter().for_each(|side| side.factory.check_state(&side.state));
        Ok(())
    }
}

/// Whether an input asks for something. All others tell the member about its surroundings.
fn is_call(input: &StateInput) -> bool {
    use StateInput::{Ask, ChangeRequest, Limits, Read, Request};
    matches!(input, Request { .. } | Read { .. } | Ask { .. } | ChangeRequest { .. } | Limits(_))
}

fn has_followers(input: &StateInput) -> bool {
    let StateInput::FromReplica(ToState::Followers(followers)) = input else { return false };
    !followers.active.is_empty()
}

fn is_report(input: &StateInput) -> bool {
    matches!(input, StateInput::Report { .. })
}
