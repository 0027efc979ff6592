//! Chooses the segments of the store that a defragmentation rewrites.
//!
//! A *segment* is a file with the records of a range of revisions, and its *garbage* is the removed
//! records that are still in it. A rewrite copies the live records and frees the garbage, so the
//! segments with the largest share of garbage go first. Small neighbours are merged into them,
//! which keeps the number of files in proportion to the data.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::Range;

/// Size of the records at which a segment of the store is full, before compression.
pub const STORE_SEGMENT_BYTES: u64 = 16 << 20;
/// Size up to which a segment is merged with its neighbours.
const SMALL_BYTES: u64 = STORE_SEGMENT_BYTES / 8;
/// Garbage that may stay, in percent of the live records. Less would need more rewriting: with
/// random overwrites, 31 % means that each record is copied about 1.3 times.
pub(super) const KEPT_PERCENT: u64 = 31;
/// Shares of garbage in a segment, in thousandths. An incremental defragmentation never picks a
/// segment below `SHARE_MIN`, and always picks one from `SHARE_ALWAYS` on.
const SHARE_MIN: u64 = 200;
const SHARE_ALWAYS: u64 = 750;

/// The size of a segment's records, in bytes before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentSize {
    /// Live records.
    pub live: u64,
    /// Removed records.
    pub garbage: u64,
}

impl SegmentSize {
    fn of_all(segments: &[Self]) -> Self {
        let sum = |of: fn(&Self) -> u64| segments.iter().map(of).sum();
        Self { live: sum(|it| it.live), garbage: sum(|it| it.garbage) }
    }

    fn garbage_share(self) -> u64 {
        self.garbage * 1_000 / (self.live + self.garbage).max(1)
    }
}

/// Returns runs of neighbouring segments, each to be rewritten as one segment, ordered by falling
/// share of garbage. With `is_complete`, the runs contain all garbage.
pub fn plan_rewrites(segments: &[SegmentSize], is_complete: bool) -> Vec<Range<usize>> {
    let chosen = choose(segments, is_complete);
    let mut runs: Vec<Range<usize>> = Vec::new();
    let mut run_live = 0;
    for (position, segment) in segments.iter().enumerate() {
        if !chosen[position] && segment.live + segment.garbage > SMALL_BYTES {
            continue;
        }
        // Segments without live records can be dropped without any free space, so they never share
        // a run with segments that need copying.
        let fits = run_live + segment.live <= STORE_SEGMENT_BYTES
            && (run_live == 0) == (segment.live == 0);
        match runs.last_mut().filter(|run| run.end == position && fits) {
            Some(run) => (run.end, run_live) = (position + 1, run_live + segment.live),
            None => {
                runs.push(position..position + 1);
                run_live = segment.live;
            }
        }
    }
    runs.retain(|run| run.len() > 1 || chosen[run.start]);
    runs.sort_by_cached_key(|run| {
        Reverse(SegmentSize::of_all(&segments[run.clone()]).garbage_share())
    });
    runs
}

/// Says for each segment whether its garbage is freed.
fn choose(segments: &[SegmentSize], is_complete: bool) -> Vec<bool> {
    let all = SegmentSize::of_all(segments);
    // Free at least a segment's worth, so that a small store is not rewritten after every few
    // removals.
    let excess = all.garbage.saturating_sub(all.live / 100 * KEPT_PERCENT);
    let mut bytes_to_free = excess.max(STORE_SEGMENT_BYTES);
    let mut order: Vec<usize> = (0..segments.len()).collect();
    order.sort_by_key(|position| Reverse(segments[*position].garbage_share()));
    let mut chosen = alloc::vec![false; segments.len()];
    for position in order {
        let garbage = segments[position].garbage;
        let garbage_share = segments[position].garbage_share();
        let is_worth = garbage_share >= if bytes_to_free > 0 { SHARE_MIN } else { SHARE_ALWAYS };
        chosen[position] = garbage > 0 && (is_complete || is_worth);
        bytes_to_free = bytes_to_free.saturating_sub(garbage);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::sample;

    fn plan(mebibytes: &[(u64, u64)], is_complete: bool) -> Vec<(usize, usize)> {
        let size =
            |(live, garbage): &(u64, u64)| SegmentSize { live: live << 20, garbage: garbage << 20 };
        let sizes: Vec<_> = mebibytes.iter().map(size).collect();
        plan_rewrites(&sizes, is_complete).into_iter().map(|run| (run.start, run.end)).collect()
    }

    #[test]
    fn best_segments_go_first_and_others_stay() {
        let segments = [(10, 6), (16, 0), (6, 10), (15, 1), (9, 7), (16, 0), (16, 0)];
        assert_eq!(plan(&segments, false), [(2, 3), (4, 5)]);
        assert_eq!(plan(&segments, true), [(2, 3), (4, 5), (0, 1), (3, 4)]);
        assert_eq!(plan(&[(16, 0), (1, 0), (16, 0)], true), []);
    }

    #[test]
    fn small_neighbours_join_and_empty_segments_go_without_a_copy() {
        let segments = [(1, 0), (4, 12), (2, 0), (0, 16), (0, 16), (16, 0), (1, 0), (1, 0)];
        assert_eq!(plan(&segments, false), [(3, 5), (0, 3), (6, 8)]);
    }

    /// Each round replaces a twentieth of the records, whatever their age.
    #[test]
    fn cost_and_files_follow_the_removals_at_every_size() {
        for count in [100, 1_000] {
            let full = SegmentSize { live: STORE_SEGMENT_BYTES, garbage: 0 };
            let mut segments = alloc::vec![full; count];
            let mut copied = 0;
            let mut added = 0;
            for round in 0..200 {
                for (position, segment) in (0..).zip(&mut segments) {
                    let removed = segment.live * (40 + sample(1, 1, round, position) % 21) / 1_000;
                    segment.live -= removed;
                    segment.garbage += removed;
                }
                segments.extend(core::iter::repeat_n(full, count / 20));
                added += (count / 20) as u64 * full.live;
                let mut runs = plan_rewrites(&segments, false);
                runs.sort_by_key(|run| Reverse(run.start));
                for run in runs {
                    let live = SegmentSize::of_all(&segments[run.clone()]).live;
                    copied += live;
                    segments.splice(run, [SegmentSize { live, garbage: 0 }]);
                }
                let all = SegmentSize::of_all(&segments);
                assert!(all.garbage * 100 <= all.live * KEPT_PERCENT, "{all:?}");
                assert!(segments.len() < 4 * count, "{} of {count}", segments.len());
            }
            assert!(copied * 10 < added * 15, "{copied} bytes copied for {added}");
        }
    }
}
