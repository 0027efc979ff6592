//! Checks whether the member is alive, ready and healthy.
//!
//! A *view* is an immutable snapshot of the applied state, and its *facts* are all of it but the
//! keys. A member is *fenced* while its state is corrupt and awaits the leader's snapshot.

use std::future::Future;
use std::sync::Arc;

use quorate_core::View;
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::member::Facts;
use quorate_proto::etcdserverpb::AlarmType;

use crate::driver::CoreHandle;
use crate::grpc::reads;
use crate::status;

/// The state that checks need.
pub(crate) trait Probe {
    /// The facts of the member's newest view.
    fn facts(&self) -> Arc<Facts>;

    /// The newest view.
    fn view(&self) -> impl Future<Output = Result<View, Refusal>> + Send;

    /// A view for a linearizable read.
    fn read(&self) -> impl Future<Output = Result<View, Refusal>> + Send;
}

impl Probe for CoreHandle {
    fn facts(&self) -> Arc<Facts> {
        CoreHandle::newest_facts(self)
    }

    fn view(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        CoreHandle::view(self)
    }

    fn read(&self) -> impl Future<Output = Result<View, Refusal>> + Send {
        CoreHandle::read(self)
    }
}

/// A single health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// This member works. Its store need not be readable while it is fenced: a restart would not
    /// help while the leader's snapshot replaces the store.
    Alive,
    /// No CORRUPT alarm is active.
    DataCorruption,
    /// This member's store can be read.
    SerializableRead,
    /// The cluster answers a linearizable read.
    LinearizableRead,
    /// This member is not a learner.
    NonLearner,
}

impl Check {
    /// Checks of `/livez`.
    pub const LIVE: &'static [Self] = &[Self::Alive];
    /// Checks of `/readyz`.
    pub const READY: &'static [Self] =
        &[Self::DataCorruption, Self::SerializableRead, Self::LinearizableRead, Self::NonLearner];

    /// The name in paths and bodies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::Alive | Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Runs the check; the error is the reason.
    pub(crate) async fn run(self, probe: &impl Probe) -> Result<(), String> {
        let facts = probe.facts();
        match self {
            Self::DataCorruption => {
                let is_corrupt = facts.alarms.iter().any(|a| a.alarm() == AlarmType::Corrupt);
                if is_corrupt { Err("alarm activated: CORRUPT".to_owned()) } else { Ok(()) }
            }
            Self::Alive if facts.is_fenced => Ok(()),
            Self::Alive | Self::SerializableRead => read_local(probe).await,
            Self::LinearizableRead => read(probe).await,
            Self::NonLearner if facts.kind().votes() => Ok(()),
            Self::NonLearner => Err("not supported for learner".to_owned()),
        }
    }
}

/// Reads this member's store. It counts as failed while the member's state is known to be corrupt.
async fn read_local(probe: &impl Probe) -> Result<(), String> {
    match probe.facts().is_fenced {
        true => read_one(Err(Refusal::Corrupt)),
        false => read_one(probe.view().await),
    }
}

async fn read(probe: &impl Probe) -> Result<(), String> {
    read_one(probe.read().await)
}

fn read_one(view: Result<View, Refusal>) -> Result<(), String> {
    view.map_err(ReadError::Refused).and_then(|view| reads::probe(&view)).map_err(reason)
}

fn reason(error: ReadError) -> String {
    match error {
        ReadError::Refused(refusal) => status::code_and_text(refusal).1.to_owned(),
        ReadError::Fault(fault) => fault.what,
    }
}

/// The options of a `/health` request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Names of alarms to ignore.
    pub excluded: Vec<String>,
    /// Whether a serializable read is enough.
    pub is_serializable: bool,
}

impl Health {
    /// Checks alarms, the leader and a read; the error is the reason.
    pub(crate) async fn run(&self, probe: &impl Probe) -> Result<(), String> {
        let facts = probe.facts();
        let counted =
            |kind: AlarmType| !self.excluded.iter().any(|name| name == kind.as_str_name());
        if let Some(kind) = facts.alarms.iter().map(|a| a.alarm()).find(|kind| counted(*kind)) {
            return Err(match kind {
                AlarmType::None => "ALARM UNKNOWN".to_owned(),
                kind => format!("ALARM {}", kind.as_str_name()),
            });
        }
        if self.is_serializable {
            return read_local(probe).await.map_err(|reason| format!("RANGE ERROR:{reason}"));
        }
        if facts.role.leader.is_none() && !facts.is_electing {
            return Err("RAFT NO LEADER".to_owned());
        }
        read(probe).await.map_err(|reason| format!("RANGE ERROR:{reason}"))
    }
}
