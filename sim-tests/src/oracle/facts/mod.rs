//! Checks the status that a member publishes (its `Facts`). Users see it as metrics and status
//! responses, and the simulator uses parts of it to decide how long to wait.
//!
//! A view is the immutable state that a member publishes for reads; it includes the facts. A drain
//! takes all waiting outputs of the member's state machine.
//!
//! | Facts | Are compared with | When |
//! |---|---|---|
//! | revisions, leases, counts of applied entries | the model at that entry | in each view |
//! | counts of the member's own work | its outputs | in each view |
//! | the calls that it serves | its kind in the list of members | when that list changes |
//! | role, sizes, disk, memory, streams, watchers | its inputs and outputs | after each drain |
//!
//! The last row also finds a member that changes, but publishes no view. `admin` compares members,
//! alarms and version with the log, and `auth` does the same for users.

mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::error::Refusal;
use quorate_core::ids::{LogIndex, MemberId, StreamId};
use quorate_core::input::Memory;
use quorate_core::member::{Call, Facts, Note, StateInput, StateOutput, ToReplica, ToState};
use quorate_core::peer::Message;
use quorate_core::storage::Table;
use quorate_core::time::Time;
use quorate_core::{Response, Role, View};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::answer::Outcome;

use super::wrong;
use crate::history::Logged;
use crate::model::Settings;
use totals::{COUNTED, TotalsByEntry, counts};

/// A watch stream, as its member's inputs and outputs show it.
#[derive(Debug, Default)]
struct Stream {
    watches: BTreeSet<i64>,
    /// The responses for which the stream has not returned flow-control credit yet. While this is
    /// 0, the member holds no response back.
    uncredited: usize,
}

/// Lower bounds of the counters for a member's own work.
#[derive(Debug, Default)]
struct Work {
    renewed: u64,
    expired: u64,
    rows_compacted: u64,
    barriers_failed: u64,
}

/// What the oracle knows of a member since its last start.
#[derive(Debug, Default)]
struct RunningMember {
    shown: Option<Arc<Facts>>,
    listed: Arc<[pb::Member]>,
    role: Role,
    applied: LogIndex,
    /// The newest commit index that the state machine was told before its last drain, and the
    /// newest that it was told at all.
    committed: [LogIndex; 2],
    sizes: (u64, u64),
    is_disk_low: bool,
    memory: Memory,
    is_fenced: bool,
    streams: BTreeMap<StreamId, Stream>,
    work: Work,
    /// An index and the member's counters at that index, if it has applied every entry since then.
    base: Option<(u64, [u64; COUNTED.len()])>,
}

/// The oracle `facts`.
#[derive(Debug, Default)]
pub(super) struct TrueFacts {
    totals: Option<TotalsByEntry>,
    members: BTreeMap<MemberId, RunningMember>,
    learner_serves_watches: bool,
}

fn equal<T: PartialEq + Debug>(name: &str, shown: T, expected: T) -> Result<(), String> {
    if shown == expected {
        Ok(())
    } else {
        Err(format!("{name} {shown:?}, should be {expected:?}"))
    }
}

fn at_least<T: PartialOrd + Debug>(name: &str, shown: T, least: T) -> Result<(), String> {
    if shown >= least { Ok(()) } else { Err(format!("{name} {shown:?}, at least {least:?}")) }
}

/// Checks which calls a member refuses, unless it is fenced (out of service until it is repaired).
fn check_service(facts: &Facts, learner_serves_watches: bool) -> Result<(), String> {
    let is_voter = !facts.members.iter().any(|it| it.id == facts.member.get() && it.is_learner);
    let serves_all = is_voter || facts.roster.contains(facts.member);
    let calls = [
        (&[Call::Status, Call::Snapshot, Call::Range][..], true),
        (&[Call::Watch, Call::Authenticate, Call::LeaseTimeToLive], learner_serves_watches),
        (&[Call::Other], false),
    ];
    for (calls, is_for_learners) in calls {
        let expected = (!serves_all && !is_for_learners).then_some(Refusal::NotSupportedForLearner);
        calls.iter().try_for_each(|it| {
            equal("the refusal", (it, facts.check_call(*it).err()), (it, expected))
        })?;
    }
    equal("full service", facts.check_full_service().is_ok(), serves_all)
}

impl Observer for TrueFacts {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Started { member, stored, .. } = seen {
            let base = Some((stored.index.0, [0; COUNTED.len()]));
            let running = RunningMember { applied: stored.index, base, ..RunningMember::default() };
            self.members.insert(*member, running);
        }
        Ok(())
    }
}

impl TrueFacts {
    /// Checks an event. `log` has the calls that were committed so far.
    pub(super) fn check(
        &mut self,
        seen: &ShellObservation<'_>,
        log: &[Logged],
        settings: Settings,
    ) -> Result<(), Violation> {
        let (member, checked) = match *seen {
            ShellObservation::Configured(config) => {
                self.learner_serves_watches = config.learner_serves_watches;
                return Ok(());
            }
            ShellObservation::Fed { member, input, .. } => {
                self.members.entry(member).or_default().note_input(input);
                return Ok(());
            }
            ShellObservation::Emitted { member, output } => {
                self.members.entry(member).or_default().note_output(output);
                return Ok(());
            }
            ShellObservation::Published(view) => {
                let totals = self.totals.get_or_insert_with(|| TotalsByEntry::new(settings));
                totals.follow(log);
                let facts = view.facts();
                let running = self.members.entry(facts.member).or_default();
                let listed = std::mem::replace(&mut running.listed, Arc::clone(&facts.members));
                let mut checked = running.check_view(view, totals);
                if !Arc::ptr_eq(&listed, &facts.members) && !facts.is_fenced {
                    checked = checked.and(check_service(facts, self.learner_serves_watches));
                }
                (facts.member, checked)
            }
            ShellObservation::Drained { member, .. } => {
                (member, self.members.entry(member).or_default().check_drained())
            }
            _ => return Ok(()),
        };
        checked.map_err(|what| wrong("facts", format!("member {member} shows {what}")))
    }
}

impl RunningMember {
    fn note_input(&mut self, input: &StateInput) {
        match *input {
            StateInput::FromReplica(ToState::Role(role)) => self.role = role,
            StateInput::FromReplica(ToState::CommitIndex { index }) => self.committed[1] = index,
            StateInput::DbSize { allocated, in_use, is_disk_low } => {
                self.sizes = (allocated, in_use);
                self.is_disk_low = is_disk_low;
            }
            StateInput::Memory(memory) => self.memory = memory,
            StateInput::StreamOpened { stream, .. } => {
                self.streams.insert(stream, Stream::default());
            }
            StateInput::StreamClosed { stream } => drop(self.streams.remove(&stream)),
            StateInput::StreamReady { stream, frames } => {
                if let Some(open) = self.streams.get_mut(&stream) {
                    open.uncredited = open.uncredited.saturating_sub(frames);
                }
            }
            _ => {}
        }
    }

    fn note_output(&mut self, output: &StateOutput) {
        match output {
            StateOutput::Publish(view) => self.shown = Some(Arc::clone(view.facts())),
            StateOutput::ToReplica(ToReplica::Applied { index, .. }) => self.applied = *index,
            StateOutput::Note(Note::Fenced { .. }) => self.is_fenced = true,
            StateOutput::Note(Note::Repaired) => self.is_fenced = false,
            StateOutput::Note(Note::SnapshotApplied { .. }) => self.base = None,
            StateOutput::Stream { stream, frame } => {
                let Some(open) = self.streams.get_mut(stream) else { return };
                open.uncredited += 1;
                // A watch that the member ends for a reason stays until its client cancels it.
                let has_reason = frame.compact_revision > 0 || !frame.cancel_reason.is_empty();
                if frame.created && !frame.canceled {
                    open.watches.insert(frame.watch_id);
                } else if frame.canceled && !frame.created && !has_reason {
                    open.watches.remove(&frame.watch_id);
                }
            }
            _ => self.note_work(output),
        }
    }

    fn note_work(&mut self, output: &StateOutput) {
        let work = &mut self.work;
        match output {
            StateOutput::Store(batch) => {
                let removed = batch.writes.iter().filter(|it| it.value.is_none());
                work.rows_compacted += removed.filter(|it| it.table == Table::Key).count() as u64;
            }
            StateOutput::ToReplica(ToReplica::Propose { data, may_forward: false, .. }) => {
                let request = pb::InternalRaftRequest::decode(data.clone());
                work.expired += u64::from(request.is_ok_and(|it| it.lease_revoke.is_some()));
            }
            StateOutput::ReadReady { result: Err(refusal), .. } => {
                let is_late = matches!(refusal, Refusal::Timeout | Refusal::LeaderChanged);
                work.barriers_failed += u64::from(is_late);
            }
            StateOutput::Send { message, .. } => {
                if let Some(Message::Answer(answer)) = &message.message
                    && let Some(Outcome::KeepAlive(renewal)) = &answer.outcome
                {
                    work.renewed += u64::from(renewal.ttl > 0);
                }
            }
            // Only a single member has surely renewed the lease itself. Any other may be relaying
            // the response of another leader.
            StateOutput::Respond { result: Ok(Response::LeaseKeepAlive(renewal)), .. } => {
                let is_alone = self.shown.as_ref().is_some_and(|it| it.is_single_member);
                work.renewed += u64::from(is_alone && renewal.ttl > 0);
            }
            _ => {}
        }
    }

    fn check_view(&mut self, view: &View, totals: &TotalsByEntry) -> Result<(), String> {
        let facts = view.facts();
        let counters = &view.facts().counters;
        equal("is_fenced", facts.is_fenced, self.is_fenced)?;
        at_least("committed", facts.committed, facts.applied.max(self.committed[0]))?;
        at_least("leases_renewed", counters.leases_renewed, self.work.renewed)?;
        at_least("leases_expired", counters.leases_expired, self.work.expired)?;
        at_least("rows_compacted", counters.rows_compacted, self.work.rows_compacted)?;
        at_least("barriers_failed", counters.barriers_failed, self.work.barriers_failed)?;
        if facts.is_fenced {
            return Ok(());
        }
        let index = facts.applied.0;
        let expected = totals.at(index);
        let shown = counts(counters);
        let (since, base) = *self.base.get_or_insert((index, shown));
        let before = totals.at(since).counts;
        let compare = || {
            equal("revision", view.kv().revision().get(), expected.revision)?;
            equal("the compacted revision", view.kv().compacted().get(), expected.compacted)?;
            equal("leases", facts.leases, expected.leases)?;
            (0..COUNTED.len()).try_for_each(|n| {
                equal(
                    COUNTED[n],
                    shown[n],
                    (base[n] + expected.counts[n]).saturating_sub(before[n]),
                )
            })
        };
        compare().map_err(|what| format!("at entry {index} {what}"))
    }

    fn check_drained(&mut self) -> Result<(), String> {
        self.committed[0] = self.committed[1];
        let Some(facts) = &self.shown else { return Err("no view".into()) };
        equal("the role", facts.role, self.role)?;
        equal("the sizes", (facts.db_size, facts.db_size_in_use), self.sizes)?;
        equal("is_disk_low", facts.is_disk_low, self.is_disk_low)?;
        equal("memory", facts.memory, self.memory)?;
        equal("streams", facts.streams, self.streams.len())?;
        equal("is_fenced", facts.is_fenced, self.is_fenced)?;
        if facts.is_fenced {
            return Ok(());
        }
        equal("applied", facts.applied, self.applied)?;
        let follows = self.role.leader.is_some() && !self.role.is_leader;
        // The alarm for full disks has the cluster's ID in place of a member's.
        let is_for_disks = |it: &pb::AlarmMember| it.member_id == facts.cluster.get();
        let is_paused = self.is_disk_low && follows && !facts.alarms.iter().any(is_for_disks);
        equal("is_paused", facts.is_paused, is_paused)?;
        if !self.role.is_leader || facts.members.len() != 1 {
            equal("is_single_member", facts.is_single_member, false)?;
        }
        if self.streams.values().all(|stream| stream.uncredited == 0) {
            equal(
                "watchers",
                facts.watchers,
                self.streams.values().map(|it| it.watches.len()).sum(),
            )?;
        }
        at_least("watchers", facts.watchers, facts.watchers_behind)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::mvcc::Mvcc;
    use quorate_core::storage::Rows;

    use super::*;
    use crate::oracle::tests::described;

    #[test]
    fn facts_that_differ_from_the_model_are_rejected() {
        let call = crate::history::Call::LeaseGrant(pb::LeaseGrantRequest { ttl: 5, id: 7 });
        let log = [Logged { index: 3, operation: None, call }];
        let said = |index, leases| {
            let mut facts = Facts::default();
            facts.applied = LogIndex(index);
            facts.committed = LogIndex(3);
            facts.leases = leases;
            let view = View::of(Mvcc::open(Arc::new(Rows::default())).unwrap().view(), facts);
            let running = RunningMember { base: Some(<_>::default()), ..RunningMember::default() };
            let members = [(MemberId(0), running)].into();
            let mut oracle = TrueFacts { members, ..TrueFacts::default() };
            described(oracle.check(&ShellObservation::Published(&view), &log, Settings::default()))
        };
        assert_eq!(said(2, 0), "fine");
        assert_eq!(said(3, 0), "member 0 shows at entry 3 leases 0, should be 1");
        assert_eq!(said(3, 1), "member 0 shows at entry 3 leases_granted 0, should be 1");
    }

    #[test]
    fn learner_that_serves_other_calls_than_its_setting_says_is_rejected() {
        let mut facts = Facts::default();
        facts.members = [pb::Member { is_learner: true, ..pb::Member::default() }].into();
        assert_eq!(check_service(&facts, false), Ok(()));
        let what = "the refusal (Watch, Some(NotSupportedForLearner)), should be (Watch, None)";
        assert_eq!(check_service(&facts, true), Err(what.into()));
    }

    #[test]
    fn view_that_misses_an_input_is_rejected() {
        let mut running = RunningMember { shown: Some(Arc::default()), ..RunningMember::default() };
        assert_eq!(running.check_drained(), Ok(()));
        running.note_input(&StateInput::StreamOpened { stream: StreamId(1), frame_bytes_max: 9 });
        assert_eq!(running.check_drained(), Err("streams 0, should be 1".into()));
    }
}
