//! The expiry or checkpoint of a lease never affects a later lease with the same ID.

use quorate_core::schema::grant_indexes::stripped_rows;
use quorate_core::storage::{StateRead as _, Table};
use quorate_proto::leasepb;

use super::*;

const LEASE: i64 = 7;
const OTHER: i64 = 8;

impl Group {
    /// Returns what the leader proposes by itself in that time, without committing it.
    fn proposed_within(&mut self, seconds: u64) -> Vec<Bytes> {
        self.is_deaf = true;
        self.wait(Duration::from_secs(seconds));
        self.is_deaf = false;
        self.sent.drain(..).map(|(_, data)| data).collect()
    }

    fn grant_again(&mut self, ttl: i64) {
        let revoked = self.ask(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE }));
        assert!(matches!(revoked, Some(Ok(_))));
        self.grant(LEASE, ttl);
    }

    fn stored(&self) -> Rows {
        let mut rows = Rows::default();
        for output in &self.outputs {
            if let StateOutput::Store(batch) = output {
                rows.write(&batch.writes);
            }
        }
        rows
    }

    fn lease_row(&self, id: i64) -> Bytes {
        self.stored().get(Table::Lease, &id.to_be_bytes()).expect("it reads").expect("a row")
    }
}

/// The leases that are left if `LEASE` is granted again while expiries are on their way.
fn left_after_late_expiry(mut group: Group) -> Vec<i64> {
    group.grant(LEASE, 10);
    group.grant(OTHER, 10);
    let expiries = group.proposed_within(11);
    assert_eq!(expiries.len(), 2);
    group.grant_again(10);
    expiries.into_iter().for_each(|data| group.commit(data));
    let left = group.leases();
    group.wait(Duration::from_secs(11));
    assert_eq!(group.leases(), [0; 0], "the new lease expires like any other");
    left
}

#[test]
fn late_expiry_spares_the_next_lease_with_its_id() {
    assert_eq!(left_after_late_expiry(Group::led()), [LEASE]);
}

#[test]
fn late_expiry_is_applied_as_in_etcd_under_older_rules() {
    let mut beside_etcd = Group::led();
    beside_etcd.feed(StateInput::EtcdMembers { members: vec![MemberId(9)] });
    let mut older = Group::with(Config { rules_known: ApplyRules::Etcd, ..Config::default() });
    older.lead();
    for group in [beside_etcd, older] {
        assert_eq!(left_after_late_expiry(group), [0; 0]);
    }
}

#[test]
fn late_checkpoint_shortens_only_the_leases_it_was_made_for() {
    let mut group = Group::led();
    group.grant(LEASE, 400);
    group.grant(OTHER, 400);
    let checkpoints = group.proposed_within(301);
    group.grant_again(400);
    checkpoints.into_iter().for_each(|data| group.commit(data));
    let left = |id| leasepb::Lease::decode(group.lease_row(id)).unwrap().remaining_ttl;
    assert_eq!([left(LEASE), left(OTHER)], [0, 100]);
}

#[test]
fn grant_index_survives_a_restart() {
    let mut group = Group::led();
    group.grant(LEASE, 10);
    group.grant(OTHER, 10);
    let expiries = group.proposed_within(11);
    group.grant_again(10);
    let config = Config { member: MemberId(1), ..Config::default() };
    group.state = State::open(&config, Arc::new(group.stored()), group.now).unwrap();
    expiries.into_iter().for_each(|data| group.commit(data));
    assert_eq!(group.leases(), [LEASE]);
}

#[test]
fn etcd_gets_rows_without_grant_indexes() {
    let mut group = Group::led();
    group.grant(LEASE, 60);
    let of_etcd = leasepb::Lease { id: LEASE, ttl: 60, remaining_ttl: 0 }.encode_to_vec();
    assert_ne!(group.lease_row(LEASE), of_etcd);
    let stripped = stripped_rows(&group.stored()).unwrap().into_iter().map(|row| row.value);
    assert_eq!(Vec::from_iter(stripped), [Some(of_etcd.clone().into())]);

    group.feed(StateInput::EtcdMembers { members: vec![MemberId(9)] });
    assert_eq!(group.newest(|view| view.facts.apply_rules), ApplyRules::Etcd);
    assert_eq!(group.lease_row(LEASE), of_etcd);

    group.feed(StateInput::EtcdMembers { members: Vec::new() });
    assert_eq!(group.newest(|view| view.facts.apply_rules), ApplyRules::GrantIndexes);
    let expiries = group.proposed_within(61);
    group.grant_again(60);
    expiries.into_iter().for_each(|data| group.commit(data));
    assert_eq!(group.leases(), [LEASE], "a lease without an index differs from a new one, too");
}
