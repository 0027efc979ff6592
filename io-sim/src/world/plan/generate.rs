//! Draws a plan from a seed (swarm testing).
//!
//! Each seed first selects the kinds of faults and their strength: most bugs need a few kinds of
//! faults often, not all kinds rarely.

use quorate_core::storage::Table;
use quorate_core::tight_limits::TightLimit;

use super::calls::SPAN_ALL;
use super::choices::Choice;
use super::load::random_calls;
use super::varied::is_shortage;
use super::{
    AuthChange, Fault, FaultProfile, MemberChange, Plan, Replacement, Shape, TimedAuthChange,
    TimedFault, TimedMemberChange,
};
use crate::world::driver::{MILLISECOND, SECOND};
use crate::world::rng::{Purpose, Rng, per_mille};

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64, shape: Shape) -> Self {
        let shape = with_few_keys(seed, shape);
        let mut swarm = Choice::BasicFaults.rng(seed);
        let mut further = Choice::FurtherFaults.rng(seed);
        let fault_profile = with_further_faults(random_fault_profile(&mut swarm), &mut further);
        let client_calls = random_calls(seed, &shape);
        let plan = Self { seed, shape, fault_profile, client_calls, ..Self::default() };
        let plan = plan.with_member_changes();
        let families = Families::draw(&mut swarm, &mut further, plan.machines());
        let quorum = plan.quorum | draw_quorum(shape.nodes, &mut swarm);
        let faults = with_bursts(seed, families.faults(&plan));
        Self { quorum, faults, ..plan }
            .with_auth_changes()
            .with_tight_limits()
            .with_variety()
            .with_mistakes()
    }

    /// In a quarter of all seeds there are users, and an auth admin changes their permissions.
    fn with_auth_changes(self) -> Self {
        let mut rng = Choice::AuthChanges.rng(self.seed);
        if rng.below(4) > 0 {
            return self;
        }
        let shape = Shape { users: rng.between(1, 3), ..self.shape };
        let auth_changes = random_auth_changes(self.seed, &shape, &mut rng);
        Self { shape, auth_changes, ..self }
    }

    /// In half of all seeds, every fourth limit in the members is tightened.
    fn with_tight_limits(self) -> Self {
        let mut rng = Choice::TightLimits.rng(self.seed);
        if rng.below(2) > 0 {
            return self;
        }
        let mut pinch = rng.bits() & rng.bits() & ((1 << TightLimit::COUNT) - 1);
        // At one entry for each round trip of 80 ms, clients that try again outrun the log.
        let bit = |limit: TightLimit| 1 << limit as u32;
        if self.fault_profile.peer_us >= 40_000 && pinch & bit(TightLimit::AppendBytes) != 0 {
            pinch &= !bit(TightLimit::AppendsInFlight);
        }
        Self { fault_profile: FaultProfile { pinch, ..self.fault_profile }, ..self }
    }

    /// In half of all seeds there are spare machines, and an operator changes the membership.
    fn with_member_changes(self) -> Self {
        let mut rng = Choice::MemberChanges.rng(self.seed);
        let spares = maybe(&mut rng, &[1, 2, 3, 4]);
        if spares == 0 {
            return self;
        }
        let shape = Shape { spares, ..self.shape };
        let more = rng.below(1 << spares) << shape.nodes;
        let member_changes = random_member_changes(self.seed, &shape, &mut rng);
        Self { shape, quorum: self.quorum | more, member_changes, ..self }
    }

    /// The plan of a seed without faults, for measurements.
    pub fn calm(seed: u64, shape: Shape) -> Self {
        let fault_profile = FaultProfile {
            peer_us: 200,
            client_us: 200,
            checkpoint_ms: 300_000,
            progress_ms: 600_000,
            ..FaultProfile::default()
        };
        let quorum = (1 << shape.nodes) - 1;
        let client_calls = random_calls(seed, &shape);
        Self { seed, shape, fault_profile, quorum, client_calls, ..Self::default() }
    }
}

/// In some seeds there are so few keys that often none exists.
fn with_few_keys(seed: u64, shape: Shape) -> Shape {
    let mut rng = Choice::FewKeys.rng(seed);
    if rng.below(12) > 0 { shape } else { Shape { keys: *rng.pick(&[1, 2, 5]), ..shape } }
}

/// In a third of all seeds, half of the faults strike right after the one before: while the cluster
/// still deals with that. Disks are not lost so close together.
fn with_bursts(seed: u64, mut faults: Vec<TimedFault>) -> Vec<TimedFault> {
    let mut rng = Choice::Bursts.rng(seed);
    let has_losses = faults.iter().any(|it| is_loss(&it.fault));
    if has_losses || rng.below(3) > 0 {
        return faults;
    }
    for place in 1..faults.len() {
        if rng.below(2) == 0 {
            faults[place].at = faults[place - 1].at + rng.below(50 * MILLISECOND);
        }
    }
    faults.sort_by_key(|timed_fault| timed_fault.at);
    faults
}

/// A random strength, which is 0 in half of all seeds.
fn maybe(rng: &mut Rng, table: &[u64]) -> u64 {
    if rng.below(2) == 0 { 0 } else { *rng.pick(table) }
}

fn random_fault_profile(rng: &mut Rng) -> FaultProfile {
    let chances = [1, 5, 20, 100].map(|n| u64::from(per_mille(n)));
    let rare = [1, 3].map(|n| u64::from(per_mille(n)));
    FaultProfile {
        peer_us: *rng.pick(&[100, 250, 1_000, 10_000, 40_000]),
        client_us: *rng.pick(&[100, 250, 1_000, 10_000]),
        drop: maybe(rng, &chances),
        duplicate: maybe(rng, &chances),
        reorder: maybe(rng, &chances),
        slow: maybe(rng, &chances),
        misdeliver: maybe(rng, &[rare[0], rare[1], u64::from(per_mille(20))]),
        request_lost: maybe(rng, &chances[..3]),
        reply_lost: maybe(rng, &chances[..3]),
        reset: maybe(rng, &rare),
        image_cut: maybe(rng, &[100, 300, 600].map(|n| u64::from(per_mille(n)))),
        drift_ppm: *rng.pick(&[0, 50, 50, 50, 500, 50_000]),
        step_us: *rng.pick(&[0, 0, 50, 1_000]),
        credit_ms: *rng.pick(&[0, 10, 500, 5_000, 20_000]),
        checkpoint_ms: *rng.pick(&[300_000, 300_000, 2_000, 4_000]),
        progress_ms: *rng.pick(&[600_000, 600_000, 10_000, 1_000]),
        ..FaultProfile::default()
    }
}

/// Refused proposals, and how often snapshots are made and go wrong.
fn with_further_faults(fault_profile: FaultProfile, rng: &mut Rng) -> FaultProfile {
    let chances = [20, 100, 300].map(|n| u64::from(per_mille(n)));
    FaultProfile {
        refuse: maybe(rng, &[1, 10, 50].map(|n| u64::from(per_mille(n)))),
        image_twice: maybe(rng, &chances),
        image_late: maybe(rng, &chances),
        snapshot_count: *rng.pick(&[0, 0, 0, 100, 20, 5]),
        catchup_entries: *rng.pick(&[0, 0, 0, 21, 4, 1]),
        ..fault_profile
    }
}

/// A random majority.
fn draw_quorum(nodes: u64, rng: &mut Rng) -> u64 {
    let least = nodes / 2 + 1;
    let size = rng.between(least, nodes);
    let mut quorum = 0_u64;
    while u64::from(quorum.count_ones()) < size {
        quorum |= 1 << rng.below(nodes);
    }
    quorum
}

/// Membership changes of each kind, with a random rate per kind. Additions always occur.
fn random_member_changes(seed: u64, shape: &Shape, swarm: &mut Rng) -> Vec<TimedMemberChange> {
    let mut all = Vec::new();
    for (place, &kind) in MemberChange::KINDS.iter().enumerate() {
        let paces = [4, 10, 25];
        let mean = match kind {
            MemberChange::Add { .. } => *swarm.pick(&paces) * SECOND,
            _ => maybe(swarm, &paces) * SECOND,
        };
        let mut rng = Rng::new(seed, Purpose::Operator, place as u64);
        let mut at = rng.below(2 * mean);
        while mean > 0 && at < shape.seconds * SECOND {
            all.push(TimedMemberChange { at, member_change: random_member_change(kind, &mut rng) });
            at += 1 + rng.below(2 * mean);
        }
    }
    all.sort_by_key(|planned_change| planned_change.at);
    all
}

fn random_member_change(kind: MemberChange, rng: &mut Rng) -> MemberChange {
    let place = rng.below(16);
    match kind {
        MemberChange::Add { .. } => MemberChange::Add { learner: rng.below(2) },
        MemberChange::Promote { .. } => MemberChange::Promote {},
        MemberChange::Remove { .. } => MemberChange::Remove { place },
        MemberChange::RemoveLeader { .. } => MemberChange::RemoveLeader {},
        MemberChange::RemoveSilent { .. } => MemberChange::RemoveSilent {},
        MemberChange::Replace { .. } => MemberChange::Replace { place },
        MemberChange::Update { .. } => MemberChange::Update { place },
        MemberChange::MoveLeader { .. } => MemberChange::MoveLeader { place },
    }
}

/// Maximum number of roles besides root.
const ROLES: u64 = 3;
/// Places of the auth admin's random numbers, far from those of the membership changes.
const FIRST_PERMISSIONS: u64 = AUTH_CHANGES - 1;
const AUTH_CHANGES: u64 = 1 << 32;

/// First the initial users, roles and permissions, then auth changes of each kind, with a random
/// rate per kind.
fn random_auth_changes(seed: u64, shape: &Shape, swarm: &mut Rng) -> Vec<TimedAuthChange> {
    let mut rng = Rng::new(seed, Purpose::Operator, FIRST_PERMISSIONS);
    let mut orders = vec![AuthChange::AddUser { user: 0 }, AuthChange::Grant { user: 0, role: 0 }];
    orders.extend((1..=shape.users).map(|user| AuthChange::AddUser { user }));
    let permit = AuthChange::Permit { role: 0, key: 0, span: 0, kind: 0 };
    for role in 1..=ROLES {
        orders.push(AuthChange::AddRole { role });
        orders.extend((0..3).map(|_| random_auth_change(permit, shape, &mut rng)));
    }
    orders.extend((1..=shape.users).map(|user| AuthChange::Grant { user, role: 1 + user % ROLES }));
    orders.push(AuthChange::Enable {});
    let mut all: Vec<_> =
        orders.into_iter().map(|order| TimedAuthChange { at: 0, order }).collect();
    for (place, &kind) in AuthChange::KINDS.iter().enumerate() {
        let mean = maybe(swarm, &[2, 5, 15]) * SECOND;
        let mut rng = Rng::new(seed, Purpose::Operator, AUTH_CHANGES + place as u64);
        let mut at = rng.below(2 * mean);
        while mean > 0 && at < shape.seconds * SECOND {
            all.push(TimedAuthChange { at, order: random_auth_change(kind, shape, &mut rng) });
            // Disabled authentication and deleted users are soon restored.
            let again = match all.last().map(|planned_auth| planned_auth.order) {
                Some(AuthChange::Disable {}) => Some(AuthChange::Enable {}),
                Some(AuthChange::DeleteUser { user }) => Some(AuthChange::AddUser { user }),
                Some(AuthChange::DeleteRole { role }) => Some(AuthChange::AddRole { role }),
                _ => None,
            };
            let rest = rng.below(2 * SECOND);
            all.extend(again.map(|order| TimedAuthChange { at: at + rest, order }));
            at += 1 + rng.below(2 * mean);
        }
    }
    all.sort_by_key(|planned_auth| planned_auth.at);
    all
}

fn random_auth_change(kind: AuthChange, shape: &Shape, rng: &mut Rng) -> AuthChange {
    let (user, role) = (1 + rng.below(shape.users), 1 + rng.below(ROLES));
    // Few distinct ranges, so that a forbidden range was often permitted before, or is next to one
    // that is.
    let (key, span) = (10 * rng.below(shape.keys.div_ceil(10)), *rng.pick(&[10, 10, 20, SPAN_ALL]));
    match kind {
        AuthChange::Enable { .. } => AuthChange::Enable {},
        AuthChange::Disable { .. } => AuthChange::Disable {},
        AuthChange::AddUser { .. } => AuthChange::AddUser { user },
        AuthChange::DeleteUser { .. } => AuthChange::DeleteUser { user },
        AuthChange::ChangePassword { .. } => AuthChange::ChangePassword { user },
        AuthChange::AddRole { .. } => AuthChange::AddRole { role },
        AuthChange::DeleteRole { .. } => AuthChange::DeleteRole { role },
        AuthChange::Grant { .. } => AuthChange::Grant { user, role },
        AuthChange::Withdraw { .. } => AuthChange::Withdraw { user, role },
        AuthChange::Permit { .. } => AuthChange::Permit { role, key, span, kind: rng.below(3) },
        AuthChange::Forbid { .. } => AuthChange::Forbid { role, key, span },
    }
}

/// Number of kinds, at the start of [`Fault::KINDS`], that [`Choice::BasicFaults`] decides on.
const BASIC_KINDS: usize = 17;
/// Faults after which a member needs all data again. They are rarer than others, because otherwise
/// the cluster would seldom be complete.
const fn is_loss(fault: &Fault) -> bool {
    matches!(fault, Fault::ReplaceDisk { .. } | Fault::LoseRows { .. })
}

const fn needs_others(fault: &Fault) -> bool {
    use Fault::{Clog, Cut, IsolateLeader, Misroute, MoveLeader, ReplaceDisk, Reset};
    matches!(
        fault,
        Cut { .. } | IsolateLeader { .. } | Clog { .. } | Reset { .. } | Misroute { .. }
    ) || matches!(fault, MoveLeader { .. } | ReplaceDisk { .. })
}

/// Mean interval of each kind of fault; 0: never.
struct Families {
    mean_ns: Vec<u64>,
}

impl Families {
    fn draw(rng: &mut Rng, further: &mut Rng, machines: usize) -> Self {
        let draw = |(place, kind): (usize, &Fault)| {
            if is_shortage(kind) {
                return 0;
            }
            let rng = if place < BASIC_KINDS { &mut *rng } else { &mut *further };
            let mean = match is_loss(kind) {
                true if rng.below(8) > 0 => 0,
                true => *rng.pick(&[5, 10, 20]) * SECOND,
                false => maybe(rng, &[3, 8, 20, 60]) * SECOND,
            };
            if machines == 1 && needs_others(kind) { 0 } else { mean }
        };
        Self { mean_ns: Fault::KINDS.iter().enumerate().map(draw).collect() }
    }

    fn faults(&self, plan: &Plan) -> Vec<TimedFault> {
        let mut all = Vec::new();
        for (place, (&kind, &mean)) in Fault::KINDS.iter().zip(&self.mean_ns).enumerate() {
            if mean == 0 {
                continue;
            }
            let mut rng = Rng::new(plan.seed, Purpose::Fault, place as u64);
            let mut at = rng.below(2 * mean);
            while at < plan.healing() {
                draw_fault(kind, at, plan.machines_at(at), &mut rng, &mut all);
                at += 1 + rng.below(2 * mean);
            }
        }
        all.sort_by_key(|timed_fault| timed_fault.at);
        all
    }
}

/// Duration of a fault: mostly short, sometimes long enough for any consequence.
fn draw_rest(rng: &mut Rng) -> u64 {
    let most = *rng.pick(&[10, 100, 500, 2_000, 2_000, 5_000, 15_000]);
    rng.between(1, most) * MILLISECOND
}

fn draw_fault(kind: Fault, at: u64, nodes: u64, rng: &mut Rng, all: &mut Vec<TimedFault>) {
    let node = rng.below(nodes);
    let rest = draw_rest(rng);
    let outputs_max = 1 << rng.below(6);
    let outputs = rng.below(outputs_max);
    let frozen = rng.below(2);
    let (from, to) = (node, (node + 1 + rng.below(nodes.max(2) - 1)) % nodes);
    let fault = match kind {
        Fault::Crash { .. } => Fault::Crash { node, outputs, rest },
        Fault::CrashLeader { .. } => Fault::CrashLeader { outputs, rest },
        Fault::CrashAll { .. } => Fault::CrashAll { rest: rest.min(3 * SECOND) },
        Fault::Pause { .. } => Fault::Pause { node, rest, frozen },
        Fault::PauseLeader { .. } => Fault::PauseLeader { rest, frozen },
        Fault::Cut { .. } => return draw_cut(at, nodes, rng, all),
        Fault::IsolateLeader { .. } => Fault::IsolateLeader { way: rng.below(3), rest },
        Fault::Clog { .. } => Fault::Clog { from, to, rest },
        Fault::Reset { .. } => Fault::Reset { from, to },
        Fault::CutClients { .. } => Fault::CutClients { node, way: rng.below(3), rest },
        Fault::SlowDisk { .. } => Fault::SlowDisk { node, percent: rng.between(200, 10_000), rest },
        Fault::StallDisk { .. } => Fault::StallDisk { node, rest },
        Fault::HangDisk { .. } => Fault::HangDisk { node, rest },
        Fault::FailSync { .. } => Fault::FailSync { node, rest },
        Fault::LagApply { .. } => {
            Fault::LagApply { node, step: rng.between(1, 200) * MILLISECOND, rest }
        }
        Fault::TurnClock { .. } => {
            let most = *rng.pick(&[50, 500, 50_000]);
            Fault::TurnClock { node, pace: 1_000_000 - most + rng.below(2 * most + 1) }
        }
        Fault::StallStore { .. } => Fault::StallStore { node, rest },
        Fault::Misroute { .. } => {
            let at = (0..nodes).filter(|at| ![from, to].contains(at)).max().unwrap_or(from);
            Fault::Misroute { from, to, at, rest }
        }
        Fault::ReplaceDisk { .. } => return draw_replaced_disk(at, nodes, rng, all),
        Fault::LoseRows { .. } => {
            let (table, how) = (rng.below(Table::ALL.len() as u64), rng.below(4));
            let share = *rng.pick(&[1, 10, 100, 500]);
            Fault::LoseRows { node, table, how, share, rest }
        }
        Fault::MoveLeader { .. } => Fault::MoveLeader { node },
        Fault::FillDisk { .. }
        | Fault::Starve { .. }
        | Fault::RewriteFiles { .. }
        | Fault::Damage { .. } => unreachable!("`varied` draws the shortages"),
    };
    all.push(TimedFault { at, fault });
}

/// A member that forgets its data matters most while others are behind. So in half of the cases it
/// meets only members that were cut off before.
fn draw_replaced_disk(at: u64, nodes: u64, rng: &mut Rng, all: &mut Vec<TimedFault>) {
    let mut add_fault = |at, fault| all.push(TimedFault { at, fault });
    let node = rng.below(nodes);
    let existing = *rng.pick(&[Replacement::SameFlags, Replacement::Existing]) as u64;
    let orderly = rng.below(2);
    let rest = match rng.below(2) {
        0 => rng.between(1, 50) * MILLISECOND,
        _ => draw_rest(rng),
    };
    let before = rng.between(500, 5_000) * MILLISECOND;
    let after = rng.between(1_000, 8_000) * MILLISECOND;
    let replace = Fault::ReplaceDisk { node, existing, orderly, rest };
    let behind: Vec<u64> = (1..=nodes / 2).map(|n| (node + n) % nodes).collect();
    let set = behind.iter().map(|node| 1 << node).sum();
    let everyone = (1_u64 << nodes) - 1;
    let cut_off = |set: u64, rest| Fault::Cut { from: set, to: everyone & !set, both: 1, rest };
    let at = match rng.below(4) {
        0 | 1 => return add_fault(at, replace),
        2 => at,
        _ if behind.is_empty() => at,
        // One of those behind led, and still believes that it leads, because its clock stood still.
        _ => {
            add_fault(at, Fault::MoveLeader { node: behind[0] });
            let at = at + 500 * MILLISECOND;
            let rest = before + rng.below(500) * MILLISECOND;
            for &node in &behind {
                add_fault(at, Fault::Pause { node, rest, frozen: 1 });
            }
            at
        }
    };
    add_fault(at, cut_off(set, before));
    add_fault(at + before, replace);
    add_fault(at + before, cut_off(everyone & !set & !(1 << node), after));
}

/// A random partition.
fn draw_cut(at: u64, nodes: u64, rng: &mut Rng, all: &mut Vec<TimedFault>) {
    let rest = draw_rest(rng);
    let everyone = (1_u64 << nodes) - 1;
    let one = 1 << rng.below(nodes);
    let half = rng.below(everyone);
    let mut cut = |at, from, to, both, rest| {
        all.push(TimedFault { at, fault: Fault::Cut { from, to, both, rest } });
    };
    match rng.below(6) {
        0 => cut(at, one, everyone & !one, 1, rest),
        1 => cut(at, one, everyone & !one, 0, rest),
        2 => cut(at, everyone & !one, one, 0, rest),
        3 => cut(at, half, everyone & !half, 1, rest),
        4 => cut(at, half & !one, everyone & !half & !one, 1, rest),
        _ => {
            let flap = (rest / 10).max(MILLISECOND);
            for n in 0..5 {
                cut(at + 2 * n * flap, one, everyone & !one, 1, flap);
            }
        }
    }
}
