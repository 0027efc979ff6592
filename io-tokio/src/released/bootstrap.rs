//! The initial cluster and the check of the history, for the released settings.

use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::lifecycle::Lifecycle;
use quorate_core::start::Opened;
use tracing::error;

use super::cli::Settings;
use crate::bootstrap::lifecycle_runner::{LifecycleRunner, LossReceiver};
use crate::bootstrap::{Bootstrap, BootstrapError};
use crate::disk::first_log::FirstLog;
use crate::driver::CoreHandle;
use crate::transport::Dialer;
use crate::transport::peers::{MemberIdentity, Peers, SharedLifecycle};

#[deprecated(note = "use `Member::open`, which also looks for a running cluster")]
pub async fn bootstrap(settings: &Settings, dialer: &Dialer) -> Result<Bootstrap, BootstrapError> {
    Bootstrap::determine(&settings.into(), dialer).await
}

#[deprecated(note = "use `Bootstrap::of`")]
pub fn found(settings: &Settings) -> Result<Bootstrap, BootstrapError> {
    Bootstrap::of(&settings.into())
}

#[doc(hidden)]
impl LifecycleRunner {
    #[deprecated(note = "use `Member::open`, which checks the history")]
    pub fn new(
        settings: &Settings,
        known: &[Peer],
        own: (MemberIdentity, Dialer),
        peers: Arc<Peers>,
        first_log: FirstLog,
    ) -> Self {
        Self::of(&settings.into(), known, own, peers, first_log)
    }

    #[deprecated(note = "use `Member::open`, which checks the history")]
    pub async fn follow(self, may_be_first: bool, losses: LossReceiver, core: CoreHandle) {
        let MemberIdentity { cluster, member } = self.own;
        let opened = Opened { cluster, member, may_be_first, ..Opened::default() };
        let stored = self.first_log.identity().read().unwrap_or_default();
        let lifecycle =
            SharedLifecycle::new(Lifecycle::new(<_>::default(), stored, rand::random()));
        lifecycle.follow(core.clone());
        let (task, inputs) = self.open(&lifecycle, opened, &<_>::default());
        inputs.into_iter().for_each(|input| core.send_to_replica(input));
        let advice = self.run(task, losses, core).await.advice;
        error!(error = advice, "this member stops serving");
    }
}
