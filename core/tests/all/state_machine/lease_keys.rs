//! Which keys of a lease a user is told.

use quorate_core::auth::AuthInfo;
use quorate_proto::authpb::{Permission, UserAddOptions, permission::Type};

use super::*;

/// A change of users, roles or permissions.
fn change(fill: impl FnOnce(&mut pb::InternalRaftRequest)) -> Request {
    let mut request = pb::InternalRaftRequest::default();
    fill(&mut request);
    Request::Auth(Box::new(request))
}

/// A leader with the users root and u1, who may read keys that begin with `a`. Lease 7 has `a1`.
fn with_user() -> Scripted {
    let mut state = Scripted::led();
    let options = Some(UserAddOptions { no_password: true });
    let add = |name: &str| pb::AuthUserAddRequest {
        name: name.into(),
        options,
        ..pb::AuthUserAddRequest::default()
    };
    let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
        user: user.into(),
        role: role.into(),
    };
    let perm =
        Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "b".into() };
    let permit = pb::AuthRoleGrantPermissionRequest { name: "r1".into(), perm: Some(perm) };
    for request in [
        change(|it| it.auth_user_add = Some(add("root").into())),
        change(|it| it.auth_user_grant_role = Some(grant("root", "root").into())),
        change(|it| it.auth_user_add = Some(add("u1").into())),
        change(|it| it.auth_role_add = Some(pb::AuthRoleAddRequest { name: "r1".into() }.into())),
        change(|it| it.auth_role_grant_permission = Some(permit.into())),
        change(|it| it.auth_user_grant_role = Some(grant("u1", "r1").into())),
    ] {
        assert!(matches!(state.ask(request), Some(Ok(_))));
    }
    state.grant(7, 60);
    state.attach("a1");
    let enable = change(|it| it.auth_enable = Some(pb::AuthEnableRequest {}.into()));
    assert!(matches!(state.ask(enable), Some(Ok(_))));
    state
}

impl Scripted {
    fn by(&self, user: &str) -> AuthInfo {
        let revision = self.facts().auth.auth_store.revision();
        AuthInfo { user: user.into(), revision }
    }

    /// An entry attaches a key to lease 7.
    fn attach(&mut self, key: &'static str) {
        let root = self.by("root");
        let username = root.user.to_string();
        let auth_revision = root.revision;
        let header = Some(pb::RequestHeader { id: 0, username, auth_revision });
        let put = pb::PutRequest { key: key.into(), lease: 7, ..pb::PutRequest::default() };
        self.commit_request(|it| (it.header, it.put) = (header, Some(put)));
    }
}

/// The keys that u1 is told if another key is attached between question and answer.
fn told(user: &str, attached: &'static str) -> Result<usize, Refusal> {
    let mut state = with_user();
    state.is_deaf = true;
    let token = Token(1_000);
    let who = Ok(state.by(user));
    let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let request = Request::LeaseTimeToLive(ask);
    state.feed(StateInput::Request { token, who, request });
    assert_eq!(state.answer(token), None, "it waits for a barrier");
    state.attach(attached);
    state.reach_barrier(state.barriers[0]);
    state.answer(token).expect("an answer").map(|response| match response {
        Response::LeaseTimeToLive(answer) => answer.keys.len(),
        other => panic!("{other:?}"),
    })
}

#[test]
fn key_attached_during_a_lease_query_needs_read_permission() {
    assert_eq!(told("u1", "a2"), Ok(2));
    assert_eq!(told("u1", "c1"), Err(Refusal::PermissionDenied));
    assert_eq!(told("root", "c1"), Ok(2));
}
