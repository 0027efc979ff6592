//! Draws a plan from a seed (swarm testing).
//!
//! A plan is what is decided before a run: the shape (size of the cluster and its load), the fault
//! profile (latencies and probabilities of random faults), and the timed faults and calls.
//!
//! Each seed first selects the kinds of faults and their strength: most bugs need a few kinds of
//! faults often, not all kinds rarely.
//!
//! Half of all seeds also have unusual conditions: sizes over orders of magnitude, extreme numbers,
//! short lifetimes, alarms, and shortages.

use quorate_core::tight_limits::TightLimit;
use quorate_proto::authpb::permission::Type;

use super::numbers::SPAN_ALL;
use super::{
    AuthChange, ClientCall, FaultProfile, MemberChange, Plan, Shape, TimedAuthChange, TimedCall,
    TimedMemberChange, faults, load,
};
use crate::world::driver::SECOND;
use crate::world::rng::{Purpose, Rng, per_mille};

/// The interval of an operator's regular work, in seeds that need it.
pub(super) const UPKEEP_MS: u64 = 2_000;
/// The user and the role root.
const ROOT: u64 = 0;
/// Maximum number of roles besides root.
const ROLES: u64 = 3;

/// The parts of a schedule. Each has its own random numbers, so that a change to the way in which
/// one is drawn leaves the others as they are.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stream {
    Size,
    Shape,
    FaultProfile,
    Quorum,
    Calls,
    MemberChanges,
    AuthChanges,
    Faults,
    Setup,
    Settings,
    Leadership,
    Machines,
    Clients,
    Limits,
    BadDays,
    Insisting,
    WorstDay,
    StoreLag,
    Statuses,
    Updates,
}

impl Stream {
    pub(super) fn rng(self, seed: u64) -> Rng {
        Rng::new(seed, Purpose::Swarm, self as u64)
    }
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64, shape: Shape) -> Self {
        let rng = &mut Stream::Shape.rng(seed);
        let is_unusual = rng.one_in(2);
        let mut shape = draw_shape(shape, is_unusual, rng);
        let client_calls = load::draw(&shape, is_unusual, &mut Stream::Calls.rng(seed));
        let is_bulky = |it: &TimedCall| {
            matches!(it.client_call, ClientCall::Fill { .. } | ClientCall::Large { .. })
        };
        // The keys of these calls could exceed a small quota permanently, so there is no quota.
        if client_calls.iter().any(is_bulky) {
            shape.quota_bytes = 0;
        }
        let plan = Self {
            seed,
            shape,
            fault_profile: draw_fault_profile(&mut Stream::FaultProfile.rng(seed)),
            quorum: draw_quorum(&shape, &mut Stream::Quorum.rng(seed)),
            faults: Vec::new(),
            client_calls,
            member_changes: draw_member_changes(&shape, &mut Stream::MemberChanges.rng(seed)),
            auth_changes: draw_auth_changes(&shape, &mut Stream::AuthChanges.rng(seed)),
        };
        Self { faults: faults::draw(&plan, is_unusual, &mut Stream::Faults.rng(seed)), ..plan }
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
        let client_calls = load::draw(&shape, false, &mut Stream::Calls.rng(seed));
        Self { seed, shape, fault_profile, quorum, client_calls, ..Self::default() }
    }
}

/// Random times before the faults end, `mean` nanoseconds apart on average; none if that is 0.
pub(super) fn draw_times(mean: u64, shape: &Shape, rng: &mut Rng) -> Vec<u64> {
    let first = Some(rng.below(2 * mean));
    let times = std::iter::successors(first, |at| Some(at + 1 + rng.below(2 * mean)));
    times.take_while(|at| mean > 0 && *at < shape.seconds * SECOND).collect()
}

/// A random row of the table in one of `n` cases, and otherwise 0.
pub(super) fn sometimes(n: u64, table: &[u64], rng: &mut Rng) -> u64 {
    if rng.one_in(n) { *rng.pick(table) } else { 0 }
}

fn draw_shape(mut shape: Shape, is_unusual: bool, rng: &mut Rng) -> Shape {
    // Some seeds get so few keys that the store is often empty.
    if rng.one_in(12) {
        shape.keys = *rng.pick(&[1, 2, 5]);
    }
    if rng.one_in(2) {
        shape.spares = rng.between(1, 4);
    }
    if rng.one_in(4) {
        shape.users = rng.between(1, 3);
    }
    if is_unusual {
        shape.token_ms = sometimes(2, &[1_000, 4_000, 15_000], rng);
        shape.auto_compact_ms = sometimes(3, &[1_000, 5_000, 20_000], rng);
        shape.quota_bytes = sometimes(6, &[256, 512, 1_024, 2_048, 4_096], rng) << 10;
        shape.extremes = rng.flag();
        shape.upkeep_ms = UPKEEP_MS;
    }
    shape
}

fn draw_fault_profile(rng: &mut Rng) -> FaultProfile {
    let chance = |rng: &mut Rng, table| per_mille(sometimes(2, table, rng) as u32).into();
    let peer_us = *rng.pick(&[100, 250, 1_000, 10_000, 40_000]);
    FaultProfile {
        peer_us,
        client_us: *rng.pick(&[100, 250, 1_000, 10_000]),
        drop: chance(rng, &[1, 5, 20, 100]),
        duplicate: chance(rng, &[1, 5, 20, 100]),
        reorder: chance(rng, &[1, 5, 20, 100]),
        slow: chance(rng, &[1, 5, 20, 100]),
        misdeliver: chance(rng, &[1, 3, 20]),
        request_lost: chance(rng, &[1, 5, 20]),
        reply_lost: chance(rng, &[1, 5, 20]),
        reset: chance(rng, &[1, 3]),
        image_cut: chance(rng, &[100, 300, 600]),
        drift_ppm: *rng.pick(&[0, 50, 50, 50, 500, 50_000]),
        step_us: sometimes(2, &[50, 1_000], rng),
        credit_ms: *rng.pick(&[0, 10, 500, 5_000, 20_000]),
        checkpoint_ms: *rng.pick(&[300_000, 300_000, 2_000, 4_000]),
        progress_ms: *rng.pick(&[600_000, 600_000, 10_000, 1_000]),
        refuse: chance(rng, &[1, 10, 50]),
        image_twice: chance(rng, &[20, 100, 300]),
        image_late: chance(rng, &[20, 100, 300]),
        snapshot_count: sometimes(2, &[100, 20, 5], rng),
        catchup_entries: sometimes(2, &[21, 4, 1], rng),
        pinch: if rng.one_in(2) { draw_tight_limits(peer_us, rng) } else { 0 },
    }
}

/// Draws which of the members' internal limits are made tiny, as a bit mask. Each has a probability
/// of one in four.
fn draw_tight_limits(peer_us: u64, rng: &mut Rng) -> u64 {
    let limits = rng.bits() & rng.bits() & ((1 << TightLimit::COUNT) - 1);
    // At one entry for each round trip of 80 ms, clients that try again outrun the log.
    let is_slow = peer_us >= 40_000 && limits & bit(TightLimit::AppendBytes) != 0;
    if is_slow { limits & !bit(TightLimit::AppendsInFlight) } else { limits }
}

/// The bit of a limit in [`FaultProfile::pinch`].
pub(super) const fn bit(limit: TightLimit) -> u64 {
    1 << limit as u32
}

/// Draws the machines that are healthy once faults end, as a bit mask: a majority of the first
/// members, and any of the spare machines.
fn draw_quorum(shape: &Shape, rng: &mut Rng) -> u64 {
    let size = rng.between(shape.nodes / 2 + 1, shape.nodes);
    let mut quorum = 0_u64;
    while u64::from(quorum.count_ones()) < size {
        quorum |= 1 << rng.below(shape.nodes);
    }
    quorum | rng.below(1 << shape.spares) << shape.nodes
}

/// Membership changes of each kind, with a random rate per kind. Additions always occur.
fn draw_member_changes(shape: &Shape, rng: &mut Rng) -> Vec<TimedMemberChange> {
    let mut all = Vec::new();
    if shape.spares == 0 {
        return all;
    }
    for &kind in MemberChange::KINDS {
        let one_in = if matches!(kind, MemberChange::Add { .. }) { 1 } else { 2 };
        for at in draw_times(sometimes(one_in, &[4, 10, 25], rng) * SECOND, shape, rng) {
            all.push(TimedMemberChange { at, member_change: draw_member_change(kind, rng) });
        }
    }
    all.sort_by_key(|it| it.at);
    all
}

fn draw_member_change(kind: MemberChange, rng: &mut Rng) -> MemberChange {
    use MemberChange::*;
    let place = rng.below(16);
    match kind {
        Add { .. } => Add { learner: rng.flag() },
        Promote {} | RemoveLeader {} | RemoveSilent {} => kind,
        Remove { .. } => Remove { place },
        Replace { .. } => Replace { place },
        Update { .. } => Update { place },
        MoveLeader { .. } => MoveLeader { place },
    }
}

/// First the initial users, roles and permissions, then auth changes of each kind, with a random
/// rate per kind.
pub(super) fn draw_auth_changes(shape: &Shape, rng: &mut Rng) -> Vec<TimedAuthChange> {
    use AuthChange::*;
    if shape.users == 0 {
        return Vec::new();
    }
    let mut first = vec![AddUser { user: ROOT }, Grant { user: ROOT, role: ROOT }];
    first.extend((1..=shape.users).map(|user| AddUser { user }));
    for role in 1..=ROLES {
        first.push(AddRole { role });
        let permit = Permit { role, key: 0, span: 0, kind: 0 };
        first.extend((0..3).map(|_| draw_auth_change(permit, shape, rng)));
    }
    first.extend((1..=shape.users).map(|user| Grant { user, role: 1 + user % ROLES }));
    first.push(Enable {});
    let mut all: Vec<_> = first.into_iter().map(|order| TimedAuthChange { at: 0, order }).collect();
    for &kind in AuthChange::KINDS {
        for at in draw_times(sometimes(2, &[2, 5, 15], rng) * SECOND, shape, rng) {
            let order = draw_auth_change(kind, shape, rng);
            all.push(TimedAuthChange { at, order });
            // Disabled authentication and deleted users are soon restored.
            let order = match order {
                Disable {} => Enable {},
                DeleteUser { user } => AddUser { user },
                DeleteRole { role } => AddRole { role },
                _ => continue,
            };
            all.push(TimedAuthChange { at: at + rng.below(2 * SECOND), order });
        }
    }
    all.sort_by_key(|it| it.at);
    all
}

fn draw_auth_change(kind: AuthChange, shape: &Shape, rng: &mut Rng) -> AuthChange {
    use AuthChange::*;
    let user = rng.between(1, shape.users);
    let role = rng.between(1, ROLES);
    // Few distinct ranges, so that a forbidden range was often permitted before, or is next to one
    // that is.
    let key = 10 * rng.below(shape.keys.div_ceil(10));
    let span = *rng.pick(&[10, 10, 20, SPAN_ALL]);
    let access = *rng.pick(&[Type::Read, Type::Write, Type::Readwrite]);
    match kind {
        Enable {} | Disable {} => kind,
        AddUser { .. } => AddUser { user },
        DeleteUser { .. } => DeleteUser { user },
        ChangePassword { .. } => ChangePassword { user },
        AddRole { .. } => AddRole { role },
        DeleteRole { .. } => DeleteRole { role },
        Grant { .. } => Grant { user, role },
        Withdraw { .. } => Withdraw { user, role },
        Permit { .. } => Permit { role, key, span, kind: access as u64 },
        Forbid { .. } => Forbid { role, key, span },
    }
}
