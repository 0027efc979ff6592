//! Divides one memory budget among the caches and buffers that a member keeps only for speed.
//!
//! ```text
//!   256 MiB, or a quarter of the member's limit
//!   | log entries 8 | new rows 1 | fjall 3 | records 10 | ranges 8 | blocks 2 |    32nds
//!                                          '------ the caches: at most twice the data
//! ```
//!
//! fjall is the LSM tree in which the store keeps its tables. Its share does not shrink with the
//! memory limit, because a fjall database keeps the buffer sizes that it was created with.

/// The largest budget, which a member without a memory limit also gets.
const BYTES_MAX: u64 = 256 << 20;
/// The total size of the caches of a store that is empty or very small.
const CACHES_BYTES_MIN: u64 = 2 << 20;

/// The parts of the budget, in bytes. Each is allocated on demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// Log entries that are kept for followers.
    pub log: u64,
    /// Rows that wait for the store's next checkpoint.
    pub new_rows: u64,
    /// The cache of records, each of which is one revision of a key.
    pub records: u64,
    /// The cache of range responses, which consist of neighbouring records.
    pub ranges: u64,
    /// Decompressed blocks of records.
    pub blocks: u64,
}

impl MemoryBudget {
    /// Computes the budget from the member's memory `limit` and the bytes in use in its store.
    pub fn new(limit: Option<u64>, data_bytes: u64) -> Self {
        let one_32nd = limit.map_or(BYTES_MAX, |limit| BYTES_MAX.min(limit / 4)) / 32;
        // Caches of more than twice the data would mostly hold replaced records. A small record
        // takes about 1.5 times as much memory as it counts for in the store.
        let caches = (20 * one_32nd).min(data_bytes.saturating_mul(2).max(CACHES_BYTES_MIN));
        let records = (10 * one_32nd).min(caches / 10 * 7);
        let blocks = caches / 10;
        let ranges = caches - records - blocks;
        Self { log: 8 * one_32nd, new_rows: one_32nd, records, ranges, blocks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_follow_the_data_and_the_limit() {
        let mebibytes = |limit: Option<u64>, data: u64| {
            let it = MemoryBudget::new(limit.map(|limit| limit << 20), data << 20);
            [it.log, it.new_rows, it.records, it.ranges, it.blocks].map(|bytes| bytes >> 20)
        };
        assert_eq!(mebibytes(None, 0), [64, 8, 1, 0, 0]);
        assert_eq!(mebibytes(None, 30), [64, 8, 42, 12, 6]);
        assert_eq!(mebibytes(None, 30_000), [64, 8, 80, 64, 16]);
        assert_eq!(mebibytes(Some(8_192), 30_000), [64, 8, 80, 64, 16]);
        assert_eq!(mebibytes(Some(512), 30_000), [32, 4, 40, 32, 8]);
    }
}
