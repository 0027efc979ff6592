//! The state machines that `quorate-sim` runs: those of `core`, under every oracle.

use std::sync::Arc;

use crate::oracle::Oracles;
use crate::oracle::liveness::Pace;
use quorate_core::backup::{Change, Leadership};
use quorate_core::config::AutoCompaction;
use quorate_core::error::StorageFault;
use quorate_core::history::ReadError;
use quorate_core::mvcc::{Chunks, Step, check_key_metadata};
use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};
use quorate_core::time::{Duration, Time};
use quorate_core::{Config, Replica, State, StateInput, View, txn};
use quorate_io_sim::world::member_config::new_config;
use quorate_io_sim::world::plan::Fault;
use quorate_io_sim::world::{Build, Plan};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::ConfState;

use super::Subject;

/// The state machines of `core`.
pub struct Members;

impl Build for Members {
    type Replica = Replica;
    type State = State;

    fn open_state(
        &self,
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<State, StorageFault> {
        // The stored key metadata must match the records at every start.
        let checked = check_key_metadata(&*snapshot);
        let state = State::open(config, snapshot, now)?;
        assert_eq!(checked, Ok(()), "key metadata of a store that opens");
        Ok(state)
    }

    fn snapshot_metadata(&self, state: &State) -> SnapshotMetadata {
        state.snapshot_metadata()
    }

    fn open_replica(
        &self,
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Replica, StorageFault> {
        Replica::open(config, stored, log, now)
    }

    fn handle_showing(
        &self,
        state: &mut State,
        (now, time_ms): (Time, u64),
        input: StateInput,
        changes: &mut Vec<Change>,
    ) {
        state.handle_showing(now, input, time_ms, changes);
    }

    fn leadership(&self, state: &State) -> Option<Leadership> {
        state.leadership()
    }

    fn stand_first(&self, replica: &mut Replica) {
        replica.stand_first();
    }

    fn conf_state(&self, replica: &Replica) -> ConfState {
        replica.conf_state()
    }

    fn range(
        &self,
        view: &View,
        request: &pb::RangeRequest,
    ) -> Result<pb::RangeResponse, ReadError> {
        txn::check_range(request)?;
        if request.sort_target == 0 && txn::check_range_stream(request).is_ok() {
            return range_in_chunks(view, request);
        }
        let response = txn::read_range(&view.kv, request)?;
        Ok(pb::RangeResponse { header: Some(view.header(view.kv.revision())), ..response })
    }

    fn read_txn(
        &self,
        view: &View,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, ReadError> {
        txn::check_txn(request, Config::default().txn_ops_max)?;
        let response = txn::read_txn(&view.kv, request)?;
        Ok(pb::TxnResponse { header: Some(view.header(view.kv.revision())), ..response })
    }
}

/// Answers a range in chunks of different sizes, as production does if no order is asked for.
fn range_in_chunks(
    view: &View,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, ReadError> {
    let bytes_aim = 1 << (view.kv.revision().get() % 12);
    let mut chunks = Chunks::begin_encoded(&view.kv, request, bytes_aim)?;
    let mut kvs = Vec::new();
    loop {
        match chunks.step(&view.kv)? {
            Step::Reading => {}
            Step::Chunk(chunk) => kvs.extend(chunk.decode()?.kvs),
            Step::Last(chunk) => {
                let last = chunk.decode()?;
                kvs.extend(last.kvs);
                let header = Some(view.header(view.kv.revision()));
                return Ok(pb::RangeResponse { header, kvs, ..last });
            }
        }
    }
}

/// Largest drift of any clock, in parts per million.
fn drift_ppm(plan: &Plan) -> u64 {
    let turned = plan.faults.iter().filter_map(|timed_fault| match timed_fault.fault {
        Fault::TurnClock { pace, .. } => Some(pace.abs_diff(1_000_000)),
        _ => None,
    });
    turned.max().unwrap_or(0).max(plan.fault_profile.drift_ppm)
}

impl Subject for Members {
    type Build = Self;
    type Judges = Oracles;

    fn build() -> Self {
        Self
    }

    fn judges(plan: &Plan) -> Oracles {
        let election_timeout = Duration::from_millis(plan.shape.election_ms);
        let config = new_config(plan, 0);
        let pace =
            Pace { election_timeout, drift_ppm: drift_ppm(plan), token_ttl: config.token_ttl };
        let kept_for = match config.auto_compaction {
            AutoCompaction::Periodic(age) => pace.shortest(age),
            AutoCompaction::Off | AutoCompaction::Revisions(_) => Duration::ZERO,
        };
        Oracles::all(pace)
            .with_tight_limits(config.tight_limits)
            .with_history_kept_for(kept_for)
            .with_progress_every(pace.longest(config.watch_progress_interval))
    }

    fn fit(plan: Plan) -> Plan {
        plan
    }
}
