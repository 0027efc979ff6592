//! A client that writes and reads.
//!
//! An impatient writer has such short timeouts that it abandons calls in flight. When the faults
//! have ended ("healed"), each member must serve the writer within the timeout `DUE`; otherwise the
//! writer reports a liveness violation with `ClientLog::miss`.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Request;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op;
use tokio::time::{sleep, timeout};

use super::caller::{ANSWER_MAX, Caller, get, put};
use super::{KEYS, KEYS_END, key};
use crate::shell::plan::MEMBERS;
use crate::shell::run_state::{DUE, RunState, leave};
use crate::world::observe::{Operation, Outcome};

/// Number of keys.
const KEYS_MAX: u64 = 5;
/// Maximum timeout of an impatient writer, in milliseconds.
const IMPATIENT_TIMEOUT_MS_MAX: u64 = 60;

/// Writes and reads until the faults end; then every member must serve it.
pub(in crate::shell) async fn write(
    run_state: Rc<RunState>,
    number: u32,
    is_impatient: bool,
) -> turmoil::Result {
    let mut writer = Writer { caller: Caller::new(&run_state, number), is_impatient, written: 0 };
    while !run_state.is_healed() {
        writer.make_random_call().await;
        let pause_ms = writer.caller.rng.between(5, 120);
        sleep(Duration::from_millis(pause_ms)).await;
    }
    for place in 0..MEMBERS {
        if timeout(DUE, writer.be_served_by(place)).await.is_err() {
            run_state.client_log.miss(format!("member {place} does not serve client {number}"));
        }
    }
    leave(&run_state.at_work);
    Ok(())
}

struct Writer {
    caller: Caller,
    is_impatient: bool,
    written: u64,
}

impl Writer {
    async fn make_random_call(&mut self) {
        let what = self.random_operation();
        let timeout = match self.is_impatient {
            true => Duration::from_millis(self.caller.rng.below(IMPATIENT_TIMEOUT_MS_MAX)),
            false => ANSWER_MAX,
        };
        let outcome = self.caller.call(what, timeout).await;
        // After a timeout, some clients keep the connection, and some close it.
        if outcome == Outcome::Unknown && self.caller.rng.below(2) == 0 {
            self.caller.hang_up();
        }
    }

    fn random_operation(&mut self) -> Operation {
        let key = key(&self.caller.rng.below(KEYS_MAX).to_string());
        match self.caller.rng.below(12) {
            0..=4 => put(key, self.value(), 0),
            5..=7 => get(key),
            8 => Operation::Range(pb::RangeRequest {
                key: Bytes::from_static(KEYS),
                range_end: Bytes::from_static(KEYS_END),
                ..Default::default()
            }),
            9 => Operation::Request(Request::DeleteRange(pb::DeleteRangeRequest {
                key,
                prev_kv: true,
                ..Default::default()
            })),
            _ => Operation::Request(Request::Txn(self.txn(key))),
        }
    }

    /// Puts the key if it exists, and reads it otherwise.
    fn txn(&mut self, key: Bytes) -> pb::TxnRequest {
        let put = pb::PutRequest { key: key.clone(), value: self.value(), ..Default::default() };
        let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let op = |request| pb::RequestOp { request: Some(request) };
        pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Greater.into(),
                target: CompareTarget::Version.into(),
                key,
                target_union: Some(TargetUnion::Version(0)),
                ..Default::default()
            }],
            success: vec![op(request_op::Request::RequestPut(put))],
            failure: vec![op(request_op::Request::RequestRange(get))],
        }
    }

    /// A value that is never written again.
    fn value(&mut self) -> Bytes {
        self.written += 1;
        let mut value = format!("{}-{} ", self.caller.id.0, self.written).into_bytes();
        value.resize(value.len().max(self.caller.run_state.plan.value_bytes), b'.');
        Bytes::from(value)
    }

    /// Repeats until this member has accepted a write and answered a read.
    async fn be_served_by(&mut self, place: u64) {
        let name = key("served");
        loop {
            if self.caller.connect_to(place).await.is_some() {
                let write = put(name.clone(), self.value(), 0);
                let written = self.caller.call(write, ANSWER_MAX).await;
                let read = self.caller.call(get(name.clone()), ANSWER_MAX).await;
                if written != Outcome::Unknown && read != Outcome::Unknown {
                    return;
                }
                self.caller.hang_up();
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}
