//! Finds the frames of a log segment without checking their contents.
//!
//! ```text
//! | length, 8 B little endian: size in the low 56 bits, 0x80 | padding above | record | padding |
//! ```

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use prost::Message as _;
use quorate_proto::walpb;

use super::{Member, wait_for};

/// The type of a record that marks a cut.
const SNAPSHOT_RECORD: i64 = 5;

/// Position of a record's frame in its file, including the length field.
pub(crate) type Frame = Range<usize>;

/// The segments of a member, oldest first.
pub(crate) fn segments(data_dir: &Path) -> Vec<PathBuf> {
    let dir = data_dir.join("member/wal");
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    paths.sort();
    paths
}

/// All frames up to the first length of 0.
pub(crate) fn frames(segment: &[u8]) -> Vec<Frame> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(field) = segment.get(at..at + 8) {
        let field = u64::from_le_bytes(field.try_into().expect("eight bytes"));
        let size = usize::try_from(field & 0x00ff_ffff_ffff_ffff).expect("a size that fits");
        if size == 0 {
            break;
        }
        let padding = if field >> 63 == 1 { (field >> 56 & 7) as usize } else { 0 };
        let end = at + 8 + size + padding;
        found.push(at..end);
        at = end;
    }
    found
}

/// Writes to the key `small` until the member has cut its log at or after this entry. It does so
/// only after its store has synced, and needs a low `--snapshot-count`.
pub(crate) fn write_until_cut(member: &Member, index: u64) {
    let api = member.api();
    wait_for("a cut of the log", || {
        let is_written = (0..20).all(|_| api.put("small", vec![1]).is_ok());
        is_written && last_cut(&member.data_dir) >= Some(index)
    });
}

/// The entry of the newest cut in the newest segment, which may be in use.
fn last_cut(data_dir: &Path) -> Option<u64> {
    let segment = fs::read(segments(data_dir).pop()?).ok()?;
    frames(&segment).into_iter().rev().find_map(|frame| {
        let frame = segment.get(frame)?;
        let padding = usize::from(frame[7] & 7);
        let record = walpb::Record::decode(&frame[8..frame.len() - padding]).ok()?;
        let data = record.data.filter(|_| record.r#type == SNAPSHOT_RECORD)?;
        Some(walpb::Snapshot::decode(&data[..]).ok()?.index)
    })
}
