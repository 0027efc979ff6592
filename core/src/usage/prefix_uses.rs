//! Counts the uses of any number of keys in bounded memory.
//!
//! Keys that are used little are merged into the prefixes that they share. So the sum for a prefix
//! is never too high, the total is exact, and a million small keys add up to one large prefix.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use quorate_proto::usage::PrefixUse;

use super::prefix_tree::{PrefixTree, Sums, add};
use super::{PREFIX_BYTES_MAX, cut};
use crate::mvcc::index::shared;

/// A call costs a member about as much as this many bytes do.
const CALL_BYTES: u64 = 1_024;
/// A merge runs when `PARTS * BATCH_FACTOR` prefixes are stored. It leaves at most `2 * PARTS` of
/// them, and their common root.
const BATCH_FACTOR: usize = 4;

/// One figure for the work that calls and their bytes cause.
const fn weight(calls: u64, bytes: u64) -> u64 {
    calls.saturating_mul(CALL_BYTES).saturating_add(bytes)
}

/// Counts uses by prefix. A prefix keeps its own count if it has at least one `PARTS`th of the
/// calls or of the bytes.
#[derive(Clone, Debug, Default)]
pub struct PrefixUses<const PARTS: usize> {
    /// All prefixes in one buffer, so that counting does not allocate.
    bytes: Vec<u8>,
    uses: Vec<(Range<usize>, Sums<2>)>,
}

impl<const PARTS: usize> PrefixUses<PARTS> {
    /// Counts calls and their bytes for a key or a prefix.
    pub fn add(&mut self, prefix: &[u8], calls: u64, bytes: u64) {
        if self.uses.len() >= PARTS * BATCH_FACTOR {
            self.merge();
        }
        self.push(cut(prefix, PREFIX_BYTES_MAX), [calls, bytes]);
    }

    /// Adds all that another one has counted.
    pub fn add_all<const OTHER: usize>(&mut self, other: &PrefixUses<OTHER>) {
        for (place, [calls, bytes]) in &other.uses {
            self.add(&other.bytes[place.clone()], *calls, *bytes);
        }
    }

    /// Frees all memory that the kept prefixes do not need.
    pub fn shrink(&mut self) {
        self.merge();
        self.bytes.shrink_to_fit();
        self.uses.shrink_to_fit();
    }

    /// The prefixes, the heaviest first. None includes the uses of a longer one.
    pub fn into_list(mut self) -> Vec<PrefixUse> {
        self.merge();
        self.uses.sort_by_key(|(_, [calls, bytes])| u64::MAX - weight(*calls, *bytes));
        let all = Bytes::from(self.bytes);
        let uses = self.uses.into_iter();
        uses.map(|(at, [calls, bytes])| PrefixUse { prefix: all.slice(at), calls, bytes }).collect()
    }

    fn push(&mut self, prefix: &[u8], sums: Sums<2>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(prefix);
        self.uses.push((start..self.bytes.len(), sums));
    }

    fn merge(&mut self) {
        let Self { bytes, mut uses } = core::mem::take(self);
        uses.sort_unstable_by_key(|(place, _)| &bytes[place.clone()]);
        let (Some(first), Some(last)) = (uses.first(), uses.last()) else { return };
        let first = &bytes[first.0.clone()];
        let last = &bytes[last.0.clone()];
        let slash = first[..shared(first, last)].iter().rposition(|it| *it == b'/');
        let root = &first[..slash.map_or(0, |place| place + 1)];
        let mut total = [0; 2];
        uses.iter().for_each(|(_, sums)| add(&mut total, *sums));
        let threshold = total.map(|total| total.div_ceil(PARTS as u64).max(1));
        let mut tree = PrefixTree::new(root, |prefix: &[u8], _, sums: &mut Sums<2>| {
            // The number of prefixes is limited as well, because saturated sums could all reach the
            // threshold.
            if (sums[0] >= threshold[0] || sums[1] >= threshold[1]) && self.uses.len() < 2 * PARTS {
                self.push(prefix, core::mem::take(sums));
            }
        });
        uses.into_iter().for_each(|(place, sums)| tree.push(&bytes[place], sums));
        let rest = tree.finish();
        if rest != [0; 2] {
            self.push(root, rest);
        }
    }
}
