//! Finds the objects that no promised state needs.
//!
//! ```text
//!   base ---- base ---- base -----|------ base -----> now
//!   '--- expired ----'            now - retention
//! ```
//!
//! The promise: each state since `now - retention` that can be restored stays so.
//!
//! Invariants:
//! - One wrong clock deletes nothing early: the member's and the bucket's must both call it old.
//! - Segments are kept by their index, also duplicates. So two leaders that see different lists
//!   cannot each delete the copy that the other relies on.

use alloc::vec::Vec;

use super::bucket::Object;
use super::catalog::{Base, Catalog};
use super::name::Name;

/// Returns the objects to delete, bases first: segments without a base are merely unused.
pub(super) fn expired(catalog: &Catalog, now_ms: u64, retention_ms: u64) -> Vec<Name> {
    let bucket_ms = catalog.objects.iter().map(|it| it.stored_ms).max().unwrap_or(0);
    let cutoff = now_ms.min(bucket_ms).saturating_sub(retention_ms);
    let is_old = |it: &Object| it.stored_ms.max(it.name.last.time_ms) < cutoff;
    let is_old_base = |base: &&Base| base.parts.iter().all(is_old);
    let old_bases = catalog.spans.iter().flat_map(|span| &span.bases).filter(is_old_base);
    let Some(newest_old) = old_bases.map(|base| base.point.time_ms).max() else {
        return Vec::new();
    };
    let mut kept_from = u64::MAX;
    for span in &catalog.spans {
        let has_ended = span.last().time_ms < newest_old
            && span.bases.iter().all(|base| is_old_base(&base) && base.point.time_ms < newest_old)
            && span.segments.iter().all(is_old);
        if !has_ended {
            let base = span.bases.iter().take_while(is_old_base).last().unwrap_or(&span.bases[0]);
            kept_from = kept_from.min(base.point.position.index);
        }
    }
    let unneeded = catalog.objects.iter().filter(|it| is_old(it) && it.name.index() < kept_from);
    let mut names: Vec<Name> = unneeded.map(|it| it.name).rev().collect();
    names.sort_by_key(|name| name.after().is_some());
    names
}
