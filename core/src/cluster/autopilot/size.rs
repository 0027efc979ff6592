//! Computes the wanted number of voters. Voters that were added by hand since the size was set
//! raise that number, so that an external tool which manages members gets the size that it asks
//! for.

use crate::member::{Facts, Roster};

/// The number of voters that the autopilot keeps; 0 if it was never on.
pub fn voters_wanted(facts: &Facts) -> usize {
    match facts.roster.voters() {
        0 => 0,
        set => facts.voters().count().clamp(set, set + count_added(facts)),
    }
}

/// Whether the size is set to this number, and includes all voters that were added by hand.
pub fn has_size(facts: &Facts, voters: u32) -> bool {
    facts.roster.voters == voters && count_added(facts) == 0
}

fn count_added(facts: &Facts) -> usize {
    let Roster { members, counted, .. } = &*facts.roster;
    facts.voters().filter(|it| !members.contains(&it.id) && !counted.contains(&it.id)).count()
}
