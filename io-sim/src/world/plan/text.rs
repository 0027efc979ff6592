//! The text format of a plan: one item per line.

use super::{
    AuthChange, ClientCall, Fault, MemberChange, Plan, TimedAuthChange, TimedCall, TimedFault,
    TimedMemberChange,
};
use std::fmt::Write;

/// The reason for which a text is not a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// Line number, from 1; 0 for the whole text.
    pub line: usize,
    /// Description.
    pub what: String,
}

impl std::fmt::Display for PlanError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.line {
            0 => f.write_str(&self.what),
            line => write!(f, "line {line}: {}", self.what),
        }
    }
}

impl std::error::Error for PlanError {}

pub(super) const TITLE: &str = "quorate-schedule 1";

/// Fields of the shape and the fault profile that have another key in the text: field, key. Older
/// schedules use the field's name, so both are read.
const KEYS: [(&str, &str); 6] = [
    ("keepers", "lease_clients"),
    ("upkeep_ms", "maintenance_ms"),
    ("image_cut", "snapshot_cut"),
    ("image_twice", "snapshot_twice"),
    ("image_late", "snapshot_late"),
    ("pinch", "tight_limits"),
];

/// Returns the key in a schedule for a field of [`Shape`](super::Shape) or
/// [`FaultProfile`](super::FaultProfile).
pub fn schedule_key(field: &str) -> &str {
    KEYS.iter().find(|(name, _)| *name == field).map_or(field, |(_, key)| key)
}

fn field_of(key: &str) -> &str {
    KEYS.iter().find(|(_, name)| *name == key).map_or(key, |(field, _)| field)
}

impl Plan {
    /// Writes the plan as text.
    pub fn write(&self) -> String {
        const TAKEN: &str = "a string takes all";
        let mut text = String::new();
        writeln!(text, "{TITLE}\nseed {}\nquorum {}", self.seed, self.quorum).expect(TAKEN);
        for (name, value) in self.shape.fields() {
            writeln!(text, "shape {} {value}", schedule_key(name)).expect(TAKEN);
        }
        for (name, value) in self.fault_profile.fields() {
            writeln!(text, "fault-profile {} {value}", schedule_key(name)).expect(TAKEN);
        }
        for timed_fault in &self.faults {
            write!(text, "fault {} ", timed_fault.at).expect(TAKEN);
            timed_fault.fault.write(&mut text);
            text.push('\n');
        }
        for planned_call in &self.client_calls {
            write!(text, "call {} {} ", planned_call.at, planned_call.worker).expect(TAKEN);
            planned_call.client_call.write(&mut text);
            text.push('\n');
        }
        for planned_change in &self.member_changes {
            write!(text, "member-change {} ", planned_change.at).expect(TAKEN);
            planned_change.member_change.write(&mut text);
            text.push('\n');
        }
        for planned_auth in &self.auth_changes {
            write!(text, "auth-change {} ", planned_auth.at).expect(TAKEN);
            planned_auth.order.write(&mut text);
            text.push('\n');
        }
        text
    }

    /// Parses a plan in format 1; [`Schedule::read`](super::Schedule::read) takes all formats.
    /// Empty lines and lines that begin with `#` are ignored.
    pub fn read(text: &str) -> Result<Self, PlanError> {
        let mut plan = Self::default();
        let mut titled = false;
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if titled {
                plan.take(line).map_err(|what| PlanError { line: number + 1, what })?;
            } else if line == TITLE {
                titled = true;
            } else {
                let what = "expected \"quorate-schedule\" and a known format, 1 or 2".into();
                return Err(PlanError { line: number + 1, what });
            }
        }
        plan.faults.sort_by_key(|timed_fault| timed_fault.at);
        plan.client_calls.sort_by_key(|planned_call| planned_call.at);
        plan.member_changes.sort_by_key(|planned_change| planned_change.at);
        plan.auth_changes.sort_by_key(|planned_auth| planned_auth.at);
        plan.check().map_err(|what| PlanError { line: 0, what })?;
        Ok(plan)
    }

    /// Parses one line. Where two keywords match, the second is that of older schedules.
    fn take(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<_> = line.split_whitespace().collect();
        match words.as_slice() {
            ["seed", seed] => self.seed = number(seed)?,
            ["quorum", quorum] => self.quorum = number(quorum)?,
            ["shape", key, value] if self.shape.set(field_of(key), number(value)?) => {}
            ["fault-profile" | "weather", key, value]
                if self.fault_profile.set(field_of(key), number(value)?) => {}
            ["fault", at, fault, rest @ ..] => {
                let fault = Fault::parse("fault", fault, &numbers(rest)?)?;
                self.faults.push(TimedFault { at: number(at)?, fault });
            }
            ["call", at, worker, client_call, rest @ ..] => {
                let client_call = ClientCall::parse("call", client_call, &numbers(rest)?)?;
                self.client_calls.push(TimedCall {
                    at: number(at)?,
                    worker: number(worker)?,
                    client_call,
                });
            }
            ["member-change" | "chore", at, member_change, rest @ ..] => {
                let member_change =
                    MemberChange::parse("member change", member_change, &numbers(rest)?)?;
                self.member_changes.push(TimedMemberChange { at: number(at)?, member_change });
            }
            ["auth-change" | "order", at, order, rest @ ..] => {
                let order = AuthChange::parse("auth change", order, &numbers(rest)?)?;
                self.auth_changes.push(TimedAuthChange { at: number(at)?, order });
            }
            _ => return Err(format!("cannot read: {line}")),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        let shape = &self.shape;
        let machines = shape.nodes.saturating_add(shape.spares);
        let all = 1_u64.checked_shl(machines as u32).unwrap_or(0).wrapping_sub(1);
        for (name, value, allowed) in [
            ("nodes", shape.nodes, 1..=9),
            ("spares", shape.spares, 0..=9),
            ("users", shape.users, 0..=1_000),
            ("seconds", shape.seconds, 0..=1_000_000),
            ("workers", shape.workers, 1..=10_000),
            ("keys", shape.keys, 1..=100_000),
            ("watchers", shape.watchers, 0..=100_000),
            ("lease_clients", shape.keepers, 0..=100_000),
            ("lease_ttl", shape.lease_ttl, 1..=1_000),
            ("heartbeat_ms", shape.heartbeat_ms, 1..=100_000),
            ("election_ms", shape.election_ms, 1..=100_000),
        ] {
            if !allowed.contains(&value) {
                let (least, most) = allowed.into_inner();
                return Err(format!("`shape {name}` is {value}, but must be {least} to {most}"));
            }
        }
        let quorum = self.quorum;
        let is_majority = quorum & !all == 0 && u64::from(quorum.count_ones()) > shape.nodes / 2;
        let error = || format!("`quorum {quorum}` must have a bit for a majority of the machines");
        is_majority.then_some(()).ok_or_else(error)
    }
}

fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("not a number: {word}"))
}

pub(super) fn numbers(words: &[&str]) -> Result<Vec<u64>, String> {
    words.iter().map(|word| number(word)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_out_of_range_is_named() {
        let text = include_str!("old_keys.schedule");
        let said = |line| Plan::read(&format!("{text}{line}")).unwrap_err().to_string();
        assert_eq!(said("shape keys 0"), "`shape keys` is 0, but must be 1 to 100000");
        assert_eq!(said("quorum 0"), "`quorum 0` must have a bit for a majority of the machines");
    }

    #[test]
    fn schedule_with_old_keys_is_read_and_written_with_new_keys() {
        let plan = Plan::read(include_str!("old_keys.schedule")).unwrap();
        let text = plan.write();
        for line in [
            "shape lease_clients 4",
            "shape maintenance_ms 2000",
            "fault-profile snapshot_cut 11",
            "fault-profile snapshot_twice 12",
            "fault-profile snapshot_late 13",
            "fault-profile tight_limits 5",
            "member-change 1000 add 1",
            "auth-change 2000 add-user 1",
        ] {
            assert!(text.lines().any(|written| written == line), "{line} is not in:\n{text}");
        }
        assert_eq!(Plan::read(&text), Ok(plan));
    }
}
