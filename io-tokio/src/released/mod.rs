//! The interface of release 0.1.0, on top of today's. Each module here holds the items that a
//! module of the crate exported then, and which that module exports from here. Nothing else uses
//! them.
#![allow(deprecated, missing_docs)]

pub(crate) mod bootstrap;
pub(crate) mod cli;
pub(crate) mod driver;
pub(crate) mod http;
pub(crate) mod server;

use quorate_core::member::Note;

use crate::driver::Observer;

/// Gives a note to an observer that implements only the released method, if the release had it.
pub(crate) fn pass_note(observer: &(impl Observer + ?Sized), note: &Note) {
    if let Ok(note) = note.clone().try_into() {
        observer.note(&note);
    }
}

pub(crate) mod in_bootstrap_force_new_cluster {
    use std::sync::Arc;

    use quorate_core::released::Config;
    use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};

    use crate::bootstrap::force_new_cluster::Plan;

    #[deprecated(note = "use `Plan::of`")]
    pub fn plan(
        config: &Config,
        store: (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Plan, String> {
        Plan::of(&config.into(), store, log)
    }
}

pub(crate) mod in_bootstrap_replay {
    use std::sync::Arc;

    use quorate_core::released::Config;
    use quorate_core::storage::{LogContents, SnapshotMetadata, StateRead};

    use crate::bootstrap::replay::Replayed;

    #[deprecated(note = "use `Replayed::of`")]
    pub fn replay(
        config: &Config,
        store: (&SnapshotMetadata, Arc<dyn StateRead>),
        log: &LogContents,
    ) -> Result<Replayed, String> {
        Replayed::of(&config.into(), store, log)
    }
}

pub(crate) mod in_disk {
    pub use crate::overlay;
}

pub(crate) mod in_gateway {
    pub use crate::grpc::AsBytes;
}

pub(crate) mod in_grpc {
    pub use crate::status;
}

pub(crate) mod in_grpc_reads {
    use quorate_core::View;
    use quorate_core::released::Facts;

    #[deprecated(note = "use `view_without_keys`")]
    pub fn view_of(facts: Facts) -> View {
        crate::grpc::reads::view_without_keys((&facts).into())
    }
}

pub(crate) mod in_logging {
    use super::cli::Settings;
    pub use crate::driver::{DriverLog, Loss};

    #[deprecated(note = "use `start_plain` or `start_service`")]
    pub fn start(settings: &Settings) -> std::io::Result<()> {
        crate::process::start_log(&settings.into())
    }
}

pub(crate) mod in_member {
    use std::sync::Arc;

    use super::cli::Settings;
    use crate::member::Member;
    use crate::metrics::Metrics;
    use crate::transport::{Dialer, IoThreads};

    #[deprecated(note = "use `Member::open`")]
    pub fn open(
        settings: &Settings,
        metrics: &Arc<Metrics>,
        peer_threads: &IoThreads,
        dialer: &Dialer,
    ) -> Result<Member, String> {
        Member::open(&settings.into(), metrics, peer_threads, dialer)
    }
}

pub(crate) mod in_transport_listen {
    pub use crate::server::{HttpResponder, Port, serve};
}

pub(crate) mod in_version {
    use quorate_core::released::Facts;

    #[deprecated(note = "use the fact `cluster_version`")]
    pub fn storage(facts: &Facts) -> &str {
        &facts.cluster_version
    }
}
