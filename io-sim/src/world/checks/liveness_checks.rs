//! Checks of what must happen once faults are over. Each describes what is missing.

use std::collections::BTreeMap;

use quorate_core::Role;
use quorate_core::ids::{LogIndex, MemberId};

use crate::world::client::Watcher;
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::plan::Shape;

/// Time in which all clients must be served, and all watchers catch up, in nanoseconds.
pub(crate) const TIMEOUT: u64 = 60 * SECOND;

/// The pause after a step of a compaction, in nanoseconds.
const COMPACTION_STEP: u64 = 5 * MILLISECOND / 2;

/// More time for compactions of one record a step: a large history takes them minutes.
#[derive(Debug, Default)]
pub(crate) struct CompactionGrace {
    left: u64,
    until: u64,
    /// The last revision whose compaction is awaited, once the usual time is over.
    pub(crate) awaited: Option<i64>,
}

impl CompactionGrace {
    /// Starts the time anew if the number of records in unfinished stores has changed. A compaction
    /// may hash and then pass all of them before it removes the next one.
    pub(crate) fn note(&mut self, now: u64, left: u64) {
        if left != self.left {
            self.left = left;
            self.until = now + TIMEOUT + 2 * left * COMPACTION_STEP;
        }
    }

    /// Whether a compaction is still given time.
    pub(crate) fn lasts(&self, now: u64) -> bool {
        now < self.until
    }
}

/// Checks that the whole quorum knows one leader.
pub(crate) fn check_leader(roles: &[Role], quorum: &[MemberId]) -> Result<(), String> {
    let first = roles.first().map(|role| (role.term, role.leader));
    let is_agreed = roles.iter().all(|role| Some((role.term, role.leader)) == first);
    let leader = first.and_then(|(_, leader)| leader);
    let is_surviving = leader.is_some_and(|leader| quorum.contains(&leader));
    let is_led = roles.iter().filter(|role| role.is_leader).count() == 1;
    let stance = |(member, Role { term, leader, is_leader }): (&MemberId, &Role)| match leader {
        _ if *is_leader => format!("member {member} leads in term {term}"),
        Some(leader) => format!("member {member} follows {leader} in term {term}"),
        None => format!("member {member} knows no leader in term {term}"),
    };
    let objection = || {
        let stances = Vec::from_iter(quorum.iter().zip(roles).map(stance)).join(", ");
        format!("no leader for 10 election timeouts: {stances}")
    };
    (is_agreed && is_surviving && is_led).then_some(()).ok_or_else(objection)
}

/// Checks that all keys were put.
pub(crate) fn check_served(have: usize, shape: &Shape) -> Result<(), String> {
    let want = shape.keys;
    let objection = || format!("only {have} of {want} puts were answered after healing");
    (have as u64 == want).then_some(()).ok_or_else(objection)
}

/// Checks that members are equal, given each member's applied index and digest.
pub(crate) fn check_equal(applied: &[(LogIndex, u64)], quorum: &[MemberId]) -> Result<(), String> {
    let members = || applied.iter().zip(quorum);
    match members().min().zip(members().max()).filter(|(least, most)| least.0 != most.0) {
        None => Ok(()),
        Some((((index, _), one), ((newest, _), other))) if index == newest => {
            Err(format!("member {one} and member {other} have different digests at entry {index}"))
        }
        Some((((index, _), one), ((newest, _), other))) => {
            Err(format!("member {one} stays at entry {index}, and member {other} has {newest}"))
        }
    }
}

/// Checks that a watcher received the last put of each key it watches, given each key's revision.
pub(crate) fn check_watcher(
    number: usize,
    watcher: &Watcher,
    final_writes: &BTreeMap<u64, i64>,
) -> Result<(), String> {
    let (first, end) = watcher.keys;
    let last = final_writes.range(first..end).map(|(_, revision)| *revision).max().unwrap_or(0);
    let newest = final_writes.values().copied().max().unwrap_or(0);
    let Watcher { seen, synced, .. } = *watcher;
    if seen < last {
        return Err(format!("watcher {number} is at revision {seen}, not {last}"));
    }
    if synced < newest && watcher.from <= newest {
        return Err(format!("stream of watcher {number} is at {synced}, not {newest}"));
    }
    Ok(())
}

/// Maximum lifetime of a lease that is no longer renewed, in nanoseconds: a quarter more for slow
/// clocks, and three seconds for the revocation.
pub(crate) fn longest_lease_time(shape: &Shape) -> u64 {
    let ttl = shape.lease_ttl * SECOND + shape.election_ms * MILLISECOND;
    ttl + ttl / 4 + 3 * SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objections_name_the_members() {
        let quorum = [1, 2, 3].map(MemberId);
        let equal = |applied: [(u64, u64); 3]| {
            check_equal(&applied.map(|(index, digest)| (LogIndex(index), digest)), &quorum).err()
        };
        assert_eq!(equal([(9, 5); 3]), None);
        let behind = "member 2 stays at entry 4, and member 3 has 9";
        assert_eq!(equal([(9, 5), (4, 8), (9, 5)]).unwrap(), behind);
        let differs = "member 1 and member 2 have different digests at entry 9";
        assert_eq!(equal([(9, 5), (9, 8), (9, 5)]).unwrap(), differs);
        let alone = "no leader for 10 election timeouts: member 1 knows no leader in term 0";
        assert_eq!(check_leader(&[Role::default()], &quorum[..1]), Err(alone.into()));
    }

    #[test]
    fn a_compaction_that_stands_still_gets_no_more_time() {
        let mut grace = CompactionGrace::default();
        grace.note(SECOND, 0);
        assert!(!grace.lasts(SECOND));
        grace.note(2 * SECOND, 7);
        grace.note(3 * SECOND, 7);
        assert!(grace.lasts(TIMEOUT + SECOND));
        assert!(!grace.lasts(TIMEOUT + 2 * SECOND + 2 * 7 * COMPACTION_STEP));
    }
}
