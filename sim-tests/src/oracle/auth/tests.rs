//! One user: changing permissions, then incorrect answers.

use bytes::Bytes;
use quorate_core::Response;
use quorate_core::auth::AuthInfo;
use quorate_core::ids::{LogIndex, RequestId, StreamId, Term};
use quorate_io_sim::world::observe::ClientId;
use quorate_proto::authpb::{Permission, permission::Type};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::*;
use crate::oracle::tests::{applied, entry, metadata, put};

const MEMBER: MemberId = MemberId(1);
const CLIENT: ClientId = ClientId(0);

/// A cluster with the users root and u1; u1 may read and write `[a, b)` from the start.
struct Run {
    oracle: Rights,
    index: u64,
    calls: u64,
    said: Option<String>,
}

impl Run {
    fn new() -> Self {
        let mut run = Self { oracle: Rights::default(), index: 0, calls: 0, said: None };
        let add = |name: &str| pb::AuthUserAddRequest { name: name.into(), ..<_>::default() };
        let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
            user: user.into(),
            role: role.into(),
        };
        run.order(|it| it.auth_user_add = Some(add("root").into()));
        run.order(|it| it.auth_user_grant_role = Some(grant("root", "root").into()));
        run.order(|it| it.auth_user_add = Some(add("u1").into()));
        let role = pb::AuthRoleAddRequest { name: "r1".into() };
        run.order(|it| it.auth_role_add = Some(role.into()));
        run.permit("a", "b", Type::Readwrite);
        run.order(|it| it.auth_user_grant_role = Some(grant("u1", "r1").into()));
        run.order(|it| it.auth_enable = Some(pb::AuthEnableRequest {}.into()));
        run
    }

    fn see(&mut self, seen: &Observation) {
        if let Err(violation) = self.oracle.observe(Time(0), seen) {
            self.said.get_or_insert(violation.what);
        }
    }

    fn revision(&self) -> u64 {
        self.oracle.entry_check.auth().revision
    }

    fn order(&mut self, fill: impl FnOnce(&mut InternalRaftRequest)) {
        self.commit(&self.who("root"), None, fill);
    }

    fn permit(&mut self, key: &'static str, end: &'static str, kind: Type) {
        let key = key.into();
        let range_end = end.into();
        let perm = Some(Permission { perm_type: kind.into(), key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "r1".into(), perm };
        self.order(|it| it.auth_role_grant_permission = Some(grant.into()));
    }

    /// A user at the current auth revision.
    fn who(&self, user: &str) -> AuthInfo {
        AuthInfo { user: user.into(), revision: self.revision() }
    }

    fn commit(
        &mut self,
        who: &AuthInfo,
        call: Option<CallId>,
        fill: impl FnOnce(&mut InternalRaftRequest),
    ) {
        self.index += 1;
        let id = RequestId(self.index);
        let username = who.user.to_string();
        let auth_revision = who.revision;
        let header = Some(pb::RequestHeader { id: id.0, username, auth_revision });
        let mut request = InternalRaftRequest { header, ..<_>::default() };
        fill(&mut request);
        let data = Bytes::from(request.encode_to_vec());
        let member = MEMBER;
        let term = Term(1);
        self.see(&Observation::Proposed { member, id, term, call, data: data.clone() });
        let entries = vec![Entry { data, ..entry(self.index, 1) }];
        self.see(&Observation::Committed { member, entries });
        self.see(&applied(1, self.index, 0));
    }

    /// A call of u1, authenticated at entry `index`.
    fn call(&mut self, operation: Operation, index: u64) -> CallId {
        let shown = ShownCredential::CommonName("u1".into());
        let who = AuthInfo { user: "u1".into(), revision: self.oracle.at(index).revision };
        self.call_as(operation, shown, index, Ok(who))
    }

    fn call_as(
        &mut self,
        operation: Operation,
        shown: ShownCredential,
        index: u64,
        who: Result<AuthInfo, Refusal>,
    ) -> CallId {
        self.calls += 1;
        let call = CallId(self.calls);
        let member = MEMBER;
        let index = LogIndex(index);
        self.see(&Observation::Called { client: CLIENT, call, member, operation });
        self.see(&Observation::Identified { member, call, index, shown, who });
        call
    }

    fn end(mut self, call: CallId, outcome: Outcome) -> String {
        self.see(&Observation::Returned { client: CLIENT, call, outcome });
        self.said.unwrap_or_else(|| "fine".to_owned())
    }
}

fn range(key: &'static str) -> Operation {
    Operation::Range(pb::RangeRequest { key: key.into(), ..<_>::default() })
}

fn found() -> Outcome {
    Outcome::Range(pb::RangeResponse::default())
}

fn denied() -> Outcome {
    Outcome::Refused(Refusal::PermissionDenied)
}

#[test]
fn reads_must_follow_permissions() {
    for (key, outcome, is_fine) in [
        ("a1", found(), true),
        ("c1", denied(), true),
        ("c1", Outcome::Unknown, true),
        ("c1", found(), false),
        ("a1", denied(), false),
        ("c1", Outcome::Refused(Refusal::AuthOldRevision), false),
    ] {
        let mut run = Run::new();
        let call = run.call(range(key), run.index);
        let said = run.end(call, outcome.clone());
        assert_eq!(said == "fine", is_fine, "{key} {outcome:?}: {said}");
    }
}

#[test]
fn read_is_checked_at_the_index_of_its_view() {
    for (outcome, is_fine) in [(found(), false), (denied(), true)] {
        let mut run = Run::new();
        let before = run.index;
        run.permit("c", "d", Type::Read);
        let call = run.call(range("c1"), before);
        assert_eq!(run.end(call, outcome) == "fine", is_fine);
    }
}

#[test]
fn writes_must_follow_the_permissions_at_their_entry() {
    let answered = || Outcome::Response(Response::Put(pb::PutResponse::default()));
    for (key, outcome, is_fine) in [
        ("a1", answered(), true),
        ("c1", denied(), true),
        ("c1", answered(), false),
        ("a1", denied(), false),
    ] {
        let mut run = Run::new();
        let who = run.who("u1");
        let call = run.call(Operation::Request(Request::Put(put(key, ""))), run.index);
        run.commit(&who, Some(call), |it| it.put = Some(put(key, "")));
        let said = run.end(call, outcome.clone());
        assert_eq!(said == "fine", is_fine, "{key} {outcome:?}: {said}");
    }
    // The permissions changed before the entry was committed.
    for (outcome, is_fine) in
        [(Outcome::Refused(Refusal::AuthOldRevision), true), (answered(), false)]
    {
        let mut run = Run::new();
        let who = run.who("u1");
        let call = run.call(Operation::Request(Request::Put(put("a1", ""))), run.index);
        run.permit("c", "d", Type::Read);
        run.commit(&who, Some(call), |it| it.put = Some(put("a1", "")));
        assert_eq!(run.end(call, outcome) == "fine", is_fine);
    }
}

#[test]
fn refusal_at_admission_needs_a_reason() {
    let compact = Request::Compact(pb::CompactionRequest { revision: 1, physical: false });
    let mut run = Run::new();
    let call = run.call(Operation::Request(compact.clone()), run.index);
    assert_eq!(run.end(call, denied()), "fine");
    let mut run = Run::new();
    let shown = ShownCredential::CommonName("root".into());
    let call = run.call_as(Operation::Request(compact), shown, run.index, Ok(run.who("root")));
    assert!(run.end(call, denied()).contains("PermissionDenied"));
}

/// A run in which u1 has the token `t.9`.
fn with_token() -> Run {
    let mut run = Run::new();
    run.index = 8;
    let name = "u1".to_owned();
    let simple_token = "t".to_owned();
    let ask = pb::InternalAuthenticateRequest { name, simple_token, ..<_>::default() };
    run.commit(&AuthInfo::default(), None, |it| it.authenticate = Some(ask.into()));
    run
}

#[test]
fn token_identifies_its_user_while_it_is_valid() {
    let shown = || ShownCredential::Token("t.9".into());
    let invalid = Err(Refusal::InvalidAuthToken);
    let said = |mut run: Run, index: u64, who| {
        let call = run.call_as(range("a1"), shown(), index, who);
        run.end(call, Outcome::Unknown)
    };
    let u1 = |run: &Run| Ok(run.who("u1"));
    let run = with_token();
    assert_eq!(said(run, 9, Ok(Run::new().who("u1"))), "fine");
    let run = with_token();
    let root = Ok(run.who("root"));
    assert!(said(run, 9, root).contains("should be"), "another user's");
    assert!(said(with_token(), 9, invalid.clone()).contains("should be"), "refused while valid");
    assert_eq!(said(with_token(), 8, invalid.clone()), "fine");
    // A started member knows no earlier tokens.
    let mut run = with_token();
    let log = Default::default();
    let stored = metadata(9, 0, &[]);
    run.see(&Observation::Started { member: MEMBER, boot: 1, log, stored });
    assert_eq!(said(run, 9, invalid.clone()), "fine");
    // A password change ends the token.
    let changed = || {
        let mut run = with_token();
        let change = pb::AuthUserChangePasswordRequest { name: "u1".into(), ..<_>::default() };
        run.order(|it| it.auth_user_change_password = Some(change.into()));
        run
    };
    assert_eq!(said(changed(), 10, invalid), "fine");
    let run = changed();
    let who = u1(&run);
    assert!(said(run, 10, who).contains("should be"), "used after its end");
}

#[test]
fn no_credentials_are_needed_while_auth_is_off() {
    let mut run = Run::new();
    run.order(|it| it.auth_disable = Some(pb::AuthDisableRequest {}.into()));
    let shown = ShownCredential::CommonName("u1".into());
    let call = run.call_as(range("c1"), shown, run.index, Ok(AuthInfo::default()));
    assert_eq!(run.end(call, found()), "fine");
    let mut run = Run::new();
    let call =
        run.call_as(range("a1"), ShownCredential::Nothing, run.index, Ok(AuthInfo::default()));
    assert!(
        run.end(call, found()).ends_with("should be refused as UserEmpty"),
        "reads without a user are refused while auth is on"
    );
}

#[test]
fn a_watch_tells_only_what_its_user_may_read() {
    let said = |user: Option<&str>, key: &'static str, reason: &str| {
        let mut run = Run::new();
        for key in ["a1", "c1"] {
            run.order(|it| it.put = Some(put(key, "")));
        }
        let client = CLIENT;
        let stream = StreamId(4);
        let user = user.map(str::to_owned);
        run.see(&Observation::StreamOpened { client, stream, member: MEMBER, user });
        let kv = Some(KeyValue { key: key.into(), ..<_>::default() });
        let events = if reason.is_empty() { vec![Event { kv, ..<_>::default() }] } else { vec![] };
        let header = Some(pb::ResponseHeader { revision: 3, ..<_>::default() });
        let canceled = !reason.is_empty();
        let cancel_reason = reason.to_owned();
        let frame = pb::WatchResponse { header, events, canceled, cancel_reason, ..<_>::default() };
        run.see(&Observation::Frame { client, stream, frame });
        run.said.unwrap_or_else(|| "fine".to_owned())
    };
    assert_eq!(said(Some("u1"), "a1", ""), "fine");
    assert_eq!(said(Some("u1"), "c1", "permission denied"), "fine");
    assert_eq!(said(None, "c1", ""), "fine");
    let what = "stream 4: u1 gets a change of c1 at revision 3, but may not read it";
    assert_eq!(said(Some("u1"), "c1", ""), what);
    assert_eq!(said(None, "c1", "permission denied"), "stream 4: root is denied a watch");
}

#[test]
fn a_lease_shows_only_keys_that_its_user_may_read() {
    for (key, is_fine) in [("a1", true), ("c1", false)] {
        let mut run = Run::new();
        let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
        let call = run.call(Operation::Request(Request::LeaseTimeToLive(ask)), run.index);
        let answer = pb::LeaseTimeToLiveResponse { keys: vec![key.into()], ..<_>::default() };
        let said = run.end(call, Outcome::Response(Response::LeaseTimeToLive(answer)));
        assert_eq!(said == "fine", is_fine, "{key}: {said}");
    }
}
