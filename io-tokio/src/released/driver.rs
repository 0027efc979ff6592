//! The driver, for machines and facts of the core's released interface.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::Machine;
use quorate_core::auth::{Credential, Identified};
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::released::{
    AsReplica, AsState, Config, Facts, ReplicaInput, ReplicaOutput, StateInput, StateOutput,
};
use tokio::runtime::Handle;

use crate::driver::{CoreHandle, DriverLog, Parts, Prepared, Running};
use crate::logging::MemberNames;
use crate::metrics::Metrics;

#[deprecated(note = "use `Parts::prepare`")]
pub fn prepare<R, S>(parts: Parts<R, S>) -> Result<Prepared, StorageFault>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput> + Send + 'static,
    S: Machine<Input = StateInput, Output = StateOutput> + Send + 'static,
{
    parts.map(AsReplica::new, AsState::new).prepare()
}

#[deprecated(note = "use `Parts::prepare` and `Prepared::start`")]
pub fn start<R, S>(parts: Parts<R, S>, streams: &Handle) -> Result<Running, StorageFault>
where
    R: Machine<Input = ReplicaInput, Output = ReplicaOutput> + Send + 'static,
    S: Machine<Input = StateInput, Output = StateOutput> + Send + 'static,
{
    prepare(parts)?.start(streams)
}

#[doc(hidden)]
impl CoreHandle {
    #[deprecated(note = "use `newest_facts`")]
    pub fn facts(&self) -> Arc<Facts> {
        Arc::new(self.with_facts(|facts| facts.into()))
    }

    #[deprecated(note = "use `with_facts`")]
    pub fn look<T>(&self, look: impl FnOnce(&Facts) -> T) -> T {
        self.with_facts(|facts| look(&facts.into()))
    }

    #[deprecated(note = "use `identify_user`")]
    pub fn identify(&self, facts: &Facts, shown: Credential<'_>) -> Result<Identified, Refusal> {
        self.identify_user(&facts.into(), shown)
    }

    #[deprecated(note = "use `send_to_state`")]
    pub fn tell_state(&self, input: StateInput) {
        self.send_to_state(input.into());
    }
}

#[doc(hidden)]
impl DriverLog {
    #[deprecated(note = "use `DriverLog::of`")]
    pub fn new(
        config: &Config,
        names: &MemberNames,
        metrics: &Arc<Metrics>,
        apply_max: Duration,
    ) -> Self {
        Self::of(&config.into(), names, metrics, apply_max)
    }
}
