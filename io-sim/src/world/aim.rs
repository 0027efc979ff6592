//! Faults that strike a member at a moment of change. Faults at random times seldom do: such a
//! moment lasts a millisecond.

use quorate_core::output::Note;
use quorate_core::storage::EntryKind;

use super::disk::Medium;
use super::driver::{MILLISECOND, Phase, SECOND, World};
use super::node::{Build, PlannedCrash};
use super::observe::{Observation, Observer};
use super::plan::Setup;
use super::rng::{Rng, per_mille};

/// Moments that are frequent enough to be drawn for any seed.
const MOMENTS: u64 = 7;
const WAYS: u64 = 4;
/// A member loses power while it waits for its repair.
pub(super) const AT_REPAIR: Setup =
    Setup::Aim { moment: 7, chance: 1 << 31, way: 3, rest: 3 * SECOND };

/// The aimed faults of a seed: half of all have none.
pub(super) fn draw(rng: &mut Rng) -> Vec<Setup> {
    let count = *rng.pick(&[0, 0, 0, 1, 2, 4]);
    let aim = |_| Setup::Aim {
        moment: rng.below(MOMENTS),
        chance: per_mille(*rng.pick(&[100, 300, 600])).into(),
        way: rng.below(WAYS),
        rest: *rng.pick(&[20 * MILLISECOND, 500 * MILLISECOND, 3 * SECOND]),
    };
    (0..count).map(aim).collect()
}

/// The member that is at a moment of change, and the number of that moment in [`Setup::Aim`].
fn moment_of(seen: &Observation) -> Option<(quorate_core::ids::MemberId, u64)> {
    Some(match seen {
        Observation::Role { member, role } if role.is_leader => (*member, 0),
        Observation::Persisting { member, snapshot: Some(_), .. } => (*member, 1),
        Observation::Installed { member, .. } => (*member, 2),
        Observation::Persisting { member, entries, .. }
            if entries.iter().any(|entry| entry.kind != EntryKind::Normal) =>
        {
            (*member, 3)
        }
        Observation::ConfState { member, .. } => (*member, 4),
        Observation::Started { member, .. } => (*member, 5),
        Observation::Cut { member, .. } => (*member, 6),
        Observation::Noted { member, note: Note::Fenced { .. } } => (*member, 7),
        _ => return None,
    })
}

impl<B: Build, O: Observer> World<B, O> {
    /// Lets the faults strike that are aimed at this event. It may be in the middle of a turn, so
    /// they only take effect with the member's next step.
    pub(super) fn aim_at(&mut self, seen: &Observation) {
        let Some((member, now_at)) = moment_of(seen).filter(|_| self.phase == Phase::Faults) else {
            return;
        };
        let Some(node) = self.machine_of(member) else { return };
        for place in 0..self.setup.len() {
            let Setup::Aim { moment, chance, way, rest } = self.setup[place] else { continue };
            if moment != now_at || !self.aim_rng.hits(chance as u32) {
                continue;
            }
            let rest = self.aim_rng.between(MILLISECOND, rest);
            self.note(Some(node), || format!("! aim {moment} {way} {rest}"));
            self.count_fired("aimed");
            match way {
                0 => {
                    let outputs = self.aim_rng.below(8);
                    self.nodes[node].planned_crash = Some(PlannedCrash { outputs, rest });
                }
                1 => drop(self.cut(1 << node, !(1 << node), true, rest)),
                3 => {
                    self.cut(1 << node, !(1 << node), true, rest);
                    let (outputs, rest) = (self.aim_rng.below(16), rest / 2);
                    self.nodes[node].planned_crash = Some(PlannedCrash { outputs, rest });
                }
                _ => {
                    let until = self.now().saturating_add(rest).min(self.plan.healing());
                    self.nodes[node].pace.stall(Medium::Store, until);
                }
            }
        }
    }
}
