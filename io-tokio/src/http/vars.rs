//! `/debug/vars`: the variables that Go's programs export, as far as they exist here.
//!
//! See etcd v3.7.1 `server/etcdserver/api/etcdhttp/debug.go`, `server/etcdserver/raft.go`,
//! `server/etcdserver/server.go`; raft v3.7 `status.go`

use std::collections::BTreeMap;

use quorate_core::member::Facts;
use serde_json::{Value, json};

use super::debug::words;
use crate::metrics::{files_max, memory};

/// Builds the page. Memory is what the process has resident: its allocator does not count objects,
/// and there is no garbage collection.
pub(super) fn vars(facts: &Facts) -> String {
    let (reserved, resident) = memory();
    let [reserved, resident, files] =
        [reserved, resident, files_max()].map(|value| value.unwrap_or(0.0) as u64);
    let vars: BTreeMap<&str, Value> = [
        ("cmdline", json!(words())),
        ("file_descriptor_limit", json!(files)),
        (
            "memstats",
            json!({
                "Alloc": resident, "HeapAlloc": resident, "HeapInuse": resident,
                "HeapSys": resident, "Sys": reserved, "HeapIdle": 0, "HeapReleased": 0, "NumGC": 0,
                "PauseTotalNs": 0, "EnableGC": false,
            }),
        ),
        ("raft.status", raft_status(facts)),
    ]
    .into();
    let lines: Vec<String> =
        vars.iter().map(|(name, value)| format!("{}: {value}", json!(name))).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

/// The state of Raft, with IDs in hex. The member's published status contains neither its vote nor
/// the progress of followers.
fn raft_status(facts: &Facts) -> Value {
    let role = &facts.role;
    let state = match role.leader {
        _ if role.is_leader => "StateLeader",
        Some(_) => "StateFollower",
        None => "StateCandidate",
    };
    json!({
        "id": facts.member.to_string(),
        "term": role.term.get(),
        "commit": facts.committed.get(),
        "lead": role.leader.map_or_else(|| "0".to_owned(), |leader| leader.to_string()),
        "raftState": state,
        "applied": facts.applied.get(),
        "progress": {},
        "leadtransferee": "0",
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{LogIndex, MemberId, Term};
    use quorate_core::input::Role;

    use super::*;

    #[test]
    fn debug_vars_has_the_fields_that_tools_read() {
        let mut facts = Facts::default();
        facts.member = MemberId(0xab);
        facts.applied = LogIndex(7);
        facts.committed = LogIndex(9);
        facts.role = Role { term: Term(2), leader: Some(MemberId(0xcd)), is_leader: false };
        let text = vars(&facts);
        assert!(text.starts_with("{\n\"cmdline\": ["), "{text}");
        let page: Value = serde_json::from_str(&text).unwrap();
        assert!(page["memstats"]["Alloc"].as_u64() > Some(1 << 20), "{text}");
        assert!(page["file_descriptor_limit"].as_u64() > Some(2), "{text}");
        let raft = &page["raft.status"];
        assert_eq!((&raft["id"], &raft["lead"]), (&json!("ab"), &json!("cd")));
        assert_eq!((&raft["commit"], &raft["applied"]), (&json!(9), &json!(7)));
        assert_eq!(raft["raftState"], "StateFollower");
    }
}
