//! Draws a plan from a seed (swarm testing).
//!
//! Each seed first selects the kinds of faults and their strength: most bugs need a few kinds of
//! faults often, not all kinds rarely.

use quorate_core::storage::Table;
use quorate_core::tight_limits::TightLimit;

use super::varied::is_shortage;
use super::{
    AuthChange, ClientCall, Fault, FaultProfile, MemberChange, Plan, Shape, TimedAuthChange,
    TimedCall, TimedFault, TimedMemberChange,
};
use crate::world::rng::{Purpose, Rng, per_mille};

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64, shape: Shape) -> Self {
        let shape = with_few_keys(seed, shape);
        let mut swarm = Rng::new(seed, Purpose::Swarm, 0);
        let mut later = Rng::new(seed, Purpose::Swarm, 1);
        let fault_profile = random_later_faults(random_fault_profile(&mut swarm), &mut later);
        let client_calls = random_calls(seed, &shape);
        let plan = Self { seed, shape, fault_profile, client_calls, ..Self::default() };
        let plan = plan.with_member_changes();
        let families = Families::draw(&mut swarm, &mut later, plan.machines());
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
        let mut rng = Rng::new(self.seed, Purpose::Swarm, 3);
        if rng.below(4) > 0 {
            return self;
        }
        let shape = Shape { users: rng.between(1, 3), ..self.shape };
        let auth_changes = random_auth_changes(self.seed, &shape, &mut rng);
        Self { shape, auth_changes, ..self }
    }

    /// In half of all seeds, every fourth limit in the members is tightened.
    fn with_tight_limits(self) -> Self {
        let mut rng = Rng::new(self.seed, Purpose::Swarm, 4);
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
        let mut rng = Rng::new(self.seed, Purpose::Swarm, 2);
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
    let mut rng = Rng::new(seed, Purpose::Swarm, 6);
    if rng.below(12) > 0 { shape } else { Shape { keys: *rng.pick(&[1, 2, 5]), ..shape } }
}

/// In a third of all seeds, half of the faults strike right after the one before: while the cluster
/// still deals with that. Disks are not lost so close together.
fn with_bursts(seed: u64, mut faults: Vec<TimedFault>) -> Vec<TimedFault> {
    let mut rng = Rng::new(seed, Purpose::Swarm, 7);
    let has_losses = faults.iter().any(|it| LOSSES.contains(&it.fault.word()));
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

/// Faults added later. They have their own random numbers, so that old seeds keep their meaning.
fn random_later_faults(fault_profile: FaultProfile, rng: &mut Rng) -> FaultProfile {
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
    for (place, &word) in MemberChange::WORDS.iter().enumerate() {
        let paces = [4, 10, 25];
        let mean = match word {
            "add" => *swarm.pick(&paces) * SECOND,
            _ => maybe(swarm, &paces) * SECOND,
        };
        let mut rng = Rng::new(seed, Purpose::Operator, place as u64);
        let mut at = rng.below(2 * mean);
        while mean > 0 && at < shape.seconds * SECOND {
            all.push(TimedMemberChange { at, member_change: random_member_change(word, &mut rng) });
            at += 1 + rng.below(2 * mean);
        }
    }
    all.sort_by_key(|planned_change| planned_change.at);
    all
}

fn random_member_change(word: &str, rng: &mut Rng) -> MemberChange {
    let place = rng.below(16);
    match word {
        "add" => MemberChange::Add { learner: rng.below(2) },
        "promote" => MemberChange::Promote {},
        "remove" => MemberChange::Remove { place },
        "remove-leader" => MemberChange::RemoveLeader {},
        "remove-silent" => MemberChange::RemoveSilent {},
        "replace" => MemberChange::Replace { place },
        "update" => MemberChange::Update { place },
        _ => MemberChange::MoveLeader { place },
    }
}

/// Maximum number of roles besides root.
const ROLES: u64 = 3;

/// First the initial users, roles and permissions, then auth changes of each kind, with a random
/// rate per kind.
fn random_auth_changes(seed: u64, shape: &Shape, swarm: &mut Rng) -> Vec<TimedAuthChange> {
    let mut rng = Rng::new(seed, Purpose::Operator, u64::from(u32::MAX));
    let mut orders = vec![AuthChange::AddUser { user: 0 }, AuthChange::Grant { user: 0, role: 0 }];
    orders.extend((1..=shape.users).map(|user| AuthChange::AddUser { user }));
    for role in 1..=ROLES {
        orders.push(AuthChange::AddRole { role });
        orders.extend((0..3).map(|_| random_auth_change("permit", shape, &mut rng)));
    }
    orders.extend((1..=shape.users).map(|user| AuthChange::Grant { user, role: 1 + user % ROLES }));
    orders.push(AuthChange::Enable {});
    let mut all: Vec<_> =
        orders.into_iter().map(|order| TimedAuthChange { at: 0, order }).collect();
    for (place, &word) in AuthChange::WORDS.iter().enumerate() {
        let mean = maybe(swarm, &[2, 5, 15]) * SECOND;
        let mut rng = Rng::new(seed, Purpose::Operator, (1 << 32) + place as u64);
        let mut at = rng.below(2 * mean);
        while mean > 0 && at < shape.seconds * SECOND {
            all.push(TimedAuthChange { at, order: random_auth_change(word, shape, &mut rng) });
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

fn random_auth_change(word: &str, shape: &Shape, rng: &mut Rng) -> AuthChange {
    let (user, role) = (1 + rng.below(shape.users), 1 + rng.below(ROLES));
    // Few distinct ranges, so that a forbidden range was often permitted before, or is next to one
    // that is.
    let (key, span) = (10 * rng.below(shape.keys.div_ceil(10)), *rng.pick(&[10, 10, 20, 1_000]));
    match word {
        "enable" => AuthChange::Enable {},
        "disable" => AuthChange::Disable {},
        "add-user" => AuthChange::AddUser { user },
        "delete-user" => AuthChange::DeleteUser { user },
        "change-password" => AuthChange::ChangePassword { user },
        "add-role" => AuthChange::AddRole { role },
        "delete-role" => AuthChange::DeleteRole { role },
        "grant-role" => AuthChange::Grant { user, role },
        "withdraw-role" => AuthChange::Withdraw { user, role },
        "permit" => AuthChange::Permit { role, key, span, kind: rng.below(3) },
        _ => AuthChange::Forbid { role, key, span },
    }
}

/// Number of fault kinds in the first version.
const FIRST_WORDS: usize = 17;
/// Faults after which a member needs all data again. They are rarer than others, because otherwise
/// the cluster would seldom be complete.
const LOSSES: [&str; 2] = ["replace-disk", "lose-rows"];

/// Mean interval of each kind of fault; 0: never.
struct Families {
    mean_ns: Vec<u64>,
}

impl Families {
    fn draw(rng: &mut Rng, later: &mut Rng, machines: usize) -> Self {
        let draw = |(place, word): (usize, &&str)| {
            if is_shortage(word) {
                return 0;
            }
            let rng = if place < FIRST_WORDS { &mut *rng } else { &mut *later };
            let mean = match LOSSES.contains(word) {
                true if rng.below(8) > 0 => 0,
                true => *rng.pick(&[5, 10, 20]) * SECOND,
                false => maybe(rng, &[3, 8, 20, 60]) * SECOND,
            };
            let needs_others = [
                "cut",
                "isolate-leader",
                "clog",
                "reset",
                "move-leader",
                "misroute",
                "replace-disk",
            ];
            let is_pointless = machines == 1 && needs_others.contains(word);
            if is_pointless { 0 } else { mean }
        };
        Self { mean_ns: Fault::WORDS.iter().enumerate().map(draw).collect() }
    }

    fn faults(&self, plan: &Plan) -> Vec<TimedFault> {
        let mut all = Vec::new();
        for (place, (&word, &mean)) in Fault::WORDS.iter().zip(&self.mean_ns).enumerate() {
            if mean == 0 {
                continue;
            }
            let mut rng = Rng::new(plan.seed, Purpose::Fault, place as u64);
            let mut at = rng.below(2 * mean);
            while at < plan.healing() {
                draw_fault(word, at, plan.machines_at(at), &mut rng, &mut all);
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

fn draw_fault(word: &str, at: u64, nodes: u64, rng: &mut Rng, all: &mut Vec<TimedFault>) {
    let node = rng.below(nodes);
    let rest = draw_rest(rng);
    let outputs_max = 1 << rng.below(6);
    let outputs = rng.below(outputs_max);
    let frozen = rng.below(2);
    let (from, to) = (node, (node + 1 + rng.below(nodes.max(2) - 1)) % nodes);
    let fault = match word {
        "crash" => Fault::Crash { node, outputs, rest },
        "crash-leader" => Fault::CrashLeader { outputs, rest },
        "crash-all" => Fault::CrashAll { rest: rest.min(3 * SECOND) },
        "pause" => Fault::Pause { node, rest, frozen },
        "pause-leader" => Fault::PauseLeader { rest, frozen },
        "cut" => return draw_cut(at, nodes, rng, all),
        "isolate-leader" => Fault::IsolateLeader { way: rng.below(3), rest },
        "clog" => Fault::Clog { from, to, rest },
        "reset" => Fault::Reset { from, to },
        "cut-clients" => Fault::CutClients { node, way: rng.below(3), rest },
        "slow-disk" => Fault::SlowDisk { node, percent: rng.between(200, 10_000), rest },
        "stall-disk" => Fault::StallDisk { node, rest },
        "hang-disk" => Fault::HangDisk { node, rest },
        "fail-sync" => Fault::FailSync { node, rest },
        "lag-apply" => Fault::LagApply { node, step: rng.between(1, 200) * MILLISECOND, rest },
        "turn-clock" => {
            let most = *rng.pick(&[50, 500, 50_000]);
            Fault::TurnClock { node, pace: 1_000_000 - most + rng.below(2 * most + 1) }
        }
        "stall-store" => Fault::StallStore { node, rest },
        "misroute" => {
            let at = (0..nodes).filter(|at| ![from, to].contains(at)).max().unwrap_or(from);
            Fault::Misroute { from, to, at, rest }
        }
        "replace-disk" => return draw_replaced_disk(at, nodes, rng, all),
        "lose-rows" => {
            let (table, how) = (rng.below(Table::ALL.len() as u64), rng.below(4));
            let share = *rng.pick(&[1, 10, 100, 500]);
            Fault::LoseRows { node, table, how, share, rest }
        }
        _ => Fault::MoveLeader { node },
    };
    all.push(TimedFault { at, fault });
}

/// A member that forgets its data matters most while others are behind. So in half of the cases it
/// meets only members that were cut off before.
fn draw_replaced_disk(at: u64, nodes: u64, rng: &mut Rng, all: &mut Vec<TimedFault>) {
    let mut add_fault = |at, fault| all.push(TimedFault { at, fault });
    let node = rng.below(nodes);
    let (existing, orderly) = (rng.below(2), rng.below(2));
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

fn random_calls(seed: u64, shape: &Shape) -> Vec<TimedCall> {
    let mut rng = Rng::new(seed, Purpose::Client, 0);
    let mut client_calls = Vec::new();
    let end = shape.seconds * SECOND;
    let gap = SECOND / shape.rate.max(1);
    let mut at = 0;
    while at < end {
        let worker = rng.below(shape.workers);
        client_calls.push(TimedCall {
            at,
            worker,
            client_call: random_client_call(shape, &mut rng),
        });
        at += 1 + rng.below(2 * gap);
    }
    for at in every(shape.compact_every_ms, end) {
        let back = if rng.below(10) == 0 { YET_TO_COME } else { rng.below(100) };
        let client_call = ClientCall::Compact { back, physical: rng.below(2) };
        client_calls.push(TimedCall { at, worker: rng.below(shape.workers), client_call });
    }
    for at in every(shape.burst_every_ms, end) {
        draw_burst(at, shape, &mut rng, &mut client_calls);
    }
    let mut rng = Rng::new(seed, Purpose::Client, 1);
    for at in every(shape.compact_every_ms, end) {
        draw_close_compactions(at, shape, &mut rng, &mut client_calls);
    }
    client_calls.sort_by_key(|planned_call| planned_call.at);
    client_calls
}

/// A revision of a client call that lies in the future.
const YET_TO_COME: u64 = 1_000_001;

fn every(ms: u64, end: u64) -> impl Iterator<Item = u64> {
    let step = ms * MILLISECOND;
    (1..).map(move |n| n * step).take_while(move |at| step > 0 && *at < end)
}

/// Several compactions in a row, each at the newest revision, which a deletion or a put has just
/// created.
fn draw_close_compactions(
    at: u64,
    shape: &Shape,
    rng: &mut Rng,
    client_calls: &mut Vec<TimedCall>,
) {
    let at = at - rng.below(shape.compact_every_ms * MILLISECOND);
    let worker = rng.below(shape.workers);
    for _ in 0..rng.below(4) {
        let key = rng.below(shape.keys);
        let client_call = match rng.below(3) {
            0 => ClientCall::Put { key, lease: 0, flags: 0 },
            _ => ClientCall::Delete { key, span: 1, prev: 0 },
        };
        let compact = ClientCall::Compact { back: 0, physical: rng.below(2) };
        client_calls.extend([client_call, compact].map(|client_call| TimedCall {
            at,
            worker,
            client_call,
        }));
    }
}

/// Leases that are granted together, with one or two keys each, and so end together.
fn draw_burst(at: u64, shape: &Shape, rng: &mut Rng, client_calls: &mut Vec<TimedCall>) {
    let ttl = rng.between(1, shape.lease_ttl.min(4));
    for _ in 0..rng.between(5, 30) {
        let worker = rng.below(shape.workers);
        let mut add = |client_call| client_calls.push(TimedCall { at, worker, client_call });
        add(ClientCall::Grant { ttl, id: 0 });
        for _ in 0..rng.between(1, 3) {
            add(ClientCall::Put { key: rng.below(shape.keys), lease: shape.keepers + 1, flags: 0 });
        }
    }
}

fn draw_span(rng: &mut Rng) -> u64 {
    match rng.below(24) {
        0..12 => 1,
        12..22 => rng.between(2, 10),
        22 => 999,
        _ => 1_000,
    }
}

/// Mostly no lease, otherwise mostly one that is renewed.
fn draw_lease(shape: &Shape, rng: &mut Rng) -> u64 {
    match rng.below(40) {
        0..28 => 0,
        28..34 => rng.below(shape.keepers) + 1,
        34..39 => shape.keepers + 1,
        _ => shape.keepers + 2,
    }
}

/// Mostly the newest revision, sometimes an old one, rarely a future one.
fn draw_back(rng: &mut Rng) -> u64 {
    match rng.below(40) {
        0..28 => 0,
        28..36 => rng.below(50),
        36..39 => rng.below(400),
        _ => YET_TO_COME,
    }
}

fn draw_put_flags(rng: &mut Rng) -> u64 {
    let ignored = [0, 0, 0, 0, 0, 2, 4, 6];
    rng.below(2) + rng.pick(&ignored) + if rng.below(30) == 0 { 8 } else { 0 }
}

fn draw_txn(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let (key, other) = (rng.below(shape.keys), rng.below(shape.keys));
    let guard = rng.below(10);
    if rng.below(4) == 0 {
        return ClientCall::Read { key, guard, other, back: draw_back(rng), flags: rng.below(2) };
    }
    let flags = rng.below(16)
        + if rng.below(20) == 0 { 16 } else { 0 }
        + if rng.below(8) == 0 { 32 } else { 0 };
    let lease = draw_lease(shape, rng);
    let put_flags = if rng.below(4) == 0 { draw_put_flags(rng) } else { 0 };
    ClientCall::Txn { key, guard, other, flags, lease, put_flags }
}

fn draw_range(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let flags = if rng.below(2) == 0 { 0 } else { rng.below(8) };
    let sort = if rng.below(2) == 0 { 0 } else { rng.below(16) };
    ClientCall::Range {
        key: rng.below(shape.keys),
        span: draw_span(rng),
        limit: if rng.below(3) == 0 { rng.between(1, 5) } else { 0 },
        back: draw_back(rng),
        flags,
        sort,
        bounds: if rng.below(5) == 0 { rng.below(16) } else { 0 },
    }
}

fn random_client_call(shape: &Shape, rng: &mut Rng) -> ClientCall {
    let key = rng.below(shape.keys);
    if rng.below(1_000) < shape.txn_per_mille {
        return draw_txn(shape, rng);
    }
    match rng.below(100) {
        0..43 => {
            let lease = draw_lease(shape, rng);
            ClientCall::Put { key, lease, flags: draw_put_flags(rng) }
        }
        43..53 => {
            let most = draw_span(rng);
            let span = if most < 999 { rng.between(1, most) } else { most };
            // Deletes all keys only rarely: too few would be left to test with.
            let span = if span == 1_000 && rng.below(4) > 0 { 1 } else { span };
            ClientCall::Delete { key, span, prev: rng.below(2) }
        }
        53..91 => draw_range(shape, rng),
        91 | 92 => {
            let taken = 2 + rng.below(shape.keepers + 2);
            let id = *rng.pick(&[0, 0, 0, 1, 1, taken]);
            ClientCall::Grant { ttl: rng.below(shape.lease_ttl + 1), id }
        }
        93 => ClientCall::Revoke { lease: shape.keepers + 1 },
        94 => ClientCall::Revoke { lease: rng.between(1, shape.keepers + 2) },
        95..99 => {
            ClientCall::TimeToLive { lease: rng.between(1, shape.keepers + 2), keys: rng.below(2) }
        }
        _ => ClientCall::Leases {},
    }
}
