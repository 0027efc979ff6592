//! The memory budget: one size for all that a member keeps in memory only to be faster.
//!
//! ```text
//!   256 MiB, or a quarter of the member's limit
//!   | log entries 8 | new rows 1 | fjall 3 | records 10 | ranges 8 | blocks 2 |    32nds
//!                                          '------ the caches: at most twice the data
//! ```
//!
//! fjall's share does not shrink with the limit, since a database keeps the buffers it began with.

/// The budget of a member without a limit.
const BYTES_MAX: u64 = 256 << 20;
/// The caches of a store without data.
const CACHES_BYTES_MIN: u64 = 2 << 20;

/// The parts of the budget, in bytes. Each is allocated on demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// Log entries that are kept for followers.
    pub log: u64,
    /// Rows that wait for the store's next checkpoint.
    pub new_rows: u64,
    /// Records that were read.
    pub records: u64,
    /// Answers made of neighbouring records.
    pub ranges: u64,
    /// Decompressed blocks of records.
    pub blocks: u64,
}

impl MemoryBudget {
    /// The budget of a member with this limit, whose store has so many bytes in use.
    pub fn new(limit: Option<u64>, data_bytes: u64) -> Self {
        let part = limit.map_or(BYTES_MAX, |limit| BYTES_MAX.min(limit / 4)) / 32;
        // Larger caches would mostly hold records that have been replaced. Small records need half
        // as much memory again as they count in the store.
        let caches = (20 * part).min(data_bytes.saturating_mul(2).max(CACHES_BYTES_MIN));
        let records = (10 * part).min(caches / 10 * 7);
        let blocks = caches / 10;
        let ranges = caches - records - blocks;
        Self { log: 8 * part, new_rows: part, records, ranges, blocks }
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
