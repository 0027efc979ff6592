//! Records a simulated run as a history: the clients' calls and watch messages, and the committed
//! entries that the alarms and permissions allowed.

use std::collections::BTreeMap;

use prost::Message;
use quorate_core::error::Refusal;
use quorate_core::ids::{MemberId, RequestId, StreamId};
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{self, CallId, Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb as pb;

use crate::model::auth::Auth;
use crate::model::{Judged, puts_into_open_deletion};

use super::{Call, History, Logged, Operation, Outcome, Reply, Traffic, Truth, Watched};

/// An observer that records a [`History`].
#[derive(Default)]
pub struct Recorder {
    operations: BTreeMap<CallId, Operation>,
    /// The call behind each request ID.
    proposed: BTreeMap<u64, CallId>,
    log: Vec<Logged>,
    /// Index of each entry of `log`, and the time of its commit.
    commits: Vec<(u64, Time)>,
    /// The index of the newest committed entry seen.
    committed: u64,
    entry_check: Judged,
    /// Users and roles after each entry that changed them.
    auths: Vec<(u64, Auth)>,
    watched: Vec<Watched>,
    has_met_etcd: bool,
}

impl Observer for Recorder {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::BeganAsEtcd => self.entry_check = Judged::with_rules(ApplyRules::Etcd),
            Observation::Called { client, call, member, operation } => {
                let call_made = match operation {
                    observe::Operation::Range(range) => Some(Call::Range(range.clone())),
                    observe::Operation::Request(request) => Call::of(request.clone()),
                };
                if let Some(made) = call_made {
                    self.operations
                        .insert(*call, new_operation(at, *call, client.0, *member, made));
                }
            }
            Observation::Returned { call, outcome, .. } => {
                if let Some(operation) = self.operations.get_mut(call) {
                    operation.returned = Some(at.0);
                    operation.outcome = from_observed(outcome);
                    // In a cluster with etcd, members refuse such a transaction because it would
                    // harm etcd. The model allows it, so the refusal is not checked.
                    if self.has_met_etcd
                        && operation.outcome == Outcome::Refused(Refusal::DuplicateKey)
                        && matches!(&operation.call, Call::Txn(txn) if puts_into_open_deletion(txn))
                    {
                        operation.outcome = Outcome::Unknown;
                    }
                }
            }
            Observation::Proposed { id: RequestId(id), call: Some(call), .. } => {
                self.proposed.insert(*id, *call);
            }
            Observation::Committed { entries, .. } => {
                entries.iter().for_each(|it| self.commit(at, it))
            }
            Observation::StreamSent { stream, message, .. } => {
                self.traffic(at, *stream, Traffic::Request(message.clone()));
            }
            Observation::Frame { stream, frame, .. } => {
                self.traffic(at, *stream, Traffic::Response(frame.clone()));
            }
            Observation::StreamEnded { stream, .. } => self.traffic(at, *stream, Traffic::Ended),
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        self.has_met_etcd |=
            matches!(seen, ShellObservation::EtcdKnown { has_etcd_members: true, .. });
        Ok(())
    }
}

impl Recorder {
    /// A recorder for a run that begins with these alarms, permissions and keys.
    pub fn after(entry_check: Judged) -> Self {
        Self { entry_check, ..Self::default() }
    }

    /// The calls that were committed so far.
    pub(crate) fn log(&self) -> &[Logged] {
        &self.log
    }

    /// The index of each of these calls, and the time of its commit.
    pub(crate) fn commits(&self) -> &[(u64, Time)] {
        &self.commits
    }

    /// Users and roles after an entry.
    pub(crate) fn auth_at(&self, index: u64) -> Auth {
        let known = self.auths.iter().rfind(|(at, _)| *at <= index);
        known.map_or_else(Auth::default, |(_, auth)| auth.clone())
    }

    /// Returns the recorded history.
    pub fn into_history(self) -> History {
        History {
            operations: self.operations.into_values().collect(),
            watched: self.watched,
            truth: Truth::Log(self.log),
        }
    }

    /// Records each entry once, from the first member that commits it; another oracle checks that
    /// all members agree.
    fn commit(&mut self, at: Time, entry: &Entry) {
        let is_first = self.committed == 0;
        if !is_first && entry.index.get() != self.committed + 1 {
            return;
        }
        self.committed = entry.index.get();
        if entry.kind != EntryKind::Normal {
            return;
        }
        let Ok(mut request) = pb::InternalRaftRequest::decode(entry.data.clone()) else { return };
        if self.entry_check.take_entry(entry, &mut request).is_err() {
            return;
        }
        let auth = self.entry_check.auth();
        let is_same = |it: &Auth| (it.revision, it.is_enabled) == (auth.revision, auth.is_enabled);
        if self.auths.last().is_none_or(|(_, last)| !is_same(last)) {
            self.auths.push((self.committed, auth.clone()));
        }
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let operation = self.proposed.get(&id).map(|call| call.0);
        if let Some(call) = Call::from_entry(request) {
            self.log.push(Logged { index: entry.index.get(), operation, call });
            self.commits.push((entry.index.get(), at));
        }
    }

    fn traffic(&mut self, at: Time, stream: StreamId, what: Traffic) {
        self.watched.push(Watched { at: at.0, stream: stream.0, what });
    }
}

const fn new_operation(
    at: Time,
    id: CallId,
    client: u32,
    member: MemberId,
    call: Call,
) -> Operation {
    Operation {
        id: id.0,
        client: client as u64,
        member: member.0,
        called: at.0,
        returned: None,
        call,
        outcome: Outcome::Unknown,
    }
}

fn from_observed(outcome: &observe::Outcome) -> Outcome {
    match outcome {
        observe::Outcome::Range(range) => Outcome::Ok(Reply::Range(range.clone())),
        observe::Outcome::Response(response) => {
            Reply::of(response.clone()).map_or(Outcome::Unknown, Outcome::Ok)
        }
        observe::Outcome::Refused(refusal) => Outcome::from_refusal(*refusal),
        observe::Outcome::Unknown => Outcome::Unknown,
    }
}
