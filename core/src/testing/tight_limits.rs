//! Limits that a simulator makes tiny, so that runs reach them all the time.
//!
//! ```text
//!   config.tight_limits.bound(TightLimit::CompactedKeys, COMPACT_KEYS_MAX)
//!                                                        '-- as it is, or tiny if tightened
//! ```
//!
//! A queue of 128 watch responses (*frames*) is full in one simulated run of a million, a queue of
//! 2 in every second run. No guarantee to clients may depend on such a limit, so the simulator
//! keeps all its checks on.
//!
//! Deliberately absent: limits that clients see, such as the request size, because they are part of
//! the guarantees.

/// A limit that can be tiny.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TightLimit {
    /// Frames queued on a watch stream.
    StreamFrames,
    /// Bytes of those frames.
    StreamBytes,
    /// Recent revisions that are kept in memory for watchers.
    RecentRevisions,
    /// Records read in a catch-up step, and keys read for an answer while its entry is applied.
    CatchUp,
    /// Runs of revisions that were read for one watcher and are cached for others.
    Windows,
    /// Keys in one step of a compaction, and records whose key metadata shares a row. Also the
    /// seconds between two checks of compaction by revisions.
    CompactedKeys,
    /// Leases revoked in one pass.
    Revokes,
    /// Leases in one checkpoint entry.
    Checkpoints,
    /// Bytes of entries in one append message.
    AppendBytes,
    /// Append messages in flight to one member.
    AppendsInFlight,
    /// Bytes of committed entries handed out to be applied.
    ApplyBytes,
    /// Number of committed entries handed out to be applied.
    ApplyGap,
    /// Requests that wait for their entries.
    PendingRequests,
    /// Bytes of proposals kept to be proposed again.
    PendingBytes,
}

impl TightLimit {
    /// Number of limits: [`TightLimits`] has one bit for each.
    pub const COUNT: u32 = Self::PendingBytes as u32 + 1;

    /// The tiny value: the lowest at which everything still makes progress.
    const fn tiny(self) -> usize {
        match self {
            // A stream's first two answers come at once, as do answers that wait for each other.
            Self::StreamFrames => 2,
            // Leases that expire together must be revoked in time; revokes are requests, too.
            Self::Revokes | Self::PendingRequests => 64,
            // With one entry at a time, a burst would take longer to apply than clients wait.
            Self::ApplyGap => 8,
            _ => 1,
        }
    }
}

/// The tightened limits, one bit each; usually none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TightLimits(pub u64);

impl TightLimits {
    /// Returns a limit: `usual`, or the tiny value if it is tightened.
    pub const fn bound(self, site: TightLimit, usual: usize) -> usize {
        if self.0 >> (site as u32) & 1 == 0 { usual } else { site.tiny() }
    }
}

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_tight_limits::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bit_tightens_one_limit() {
        let tight_limits =
            TightLimits(1 << TightLimit::Revokes as u32 | 1 << TightLimit::PendingBytes as u32);
        assert_eq!(tight_limits.bound(TightLimit::Revokes, 500), 64);
        assert_eq!(tight_limits.bound(TightLimit::PendingBytes, 500), 1);
        assert_eq!(tight_limits.bound(TightLimit::Checkpoints, 500), 500);
        assert_eq!(TightLimits::default().bound(TightLimit::Revokes, 500), 500);
    }
}
