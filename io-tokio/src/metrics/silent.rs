//! Metrics that always stay at zero. They exist because tools look for their names.

use prometheus_client::metrics::gauge::Gauge;

use super::timing::{Scale, Timing};
use super::{Count, RegistryBuilder};

/// The reason why a metric has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// It belongs to etcd's v2 API, of which etcd itself has only kept the counters.
    SecondApi,
    /// It belongs to the gRPC proxy, which is a separate process.
    Proxy,
    /// It measures a phase that the store does not have.
    OtherStore,
    /// Watchers that are behind read past events from the store, so none wait in memory.
    NoBacklog,
    /// Compaction and hashing run in small steps between other work.
    InSlices,
    /// Snapshots are streamed from store to store, without a file in between.
    NoSnapshotFile,
    /// A received snapshot replaces the state in one step.
    AtOnce,
    /// Watch frames are made when there is room for them, not in a send loop.
    NoSendLoop,
}

impl Reason {
    const fn text(self) -> &'static str {
        match self {
            Self::SecondApi => "Always 0: Quorate has no v2 API",
            Self::Proxy => "Always 0: the gRPC proxy is a separate process",
            Self::OtherStore => "Always 0: Quorate's store has no such phase",
            Self::NoBacklog => "Always 0: slow watchers read their events from the store",
            Self::InSlices => "Always 0: compaction runs in small steps and pauses nothing",
            Self::NoSnapshotFile => "Always 0: snapshots are streamed, not written to a file first",
            Self::AtOnce => "Always 0: a received snapshot replaces the state in one step",
            Self::NoSendLoop => "Always 0: Quorate has no such loop",
        }
    }
}

const COUNTERS: &[(&str, Reason)] = &[
    ("etcd_debugging_store_expires_total", Reason::SecondApi),
    ("etcd_debugging_store_watch_requests_total", Reason::SecondApi),
    ("etcd_grpc_proxy_events_coalescing_total", Reason::Proxy),
];

const GAUGES: &[(&str, Reason)] = &[
    ("etcd_debugging_store_watchers", Reason::SecondApi),
    ("etcd_debugging_mvcc_pending_events_total", Reason::NoBacklog),
    ("etcd_server_snapshot_apply_in_progress_total", Reason::AtOnce),
    ("etcd_mvcc_db_open_read_transactions", Reason::OtherStore),
    ("etcd_grpc_proxy_cache_hits_total", Reason::Proxy),
    ("etcd_grpc_proxy_cache_keys_total", Reason::Proxy),
    ("etcd_grpc_proxy_cache_misses_total", Reason::Proxy),
    ("etcd_grpc_proxy_watchers_coalescing_total", Reason::Proxy),
];

const MILLI: Scale = Scale::Doubling(0.001, 14);

const HISTOGRAMS: &[(&str, Scale, Reason)] = &[
    ("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", MILLI, Reason::OtherStore),
    ("etcd_debugging_disk_backend_commit_spill_duration_seconds", MILLI, Reason::OtherStore),
    ("etcd_debugging_disk_backend_commit_write_duration_seconds", MILLI, Reason::OtherStore),
    (
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        Scale::Doubling(1.0, 13),
        Reason::InSlices,
    ),
    (
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        Scale::Doubling(100.0, 14),
        Reason::InSlices,
    ),
    (
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        Scale::Doubling(0.5, 14),
        Reason::InSlices,
    ),
    (
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        MILLI,
        Reason::NoSendLoop,
    ),
    ("etcd_debugging_server_watch_send_loop_progress_duration_seconds", MILLI, Reason::NoSendLoop),
    (
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        MILLI,
        Reason::NoSendLoop,
    ),
    (
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
        MILLI,
        Reason::NoSendLoop,
    ),
    ("etcd_debugging_snap_save_marshalling_duration_seconds", MILLI, Reason::NoSnapshotFile),
    ("etcd_debugging_snap_save_total_duration_seconds", MILLI, Reason::NoSnapshotFile),
    ("etcd_snap_db_fsync_duration_seconds", MILLI, Reason::NoSnapshotFile),
    ("etcd_snap_db_save_total_duration_seconds", Scale::Doubling(0.1, 10), Reason::NoSnapshotFile),
    ("etcd_snap_fsync_duration_seconds", MILLI, Reason::NoSnapshotFile),
];

/// Registers all of them.
pub(super) fn put(on: &mut RegistryBuilder) {
    for (name, why) in COUNTERS {
        on.put(name, why.text(), Count::default());
    }
    for (name, why) in GAUGES {
        on.put(name, why.text(), Gauge::<i64>::default());
    }
    for (name, scale, why) in HISTOGRAMS {
        on.put(name, why.text(), Timing::new(*scale));
    }
}
