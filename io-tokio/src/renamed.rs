//! Old names of public items, kept for one version. Only here may they still be used.

/// Old names in the crate.
pub mod in_crate {
    /// Renamed to `queue_limits`.
    #[deprecated(note = "renamed to `queue_limits`")]
    pub mod channels {
        pub use crate::queue_limits::*;
    }
}

/// Old names in `crate::bolt`.
pub mod in_bolt {
    quorate_core::renamed!(BoltImage, crate::bolt::BoltSnapshot, "renamed to `BoltSnapshot`");
}

/// Old names in `crate::bootstrap`.
pub mod in_bootstrap {
    /// Renamed to `force_new_cluster`.
    #[deprecated(note = "renamed to `force_new_cluster`")]
    pub mod alone {
        pub use crate::bootstrap::force_new_cluster::*;
    }
    /// Renamed to `lifecycle_runner`.
    #[deprecated(note = "renamed to `lifecycle_runner`")]
    pub mod lost {
        quorate_core::renamed!(
            Others,
            crate::bootstrap::lifecycle_runner::LifecycleRunner,
            "renamed to `LifecycleRunner`"
        );
    }
}

/// Old names in `crate::cli`.
pub mod in_cli {
    quorate_core::renamed!(Place, crate::address::Address, "renamed to `Address`");
}

/// Old names in `crate::client`.
pub mod in_client {
    #[doc(no_inline)]
    pub use crate::client::Connection as Line;
    quorate_core::renamed!(Stamp, crate::client::CallMetadata, "renamed to `CallMetadata`");
}

/// Old names in `crate::console`.
pub mod in_console {
    quorate_core::renamed!(Rounds, crate::console::MemberPoll, "renamed to `MemberPoll`");
}

/// Old names in `crate::disk`.
pub mod in_disk {
    quorate_core::renamed!(
        Haste,
        crate::disk::CompactionPriority,
        "renamed to `CompactionPriority`"
    );
    quorate_core::renamed!(Identity, crate::disk::MemberIdentity, "renamed to `MemberIdentity`");
    #[doc(no_inline)]
    pub use crate::disk::SnapshotWrite as ImageWrite;
    /// Renamed to `read_ahead`.
    #[deprecated(note = "renamed to `read_ahead`")]
    pub mod ahead {
        pub use crate::disk::read_ahead::*;
    }
    /// Renamed to `overlay`.
    #[deprecated(note = "renamed to `overlay`")]
    pub mod amended {
        pub use crate::overlay::*;
    }
    /// Renamed to `snapshot`.
    #[deprecated(note = "renamed to `snapshot`")]
    pub mod image {
        pub use crate::disk::snapshot::*;
    }
}

/// Old names in `crate::driver`.
pub mod in_driver {
    #[doc(no_inline)]
    pub use crate::driver::EventLoop as Looped;
    quorate_core::renamed!(Core, crate::driver::CoreHandle, "renamed to `CoreHandle`");
}

/// Old names in `crate::grpc`.
pub mod in_grpc {
    quorate_core::renamed!(Arrivals, crate::grpc::PartialMessages, "renamed to `PartialMessages`");
    quorate_core::renamed!(Front, crate::grpc::ServiceContext, "renamed to `ServiceContext`");
    quorate_core::renamed!(Patience, crate::grpc::SlowThresholds, "renamed to `SlowThresholds`");
}

/// Old names in `crate::logging`.
pub mod in_logging {
    quorate_core::renamed!(Listener, crate::driver::DriverLog, "renamed to `DriverLog`");
}

/// Old names in `crate::metrics`.
pub mod in_metrics {
    quorate_core::renamed!(Kind, crate::metrics::CallKind, "renamed to `CallKind`");
}

/// Old names in `crate::transport`.
pub mod in_transport {
    quorate_core::renamed!(
        Connection,
        crate::transport::ConnectionNumber,
        "renamed to `ConnectionNumber`"
    );
    quorate_core::renamed!(
        Entrance,
        crate::transport::ConnectionPolicy,
        "renamed to `ConnectionPolicy`"
    );
    quorate_core::renamed!(Exit, crate::transport::Upgrade, "renamed to `Upgrade`");
    quorate_core::renamed!(Kind, crate::transport::ConnectionKind, "renamed to `ConnectionKind`");
    quorate_core::renamed!(Patience, crate::transport::DialTimeouts, "renamed to `DialTimeouts`");
    #[doc(no_inline)]
    pub use crate::transport::SocketSource as Ways;
}

/// Old names in `crate::overlay`.
pub mod in_disk_overlay {
    quorate_core::renamed!(Amended, crate::overlay::Overlay, "renamed to `Overlay`");
}

/// Old names in `crate::disk::snapshot`.
pub mod in_disk_snapshot {
    quorate_core::renamed!(
        ImageChunks,
        crate::disk::snapshot::SnapshotChunks,
        "renamed to `SnapshotChunks`"
    );
    quorate_core::renamed!(
        ImageError,
        crate::disk::snapshot::SnapshotError,
        "renamed to `SnapshotError`"
    );
}

/// Old names in `crate::disk::recovery`.
pub mod in_disk_recovery {
    quorate_core::renamed!(
        Beginning,
        crate::disk::recovery::InitialData,
        "renamed to `InitialData`"
    );
    #[doc(no_inline)]
    pub use crate::disk::recovery::ReadMetadata as MarkOf;
    #[doc(no_inline)]
    pub use crate::disk::recovery::RowsAwaitingSnapshot as RowsAwaitingImage;
}

/// Old names in `crate::transport::bind`.
pub mod in_transport_bind {
    #[doc(no_inline)]
    pub use crate::transport::bind::Accepted as Arriving;
    #[doc(no_inline)]
    pub use crate::transport::bind::ConnectionSource as Arrivals;
    quorate_core::renamed!(Wire, crate::transport::bind::BoxedIo, "renamed to `BoxedIo`");
}

/// Old names in `crate::transport::flush`.
pub mod in_transport_flush {
    #[doc(no_inline)]
    pub use crate::transport::flush::DeferredIo as Port;
    #[doc(no_inline)]
    pub use crate::transport::flush::FlushTurns as Turns;
}

/// Old names in `crate::transport::listen`.
pub mod in_transport_listen {
    #[doc(no_inline)]
    pub use crate::server::HttpResponder as Asked;
}

/// Old names in `crate::transport::peers`.
pub mod in_transport_peers {
    quorate_core::renamed!(
        Identity,
        crate::transport::peers::MemberIdentity,
        "renamed to `MemberIdentity`"
    );
    #[doc(no_inline)]
    pub use crate::transport::peers::Snapshots as Images;
    quorate_core::renamed!(Wires, crate::transport::peers::PeerContext, "renamed to `PeerContext`");
}
