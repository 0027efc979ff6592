//! Probes: places in the code whose visits are counted. If many simulated runs never reach a probe,
//! the simulator does not test that case.
//!
//! ```text
//!   probe!("leader deposed with a read waiting");    counts, in a build with `--cfg probes`
//! ```
//!
//! An ordinary build counts nothing. Every build checks that the name is one of [`PROBES`].

#[cfg(probes)]
use core::sync::atomic::{AtomicU64, Ordering};

/// The names of all probes.
pub const PROBES: [&str; 28] = [
    "leader deposed with a read waiting",
    "leadership transferred for a stalled disk",
    "leader stepped down for a stalled disk",
    "leadership transferred for a slow disk",
    "leader removed itself",
    "member applied its own removal",
    "message waited for fsync",
    "membership change waited for fsync",
    "several batches written at once",
    "snapshot installed",
    "snapshot older than its receiver's addition",
    "member without data asked for a snapshot",
    "membership change request of another term refused",
    "write queued until a leader is elected",
    "write proposed again to a new leader",
    "single member needed no read barrier",
    "read barrier sent to a quorum only",
    "quorum of a read barrier was late",
    "lease renewal needed a read barrier",
    "renewal of a checkpointed lease",
    "lease with several keys ended",
    "response read after its entry was applied",
    "compaction at the revision of a deletion",
    "key metadata rewritten",
    "start from partly compacted key metadata",
    "watch canceled by a compaction",
    "watcher fell behind",
    "auth revision changed during a call",
];

/// Returns the index of a name in [`PROBES`].
///
/// # Panics
/// If the name is missing: always at compile time.
#[must_use]
pub const fn place(name: &str) -> usize {
    let mut n = 0;
    while n < PROBES.len() {
        if is_same(PROBES[n].as_bytes(), name.as_bytes()) {
            return n;
        }
        n += 1;
    }
    panic!("no such probe")
}

const fn is_same(a: &[u8], b: &[u8]) -> bool {
    let mut n = 0;
    while n < a.len() && n < b.len() && a[n] == b[n] {
        n += 1;
    }
    n == a.len() && n == b.len()
}

#[cfg(probes)]
static HITS: [AtomicU64; PROBES.len()] = [const { AtomicU64::new(0) }; PROBES.len()];

/// Counts one visit to the probe with this index in `PROBES`.
#[cfg(probes)]
pub fn hit(place: usize) {
    HITS[place].fetch_add(1, Ordering::Relaxed);
}

/// Returns how often each place was reached; `None` in an ordinary build.
#[must_use]
pub fn hits() -> Option<[u64; PROBES.len()]> {
    #[cfg(probes)]
    return Some(core::array::from_fn(|n| HITS[n].load(Ordering::Relaxed)));
    #[cfg(not(probes))]
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_names_are_unique() {
        for (n, name) in PROBES.iter().enumerate() {
            assert_eq!(place(name), n, "{name}");
        }
    }
}
