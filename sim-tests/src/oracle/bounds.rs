//! Queues and messages stay within their limits, as far as that is visible from outside a member:
//!
//! - committed entries that are not yet applied take no more bytes than the limit plus one batch,
//!   and there are no more of them than their limit, also in runs that make these limits tiny;
//! - a catch-up response of a watch spans no more revisions than the limit;
//! - the batches on their way to the log are limited: a member waits for its disk.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::ids::MemberId;
use quorate_core::limits::{APPLY_BYTES_MAX, APPLY_GAP_MAX, CATCH_UP_REVISIONS_MAX};
use quorate_core::storage::{Entry, SnapshotMetadata};
use quorate_core::tight_limits::{TightLimit, TightLimits};
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_proto::etcdserverpb as pb;

use super::wrong;

const NAME: &str = "bounds";

/// Maximum size of all batches on their way to the log, in bytes.
const UNPERSISTED_BYTES_MAX: u64 = 256 << 20;

/// Checks that queues and messages stay within their limits.
#[derive(Debug)]
pub struct Bounds {
    apply_bytes_max: u64,
    apply_gap_max: usize,
    unapplied: BTreeMap<MemberId, Queue>,
    unpersisted: BTreeMap<MemberId, Queue>,
}

impl Default for Bounds {
    fn default() -> Self {
        Self::new(TightLimits::default())
    }
}

/// A queue of entries or batches.
#[derive(Debug, Default)]
struct Queue {
    /// The number (an entry's index or a batch's number) and the size in bytes of each item.
    items: VecDeque<(u64, u64)>,
    bytes: u64,
}

impl Queue {
    fn push(&mut self, number: u64, bytes: u64) {
        self.items.push_back((number, bytes));
        self.bytes += bytes;
    }

    fn pop_through(&mut self, number: u64) {
        while let Some((_, bytes)) = self.items.pop_front_if(|(first, _)| *first <= number) {
            self.bytes -= bytes;
        }
    }
}

impl Observer for Bounds {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        let violation = |what| wrong(NAME, what);
        match seen {
            Observation::Started { member, .. } => {
                self.unapplied.remove(member);
                self.unpersisted.remove(member);
            }
            Observation::Installed { member, metadata: SnapshotMetadata { index, .. } }
            | Observation::Applied { member, index, .. } => {
                self.unapplied.entry(*member).or_default().pop_through(index.0);
            }
            Observation::Committed { member, entries } => {
                self.committed(*member, entries).map_err(violation)?
            }
            Observation::Persisting { member, number, entries, .. } => {
                self.persisting(*member, *number, entries).map_err(violation)?;
            }
            Observation::Persisted { member, number } => {
                self.unpersisted.entry(*member).or_default().pop_through(*number);
            }
            Observation::Frame { frame, .. } => check_frame(frame).map_err(violation)?,
            _ => {}
        }
        Ok(())
    }
}

impl Bounds {
    /// The oracle for members some of whose limits are tightened.
    pub fn new(tight_limits: TightLimits) -> Self {
        let bound = |site, usual| tight_limits.bound(site, usual);
        Self {
            apply_bytes_max: bound(TightLimit::ApplyBytes, APPLY_BYTES_MAX as usize) as u64,
            apply_gap_max: bound(TightLimit::ApplyGap, APPLY_GAP_MAX as usize),
            unapplied: BTreeMap::new(),
            unpersisted: BTreeMap::new(),
        }
    }

    fn committed(&mut self, member: MemberId, entries: &[Entry]) -> Result<(), String> {
        let queue = self.unapplied.entry(member).or_default();
        if queue.bytes >= self.apply_bytes_max {
            let bytes = queue.bytes;
            return Err(format!(
                "member {member} commits more entries while {bytes} bytes are not applied"
            ));
        }
        entries.iter().for_each(|entry| queue.push(entry.index.0, entry.data.len() as u64));
        let waiting = queue.items.len();
        let most = self.apply_gap_max;
        if waiting > most {
            return Err(format!("member {member} has {waiting} entries to apply, {most} at most"));
        }
        Ok(())
    }

    fn persisting(
        &mut self,
        member: MemberId,
        number: u64,
        entries: &[Entry],
    ) -> Result<(), String> {
        let queue = self.unpersisted.entry(member).or_default();
        queue.push(number, entries.iter().map(|entry| entry.data.len() as u64).sum());
        if queue.bytes > UNPERSISTED_BYTES_MAX {
            let bytes = queue.bytes;
            return Err(format!("member {member} has {bytes} unsynced bytes for its log"));
        }
        Ok(())
    }
}

fn check_frame(frame: &pb::WatchResponse) -> Result<(), String> {
    let revision =
        |event: &quorate_proto::mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    let revisions = frame.events.chunk_by(|a, b| revision(a) == revision(b)).count();
    if revisions > CATCH_UP_REVISIONS_MAX {
        return Err(format!("a frame of {revisions} revisions for watch {}", frame.watch_id));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::tests::{applied, entry, verdict};

    fn committed(index: u64, bytes: usize) -> Observation {
        let entry = Entry { data: vec![0; bytes].into(), ..entry(index, 0) };
        Observation::Committed { member: MemberId(1), entries: vec![entry] }
    }

    #[test]
    fn applied_entries_free_the_apply_budget() {
        let seen = [committed(1, APPLY_BYTES_MAX as usize + 1), applied(1, 1, 0), committed(2, 1)];
        assert_eq!(verdict(Bounds::default(), seen), "fine");
    }

    #[test]
    fn handing_out_above_the_limit_is_found() {
        let seen = [committed(1, APPLY_BYTES_MAX as usize + 1), committed(2, 1)];
        let expected = "member 1 commits more entries while 33554433 bytes are not applied";
        assert_eq!(verdict(Bounds::default(), seen), expected);
    }

    #[test]
    fn a_tightened_limit_is_the_limit() {
        let tight = |site: TightLimit| TightLimits(1 << site as u32);
        let told = |site, indexes: std::ops::Range<u64>| {
            verdict(Bounds::new(tight(site)), indexes.map(|index| committed(index, 1)))
        };
        assert_eq!(told(TightLimit::ApplyGap, 1..9), "fine");
        let found = "member 1 has 9 entries to apply, 8 at most";
        assert_eq!(told(TightLimit::ApplyGap, 1..10), found);
        let found = "member 1 commits more entries while 1 bytes are not applied";
        assert_eq!(told(TightLimit::ApplyBytes, 1..3), found);
    }

    #[test]
    fn a_frame_of_too_many_revisions_is_found() {
        let event = |mod_revision| quorate_proto::mvccpb::Event {
            kv: Some(quorate_proto::mvccpb::KeyValue { mod_revision, ..Default::default() }),
            ..Default::default()
        };
        let frame = |count: i64| pb::WatchResponse {
            events: (0..count).map(event).collect(),
            ..Default::default()
        };
        assert_eq!(check_frame(&frame(1_000)), Ok(()));
        assert_eq!(
            check_frame(&frame(1_001)),
            Err("a frame of 1001 revisions for watch 0".to_owned())
        );
    }
}
