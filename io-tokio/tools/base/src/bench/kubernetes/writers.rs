//! The clients that write: nodes, and the controllers of their pods.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::CompareResult;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use tonic::Status;

use super::acknowledged::ObjectState;
use super::{ControlPlane, PREFIX, Violation, WRITES, objects};
use crate::bench::work::{mod_revision_after, update_if};
use crate::bench::{Connection, Step, Work, spread};

/// A round has these turns for leases and for pods, and one more for an event.
pub(super) const LEASE_TURNS: u64 = 20;
const POD_TURNS: u64 = 3;
pub(super) const ROUND_TURNS: u64 = LEASE_TURNS + POD_TURNS + 1;
/// A cycle has this many changes of pods: one deletion, one creation, and updates.
const POD_LIFE: u64 = 5;
/// Changes of pods between a deletion and the creation that makes up for it.
const POD_ABSENCE: u64 = 20 * POD_LIFE + 1;

/// Creates the objects that are missing, one batch in each turn.
pub(super) struct ObjectCreator {
    pub(super) connection: Connection,
    pub(super) plane: Arc<ControlPlane>,
}

impl Work for ObjectCreator {
    async fn step(&mut self, batch: u64) -> Step {
        (WRITES, self.create(batch).await)
    }
}

impl ObjectCreator {
    async fn create(&self, batch: u64) -> Result<(), Status> {
        let ControlPlane { shape, acknowledged, .. } = &*self.plane;
        let is_missing = |object: &u64| {
            let known =
                acknowledged.take(*object).inspect(|known| acknowledged.put(*object, *known));
            known == Some(ObjectState::certain(0))
        };
        let missing: Vec<u64> = shape.batch(batch).filter(is_missing).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let put = |object: &u64| {
            let key = shape.key(*object);
            let value = self.plane.stamped(shape.value(*object));
            let put = PutRequest { key, value, ..PutRequest::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let all = TxnRequest { success: missing.iter().map(put).collect(), ..Default::default() };
        let revision = mod_revision_after(&self.connection.kv().txn(all).await?.into_inner());
        missing
            .into_iter()
            .for_each(|object| acknowledged.put(object, ObjectState::certain(revision)));
        Ok(())
    }
}

/// Writes what each turn calls for.
pub(super) struct Writer {
    pub(super) connection: Connection,
    pub(super) plane: Arc<ControlPlane>,
}

impl Work for Writer {
    async fn step(&mut self, turn: u64) -> Step {
        let shape = self.plane.shape;
        let round = turn / ROUND_TURNS;
        let written = match turn % ROUND_TURNS {
            at @ ..LEASE_TURNS => {
                self.change((round * LEASE_TURNS + at) % shape.nodes, false).await
            }
            at if at < LEASE_TURNS + POD_TURNS => {
                let change = round * POD_TURNS + at - LEASE_TURNS;
                let pod = |change: u64| shape.nodes + spread(change) % shape.pods();
                match change % POD_LIFE {
                    0 => self.change(pod(change), true).await,
                    1 => self.change(pod(change.wrapping_sub(POD_ABSENCE)), false).await,
                    _ => self.change(pod(change), false).await,
                }
            }
            _ => self.write_event(round).await,
        };
        (WRITES, written)
    }
}

impl Writer {
    /// Writes an object, or the next one that is free, if nobody else has changed it.
    async fn change(&self, object: u64, deletes: bool) -> Result<(), Status> {
        let ControlPlane { shape, acknowledged, .. } = &*self.plane;
        let mut candidates = (object..shape.objects()).chain(0..object);
        let free = candidates.find_map(|object| Some((object, acknowledged.take(object)?)));
        let (object, mut known) = free.ok_or_else(|| Status::aborted("all objects are busy"))?;
        let changed = self.compare_and_write(object, &mut known, deletes).await;
        acknowledged.put(object, known);
        changed
    }

    async fn compare_and_write(
        &self,
        object: u64,
        known: &mut ObjectState,
        deletes: bool,
    ) -> Result<(), Status> {
        let shape = self.plane.shape;
        let key = self.plane.shape.key(object);
        loop {
            let deletes = deletes && known.revision > 0;
            let value =
                if deletes { Bytes::new() } else { self.plane.stamped(shape.value(object)) };
            let mut request = update_if((CompareResult::Equal, known.revision), key.clone(), value);
            if deletes {
                let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
                request.success[0].request = Some(Request::RequestDeleteRange(delete));
            }
            let answer =
                self.connection.kv().txn(request).await.inspect_err(|_| known.is_certain = false);
            let answer = answer?.into_inner();
            let revision = mod_revision_after(&answer);
            if answer.succeeded {
                *known = ObjectState::certain(if deletes { 0 } else { revision });
                return self.acknowledge(revision);
            }
            if !std::mem::replace(known, ObjectState::certain(revision)).allows(revision) {
                return Err(self.note_lost_write());
            }
        }
    }

    async fn write_event(&self, number: u64) -> Result<(), Status> {
        let lease = self.plane.events_lease.load(Ordering::Relaxed);
        let key = format!("{PREFIX}events/{lease:x}.{number}").into();
        let value = self.plane.stamped(objects::event(number));
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        let header = self.connection.kv().put(put).await?.into_inner().header;
        self.acknowledge(header.map_or(0, |header| header.revision))
    }

    fn acknowledge(&self, revision: i64) -> Result<(), Status> {
        let is_new = self.plane.acknowledged.revisions().add(revision);
        is_new.then_some(()).ok_or_else(|| self.note_lost_write())
    }

    fn note_lost_write(&self) -> Status {
        Status::data_loss(self.plane.note_violation(Violation::LostWrite))
    }
}
