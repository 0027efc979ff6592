//! Rebuilds the steps (the committed calls, in order) of a history without a log, from the recorded
//! changes of each revision.
//!
//! Each revision must have a cause: the operation that was answered with it, else an unanswered
//! operation whose effect is exactly these changes, else the end of a lease. Effects without a
//! revision of their own follow the revision in their header, in order of their calls unless the
//! model requires another order.
//!
//! An "aside" is such a write that creates no revision: a compaction, a lease grant, or a delete
//! that finds no key. A `place` is a position in the list of operations.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::etcdserverpb::{self as pb, request_op::Request, response_op::Response};
use quorate_proto::mvccpb::Event;

use super::{Step, agree, name, needs_step};
use crate::history::{Call, Changes, Operation, Outcome, Reply};
use crate::model::{Compaction, Model, Settings, covers};

/// Rebuilds the steps.
pub(super) fn rebuild(
    operations: &[Operation],
    changes: &[Changes],
    settings: Settings,
) -> Result<Vec<Step>, String> {
    let mut rebuild = Rebuild::new(operations, settings)?;
    rebuild.apply_asides();
    for change in changes {
        let next = rebuild.model.revision() + 1;
        if change.revision != next {
            let got = change.revision;
            return Err(format!("changes of revision {got} recorded where {next} was due"));
        }
        rebuild.apply_change(change)?;
        rebuild.apply_asides();
    }
    rebuild.check_all_applied(changes.last().map_or(1, |change| change.revision))?;
    Ok(rebuild.steps)
}

struct Rebuild<'a> {
    operations: &'a [Operation],
    model: Model,
    steps: Vec<Step>,
    /// The operation that was answered with each new revision.
    claims: BTreeMap<i64, usize>,
    /// Other answered writes by the revision in their header, in order of call.
    asides: BTreeMap<i64, VecDeque<usize>>,
    /// Unanswered writes, in order of call.
    unknown: Vec<usize>,
}

impl<'a> Rebuild<'a> {
    fn new(operations: &'a [Operation], settings: Settings) -> Result<Self, String> {
        let mut rebuild = Self {
            operations,
            model: Model::new(settings),
            steps: Vec::new(),
            claims: BTreeMap::new(),
            asides: BTreeMap::new(),
            unknown: Vec::new(),
        };
        let mut order: Vec<usize> = (0..operations.len()).collect();
        order.sort_by_key(|place| operations[*place].called);
        for place in order {
            rebuild.classify(place)?;
        }
        Ok(rebuild)
    }

    fn classify(&mut self, place: usize) -> Result<(), String> {
        let operation = &self.operations[place];
        if operation.call.is_read() || !needs_step(&operation.call) {
            return Ok(());
        }
        match &operation.outcome {
            Outcome::Unknown => self.unknown.push(place),
            Outcome::Refused(_) => {}
            Outcome::Ok(reply) if is_mutation(reply) => {
                if let Some(other) = self.claims.insert(reply.revision(), place) {
                    let this = name(operation);
                    let other = name(&self.operations[other]);
                    let revision = reply.revision();
                    return Err(format!("{this} and {other} both created revision {revision}"));
                }
            }
            Outcome::Ok(reply) => {
                self.asides.entry(reply.revision()).or_default().push_back(place);
            }
        }
        Ok(())
    }

    fn push(&mut self, call: Call, operation: Option<usize>) {
        let verdict = self.model.evaluate(&call, Compaction::Checked);
        self.model.commit(verdict.effect);
        self.steps.push(Step { call, operation });
    }

    /// Finds the cause of a revision, and applies it.
    fn apply_change(&mut self, change: &Changes) -> Result<(), String> {
        let revision = change.revision;
        if let Some(place) = self.claims.remove(&revision) {
            return self.apply_change_by(place, change);
        }
        if let Some(place) = self.find_revoke(change) {
            return self.apply_change_by(place, change);
        }
        let operations = self.operations;
        let unknown = self.unknown.iter().copied();
        let touching = unknown.filter(|place| may_touch(&operations[*place].call, change));
        for place in touching.collect::<Vec<_>>() {
            self.apply_unanswered_grants(&operations[place].call);
            if self.explains(&operations[place].call, change) {
                self.unknown.retain(|other| *other != place);
                return self.apply_change_by(place, change);
            }
        }
        let expiry = self.expiry(change).filter(|call| self.explains(call, change));
        let Some(call) = expiry else {
            let events = &change.events;
            return Err(format!("no operation explains revision {revision}: {events:?}"));
        };
        self.push(call, None);
        Ok(())
    }

    fn apply_change_by(&mut self, place: usize, change: &Changes) -> Result<(), String> {
        let operation = &self.operations[place];
        self.apply_unanswered_grants(&operation.call);
        if !self.explains(&operation.call, change) {
            let operation = name(operation);
            return Err(format!("{operation} does not explain what was recorded: {change:?}"));
        }
        self.push(operation.call.clone(), Some(place));
        Ok(())
    }

    /// The reply to a revoke does not tell whether the lease had keys; the changes do.
    fn find_revoke(&mut self, change: &Changes) -> Option<usize> {
        let asides = self.asides.get(&change.revision)?;
        let found = asides.iter().position(|place| {
            let call = &self.operations[*place].call;
            matches!(call, Call::LeaseRevoke(_)) && self.explains(call, change)
        })?;
        self.asides.get_mut(&change.revision)?.remove(found)
    }

    fn explains(&self, call: &Call, change: &Changes) -> bool {
        let events = self.model.evaluate(call, Compaction::Checked).effect.events;
        events.len() == change.events.len()
            && events.iter().zip(&change.events).all(|(a, b)| a.r#type == b.r#type && a.kv == b.kv)
    }

    /// The revocation of the lease to which the first changed key is attached.
    fn expiry(&self, change: &Changes) -> Option<Call> {
        let key = &change.events.first()?.kv.as_ref()?.key;
        let id = self.model.kv_at(key, self.model.revision())?.lease;
        Some(Call::LeaseRevoke(pb::LeaseRevokeRequest { id }))
    }

    /// Applies the unanswered grants of the leases that a call names: such a lease must exist if
    /// the call could use it.
    fn apply_unanswered_grants(&mut self, call: &Call) {
        let mut wanted = Vec::new();
        collect_leases(call, &mut wanted);
        for lease in wanted {
            let found = self.unknown.iter().position(|place| {
                matches!(&self.operations[*place].call, Call::LeaseGrant(it) if it.id == lease)
            });
            if !self.model.has_lease(lease)
                && let Some(found) = found
            {
                let place = self.unknown.remove(found);
                self.push(self.operations[place].call.clone(), Some(place));
            }
        }
    }

    /// Applies all calls that were answered with the model's revision and did not create it.
    fn apply_asides(&mut self) {
        let revision = self.model.revision();
        let Some(mut waiting) = self.asides.remove(&revision) else { return };
        let mut deferred = 0;
        while let Some(place) = waiting.pop_front() {
            let operation = &self.operations[place];
            self.apply_unanswered_grants(&operation.call);
            let call = with_chosen_id(&operation.call, &operation.outcome);
            let verdict = self.model.evaluate(&call, Compaction::Checked);
            let agrees = match (&operation.outcome, &verdict.reply) {
                (Outcome::Ok(actual), Ok(expected)) => {
                    agree::difference(&operation.call, expected, actual).is_none()
                }
                _ => false,
            };
            if !agrees && deferred < waiting.len() {
                deferred += 1;
                waiting.push_back(place);
                continue;
            }
            deferred = 0;
            self.steps.push(Step { call, operation: Some(place) });
            // A step that would create a revision is wrong here; the replay will report it.
            if verdict.effect.events.is_empty() {
                self.model.commit(verdict.effect);
            }
        }
    }

    fn check_all_applied(&self, newest: i64) -> Result<(), String> {
        let asides =
            self.asides.iter().filter_map(|(revision, all)| Some((revision, all.front()?)));
        let left = self.claims.iter().chain(asides).next();
        let Some((revision, place)) = left else { return Ok(()) };
        let operation = name(&self.operations[*place]);
        Err(format!("{operation} was answered with revision {revision}; the newest is {newest}"))
    }
}

/// Whether a reply shows that its call created a revision.
fn is_mutation(reply: &Reply) -> bool {
    match reply {
        Reply::Put(_) => true,
        Reply::DeleteRange(delete) => delete.deleted > 0,
        Reply::Txn(txn) => txn_mutates(txn),
        _ => false,
    }
}

fn txn_mutates(txn: &pb::TxnResponse) -> bool {
    txn.responses.iter().any(|response| match &response.response {
        Some(Response::ResponsePut(_)) => true,
        Some(Response::ResponseDeleteRange(delete)) => delete.deleted > 0,
        Some(Response::ResponseTxn(nested)) => txn_mutates(nested),
        Some(Response::ResponseRange(_)) | None => false,
    })
}

/// The call, with the lease ID that the server chose if the client left it open.
fn with_chosen_id(call: &Call, outcome: &Outcome) -> Call {
    match (call, outcome) {
        (Call::LeaseGrant(grant), Outcome::Ok(Reply::LeaseGrant(reply))) if grant.id == 0 => {
            Call::LeaseGrant(pb::LeaseGrantRequest { id: reply.id, ..*grant })
        }
        _ => call.clone(),
    }
}

/// A cheap filter for calls that could have caused the first of these changes. It may wrongly
/// return `true`, but never `false`.
fn may_touch(call: &Call, change: &Changes) -> bool {
    let Some(Event { kv: Some(kv), .. }) = change.events.first() else { return false };
    match call {
        Call::Put(put) => put.key == kv.key,
        Call::DeleteRange(delete) => covers(&delete.key, &delete.range_end, &kv.key),
        _ => true,
    }
}

fn collect_leases(call: &Call, into: &mut Vec<i64>) {
    match call {
        Call::Put(put) if put.lease != 0 => into.push(put.lease),
        Call::Txn(txn) => collect_txn_leases(txn, into),
        Call::LeaseRevoke(revoke) => into.push(revoke.id),
        _ => {}
    }
}

fn collect_txn_leases(txn: &pb::TxnRequest, into: &mut Vec<i64>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) if put.lease != 0 => into.push(put.lease),
            Some(Request::RequestTxn(nested)) => collect_txn_leases(nested, into),
            _ => {}
        }
    }
}
