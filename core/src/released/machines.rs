//! The current machines behind the released interface.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::from_fn;
use core::panic::UnwindSafe;

use quorate_proto::raftpb;

use super::{Config, ReplicaInput, ReplicaOutput, StateInput, StateOutput};
use crate::backup::{Change, Leadership};
use crate::error::StorageFault;
use crate::ids::RequestId;
use crate::machine::Machine;
use crate::member;
use crate::start::HistoryId;
use crate::storage::{LogContents, SnapshotMetadata, StateRead};
use crate::time::{Time, Wake};

#[deprecated(note = "use `quorate_core::member::Replica`")]
pub struct Replica(member::Replica);

// The released replica had no snapshot, and this one pins only an empty one.
impl UnwindSafe for Replica {}

impl Replica {
    pub fn open(
        config: &Config,
        stored: SnapshotMetadata,
        log: LogContents,
        now: Time,
    ) -> Result<Self, StorageFault> {
        member::Replica::open(&config.into(), stored, log, now).map(Self)
    }

    pub fn conf_state(&self) -> raftpb::ConfState {
        self.0.conf_state()
    }

    pub fn stand_first(&mut self) {
        self.0.stands_first = true;
    }
}

impl Machine for Replica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, now: Time, input: ReplicaInput) {
        self.0.handle(now, input.into());
    }

    fn handle_timeout(&mut self, now: Time) {
        self.0.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        from_fn(|| self.0.poll_output()).find_map(|output| output.try_into().ok())
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.0.poll_timeout()
    }
}

#[deprecated(note = "use `quorate_core::member::State`")]
pub struct State(member::State);

impl State {
    pub fn open(
        config: &Config,
        snapshot: Arc<dyn StateRead>,
        now: Time,
    ) -> Result<Self, StorageFault> {
        member::State::open(&config.into(), snapshot, now).map(Self)
    }

    pub fn snapshot_metadata(&self) -> SnapshotMetadata {
        self.0.snapshot_metadata()
    }

    pub fn digest(&self) -> u64 {
        self.0.digest()
    }

    pub fn history(&self) -> HistoryId {
        self.0.history()
    }

    pub fn continue_after(&mut self, last: RequestId) {
        self.0.continue_after(last);
    }

    pub fn handle_showing(
        &mut self,
        now: Time,
        input: StateInput,
        time_ms: u64,
        changes: &mut Vec<Change>,
    ) {
        self.0.backup_feed = Some(Default::default());
        self.handle(now, input);
        let applied = self.0.backup_feed.take().into_iter().flat_map(|feed| feed.changes);
        changes.extend(applied.map(|change| Change { time_ms, ..change }));
    }

    pub fn leads_timeline(&self) -> Option<u64> {
        self.leadership().map(|it| it.timeline)
    }

    pub fn leadership(&self) -> Option<Leadership> {
        self.0.leadership()
    }
}

impl Machine for State {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        self.0.handle(now, input.into());
    }

    fn handle_timeout(&mut self, now: Time) {
        self.0.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        from_fn(|| self.0.poll_output()).find_map(|output| output.try_into().ok())
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.0.poll_timeout()
    }
}
