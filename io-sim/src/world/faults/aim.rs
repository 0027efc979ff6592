//! Aimed faults: faults that are triggered when a member reaches a critical moment, such as its
//! election or the installation of a snapshot. Faults at random times seldom hit such a moment,
//! because it lasts about a millisecond.
//!
//! Each `Setup::Aim` names a moment, a probability, the kind of fault (`way`), and the fault's
//! longest duration in nanoseconds (`rest`).

use quorate_core::ids::MemberId;
use quorate_core::storage::EntryKind;

use crate::world::disk::Medium;
use crate::world::driver::{MILLISECOND, Phase, SECOND, World};
use crate::world::factory::Factory;
use crate::world::observe::{Observation, Observer};
use crate::world::plan::Setup;
use crate::world::plan::numbers::AimedFault;
use crate::world::rng::{Rng, per_mille};
use crate::world::turns::PlannedCrash;

/// Number of moments that any seed may draw: all before `NeedsRepair`, which is too rare.
const MOMENTS: u64 = Moment::NeedsRepair as u64;
/// A member loses power while it waits for its repair.
pub(crate) const AT_REPAIR: Setup = Setup::Aim {
    moment: Moment::NeedsRepair as u64,
    chance: 1 << 31,
    way: AimedFault::CutAndCrash as u64,
    rest: 3 * SECOND,
};

/// Draws the aimed faults of a seed. Half of all seeds have none.
pub(crate) fn draw(rng: &mut Rng) -> Vec<Setup> {
    let count = *rng.pick(&[0, 0, 0, 1, 2, 4]);
    let aim = |_| Setup::Aim {
        moment: rng.below(MOMENTS),
        chance: per_mille(*rng.pick(&[100, 300, 600])).into(),
        way: *rng.pick(AimedFault::ALL) as u64,
        rest: *rng.pick(&[20 * MILLISECOND, 500 * MILLISECOND, 3 * SECOND]),
    };
    (0..count).map(aim).collect()
}

/// A moment of change, with its number in [`Setup::Aim`].
#[derive(Clone, Copy)]
pub(crate) enum Moment {
    Elected = 0,
    WritesSnapshot = 1,
    InstalledSnapshot = 2,
    WritesChange = 3,
    AppliedChange = 4,
    Started = 5,
    CutsLog = 6,
    NeedsRepair = 7,
}

impl Moment {
    /// The member that is at a moment of change, and that moment.
    pub(crate) fn of(seen: &Observation) -> Option<(MemberId, Self)> {
        let (member, moment) = match seen {
            Observation::Role { member, role } if role.is_leader => (member, Self::Elected),
            Observation::Persisting { member, snapshot: Some(_), .. } => {
                (member, Self::WritesSnapshot)
            }
            Observation::Installed { member, .. } => (member, Self::InstalledSnapshot),
            Observation::Persisting { member, entries, .. }
                if entries.iter().any(|entry| entry.kind != EntryKind::Normal) =>
            {
                (member, Self::WritesChange)
            }
            Observation::ConfState { member, .. } => (member, Self::AppliedChange),
            Observation::Started { member, .. } => (member, Self::Started),
            Observation::Cut { member, .. } => (member, Self::CutsLog),
            _ => return None,
        };
        Some((*member, moment))
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Injects the faults that are aimed at the moment `reached`. The member may be in the middle
    /// of executing its outputs, so a crash is only planned here, and happens at a later output.
    pub(crate) fn aim(&mut self, member: MemberId, reached: Moment) {
        let Some(node) = self.machine_of(member).filter(|_| self.phase == Phase::Faults) else {
            return;
        };
        for setup_index in 0..self.setup.len() {
            let Setup::Aim { moment, chance, way, rest } = self.setup[setup_index] else {
                continue;
            };
            if moment != reached as u64 || !self.aim_rng.hits(chance as u32) {
                continue;
            }
            let rest = self.aim_rng.between(MILLISECOND, rest);
            self.note(Some(node), || format!("! aim {moment} {way} {rest}"));
            self.count_fired("aimed");
            match AimedFault::of(way) {
                AimedFault::Crash => {
                    let outputs = self.aim_rng.below(8);
                    self.nodes[node].planned_crash = Some(PlannedCrash { outputs, rest });
                }
                AimedFault::Cut => drop(self.cut(1 << node, !(1 << node), true, rest)),
                AimedFault::CutAndCrash => {
                    self.cut(1 << node, !(1 << node), true, rest);
                    let outputs = self.aim_rng.below(16);
                    let rest = rest / 2;
                    self.nodes[node].planned_crash = Some(PlannedCrash { outputs, rest });
                }
                AimedFault::StallStore => {
                    let until = self.now().saturating_add(rest).min(self.plan.healing());
                    self.nodes[node].disk.pace.stall(Medium::Store, until);
                }
            }
        }
    }
}
