//! The limit for this process's anonymous resident memory.
//!
//! ```text
//!   used:  0 -- normal -- 3/4 -- serialized -- 7/8 -- large reads refused -- limit
//! ```
//!
//! Above 3/4, requests that occupy memory run one after the other: the core serializes writes that
//! add data (puts, lease grants), the gRPC services serialize large answers. Above 7/8, large
//! answers and new watch streams are refused. Requests that free memory, or keep leases and
//! streams alive, always proceed. Writes are never refused for good, because much memory is freed
//! only by progress. Large answers and incomplete messages may each take an eighth of the limit,
//! the log in memory a sixteenth, which bounds the work in progress.
//!
//! Deliberately absent: a refusal of data larger than the limit. It is served, and may be deleted.

use std::time::Duration;

use quorate_core::Memory;
use quorate_core::member::StateInput;
use tracing::{info, warn};

use crate::driver::CoreHandle;
use crate::metrics::own_memory;

/// The lowest limit allowed: caches and the program alone take a good part of it.
pub(crate) const LIMIT_MIN: u64 = 512 << 20;
/// Interval of measurements. In this time clients can send some tens of megabytes, and requests
/// that were admitted before keep growing.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the memory for one purpose: a `part`-th of the limit, but at most `most`.
pub(crate) fn budget(limit: Option<u64>, part: u64, most: u64) -> u64 {
    limit.map_or(most, |limit| most.min(limit / part))
}

/// Classifies the memory that is left.
fn left(used: u64, limit: u64) -> Memory {
    match used {
        _ if used >= limit - limit / 8 => Memory::Out,
        _ if used >= limit - limit / 4 => Memory::Short,
        _ => Memory::Enough,
    }
}

/// Measures memory for as long as the member runs, and reports changes to the core.
pub(crate) async fn watch(limit: Option<u64>, core: &CoreHandle) {
    let Some(limit) = limit else { return std::future::pending().await };
    let mut reported = Memory::default();
    loop {
        let used = own_memory().unwrap_or_default() as u64;
        let left = left(used, limit);
        if left != reported {
            core.send_to_state(StateInput::Memory(left));
            match left {
                Memory::Enough => info!(used, limit, "enough memory again"),
                Memory::Short => {
                    warn!(used, limit, "low memory: writes and large reads are serialized");
                }
                Memory::Out => warn!(
                    used,
                    limit,
                    "out of memory: large reads and new watches are refused; reduce the load, or \
                     raise --memory-limit-bytes"
                ),
            }
            reported = left;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_a_part_and_no_more_than_is_of_use() {
        assert_eq!(budget(None, 8, 100), 100);
        assert_eq!(budget(Some(400), 8, 100), 50);
        assert_eq!(budget(Some(4_000), 8, 100), 100);
    }

    #[test]
    fn memory_is_short_from_three_quarters_on_and_out_from_seven_eighths_on() {
        let found = [599, 600, 699, 700, 900].map(|used| left(used, 800));
        let [enough, short, out] = [Memory::Enough, Memory::Short, Memory::Out];
        assert_eq!(found, [enough, short, short, out, out]);
    }
}
