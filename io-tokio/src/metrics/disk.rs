//! Metrics of the log and the store.

use prometheus_client::metrics::gauge::Gauge;

use super::RegistryBuilder;
use super::timing::{Scale, Timing};

/// etcd's buckets for disk operations.
const DISK: Scale = Scale::Doubling(0.001, 14);

/// Metrics of the log and the store.
#[derive(Debug)]
pub struct Disk {
    /// Durations of the log's syncs.
    pub wal_fsync: Timing,
    /// Durations of writes to the log.
    pub wal_write: Timing,
    /// Bytes written to the log. It only rises, but is a gauge, as in etcd.
    pub wal_bytes: Gauge,
    /// Durations of the store's commits.
    pub store_commit: Timing,
    /// Durations of defragmentations.
    pub defragment: Timing,
    /// 1 while a defragmentation runs, else 0.
    pub defragmenting: Gauge,
    /// Durations of backups that clients requested.
    pub backup: Timing,
    /// Durations of hashing the whole store.
    pub hash: Timing,
    /// Durations of hashing the revisions of all keys.
    pub hash_kv: Timing,
    /// End of the last compaction, in seconds since 1970; 0 if there was none.
    pub compacted_at: Gauge,
    /// Free bytes on the fullest disk that this member writes to.
    pub free: Gauge,
}

impl Disk {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        let mut timing = |name, scale, help| on.put(name, help, Timing::new(scale));
        Self {
            wal_fsync: timing("etcd_disk_wal_fsync_duration_seconds", DISK, "Time to sync the log"),
            wal_write: timing(
                "etcd_disk_wal_write_duration_seconds",
                DISK,
                "Time to write to the log, without the sync",
            ),
            store_commit: timing(
                "etcd_disk_backend_commit_duration_seconds",
                DISK,
                "Time to commit a batch to the store",
            ),
            defragment: timing(
                "etcd_disk_backend_defrag_duration_seconds",
                Scale::Doubling(0.1, 13),
                "Duration of a defragmentation, which runs in the background",
            ),
            backup: timing(
                "etcd_disk_backend_snapshot_duration_seconds",
                Scale::Doubling(0.01, 17),
                "Duration of a backup that a client requested",
            ),
            hash: timing(
                "etcd_mvcc_hash_duration_seconds",
                Scale::Doubling(0.01, 15),
                "Time to hash the whole store",
            ),
            hash_kv: timing(
                "etcd_mvcc_hash_rev_duration_seconds",
                Scale::Doubling(0.01, 15),
                "Time to hash the revisions of all keys",
            ),
            wal_bytes: on.gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log"),
            defragmenting: on
                .gauge("etcd_disk_defrag_inflight", "1 while a defragmentation runs, else 0"),
            compacted_at: on.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "When the last compaction ended, in seconds since 1970",
            ),
            free: on.gauge(
                "quorate_disk_free_bytes",
                "Free space on the fullest disk that this member writes to",
            ),
        }
    }
}
