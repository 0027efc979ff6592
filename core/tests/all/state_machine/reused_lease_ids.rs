//! The expiry or checkpoint of a lease never affects a later lease with the same ID.

use quorate_core::schema::grant_indexes::stripped_rows;
use quorate_core::storage::{StateRead as _, Table};
use quorate_proto::leasepb;

use super::*;

const LEASE: i64 = 7;
const OTHER: i64 = 8;

impl Scripted {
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

    fn lease_row(&self, id: i64) -> Bytes {
        self.shell
            .disk
            .store
            .get(Table::Lease, &id.to_be_bytes())
            .expect("it reads")
            .expect("a row")
    }
}

/// The leases that are left if `LEASE` is granted again while expiries are on their way.
fn left_after_late_expiry(mut state: Scripted) -> Vec<i64> {
    state.grant(LEASE, 10);
    state.grant(OTHER, 10);
    let expiries = state.proposed_within(11);
    assert_eq!(expiries.len(), 2);
    state.grant_again(10);
    expiries.into_iter().for_each(|data| state.commit(data));
    let left = state.leases();
    state.wait(Duration::from_secs(11));
    assert_eq!(state.leases(), [0; 0], "the new lease expires like any other");
    left
}

#[test]
fn late_expiry_spares_the_next_lease_with_its_id() {
    assert_eq!(left_after_late_expiry(Scripted::led()), [LEASE]);
}

#[test]
fn late_expiry_is_applied_as_in_etcd_under_older_rules() {
    let mut beside_etcd = Scripted::led();
    beside_etcd.feed(StateInput::EtcdMembers { members: vec![MemberId(9)] });
    let mut older = Scripted::with(|config| config.rules_known = ApplyRules::Etcd);
    older.lead();
    for state in [beside_etcd, older] {
        assert_eq!(left_after_late_expiry(state), [0; 0]);
    }
}

#[test]
fn late_checkpoint_shortens_only_the_leases_it_was_made_for() {
    let mut state = Scripted::led();
    state.grant(LEASE, 400);
    state.grant(OTHER, 400);
    let checkpoints = state.proposed_within(301);
    state.grant_again(400);
    checkpoints.into_iter().for_each(|data| state.commit(data));
    let left = |id| leasepb::Lease::decode(state.lease_row(id)).unwrap().remaining_ttl;
    assert_eq!([left(LEASE), left(OTHER)], [0, 100]);
}

#[test]
fn grant_index_survives_a_restart() {
    let mut state = Scripted::led();
    state.grant(LEASE, 10);
    state.grant(OTHER, 10);
    let expiries = state.proposed_within(11);
    state.grant_again(10);
    state.reopen(state.shell.disk.store.clone());
    expiries.into_iter().for_each(|data| state.commit(data));
    assert_eq!(state.leases(), [LEASE]);
}

#[test]
fn etcd_gets_rows_without_grant_indexes() {
    let mut state = Scripted::led();
    state.grant(LEASE, 60);
    let of_etcd = leasepb::Lease { id: LEASE, ttl: 60, remaining_ttl: 0 }.encode_to_vec();
    assert_ne!(state.lease_row(LEASE), of_etcd);
    let stripped =
        stripped_rows(&*state.shell.disk.store).unwrap().into_iter().map(|row| row.value);
    assert_eq!(Vec::from_iter(stripped), [Some(of_etcd.clone().into())]);

    state.feed(StateInput::EtcdMembers { members: vec![MemberId(9)] });
    assert_eq!(state.facts().apply_rules, ApplyRules::Etcd);
    assert_eq!(state.lease_row(LEASE), of_etcd);

    state.feed(StateInput::EtcdMembers { members: Vec::new() });
    assert_eq!(state.facts().apply_rules, ApplyRules::GrantIndexes);
    let expiries = state.proposed_within(61);
    state.grant_again(60);
    expiries.into_iter().for_each(|data| state.commit(data));
    assert_eq!(state.leases(), [LEASE], "a lease without an index differs from a new one, too");
}
