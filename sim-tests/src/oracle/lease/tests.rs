//! One lease, renewed and revoked in time, then each violation.

use bytes::Bytes;
use quorate_core::error::Refusal;
use quorate_core::ids::RequestId;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{ClientId, Operation, Outcome};

use super::*;
use crate::oracle::tests::{applied, entry, leads};

const LEADER: MemberId = MemberId(1);
const OTHER: MemberId = MemberId(2);
const CLIENT: ClientId = ClientId(0);
const LEASE: i64 = 7;
const RENEWAL: Request = Request::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: LEASE });

fn renewed(header: Option<pb::ResponseHeader>, ttl: i64) -> Outcome {
    let answer = pb::LeaseKeepAliveResponse { header, id: LEASE, ttl };
    Outcome::Response(Response::LeaseKeepAlive(answer))
}

fn revoke(entry: &mut pb::InternalRaftRequest) {
    entry.lease_revoke = Some(pb::LeaseRevokeRequest { id: LEASE }.into());
}

/// A run of a cluster with a lease of 10 s, in milliseconds.
struct Run {
    oracle: Lease,
    entries: u64,
    calls: u64,
    said: Option<String>,
}

impl Run {
    /// The leader leads in term 2 and grants the lease at 1 s.
    fn new(drift_ppm: u64) -> Self {
        let pace = Pace { drift_ppm, ..Pace::default() };
        let mut run = Self { oracle: Lease::new(pace), entries: 0, calls: 0, said: None };
        run.lead(0, LEADER, 2);
        run.see(900, &applied(1, 1, 0));
        let call = run.grant(1_000, RequestId(100));
        let answer = pb::LeaseGrantResponse { id: LEASE, ttl: 10, ..Default::default() };
        run.answer(1_020, call, Outcome::Response(Response::LeaseGrant(answer)));
        run
    }

    fn see(&mut self, ms: u64, seen: &Observation) {
        let at = Time(ms * 1_000_000);
        if let Err(violation) = self.oracle.observe(at, seen) {
            self.said.get_or_insert(violation.what);
        }
    }

    /// A member becomes leader and commits the first entry of its term.
    fn lead(&mut self, ms: u64, member: MemberId, term: u64) {
        self.see(ms, &leads(member, term));
        self.entries += 1;
        let entries = vec![entry(self.entries, term)];
        self.see(ms, &Observation::Committed { member, entries });
    }

    fn call(&mut self, ms: u64, request: Request) -> CallId {
        self.call_at(ms, LEADER, request)
    }

    fn call_at(&mut self, ms: u64, member: MemberId, request: Request) -> CallId {
        self.calls += 1;
        let call = CallId(self.calls);
        let operation = Operation::Request(request);
        self.see(ms, &Observation::Called { client: CLIENT, call, member, operation });
        call
    }

    fn answer(&mut self, ms: u64, call: CallId, outcome: Outcome) {
        self.see(ms, &Observation::Returned { client: CLIENT, call, outcome });
    }

    /// A client asks for the lease, and the grant is committed.
    fn grant(&mut self, ms: u64, id: RequestId) -> CallId {
        let grant = pb::LeaseGrantRequest { ttl: 10, id: LEASE };
        let call = self.call(ms, Request::LeaseGrant(grant));
        self.commit(ms + 10, id, Some(call), |it| it.lease_grant = Some(grant.into()));
        call
    }

    /// A client revokes the lease, and has it granted again 100 ms later.
    fn grant_again(&mut self, ms: u64) {
        let call = self.call(ms, Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE }));
        self.commit(ms + 10, RequestId(150), Some(call), revoke);
        self.grant(ms + 100, RequestId(151));
    }

    fn renew(&mut self, called: u64, returned: u64) {
        self.renew_at(called, returned, LEADER);
    }

    fn renew_at(&mut self, called: u64, returned: u64, member: MemberId) {
        let call = self.call_at(called, member, RENEWAL);
        self.answer(returned, call, renewed(None, 10));
    }

    fn read_time_to_live(&mut self, ms: u64, ttl: i64) {
        let ask = pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
        let call = self.call(ms, Request::LeaseTimeToLive(ask));
        let id = LEASE;
        let granted_ttl = 10;
        let answer = pb::LeaseTimeToLiveResponse { id, ttl, granted_ttl, ..Default::default() };
        self.answer(ms + 1, call, Outcome::Response(Response::LeaseTimeToLive(answer)));
    }

    /// The leader proposes a request, and it is committed in `term`.
    fn commit(
        &mut self,
        ms: u64,
        id: RequestId,
        call: Option<CallId>,
        fill: impl FnOnce(&mut pb::InternalRaftRequest),
    ) {
        self.commit_in(2, ms, id, call, fill);
    }

    fn commit_in(
        &mut self,
        term: u64,
        ms: u64,
        id: RequestId,
        call: Option<CallId>,
        fill: impl FnOnce(&mut pb::InternalRaftRequest),
    ) {
        let header = Some(pb::RequestHeader { id: id.0, ..Default::default() });
        let mut request = pb::InternalRaftRequest { header, ..Default::default() };
        fill(&mut request);
        self.commit_data(term, ms, id, call, request.encode_to_vec().into());
    }

    fn commit_data(
        &mut self,
        term: u64,
        ms: u64,
        id: RequestId,
        call: Option<CallId>,
        data: Bytes,
    ) {
        self.entries += 1;
        let entries = vec![Entry { data: data.clone(), ..entry(self.entries, term) }];
        self.see(ms, &Observation::Proposed { member: LEADER, id, term: Term(term), call, data });
        self.see(ms + 5, &Observation::Committed { member: LEADER, entries });
    }

    fn expire(&mut self, ms: u64) {
        self.commit(ms, RequestId(200), None, revoke);
    }

    fn finish(mut self, ms: u64) -> String {
        self.see(ms, &Observation::Finished { quorum: vec![LEADER] });
        self.said.unwrap_or_else(|| "fine".to_owned())
    }
}

#[test]
fn a_lease_that_ends_in_time_is_accepted() {
    let mut run = Run::new(0);
    run.read_time_to_live(2_000, 9);
    run.renew(5_000, 5_100);
    run.read_time_to_live(6_000, 9);
    run.read_time_to_live(14_000, 1);
    run.expire(15_100);
    assert_eq!(run.finish(40_000), "fine");
}

#[test]
fn early_expiry_is_found_in_either_order() {
    let mut run = Run::new(0);
    run.renew(5_000, 5_100);
    run.expire(14_999);
    let expected = "lease 7 of 10 s ended 9999 ms after its last renewal's call";
    assert_eq!(run.finish(40_000), expected);

    let mut run = Run::new(0);
    let call = run.call(10_000, RENEWAL);
    run.expire(11_100);
    run.answer(11_200, call, renewed(None, 10));
    let expected = "lease 7 of 10 s ended 1100 ms after its last renewal's call";
    assert_eq!(run.finish(40_000), expected);
}

#[test]
fn a_new_leader_extends_leases_by_an_election_timeout() {
    let ended = |ms| {
        let mut run = Run::new(0);
        run.lead(3_000, LEADER, 3);
        run.commit_in(3, ms, RequestId(200), None, revoke);
        run.finish(40_000)
    };
    assert_eq!(ended(14_000), "fine");
    let expected = "lease 7 had 10 s left at the election of term 3, and ended 10999 ms after it: \
                    without an extension";
    assert_eq!(ended(13_999), expected);
}

#[test]
fn renewals_of_a_deposed_etcd_count_for_two_election_timeouts() {
    let said = |renewed_ms: u64, ended_ms| {
        let mut run = Run::new(0);
        run.lead(3_000, LEADER, 3);
        let renewal = ShellObservation::EtcdRenews { term: Term(2) };
        run.oracle.observe_shell(Time(renewed_ms * 1_000_000), &renewal).unwrap();
        run.commit_in(3, ended_ms, RequestId(200), None, revoke);
        run.finish(40_000)
    };
    assert_eq!([said(5_000, 15_000), said(5_001, 14_000)], ["fine", "fine"]);
    let expected = "lease 7 of 10 s ended 9999 ms after a deposed etcd renewed it";
    assert_eq!(said(5_000, 14_999), expected);
}

#[test]
fn clocks_may_be_as_fast_as_they_drift() {
    let early = |drift_ppm| {
        let mut run = Run::new(drift_ppm);
        run.renew(5_000, 5_100);
        run.expire(14_600);
        run.finish(40_000)
    };
    assert_eq!(early(50_000), "fine");
    let expected = "lease 7 of 10 s ended 9600 ms after its last renewal's call";
    assert_eq!(early(500), expected);
}

#[test]
fn a_promise_of_a_clock_that_stood_still_does_not_count() {
    let mut run = Run::new(0);
    run.see(5_000, &Observation::Paused { member: LEADER, is_frozen: true });
    run.see(9_000, &Observation::Resumed { member: LEADER });
    run.renew(9_100, 9_200);
    run.expire(15_000);
    assert_eq!(run.finish(40_000), "fine");
}

#[test]
fn only_a_clock_that_stood_still_excuses_the_ttl_of_an_earlier_lease() {
    let said = |member, is_frozen| {
        let mut run = Run::new(0);
        run.see(5_000, &Observation::Paused { member, is_frozen });
        let call = run.call_at(8_000, OTHER, RENEWAL);
        run.see(9_000, &Observation::Resumed { member });
        run.answer(9_001, call, renewed(None, 5));
        run.said
    };
    assert_eq!((said(OTHER, true), said(LEADER, true)), (None, None));
    for (member, is_frozen) in [(OTHER, false), (MemberId(9), true)] {
        assert_eq!(said(member, is_frozen).as_deref(), Some("lease 7 of 10 s was renewed for 5 s"));
    }
}

#[test]
fn slow_revoke_gives_other_leases_a_limited_time() {
    let is_fine = |proposed, finished| {
        let mut run = Run::new(0);
        let member = LEADER;
        let id = RequestId(300);
        let term = Term(2);
        let data = Bytes::new();
        run.see(proposed, &Observation::Proposed { member, id, term, call: None, data });
        let revoke = pb::LeaseRevokeRequest { id: LEASE + 1 };
        run.commit(21_000, id, None, |entry| entry.lease_revoke = Some(revoke.into()));
        run.finish(finished) == "fine"
    };
    assert!(is_fine(11_000, 30_000));
    assert!(!is_fine(11_000, 32_000));
    assert!(!is_fine(20_000, 30_000));
}

#[test]
fn lease_that_never_expires_is_found() {
    let run = Run::new(0);
    assert_eq!(run.finish(13_000), "fine");
    let run = Run::new(0);
    let expected = "lease 7 of 10 s lives 28985 ms after the last possible renewal";
    assert_eq!(run.finish(30_000), expected);

    let mut run = Run::new(0);
    run.commit(30_000, RequestId(300), None, |_| ());
    let expected = "lease 7 of 10 s lives 28985 ms after the last possible renewal";
    assert_eq!(run.finish(30_000), expected);
}

#[test]
fn an_expiry_of_a_member_that_does_not_lead_is_found() {
    let mut run = Run::new(0);
    run.lead(12_000, OTHER, 3);
    run.commit_in(3, 12_500, RequestId(200), None, revoke);
    let expected = "lease 7 expired in term 3 by a member that led in term 2";
    assert_eq!(run.finish(40_000), expected);
}

#[test]
fn times_to_live_are_plausible() {
    let said = |ms, ttl| {
        let mut run = Run::new(0);
        run.read_time_to_live(ms, ttl);
        run.expire(11_100);
        run.finish(40_000)
    };
    assert_eq!(said(2_000, 12), "lease 7 of 10 s has 12 s left");
    assert_eq!(said(2_000, 7), "lease 7 has 7 s left, renewed for 8999 ms");
    assert_eq!(said(9_000, 9), "lease 7 has 9 s left, 3015 ms after the last possible renewal");
    assert_eq!(said(9_000, 1), "fine");
}

/// A member's question to the leader may arrive again after its answer; a client's may not.
#[test]
fn forwarded_renewal_may_renew_once_more() {
    let said = |member, looked| {
        let mut run = Run::new(0);
        run.renew_at(2_000, 2_010, member);
        run.read_time_to_live(looked, 9);
        run.expire(looked + 10_000);
        run.finish(60_000)
    };
    assert_eq!(said(OTHER, 6_000), "fine");
    let expected = "lease 7 has 9 s left, 7010 ms after the last possible renewal";
    assert_eq!([said(LEADER, 6_000), said(OTHER, 18_000)], [expected; 2]);
}

#[test]
fn a_late_renewal_counts_for_the_next_lease_with_that_id() {
    let said = |outcome: Outcome| {
        let mut run = Run::new(0);
        let call = run.call(2_000, RENEWAL);
        run.answer(3_000, call, outcome);
        run.grant_again(3_100);
        run.read_time_to_live(8_000, 9);
        run.finish(9_000)
    };
    assert_eq!(said(Outcome::Unknown), "fine");
    let refused = Outcome::Refused(Refusal::LeaseNotFound);
    assert_eq!(said(refused), "lease 7 has 9 s left, 6215 ms after the last possible renewal");
}

/// The old lease then still lives, even if a client is told that the ID is granted again.
#[test]
fn revoke_without_permission_does_not_end_a_lease() {
    let mut run = Run::new(0);
    let options = Some(quorate_proto::authpb::UserAddOptions { no_password: true });
    let root = pb::AuthUserAddRequest { name: "root".into(), options, ..Default::default() };
    let role = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    let put = pb::PutRequest { key: Bytes::from_static(b"k"), lease: LEASE, ..Default::default() };
    run.commit(1_050, RequestId(106), None, |it| it.put = Some(put));
    run.commit(1_100, RequestId(101), None, |it| it.auth_user_add = Some(root.into()));
    run.commit(1_200, RequestId(102), None, |it| it.auth_user_grant_role = Some(role.into()));
    let enable = Some(pb::AuthEnableRequest {}.into());
    run.commit(1_300, RequestId(103), None, |it| it.auth_enable = enable);
    run.commit(2_000, RequestId(104), None, revoke);
    let again = pb::LeaseGrantRequest { ttl: 5, id: LEASE };
    run.commit(2_100, RequestId(105), None, |it| it.lease_grant = Some(again.into()));
    run.renew(3_000, 3_010);
    assert_eq!(run.finish(5_000), "fine");
}

fn checkpoint_of_3_s(entry: &mut pb::InternalRaftRequest) {
    let checkpoints = vec![pb::LeaseCheckpoint { id: LEASE, remaining_ttl: 3 }];
    entry.lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints }.into());
}

#[test]
fn a_new_leader_grants_what_a_checkpoint_left() {
    let said = |shown, ms| {
        let mut run = Run::new(0);
        run.commit(6_000, RequestId(110), None, checkpoint_of_3_s);
        run.lead(6_500, OTHER, 3);
        run.see(7_000, &applied(2, run.entries, 0));
        run.read_time_to_live(7_500, shown);
        run.finish(ms)
    };
    assert_eq!(said(3, 12_900), "fine");
    assert_eq!(said(3, 14_000), "lease 7 of 3 s lives 7000 ms after the last possible renewal");
    assert_eq!(said(9, 8_000), "lease 7 has 9 s left, 3500 ms after the last possible renewal");
}

#[test]
fn a_checkpoint_from_before_a_pause_limits_the_life_but_not_the_time_shown() {
    let said = |resumed, ms| {
        let mut run = Run::new(0);
        run.see(resumed, &Observation::Resumed { member: LEADER });
        run.commit(6_000, RequestId(110), None, checkpoint_of_3_s);
        run.read_time_to_live(7_500, 9);
        run.finish(ms)
    };
    assert_eq!(said(6_002, 8_000), "fine");
    let expected = "lease 7 of 3 s lives 6995 ms after the last possible renewal";
    assert_eq!(said(6_002, 13_000), expected);
    assert_eq!(said(5_900, 8_000), "lease 7 has 9 s left, 2505 ms after the last possible renewal");
}

#[test]
fn a_deposed_leader_may_renew_only_while_the_extension_covers_it() {
    let said = |ms, raft_term| {
        let mut run = Run::new(0);
        run.lead(3_000, OTHER, 3);
        let call = run.call(ms, RENEWAL);
        let header = Some(pb::ResponseHeader { raft_term, ..Default::default() });
        run.answer(5_000, call, renewed(header, 10));
        run.finish(6_000)
    };
    assert_eq!([said(3_900, 2), said(4_500, 3)], ["fine", "fine"]);
    let expected = "lease 7 was renewed by the leader of term 2, 1500 ms after the next election";
    assert_eq!(said(4_500, 2), expected);
}

#[test]
fn a_checkpoint_of_a_deposed_leader_is_found() {
    let mut run = Run::new(0);
    run.lead(6_000, OTHER, 3);
    run.commit_in(3, 6_500, RequestId(110), None, checkpoint_of_3_s);
    let expected = "lease 7 got a checkpoint in term 3 by a member that led in term 2";
    assert_eq!(run.finish(7_000), expected);
}

#[test]
fn late_expiry_may_end_the_next_lease_only_under_older_rules() {
    let said = |rules: ApplyRules, indexes: &[u64]| {
        let mut run = Run::new(0);
        let ver = "3.7.0".into();
        let apply_rules = rules.number();
        let set = quorate_proto::membershippb::ClusterVersionSetRequest { ver, apply_rules };
        run.commit(2_000, RequestId(101), None, |it| it.cluster_version_set = Some(set.into()));
        run.see(2_010, &applied(1, run.entries, 0));
        run.grant_again(11_100);
        run.renew(11_300, 11_310);

        let mut expiry = pb::InternalRaftRequest { id: 104, ..Default::default() };
        revoke(&mut expiry);
        let named = pb::GrantIndexes { indexes: indexes.to_vec() };
        let data = [expiry.encode_to_vec(), named.encode_to_vec()].concat();
        run.commit_data(2, 11_400, RequestId(104), None, data.into());
        (run.oracle.records[&LEASE].is_over, run.finish(12_000))
    };
    assert_eq!(said(ApplyRules::Etcd, &[]), (true, "fine".into()));
    assert_eq!(said(ApplyRules::GrantIndexes, &[0]), (false, "fine".into()));
    let early = "lease 7 of 10 s ended 100 ms after its last renewal's call";
    assert_eq!(said(ApplyRules::GrantIndexes, &[]), (true, early.into()));
}

#[test]
fn only_an_overdue_lease_gets_checkpoints_and_then_no_extension() {
    let said = |checkpoint_at: Option<u64>, go_on: fn(&mut Run)| {
        let mut run = Run::new(0);
        run.oracle.overdue_settings = OverdueSettings::of(&quorate_core::member::Config::shipped());
        run.see(1_100, &applied(1, run.entries, 0));
        run.renew(3_000, 3_010);
        if let Some(ms) = checkpoint_at {
            run.commit(ms, RequestId(110), None, checkpoint_of_3_s);
        }
        go_on(&mut run);
        run.finish(13_500)
    };
    let expire: fn(&mut Run) = |run| run.expire(13_100);
    assert_eq!(said(Some(10_000), expire), "fine");
    assert_eq!(said(Some(7_900), expire), "lease 7 gets a checkpoint, but was renewed in time");
    assert_eq!(said(None, expire), "lease 7 has expired without a checkpoint");
    let extended = said(Some(10_000), |run| {
        run.lead(10_500, OTHER, 3);
        run.see(11_000, &applied(2, run.entries, 0));
        run.read_time_to_live(11_500, 3);
    });
    assert_eq!(extended, "lease 7 has 3 s left, 2500 ms after the last possible renewal");
}
