//! Names of segments: `<sequence>-<index>.wal`, both in 16 hex digits. The index is the lowest that
//! the segment may contain.

use std::fmt;
use std::path::Path;

use quorate_core::error::StorageFault;
use quorate_core::ids::LogIndex;

use super::synced::SyncedPosition;
use crate::disk::{fault, remove_if_present};

/// The suffix of a segment's name until the segment is complete.
pub(super) const DRAFT_SUFFIX: &str = ".tmp";

/// A segment's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentName {
    pub(super) sequence: u64,
    pub(super) first: LogIndex,
}

impl SegmentName {
    /// Parses a file name; `None` if it is not a segment's.
    pub(super) fn parse(file: &str) -> Option<Self> {
        let (sequence, first) = file.strip_suffix(".wal")?.split_once('-')?;
        let number = |text: &str| {
            let digits = text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
            digits.then(|| u64::from_str_radix(text, 16).ok()).flatten()
        };
        Some(Self { sequence: number(sequence)?, first: LogIndex(number(first)?) })
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}.wal", self.sequence, self.first.get())
    }
}

/// Whether `folder` holds a log. If it cannot be listed, it may: opening it then reports why.
pub(in crate::disk) fn exists(folder: &Path) -> bool {
    list(folder).map_or_else(|_| folder.try_exists().unwrap_or(true), |names| !names.is_empty())
}

/// Removes the segments in `folder`, complete or not, if it exists. Other files stay.
pub(in crate::disk) fn remove(folder: &Path) -> Result<(), StorageFault> {
    if !folder.exists() {
        return Ok(());
    }
    for entry in std::fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))? {
        let file = entry.map_err(|e| fault("cannot list", folder, &e))?.file_name();
        if SegmentName::parse(file.to_string_lossy().trim_end_matches(DRAFT_SUFFIX)).is_some() {
            remove_if_present(&folder.join(file))?;
        }
    }
    SyncedPosition::remove(folder)
}

/// Lists the segments in `folder`, oldest first. Fails if one is missing in between.
pub(super) fn list(folder: &Path) -> Result<Vec<SegmentName>, StorageFault> {
    let entries = std::fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))?;
    let mut names = Vec::new();
    for entry in entries {
        let file = entry.map_err(|e| fault("cannot list", folder, &e))?.file_name();
        names.extend(file.to_str().and_then(SegmentName::parse));
    }
    names.sort_unstable();
    for pair in names.windows(2) {
        if pair[0].sequence + 1 != pair[1].sequence {
            return Err(StorageFault::new(format!(
                "the log in {} lacks a segment between {} and {}; {}",
                folder.display(),
                pair[0],
                pair[1],
                super::REMEDY
            )));
        }
    }
    Ok(names)
}
