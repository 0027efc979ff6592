use prost::Message as _;
use quorate_proto::etcdserverpb::compare::TargetUnion;
use quorate_proto::etcdserverpb::request_op::Request::{
    self as Operation, RequestDeleteRange, RequestPut, RequestRange, RequestTxn,
};
use quorate_proto::etcdserverpb::response_op::Response::{ResponsePut, ResponseRange, ResponseTxn};
use quorate_proto::mvccpb;

use super::*;
use crate::member::Facts;
use crate::time::{Duration, Time};

const SECOND: Duration = Duration::from_secs(1);

fn put(key: &str, bytes: usize) -> Demand {
    Demand::of_put(&put_request(key, bytes))
}

fn range(key: &'static [u8], end: &'static [u8]) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), range_end: end.into(), ..<_>::default() }
}

fn txn(success: Vec<Operation>, failure: Vec<Operation>) -> pb::TxnRequest {
    let [success, failure] = [success, failure]
        .map(|branch| branch.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect());
    pb::TxnRequest { success, failure, ..<_>::default() }
}

fn watch(start_revision: i64) -> Demand {
    Demand::of_watch(&pb::WatchCreateRequest { start_revision, ..<_>::default() })
}

fn for_prefix() -> Limit {
    Limit { name: "a".into(), prefix: Some("a/".into()), ..Limit::default() }
}

#[derive(Default)]
struct Member {
    facts: Facts,
    limiter: Limiter,
    now: Time,
}

impl Member {
    fn with(limit: Limit) -> Self {
        let mut member = Self::default();
        member.set(limit);
        member
    }

    fn set(&mut self, limit: Limit) {
        let next = self.facts.limits.changed(&Change::Set(limit), &[]).unwrap().unwrap();
        self.facts.limits = Arc::new(Limits { version: next.version + 1, ..next });
    }

    fn arrive(&self, user: &str, demand: &Demand, timeout: Duration, bytes: usize) -> Ticket {
        let client = Client { user: user.into(), ..Client::default() };
        Ticket::new(self.now, client, demand, Some(timeout), bytes)
    }

    fn ask(&mut self, ticket: &mut Ticket, demand: &Demand) -> Decision {
        self.limiter.admit(self.now, &self.facts, ticket, demand)
    }

    /// Admits a call that cannot wait.
    fn admit(&mut self, user: &str, demand: &Demand) -> Result<Ticket, Decision> {
        let mut ticket = self.arrive(user, demand, Duration::ZERO, 0);
        match self.ask(&mut ticket, demand) {
            Decision::Admit { .. } => Ok(ticket),
            other => Err(other),
        }
    }

    fn admitted_of_20(&mut self, user: &str, demand: &Demand) -> usize {
        (0..20).filter(|_| self.admit(user, demand).is_ok()).count()
    }

    fn serve(&mut self, demand: &Demand, read_bytes: u64) -> bool {
        let Ok(mut ticket) = self.admit("app", demand) else { return false };
        self.limiter.charge(self.now, &mut ticket, demand, read_bytes);
        self.limiter.finish(self.now, ticket, Ending::Done(demand));
        true
    }

    fn charged(&self) -> (u64, u64) {
        let status = &self.limiter.status(&self.facts)[0];
        (status.calls, status.bytes)
    }

    /// Lets calls arrive at once. Returns after how many milliseconds each is admitted, if it is.
    fn crowd(&mut self, calls: usize, demand: &Demand, timeout: Duration) -> Vec<Option<u128>> {
        let start = self.now;
        let mut admitted = vec![None; calls];
        let mut due: Vec<_> =
            (0..calls).map(|it| (start, it, self.arrive("app", demand, timeout, 0))).collect();
        while let Some(next) = (0..due.len()).min_by_key(|it| (due[*it].0, due[*it].1)) {
            let (at, number, mut ticket) = due.swap_remove(next);
            self.now = at;
            match self.ask(&mut ticket, demand) {
                Decision::Wait { pause, .. } => due.push((at + pause, number, ticket)),
                Decision::Refuse(_) => self.limiter.finish(at, ticket, Ending::Failed),
                Decision::Admit { .. } => {
                    admitted[number] = Some(at.since(start).as_millis());
                    self.limiter.charge(at, &mut ticket, demand, 1_000);
                    self.limiter.finish(at, ticket, Ending::Done(demand));
                }
            }
        }
        admitted
    }
}

#[test]
fn rate_of_calls_holds_only_for_its_user_and_delays_frequent_refusals() {
    let mut member = Member::with(Limit { calls_per_second: Some(3), ..for_user() });
    let call = put("k", 1);
    assert_eq!([member.admitted_of_20("app", &call), member.admitted_of_20("b", &call)], [3, 20]);
    member.now += 60 * SECOND;
    assert_eq!(member.admitted_of_20("app", &call), 3);

    member.set(Limit { calls_per_second: Some(0), ..for_user() });
    let refusals = [5, 5, 5, 5, 5, 5, 1].map(|seconds| {
        let mut ticket = member.arrive("app", &call, seconds * SECOND, 0);
        let Decision::Refuse(refused) = member.ask(&mut ticket, &call) else { panic!("admitted") };
        refused
    });
    let text = r#"quorate: limit "a" is reached: it allows 0 calls a second for user "app""#;
    assert_eq!(refusals[0].text, text);
    assert_eq!(refusals.map(|it| it.delay.as_millis()), [0, 0, 0, 0, 0, 1_000, 750]);

    member.set(Limit { calls_per_second: Some(0), is_report_only: true, ..for_user() });
    let decision = member.ask(&mut member.arrive("app", &call, SECOND, 0), &call);
    assert_eq!(decision, Decision::Admit { reported: Some(text.into()) });
}

#[test]
fn calls_above_a_rate_wait_in_order_as_long_as_their_deadlines_allow() {
    let mut member = Member::with(Limit { calls_per_second: Some(2), ..for_user() });
    let admitted = member.crowd(7, &put("k", 1), 2 * SECOND);
    assert_eq!(admitted, [Some(0), Some(0), Some(500), Some(1_000), Some(1_500), None, None]);
    assert_eq!(member.now, Time::ZERO + 3 * SECOND / 2, "the last two have not waited");
}

#[test]
fn client_with_many_waiting_calls_delays_another_by_one_call_only() {
    let mut member = Member::with(Limit { calls_per_second: Some(1), ..for_prefix() });
    let call = put("a/k", 1);
    let mut noisy: Vec<_> = (0..20).map(|_| member.arrive("app", &call, 30 * SECOND, 0)).collect();
    for ticket in &mut noisy {
        assert!(!matches!(member.ask(ticket, &call), Decision::Refuse(_)));
    }
    let mut quiet = member.arrive("quiet", &call, 5 * SECOND, 0);
    assert!(matches!(member.ask(&mut quiet, &call), Decision::Wait { .. }));
    let mut second = |tickets: [&mut Ticket; 2]| {
        member.now += SECOND;
        tickets.map(|ticket| matches!(member.ask(ticket, &call), Decision::Admit { .. }))
    };
    assert_eq!(second([&mut quiet, &mut noisy[1]]), [false, true]);
    assert_eq!(second([&mut noisy[2], &mut quiet]), [false, true]);
}

#[test]
fn limit_that_only_reports_counts_as_it_would_in_force() {
    for is_report_only in [false, true] {
        let limit = Limit { calls_per_second: Some(2), is_report_only, ..for_user() };
        let mut member = Member::with(limit);
        member.crowd(7, &put("k", 1), 2 * SECOND);
        let status = &member.limiter.status(&member.facts)[0];
        assert_eq!((status.calls, status.delays, status.refusals), (5, 3, 2), "{is_report_only}");
    }
}

#[test]
fn lists_that_wait_for_a_rate_of_bytes_do_not_all_begin_at_once() {
    let mut member = Member::with(Limit { bytes_per_second: Some(500), ..for_user() });
    let admitted = member.crowd(4, &Demand::of_range(&range(b"a", b"z")), 60 * SECOND);
    assert_eq!(admitted, [0, 1_002, 3_002, 5_002].map(Some));
}

#[test]
fn waiting_calls_have_bounded_memory_and_give_it_back() {
    let mut member = Member::with(Limit { calls_per_second: Some(10), ..for_user() });
    let call = put("k", 1);
    assert_eq!(member.admitted_of_20("app", &call), 10);
    for _ in 0..2 {
        let mut tickets: Vec<_> =
            (0..50).map(|_| member.arrive("app", &call, 60 * SECOND, 1 << 20)).collect();
        let decisions = tickets.iter_mut().map(|ticket| member.ask(ticket, &call));
        assert_eq!(decisions.filter(|it| matches!(it, Decision::Wait { .. })).count(), 31);
        tickets.into_iter().for_each(|it| member.limiter.finish(member.now, it, Ending::Unknown));
    }
}

#[test]
fn no_rate_refuses_a_watch_that_resumes() {
    for rate in [0, 2] {
        let mut member = Member::with(Limit { calls_per_second: Some(rate), ..for_user() });
        assert!(
            member.crowd(60, &watch(7), SECOND).iter().all(|it| it.is_some_and(|it| it <= 100))
        );
        assert_eq!(member.charged().0, rate);
        assert!(member.admit("app", &watch(0)).is_err());
    }
}

#[test]
fn large_response_uses_up_the_rate_of_later_seconds() {
    let mut member = Member::with(Limit { bytes_per_second: Some(100), ..for_user() });
    let list = Demand::of_range(&<_>::default());
    assert!(member.serve(&list, 1_000));
    member.now += 9 * SECOND;
    assert!(!member.serve(&list, 0));
    member.now += SECOND;
    assert!(member.serve(&list, 1 << 30));
    member.now += 3_600 * SECOND;
    assert!(member.serve(&list, 0));
}

#[test]
fn prefix_concerns_only_ranges_inside_it() {
    for (prefix, key, end, is_inside) in [
        (&b"a/"[..], &b"a/1"[..], &b""[..], true),
        (b"a/", b"a/", b"a0", true),
        (b"a/", b"a/1", b"a/2", true),
        (b"a/", b"a/", b"a0\0", false),
        (b"a/", b"a/", b"\0", false),
        (b"a/", b"a", b"b", false),
        (b"a/", b"\0", b"\0", false),
        (b"a\xff", b"a\xff", b"b", true),
        (b"\xff", b"\xff", b"\0", true),
    ] {
        let limit = Limit { prefix: Some(prefix.into()), ..for_prefix() };
        let mut member = Member::with(Limit { calls_per_second: Some(0), ..limit });
        let is_refused = !member.serve(&Demand::of_range(&range(key, end)), 0);
        assert_eq!(is_refused, is_inside, "{key:?} to {end:?} and {prefix:?}");
    }
}

#[test]
fn call_without_effect_costs_its_prefix_nothing_but_counts_for_its_user() {
    let bounds = Limit { bytes_per_second: Some(10), calls_per_second: Some(1), ..for_prefix() };
    let leased = |lease| Demand::of_put(&pb::PutRequest { lease, ..put_request("a/1", 5_000) });
    for (limit, ending, has_room) in [
        (Limit { leases: Some(1), ..bounds.clone() }, Ending::Failed, true),
        (Limit { leases: Some(1), ..for_prefix() }, Ending::Unknown, false),
        (bounds.clone(), Ending::Unknown, false),
        (Limit { prefix: None, user: Some("app".into()), ..bounds }, Ending::Failed, false),
    ] {
        let mut member = Member::with(limit);
        member.facts.lease_ids.set(LeaseId(1), true);
        let ticket = member.admit("app", &leased(1)).unwrap();
        assert!(member.admit("app", &leased(2)).is_err());
        member.limiter.finish(member.now, ticket, ending);
        assert_eq!(member.admit("app", &leased(2)).is_ok(), has_room, "{ending:?}");
    }
}

#[test]
fn prefix_pays_only_for_its_own_operations_that_have_run() {
    let [own, other] = ["a/1", "b/1"].map(|key| RequestPut(put_request(key, 97)));
    let reads = vec![RequestRange(range(b"b", b"c")), RequestRange(range(b"a/", b"a0"))];
    let nested = RequestTxn(txn(vec![own.clone()], reads));
    let request = txn(vec![other.clone(), nested, own], vec![other]);

    let answer = |response| pb::ResponseOp { response: Some(response) };
    let [long, short] = [9_000, 50].map(|bytes| {
        let kvs = vec![mvccpb::KeyValue { value: vec![0; bytes].into(), ..<_>::default() }];
        answer(ResponseRange(pb::RangeResponse { kvs, ..<_>::default() }))
    });
    let written = answer(ResponsePut(<_>::default()));
    let own_bytes = (100 + short.encoded_len() + written.encoded_len()) as u64;
    let inner =
        answer(ResponseTxn(pb::TxnResponse { responses: vec![long, short], ..<_>::default() }));
    for (succeeded, responses, expected) in [
        (true, vec![written.clone(), inner, written.clone()], (1, own_bytes)),
        (false, vec![written], (0, 0)),
    ] {
        let mut member = Member::with(Limit { bytes_per_second: Some(1), ..for_prefix() });
        let mut demand = Demand::of_txn(&request);
        let mut ticket = member.admit("app", &demand).unwrap();
        demand.follow(succeeded, &Vec::from_iter(responses.iter().map(Part::of)));
        member.limiter.charge(member.now, &mut ticket, &demand, 10_000);
        member.limiter.finish(member.now, ticket, Ending::Done(&demand));
        assert_eq!(member.charged(), expected);
    }
}

#[test]
fn puts_that_are_under_way_count_as_stored() {
    let mut member = Member::with(Limit { stored_bytes: Some(100), ..for_prefix() });
    member.facts.prefix_sizes = vec![("a/".into(), 40)];
    let first = member.admit("", &put("a/1", 47)).unwrap();
    assert_eq!(member.admitted_of_20("", &put("a/2", 2)), 2);
    assert_eq!(member.admitted_of_20("", &put("b", 200)), 20);
    member.limiter.finish(member.now, first, Ending::Failed);
    assert_eq!(member.admitted_of_20("", &put("a/2", 2)), 10);
}

#[test]
fn full_prefix_admits_the_few_rewrites_with_which_kubernetes_deletes() {
    let mut kv = Mvcc::open(Arc::new(Rows::default())).unwrap();
    store(&mut kv, "a/pod", 10);
    let rewrite = |key: &'static str, value: &[u8]| {
        let put = pb::PutRequest { value: value.to_vec().into(), ..put_request(key, 0) };
        let target_union = Some(TargetUnion::ModRevision(2));
        let compare = vec![pb::Compare { key: key.into(), target_union, ..<_>::default() }];
        let request = txn(vec![RequestPut(put)], vec![RequestRange(range(key.as_bytes(), b""))]);
        let mut demand = Demand::of_txn(&pb::TxnRequest { compare, ..request });
        demand.size(kv.now());
        demand
    };
    for (demand, expected) in [
        (rewrite("a/pod", b"k8s\0\x0a\x00\x12\x06\x0a\x04\x0a\x00\x4a\x00"), 16),
        (rewrite("a/pod", br#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#), 16),
        (rewrite("a/pod", b"k8s\0\x0a\x00\x12\x04\x0a\x02\x0a\x00"), 2),
        (rewrite("a/pod", b"k8s\0\x12\xff\xff\xff\xff\x0f"), 2),
        (rewrite("a/pod", b"k8s:enc:aescbc:v1:key:"), 2),
        (rewrite("a/pod", &[0; 400]), 0),
        (rewrite("a/new", b"1"), 0),
        (put("a/pod", 1), 0),
    ] {
        let mut member = Member::with(Limit { stored_bytes: Some(1_000), ..for_prefix() });
        for _ in 0..2 {
            member.facts.prefix_sizes = vec![("a/".into(), 1_000)];
            assert_eq!(
                (0..20).filter(|_| member.serve(&demand, 0)).count(),
                expected,
                "{demand:?}"
            );
            member.facts.prefix_sizes.clear();
            assert!(member.serve(&demand, 0));
        }
    }
}

#[test]
fn only_transactions_that_just_delete_are_exempt() {
    for (other, kind) in [
        (RequestRange(range(b"k", b"")), Kind::Exempt),
        (RequestRange(range(b"k", b"z")), Kind::Call),
        (RequestPut(put_request("k", 1)), Kind::Call),
    ] {
        let demand = Demand::of_txn(&txn(vec![RequestDeleteRange(<_>::default())], vec![other]));
        assert_eq!(demand.kind, kind, "{demand:?}");
    }
}

#[test]
fn watches_and_leases_count_from_before_their_limit_until_they_end() {
    let mut member = Member::default();
    let watch = watch(0);
    let grant = Demand::of_grant(&<_>::default());
    let [open, granted] = [&watch, &grant].map(|it| member.admit("app", it).unwrap());
    member.facts.lease_ids.set(LeaseId(7), true);
    member.limiter.finish(member.now, granted, Ending::Granted(LeaseId(7)));
    member.set(Limit { watches: Some(3), leases: Some(4), ..for_user() });
    assert_eq!([&watch, &grant].map(|it| member.admitted_of_20("app", it)), [2, 3]);
    member.limiter.finish(member.now, open, Ending::Unknown);
    member.facts.lease_ids.set(LeaseId(7), false);
    assert_eq!([&watch, &grant].map(|it| member.admitted_of_20("app", it)), [1, 1]);
}
