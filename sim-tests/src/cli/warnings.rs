//! Lines of a schedule that have no effect, or another one than their author may have meant.
//!
//! Such schedules still run, because `shrink` and earlier releases have written some.

use quorate_io_sim::world::Schedule;
use quorate_io_sim::world::plan::{Setup, schedule_key};

/// Settings of the fault profile that are no probabilities.
const OTHER_UNITS: [&str; 6] = ["_us", "_ms", "_ppm", "_count", "_entries", "pinch"];

/// One sentence for each such line.
pub(super) fn list(Schedule { plan, setup, .. }: &Schedule) -> Vec<String> {
    let shape = &plan.shape;
    let mut warnings = Vec::new();
    let machines = shape.nodes + shape.spares;
    let stray = |fields: Vec<(&'static str, u64)>| {
        fields.into_iter().find(|(name, value)| *name == "node" && *value >= machines)
    };
    for (at, fault) in plan.faults.iter().map(|it| (it.at, it.fault)) {
        let line = format!("`fault {at} {}`", fault.word());
        if at > shape.seconds * 1_000_000_000 {
            warnings.push(format!("{line} never strikes: faults end after {} s", shape.seconds));
        } else if let Some((_, node)) = stray(fault.fields()) {
            let struck = node % machines;
            warnings.push(format!("{line} names machine {node}, and strikes machine {struck}"));
        }
    }
    let has_backup = setup.iter().any(|it| matches!(it, Setup::Backup { .. }));
    for it in setup {
        let word = it.word();
        let is_for_backup = ["backup-", "bucket-", "fork"].iter().any(|it| word.starts_with(it));
        if let Some((_, node)) = stray(it.fields()) {
            warnings.push(format!("`setup {word}` names machine {node}, which does not exist"));
        } else if is_for_backup && !has_backup {
            warnings.push(format!("`setup {word}` has no effect without `setup backup`"));
        }
    }
    for (name, value) in plan.fault_profile.fields() {
        if value > u32::MAX.into() && !OTHER_UNITS.iter().any(|unit| name.ends_with(unit)) {
            let key = schedule_key(name);
            let most = u32::MAX;
            warnings.push(format!("`fault-profile {key}` wraps around: {most} is the most"));
        }
    }
    let calls_alarm = plan.client_calls.iter().any(|call| call.client_call.word() == "alarm");
    if shape.upkeep_ms == 0 && (calls_alarm || shape.quota_bytes > 0) {
        warnings.push("no operator answers an alarm without `shape maintenance_ms`".into());
    }
    if shape.election_ms.saturating_mul(1_000) / 10 < plan.fault_profile.peer_us {
        warnings.push("`fault-profile peer_us` may be too slow for a leader to last".into());
    }
    if shape.election_ms < 5 * shape.heartbeat_ms {
        warnings.push("a server refuses an election timeout of less than five heartbeats".into());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_without_its_plain_meaning_is_named() {
        let plan = "quorate-schedule 2\nquorum 7\nshape nodes 3\nshape seconds 5\nshape workers 1\n\
                    shape keys 1\nshape lease_ttl 2\nshape heartbeat_ms 100\n\
                    shape election_ms 500\n";
        let said = |line: &str| list(&Schedule::read(&format!("{plan}{line}")).unwrap()).join("; ");
        for sound in ["fault 1 crash 2 0 1", "setup backup 4 9\nsetup bucket-loss 1"] {
            assert_eq!(said(sound), "");
        }
        for (line, end) in [
            ("fault 6000000000 crash 0 0 1", "never strikes: faults end after 5 s"),
            ("fault 1 crash 3 0 1", "names machine 3, and strikes machine 0"),
            ("setup stands-first 9", "names machine 9, which does not exist"),
            ("setup bucket-loss 1", "has no effect without `setup backup`"),
            ("fault-profile drop 4294967296", "wraps around: 4294967295 is the most"),
            ("call 1 0 alarm 1 1 1", "without `shape maintenance_ms`"),
            ("fault-profile peer_us 400000", "for a leader to last"),
            ("shape election_ms 50", "less than five heartbeats"),
        ] {
            assert!(said(line).ends_with(end), "{line}: {}", said(line));
        }
    }
}
