use quorate_proto::etcdserverpb::{AlarmType, InternalRaftRequest};
use quorate_proto::membershippb::ClusterVersionSetRequest;

use super::*;
use crate::ids::{LogIndex, Term};
use crate::storage::Rows;

/// The snapshot of an etcd member without data.
struct Adopted;

impl StateRead for Adopted {
    fn get(&self, _: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        Ok((key == b"quorate.adopted").then(Bytes::new))
    }

    fn scan(
        &self,
        _: Table,
        _: &[u8],
        _: &[u8],
        _: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        Ok(())
    }
}

fn opened(snapshot: Arc<dyn StateRead>, index: u64) -> ReplicatedState {
    let mut replicated = ReplicatedState::open(&Config::default(), snapshot).unwrap();
    replicated.progress.metadata.index = LogIndex(index);
    replicated
}

/// Applies the next entry.
fn apply(replicated: &mut ReplicatedState, term: Term, data: Bytes) -> Outcome {
    let index = replicated.progress.metadata.index.next();
    let entry = Entry { term, index, kind: EntryKind::Normal, data };
    replicated.apply(Time::ZERO, &entry, &|_| AnswerReads::NONE).unwrap().unwrap()
}

/// Applies one entry per key and returns the digest after each: 0 begins a term, others are put.
fn digests(replicated: &mut ReplicatedState, keys: &[u8]) -> Vec<u64> {
    let digest_after = |key: &u8| {
        let put = pb::PutRequest { key: Bytes::copy_from_slice(&[*key]), ..Default::default() };
        let request = InternalRaftRequest { put: Some(put), ..Default::default() };
        let data = if *key == 0 { Bytes::new() } else { request.encode_to_vec().into() };
        apply(replicated, Term(4), data);
        replicated.progress.digest
    };
    keys.iter().map(digest_after).collect()
}

#[test]
fn digests_depend_on_every_write() {
    let fresh = || opened(Arc::new(Rows::default()), 0);
    let found = digests(&mut fresh(), &[0, 1, 2]);
    assert_eq!(found, digests(&mut fresh(), &[0, 1, 2]));
    assert_ne!(found[2], digests(&mut fresh(), &[0, 2, 2])[2]);
    assert!(found[0] == 0 && found[1] != 0);
}

#[test]
fn adopted_members_agree_from_the_next_terms_first_entry_on() {
    let mut early = opened(Arc::new(Adopted), 7);
    let early = digests(&mut early, &[1, 2, 0, 3, 4]);
    // This one was adopted an entry later.
    let mut late = opened(Arc::new(Adopted), 7);
    assert_eq!(digests(&mut late, &[1]), [0]);
    let late = digests(&mut late, &[2, 0, 3, 4]);
    assert_eq!(early[..2], [0, 0]);
    assert_eq!(late[0], 0);
    assert_eq!(early[2..], late[1..]);
    assert!(early[2..].iter().all(|digest| *digest != 0));
    let mut other = opened(Arc::new(Adopted), 7);
    assert_ne!(digests(&mut other, &[1, 2, 0, 4, 4])[3], early[3]);
}

/// A store that fails if a single record is read by its key.
struct Scanned(Rows);

impl StateRead for Scanned {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StorageFault> {
        assert_ne!(table, Table::Key, "records are scanned");
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        until: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageFault> {
        self.0.scan(table, from, until, visit)
    }
}

#[test]
fn keys_are_reattached_to_leases_in_one_scan() {
    let grant = |id| InternalRaftRequest {
        lease_grant: Some(pb::LeaseGrantRequest { ttl: 60, id }.into()),
        ..Default::default()
    };
    let put = |key: &'static str, lease| InternalRaftRequest {
        put: Some(pb::PutRequest { key: key.into(), lease, ..Default::default() }),
        ..Default::default()
    };
    let delete = |key: &'static str| InternalRaftRequest {
        delete_range: Some(pb::DeleteRangeRequest { key: key.into(), ..Default::default() }.into()),
        ..Default::default()
    };
    let puts = [("stays", 1), ("moves", 1), ("moves", 2), ("freed", 1), ("freed", 0), ("dies", 1)];
    let puts = puts.map(|(key, lease)| put(key, lease));
    let requests = [grant(1), grant(2)].into_iter().chain(puts).chain([delete("dies")]);
    let mut replicated = opened(Arc::new(Rows::default()), 0);
    let mut rows = Rows::default();
    for request in requests {
        let outcome = apply(&mut replicated, Term(1), request.encode_to_vec().into());
        assert!(matches!(outcome.result, Some(Ok(_))), "{:?}", outcome.result);
        rows.write(&outcome.writes);
    }
    let mut position = Vec::new();
    replicated.progress.encode(true, &mut position);
    rows.write(&position);
    let again = ReplicatedState::open(&Config::default(), Arc::new(Scanned(rows))).unwrap();
    for leases in [&replicated.leases, &again.leases] {
        let keys = |id| leases.keys_of(LeaseId(id)).cloned().collect::<Vec<_>>();
        assert_eq!(keys(1), ["stays"]);
        assert_eq!(keys(2), ["moves"]);
    }
}

/// A request that changes the rules, as a leader proposes it.
fn change_rules(apply_rules: u64) -> Bytes {
    let set = ClusterVersionSetRequest { ver: "3.7.0".into(), apply_rules };
    let request =
        InternalRaftRequest { cluster_version_set: Some(set.into()), ..Default::default() };
    request.encode_to_vec().into()
}

#[test]
fn rules_entry_changes_the_rules_permanently() {
    let mut replicated = opened(Arc::new(Rows::default()), 0);
    let older = Config { rules_known: ApplyRules::First, ..Config::default() };
    let mut of_older = ReplicatedState::open(&older, Arc::new(Rows::default())).unwrap();
    let outcome = apply(&mut replicated, Term(2), change_rules(2));
    assert_eq!(replicated.rules, ApplyRules::Etcd);
    assert!(outcome.writes.contains(&layout::row(ApplyRules::Etcd)));
    assert_eq!(replicated.rows_due, [], "the older number must not be written behind it");
    // An older release reads the entry as one that sets the version, and is found out.
    apply(&mut of_older, Term(2), change_rules(2));
    assert_eq!(of_older.rules, ApplyRules::First);
    assert_ne!(of_older.progress.digest, replicated.progress.digest);

    for number in [0, 1, 2] {
        assert_eq!(apply(&mut replicated, Term(2), change_rules(number)).writes.len(), 1);
        assert_eq!(replicated.rules, ApplyRules::Etcd);
    }
    let index = replicated.progress.metadata.index.next();
    let entry = Entry { term: Term(2), index, kind: EntryKind::Normal, data: change_rules(4) };
    let fault = replicated.apply(Time::ZERO, &entry, &|_| AnswerReads::NONE).err().unwrap();
    assert!(fault.what.contains("a newer release"), "{fault:?}");

    let rows = |number| {
        let mut rows = Rows::default();
        rows.write(&[layout::row(number)]);
        Arc::new(rows)
    };
    assert_eq!(opened(rows(ApplyRules::Etcd), 0).rules, ApplyRules::Etcd);
    assert_eq!(opened(rows(ApplyRules::First), 0).rules, ApplyRules::First);
    assert!(ReplicatedState::open(&older, rows(ApplyRules::Etcd)).is_err());
}

#[test]
fn adopted_etcd_data_keeps_etcd_rules() {
    assert_eq!(opened(Arc::new(Adopted), 7).rules, ApplyRules::Etcd);
    // The store of a member that joined them may be filled again after the last of them has left,
    // and that of another member while some have joined.
    let from_etcd = Config { log_is_from_etcd: true, ..Config::default() };
    let joined = ReplicatedState::open(&from_etcd, Arc::new(Rows::default())).unwrap();
    assert_eq!(joined.rules, ApplyRules::Etcd);
    let beside = Config { etcd_members: [MemberId(9)].into(), ..Config::default() };
    let first = ReplicatedState::open(&beside, Arc::new(Rows::default())).unwrap();
    assert_eq!(first.rules, ApplyRules::First);
    // Others of the cluster have a digest only since they were adopted.
    assert!(joined.is_adopted && joined.rows_due.contains(&schema::adopted_row()));
    // The digest tells whether all members of an adopted cluster follow the same rules.
    let older = Config { rules_known: ApplyRules::First, ..Config::default() };
    let mut of_older = ReplicatedState::open(&older, Arc::new(Adopted)).unwrap();
    assert_ne!(digests(&mut of_older, &[0]), digests(&mut opened(Arc::new(Adopted), 0), &[0]));
}

#[test]
fn learners_are_counted_when_a_leader_of_etcd_added_them() {
    let added = |rules, is_checked| {
        let mut replicated = opened(Arc::new(Rows::default()), 0);
        replicated.rules = rules;
        let add = |id: u64| {
            let peer_urls = [alloc::format!("http://127.0.0.1:{id}")].into();
            let record = MemberRecord { id, peer_urls, is_learner: true, ..Default::default() };
            let change = Change::Add(record);
            let id = RequestId(id);
            let change = if is_checked { change.encode_checked(id) } else { change.encode(id) };
            replicated.apply_change(&change).is_change_accepted
        };
        [1, 2].map(add)
    };
    let both = [Some(true), Some(true)];
    assert_eq!(added(ApplyRules::First, false), both);
    assert_eq!(added(ApplyRules::Etcd, false), [Some(true), Some(false)]);
    assert_eq!(added(ApplyRules::Etcd, true), both, "--max-learners may differ for a while");
}

#[test]
fn a_member_left_over_has_nobody_to_fill_its_store() {
    let log = |voters: &[u64], voters_outgoing: &[u64]| {
        let voters = voters.to_vec();
        let voters_outgoing = voters_outgoing.to_vec();
        let conf_state = ConfState { voters, voters_outgoing, ..ConfState::default() };
        let metadata = SnapshotMetadata { conf_state, ..SnapshotMetadata::default() };
        LogContents { metadata, ..LogContents::default() }
    };
    let has_others = |log: &LogContents| has_other_voters(log, MemberId(1));
    assert!(!has_others(&log(&[1], &[])));
    assert!(has_others(&log(&[1, 2], &[])) && has_others(&log(&[1], &[1, 2])));
    assert!(has_others(&log(&[2], &[])), "a learner is filled by the only voter");

    let mut left_over = log(&[1, 2], &[]);
    let remove = ConfChange { r#type: 1, node_id: 2, ..ConfChange::default() };
    left_over.entries.push(Entry {
        index: LogIndex(1),
        term: Term(2),
        kind: EntryKind::ConfChange,
        data: remove.encode_to_vec().into(),
    });
    assert!(has_others(&left_over), "the removal is not known to be committed");
    left_over.hard_state.commit = LogIndex(1);
    assert!(!has_others(&left_over));
}

#[test]
fn alarms_refuse_only_the_affected_requests() {
    let ask = |request: fn(&mut InternalRaftRequest)| {
        let mut all = InternalRaftRequest::default();
        request(&mut all);
        all
    };
    let requests = [
        ("put", ask(|r| r.put = Some(pb::PutRequest { key: "k".into(), ..Default::default() }))),
        ("grant", ask(|r| r.lease_grant = Some(pb::LeaseGrantRequest { ttl: 60, id: 7 }.into()))),
        ("delete", ask(|r| r.delete_range = Some(pb::DeleteRangeRequest::default().into()))),
        ("txn", ask(|r| r.txn = Some(pb::TxnRequest::default().into()))),
        ("compaction", ask(|r| r.compaction = Some(pb::CompactionRequest::default().into()))),
        ("revoke", ask(|r| r.lease_revoke = Some(pb::LeaseRevokeRequest { id: 9 }.into()))),
    ];
    let refused_by = |alarm: AlarmType| {
        let mut replicated = opened(Arc::new(Rows::default()), 0);
        let action = pb::alarm_request::AlarmAction::Activate as i32;
        let raise = pb::AlarmRequest { action, member_id: 1, alarm: alarm as i32 };
        let raise = InternalRaftRequest { alarm: Some(raise.into()), ..Default::default() };
        let all = [("raise", raise)].into_iter().chain(requests.clone());
        let mut refused = Vec::new();
        for (name, request) in all {
            let outcome = apply(&mut replicated, Term(1), request.encode_to_vec().into());
            let is_refused =
                matches!(outcome.result, Some(Err(Refusal::Corrupt | Refusal::NoSpace)));
            refused.extend(is_refused.then_some(name));
        }
        refused
    };
    assert_eq!(
        refused_by(AlarmType::Corrupt),
        ["put", "grant", "delete", "txn", "compaction", "revoke"]
    );
    assert_eq!(refused_by(AlarmType::Nospace), ["put", "grant"]);
}
