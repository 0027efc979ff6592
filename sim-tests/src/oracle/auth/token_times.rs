//! The time for which a member must accept an unused token, and the time after which it must refuse
//! the token.
//!
//! ```text
//!   applied, or used        TTL          and an eighth
//!         |------- must be valid ------|----------|  must be invalid
//!                               '- a use in here may come too late to renew it
//! ```
//!
//! Each member measures these times independently, with its own clock.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};

use crate::oracle::liveness::Pace;

/// Maximum time until a busy member has renewed a token that was used.
const LAG: Duration = Duration::from_secs(4);

/// What is certain about a token on one member.
#[derive(Clone, Copy, Debug)]
struct Validity {
    /// The member must accept the token until then.
    valid_until: Time,
    /// The member must refuse the token from then on.
    invalid_from: Time,
}

/// The tokens of all members.
#[derive(Debug, Default)]
pub(super) struct TokenTimes {
    pace: Pace,
    /// The entries that issued tokens.
    issued: BTreeSet<u64>,
    applied: BTreeMap<MemberId, u64>,
    /// By member, and by the index of the entry that issued the token.
    validities: BTreeMap<(MemberId, u64), Validity>,
}

impl TokenTimes {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    /// The validity of a token that is issued or renewed at this time.
    fn validity_from(&self, at: Time) -> Validity {
        let ttl = self.pace.token_ttl;
        Validity {
            valid_until: at + self.pace.shortest(ttl),
            invalid_from: at + self.pace.longest(ttl + ttl / 8) + LAG,
        }
    }

    /// An entry issued a token.
    pub(super) fn issue(&mut self, index: u64) {
        self.issued.insert(index);
    }

    /// A member applied everything up to an entry.
    pub(super) fn apply(&mut self, at: Time, member: MemberId, index: u64) {
        let before = self.applied.insert(member, index).unwrap_or(0);
        let validity = self.validity_from(at);
        let new = self.issued.range(before + 1..=index.max(before + 1));
        self.validities.extend(new.map(|issued| ((member, *issued), validity)));
    }

    /// A member started or took over a snapshot: it knows no token from before.
    pub(super) fn forget(&mut self, member: MemberId, index: u64) {
        self.applied.insert(member, index);
        self.validities.retain(|(of, _), _| *of != member);
    }

    /// Notes a pause of a member. Its clock may have stood still, and it renewed no token
    /// meanwhile.
    pub(super) fn pause(&mut self, at: Time, member: MemberId) {
        let invalid_from = self.validity_from(at).invalid_from;
        let validities = self.validities.iter_mut().filter(|((of, _), _)| *of == member);
        validities.for_each(|(_, validity)| {
            *validity = Validity { valid_until: Time::ZERO, invalid_from }
        });
    }

    /// Whether a member may treat a token as valid, or as invalid, at this time. A token that is
    /// accepted is also renewed here.
    pub(super) fn allows(
        &mut self,
        at: Time,
        member: MemberId,
        issued: u64,
        is_valid: bool,
    ) -> bool {
        let next = self.validity_from(at);
        let Some(validity) = self.validities.get_mut(&(member, issued)) else { return true };
        if !is_valid {
            return at >= validity.valid_until;
        }
        let is_allowed = at < validity.invalid_from;
        validity.invalid_from = next.invalid_from;
        // A busy member renews the token up to `LAG` after its use. If the token may expire before
        // that, the use promises nothing.
        if at + LAG <= validity.valid_until {
            validity.valid_until = next.valid_until;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId(1);
    const ISSUED: u64 = 7;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn known() -> TokenTimes {
        let pace = Pace { token_ttl: Duration::from_secs(16), ..Pace::default() };
        let mut times = TokenTimes::new(pace);
        times.issue(7);
        times.apply(at(10), MEMBER, 9);
        times
    }

    #[test]
    fn a_token_ends_neither_early_nor_late() {
        assert!(!known().allows(at(25), MEMBER, ISSUED, false), "unused for 15 s of 16");
        assert!(known().allows(at(26), MEMBER, ISSUED, false));
        assert!(known().allows(at(31), MEMBER, ISSUED, true));
        assert!(!known().allows(at(32), MEMBER, ISSUED, true), "18 s, and 4 s for a busy member");
    }

    #[test]
    fn timely_use_renews_a_token() {
        let mut times = known();
        assert!(times.allows(at(20), MEMBER, ISSUED, true));
        assert!(!times.allows(at(35), MEMBER, ISSUED, false));
        assert!(
            times.allows(at(34), MEMBER, ISSUED, true),
            "the member may be too busy to renew it"
        );
        assert!(times.allows(at(36), MEMBER, ISSUED, false));
    }

    #[test]
    fn token_may_be_lost_after_a_pause_or_restart() {
        let mut times = known();
        times.pause(at(11), MEMBER);
        assert!(times.allows(at(12), MEMBER, ISSUED, false));
        assert!(!times.allows(at(33), MEMBER, ISSUED, true));
        times.forget(MEMBER, 9);
        assert!(times.allows(at(12), MEMBER, ISSUED, false));
    }
}
