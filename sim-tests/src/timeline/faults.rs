//! Faults as bars: the time of each, and its duration.

use quorate_core::storage::Table;
use quorate_core::tight_limits::TightLimit;
use quorate_io_sim::world::plan::{Fault, FaultProfile, Replacement, TimedFault};
use quorate_io_sim::world::{Plan, Shape};

use super::Bar;
use super::labels::duration;

/// The bar of each fault, cut off at `end`. Times are in microseconds.
pub(super) fn bars(plan: &Plan, end: u64) -> Vec<Bar> {
    let bar = |timed_fault: &TimedFault| {
        let from = timed_fault.at / 1_000;
        let rest = rest_of(&timed_fault.fault) / 1_000;
        let to = from.saturating_add(rest).min(end.max(from));
        Bar { from, to, what: sentence(&timed_fault.fault, "m", &plan.shape) }
    };
    plan.faults.iter().map(bar).collect()
}

/// Duration of a fault in nanoseconds.
fn rest_of(fault: &Fault) -> u64 {
    field(fault, "rest").unwrap_or(0)
}

fn field(fault: &Fault, wanted: &str) -> Option<u64> {
    fault.fields().into_iter().find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// Whether two faults are one that strikes two machines at the same time.
pub(super) fn are_shared(one: &TimedFault, other: &TimedFault) -> bool {
    let mut fields = one.fault.fields().into_iter().zip(other.fault.fields());
    one.at == other.at
        && one.fault.word() == other.fault.word()
        && one.fault != other.fault
        && fields.all(|((name, value), (_, other_value))| name == "node" || value == other_value)
}

/// One sentence for a fault and those that [are shared](are_shared) with it.
pub(super) fn shared_sentence(shared: &[TimedFault], noun: &str, shape: &Shape) -> String {
    let first = sentence(&shared[0].fault, noun, shape);
    if shared.len() == 1 {
        return first;
    }
    let nodes = shared.iter().filter_map(|timed| field(&timed.fault, "node"));
    let numbers = Vec::from_iter(nodes.map(|node| (node % machines(shape) + 1).to_string()));
    let all = format!("each of {}s {}", noun.trim_end(), numbers.join(","));
    first.replacen(&format!("{noun}{}", numbers[0]), &all, 1)
}

fn machines(shape: &Shape) -> u64 {
    (shape.nodes + shape.spares).max(1)
}

/// Whether members show the fault by themselves, as they stop, start or pause.
pub(super) const fn is_observed(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Crash { .. }
            | Fault::CrashLeader { .. }
            | Fault::CrashAll { .. }
            | Fault::Pause { .. }
            | Fault::PauseLeader { .. }
    )
}

/// The fault as a sentence. Members are the noun and a number from 1.
pub(super) fn sentence(fault: &Fault, noun: &str, shape: &Shape) -> String {
    let machines = machines(shape);
    let member = |node: u64| format!("{noun}{}", node % machines + 1);
    let members = |mask: u64| {
        let set = (0..machines.min(64)).filter(|bit| mask >> bit & 1 == 1);
        let members = set.map(member).collect::<Vec<_>>().join(" and ");
        if members.is_empty() { "nobody".to_owned() } else { members }
    };
    let rest = match rest_of(fault) {
        u64::MAX => "good".to_owned(),
        rest => duration(rest),
    };
    match *fault {
        Fault::Crash { node, .. } => format!("{} loses power for {rest}", member(node)),
        Fault::CrashLeader { .. } => format!("the leader loses power for {rest}"),
        Fault::CrashAll { .. } => format!("all members lose power for {rest}"),
        Fault::Pause { node, .. } => format!("{} pauses for {rest}", member(node)),
        Fault::PauseLeader { .. } => format!("the leader pauses for {rest}"),
        Fault::Cut { from, to, both, .. } => {
            let back = if both == 1 { " and back" } else { "" };
            let from = members(from);
            let to = members(to);
            format!("messages from {from} to {to}{back} are lost for {rest}")
        }
        Fault::IsolateLeader { way, .. } => {
            let how = ["is cut off from", "receives nothing from", "reaches none of"];
            format!("the leader {} the others for {rest}", how[way.min(2) as usize])
        }
        Fault::Clog { from, to, .. } => {
            format!("messages from {} to {} are held up for {rest}", member(from), member(to))
        }
        Fault::Reset { from, to } => {
            format!("the connections between {} and {} break", member(from), member(to))
        }
        Fault::CutClients { node, way, .. } => {
            let what = ["requests and answers", "requests", "answers"][way.min(2) as usize];
            format!("{what} of clients of {} are lost for {rest}", member(node))
        }
        Fault::Misroute { from, to, at, .. } => {
            let [from, to, at] = [from, to, at].map(member);
            format!("messages from {from} to {to} arrive at {at} for {rest}")
        }
        Fault::MoveLeader { node } => format!("an operator makes {} the leader", member(node)),
        _ => sentence_of_machine(fault, &member, &rest),
    }
}

/// Faults of one member's disk, clock or memory.
fn sentence_of_machine(fault: &Fault, member: &dyn Fn(u64) -> String, rest: &str) -> String {
    match *fault {
        Fault::SlowDisk { node, percent, .. } => {
            format!("the disk of {} is {} times slower for {rest}", member(node), percent / 100)
        }
        Fault::StallDisk { node, .. } => {
            format!("the disk of {} completes nothing for {rest}", member(node))
        }
        Fault::HangDisk { node, .. } => {
            format!("the disk of {} hangs for {rest}, then the member restarts", member(node))
        }
        Fault::FailSync { node, .. } => {
            format!("the next sync of {} fails; it restarts after {rest}", member(node))
        }
        Fault::LagApply { node, step, .. } => {
            let step = duration(step);
            format!("{} applies entries {step} later for {rest}", member(node))
        }
        Fault::TurnClock { node, pace } => {
            let ppm = pace as i64 - 1_000_000;
            format!("the clock of {} runs {ppm:+} ppm off", member(node))
        }
        Fault::StallStore { node, .. } => {
            format!("the store of {} completes nothing for {rest}", member(node))
        }
        Fault::ReplaceDisk { node, existing, .. } => {
            format!("{} {} after {rest}", member(node), Replacement::of(existing).describe())
        }
        Fault::LoseRows { node, table, .. } => {
            let table = Table::from_number(table as u32).filter(|table| *table != Table::Meta);
            let table = table.map_or("all tables", Table::name);
            format!("the store of {} loses rows of {table}; restart after {rest}", member(node))
        }
        Fault::FillDisk { node, .. } => {
            format!("the disk of {} is nearly full for {rest}", member(node))
        }
        Fault::Starve { node, .. } => format!("{} has little memory for {rest}", member(node)),
        Fault::RewriteFiles { node } => format!("{} rewrites the files of its store", member(node)),
        Fault::Damage { node } => format!("{} finds a damaged row", member(node)),
        _ => fault.word().to_owned(),
    }
}

/// Faults that may strike at any time, with their probabilities.
#[must_use]
pub fn random_faults(fault_profile: &FaultProfile) -> Vec<String> {
    let FaultProfile { drift_ppm, step_us, pinch, .. } = *fault_profile;
    let chances = [
        (fault_profile.drop, "of messages between members are lost"),
        (fault_profile.duplicate, "of messages between members arrive twice"),
        (fault_profile.reorder, "of messages between members overtake others"),
        (fault_profile.slow, "of messages between members take 100 times as long"),
        (fault_profile.misdeliver, "of messages arrive at a wrong member"),
        (fault_profile.request_lost, "of requests are lost"),
        (fault_profile.reply_lost, "of answers are lost"),
        (fault_profile.reset, "of messages break their connection"),
        (fault_profile.image_cut, "of snapshots fail on their way"),
        (fault_profile.image_twice, "of snapshots are sent twice"),
        (fault_profile.image_late, "of snapshots take many seconds"),
        (fault_profile.refuse, "of proposals are refused"),
    ];
    let chances = chances.into_iter().filter(|(chance, _)| *chance > 0);
    let mut words: Vec<_> =
        chances.map(|(chance, what)| format!("{} {what}", percent(chance))).collect();
    if drift_ppm > 0 {
        words.push(format!("clocks are up to {drift_ppm} ppm off"));
    }
    if step_us > 0 {
        words.push(format!("each turn of a member takes up to {step_us} us more"));
    }
    let limits = (0..TightLimit::COUNT).filter(|bit| pinch >> bit & 1 == 1).count();
    if limits > 0 {
        words.push(format!("{limits} limits inside the members are tiny"));
    }
    words
}

/// A fraction of 2^32 in percent.
fn percent(chance: u64) -> String {
    let per_mille = (chance * 1_000 + (1 << 31)) >> 32;
    match per_mille % 10 {
        0 => format!("{} %", per_mille / 10),
        tenth => format!("{}.{tenth} %", per_mille / 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_bar_has_the_faults_duration_and_the_machines_names() {
        let cut = Fault::Cut { from: 0b01, to: 0b110, both: 0, rest: 5_000_000 };
        let faults = [
            TimedFault { at: 1_000_000, fault: cut },
            TimedFault { at: 2_000_000, fault: Fault::Reset { from: 0, to: 5 } },
            TimedFault { at: 3_000_000, fault: Fault::CrashLeader { outputs: 1, rest: u64::MAX } },
        ];
        let bar = |from, to, what: &str| Bar { from, to, what: what.to_string() };
        let expected = [
            bar(1_000, 6_000, "messages from m1 to m2 and m3 are lost for 5 ms"),
            bar(2_000, 2_000, "the connections between m1 and m3 break"),
            bar(3_000, 9_000, "the leader loses power for good"),
        ];
        let plan = Plan { faults: faults.into(), shape: Shape::R3, ..Plan::default() };
        assert_eq!(bars(&plan, 9_000), expected);
    }

    #[test]
    fn probabilities_are_percentages() {
        let of = |per_mille: u64| per_mille * 4_294_967;
        let fault_profile =
            FaultProfile { drop: of(100), reset: of(1), pinch: 0b101, ..FaultProfile::default() };
        let expected = [
            "10 % of messages between members are lost",
            "0.1 % of messages break their connection",
            "2 limits inside the members are tiny",
        ];
        assert_eq!(random_faults(&fault_profile), expected);
    }
}
