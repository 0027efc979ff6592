//! Mistakes of operators, in a third of all seeds. They have their own random numbers, so that the
//! other calls and faults of a seed stay the same.

use super::choices::Choice;
use super::{Fault, Plan, TimedFault};
use crate::world::driver::{MILLISECOND, SECOND};

/// What a member finds at its start after [`Fault::ReplaceDisk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replacement {
    /// 0: an empty disk, and the flags it had.
    SameFlags,
    /// 1: an empty disk, and `--initial-cluster-state existing`.
    Existing,
    /// 2: an empty disk, and flags that name only the members before it, as under kubeadm. The
    /// first member names only itself, as `new`.
    GrownList,
    /// 3: the same, but all say `new`.
    ForgottenExisting,
    /// 4: a snapshot that was restored on this member only.
    Restored,
    /// 5: a copy of its directory from two seconds before it is stopped.
    OldCopy,
    /// 6: a store that the first release has filled, although the cluster has newer rules.
    LateRollback,
}

impl Replacement {
    const ALL: [Self; 7] = [
        Self::SameFlags,
        Self::Existing,
        Self::GrownList,
        Self::ForgottenExisting,
        Self::Restored,
        Self::OldCopy,
        Self::LateRollback,
    ];

    /// The replacement of that number in a schedule.
    pub fn of(number: u64) -> Self {
        Self::ALL.into_iter().find(|it| *it as u64 == number).unwrap_or(Self::SameFlags)
    }

    /// What happens to the member, for people.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::SameFlags => "gets an empty disk and starts as new",
            Self::Existing => "gets an empty disk and starts as existing",
            Self::GrownList => "gets an empty disk and names only earlier members",
            Self::ForgottenExisting => "gets an empty disk and names earlier members as new",
            Self::Restored => "is the only one to be restored from a snapshot, and starts",
            Self::OldCopy => "is copied, stops 2 s later and starts from that copy",
            Self::LateRollback => "is rolled back too late, and upgraded again",
        }
    }
}

impl Plan {
    /// Adds mistakes. The shape's number of machines must be final.
    pub(super) fn with_mistakes(mut self) -> Self {
        let mut rng = Choice::Mistakes.rng(self.seed);
        if rng.below(3) > 0 || self.machines() == 1 {
            return self;
        }
        let mean = *rng.pick(&[3, 6, 12]) * SECOND;
        // A store can be filled from the log only until that is cut.
        let mut at = rng.between(1_500, 4_000) * MILLISECOND;
        let mut kinds = &[Replacement::OldCopy, Replacement::LateRollback][..];
        while at < self.healing() {
            // The first member is the one whose flags can found a cluster.
            let node = if rng.below(3) == 0 { 0 } else { rng.below(self.machines() as u64) };
            let (existing, orderly) = (*rng.pick(kinds) as u64, rng.below(2));
            let rest = rng.between(100, 2_000) * MILLISECOND;
            let fault = Fault::ReplaceDisk { node, existing, orderly, rest };
            self.faults.push(TimedFault { at, fault });
            at += 1 + rng.below(2 * mean);
            kinds =
                &Replacement::ALL[Replacement::GrownList as usize..=Replacement::OldCopy as usize];
        }
        self.faults.sort_by_key(|timed_fault| timed_fault.at);
        self
    }
}
