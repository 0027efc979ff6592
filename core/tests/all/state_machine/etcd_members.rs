//! A leader with and without etcd members beside it.

use quorate_core::config::Peer;

use super::*;

const LEASE: i64 = 7;

impl Scripted {
    fn meet_etcd(&mut self, members: &[u64]) {
        let members = members.iter().map(|id| MemberId(*id)).collect();
        self.feed(StateInput::EtcdMembers { members });
    }

    /// Returns the checkpoints of the lease that were proposed since the last call.
    fn checkpoints(&mut self) -> Vec<i64> {
        let entries = std::mem::take(&mut self.committed).into_iter();
        let requests = entries.filter_map(|data| pb::InternalRaftRequest::decode(data).ok());
        let requests = requests.filter_map(|request| request.lease_checkpoint);
        requests.flat_map(|it| it.checkpoints).map(|point| point.remaining_ttl).collect()
    }
}

#[test]
fn checkpoints_of_leases_are_cleared_and_none_are_made() {
    let mut state = Scripted::led();
    let grant = pb::LeaseGrantRequest { ttl: 4_000, id: LEASE };
    assert!(matches!(state.ask(Request::LeaseGrant(grant)), Some(Ok(_))));
    state.wait(Duration::from_secs(700));
    assert_eq!(state.checkpoints(), [3_700, 3_400]);
    state.meet_etcd(&[9]);
    state.wait(Duration::from_secs(1_000));
    assert_eq!(state.checkpoints(), [0]);
    state.meet_etcd(&[]);
    state.wait(Duration::from_secs(2));
    assert_eq!(state.checkpoints().len(), 1, "they go on");
}

#[test]
fn requests_that_would_crash_etcd_members_are_refused() {
    let delete = pb::DeleteRangeRequest {
        key: "a".into(),
        range_end: b"\0"[..].into(),
        ..Default::default()
    };
    let put = pb::PutRequest { key: "b".into(), ..Default::default() };
    let ops = [
        pb::request_op::Request::RequestDeleteRange(delete),
        pb::request_op::Request::RequestPut(put),
    ];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
    let txn = Request::Txn(pb::TxnRequest { success, ..Default::default() });
    let mut state = Scripted::led();
    assert!(matches!(state.ask(txn.clone()), Some(Ok(_))));
    state.meet_etcd(&[9]);
    assert_eq!(state.ask(txn), Some(Err(Refusal::DuplicateKey)));
}

#[test]
fn an_entry_that_etcd_alone_understands_halts_the_member() {
    let halted = |members: &[u64]| {
        let mut state = Scripted::led();
        state.meet_etcd(members);
        state.commit(Bytes::from_static(&[0xff]));
        state.shell.outbox.fault.is_some()
    };
    assert!(!halted(&[]), "members of ours all skip it");
    assert!(halted(&[9]));
}

/// etcd's members count learners when they apply an addition, each by its own `--max-learners`.
#[test]
fn the_promotion_of_a_learner_above_the_limit_halts_the_member() {
    use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
    let halts = |changes: &[(ConfChangeType, u64)]| {
        let mut state = Scripted::led();
        state.meet_etcd(&[9]);
        for &(kind, id) in changes {
            let is = if kind == ConfChangeAddNode { "isPromote" } else { "isLearner" };
            let context = format!(r#"{{"id":{id},"peerURLs":["http://m{id}"],"{is}":true}}"#);
            let change =
                ConfChange { r#type: kind as i32, node_id: id, context: context.into(), id };
            state.change(&change);
        }
        state.shell.outbox.fault.is_some()
    };
    let [first, second] = [21, 22].map(|id| (ConfChangeAddLearnerNode, id));
    assert!(!halts(&[first, second, (ConfChangeAddNode, 21)]));
    assert!(!halts(&[first, (ConfChangeRemoveNode, 21), (ConfChangeAddNode, 21)]));
    assert!(halts(&[first, second, (ConfChangeAddNode, 22)]));
}

/// Another founder may meet etcd only after it has applied the first entries.
#[test]
fn founder_that_meets_etcd_early_keeps_its_rules() {
    let founder = Peer { id: MemberId(1), name: "a".into(), peer_urls: Vec::new() };
    for (bootstrap, rules) in [(vec![founder], ApplyRules::First), (Vec::new(), ApplyRules::Etcd)] {
        let mut state = Scripted::with(|config| config.bootstrap = bootstrap);
        state.meet_etcd(&[9]);
        assert_eq!(state.facts().apply_rules, rules);
    }
}

#[test]
fn member_that_missed_an_etcd_reports_no_digest_from_before_the_return_to_its_rules() {
    let mut state = Scripted::led();
    state.follow(Term(3));
    state.is_deaf = true;
    while state.last < 17 {
        state.commit(Bytes::new());
    }
    let ver = "3.7.0".into();
    let apply_rules = ApplyRules::Etcd.number();
    let set = quorate_proto::membershippb::ClusterVersionSetRequest { ver, apply_rules };
    state.commit_request(|it| it.cluster_version_set = Some(set.into()));
    state.wait(Duration::from_secs(1));
    let Some(Message::Report(report)) = state.shell.outbox.packets.pop().map(|it| it.message)
    else {
        panic!("no report");
    };
    assert_eq!(Vec::from_iter(report.digests.iter().map(|it| it.index)), [18]);
}
