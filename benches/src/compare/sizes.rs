//! Sizes of the workloads: for the full table, and for a quick run.

use std::time::Duration;

/// Size of every value in bytes, unless a row has its own.
pub(crate) const VALUE_BYTES: usize = 256;
/// Size of the value of a Kubernetes object, in bytes.
pub(crate) const OBJECT_BYTES: usize = 1 << 10;
/// Number of keys in one answer of a range.
pub(crate) const RANGE_KEYS: u64 = 1_000;
/// Number of keys on a page of the list.
pub(crate) const PAGE_KEYS: usize = 500;

/// A size of values, as in the names of cases.
pub(crate) fn format_bytes(bytes: usize) -> String {
    if bytes < 1 << 10 { format!("{bytes} B") } else { format!("{} KiB", bytes >> 10) }
}

/// Sizes of all workloads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// Duration of the load before a window opens, and of the window.
    pub(crate) warm: Duration,
    pub(crate) measured: Duration,
    /// Number of undisturbed windows before a disturbance.
    pub(crate) calm_windows: u32,
    /// Number of keys before the first workload.
    pub(crate) keys: u64,
    /// Number of keys in the paginated list.
    pub(crate) page_keys: u64,
    /// Size of the list of all keys.
    pub(crate) list_mib: u64,
    /// Number of keys that are counted, stored and started with.
    pub(crate) many_keys: u64,
    /// Number of keys in the largest store, which only Quorate is measured with; `None` leaves it
    /// out.
    pub(crate) most_keys: Option<u64>,
    /// Number of watchers of one prefix, of watchers of their own keys, and of idle ones.
    pub(crate) prefix_watchers: usize,
    pub(crate) key_watchers: usize,
    pub(crate) idle_watchers: usize,
    /// Number of leases that are renewed, and of leases that end together, with their TTL.
    pub(crate) kept_leases: usize,
    pub(crate) ending_leases: i64,
    pub(crate) ending_after: Duration,
    /// Number of revisions that are compacted.
    pub(crate) revisions: u64,
    /// Size of the store that is defragmented, and saved as a snapshot.
    pub(crate) store_mib: u64,
    /// Number of keys that are written several times, then compacted.
    pub(crate) version_keys: u64,
    /// Duration of the overwrites of a large store.
    pub(crate) overwrites: Duration,
    /// Number of leaders that fail in each way.
    pub(crate) failovers: u32,
}

impl Sizes {
    /// Sizes of the published table.
    pub(crate) const FULL: Self = Self {
        warm: Duration::from_secs(1),
        measured: Duration::from_secs(5),
        calm_windows: 5,
        keys: 100_000,
        page_keys: 100_000,
        list_mib: 1_024,
        many_keys: 1_000_000,
        most_keys: Some(10_000_000),
        prefix_watchers: 1_000,
        key_watchers: 10_000,
        idle_watchers: 100_000,
        kept_leases: 10_000,
        ending_leases: 100_000,
        ending_after: Duration::from_secs(90),
        revisions: 1_000_000,
        store_mib: 2_048,
        version_keys: 1_000_000,
        overwrites: Duration::from_secs(600),
        failovers: 20,
    };

    /// Sizes for a functional check and a first impression.
    pub(crate) const QUICK: Self = Self {
        warm: Duration::from_millis(300),
        measured: Duration::from_secs(1),
        calm_windows: 2,
        keys: 10_000,
        page_keys: 10_000,
        list_mib: 64,
        many_keys: 50_000,
        most_keys: None,
        prefix_watchers: 200,
        key_watchers: 1_000,
        idle_watchers: 5_000,
        kept_leases: 1_000,
        ending_leases: 5_000,
        ending_after: Duration::from_secs(12),
        revisions: 50_000,
        store_mib: 64,
        version_keys: 20_000,
        overwrites: Duration::from_secs(5),
        failovers: 2,
    };
}
