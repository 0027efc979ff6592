use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_proto::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_proto::etcdserverpb as pb;

use super::permission_check::{LeaseKeys, PermissionCheck, check_range, check_watch};
use super::*;
use crate::ids::LeaseId;
use crate::member::ApplyRules;
use crate::rng::sample;
use crate::storage::Rows;
use crate::time::Duration;

/// An auth store with its stored rows, fed from a log.
struct AuthFixture {
    auth: AuthView,
    rows: Rows,
    index: u64,
    rules: ApplyRules,
}

type Fields = pb::InternalRaftRequest;

impl AuthFixture {
    fn new() -> Self {
        let auth = AuthView::load(&Rows::default(), Duration::from_secs(300)).unwrap();
        Self { auth, rows: Rows::default(), index: 0, rules: ApplyRules::Etcd }
    }

    /// Creates one with root, and alice, who owns `[a, b)`, reads `shared` and writes `in`.
    fn set_up() -> Self {
        let mut desk = Self::new();
        for change in [
            add_user("root"),
            grant_role("root", "root"),
            add_user("alice"),
            add_role("app"),
            permit("app", Type::Readwrite, "a", "b"),
            permit("app", Type::Read, "shared", ""),
            permit("app", Type::Write, "in", ""),
            grant_role("alice", "app"),
            enable(),
        ] {
            desk.ask(change).unwrap();
        }
        desk
    }

    fn ask(&mut self, request: Fields) -> Result<AuthOutcome, Refusal> {
        self.index += 1;
        let done = self.auth.apply(&request, LogIndex(self.index), self.rules, Time::ZERO);
        let done = done.expect("it is about auth")?;
        self.rows.write(&done.writes);
        Ok(done)
    }

    /// Returns the refusal of a change, which must leave everything as it was.
    fn refused(&mut self, request: Fields) -> Refusal {
        let before = self.auth.clone();
        let refusal = self.ask(request).unwrap_err();
        assert_eq!(self.auth, before);
        refusal
    }

    fn revision(&self) -> u64 {
        self.auth.auth_store.revision()
    }

    fn who(&self, user: &str) -> AuthInfo {
        AuthInfo { user: user.into(), revision: self.revision() }
    }

    fn log_in(&mut self, user: &str) -> alloc::string::String {
        let name = user.to_string();
        let simple_token = "abc".to_string();
        let ask = pb::InternalAuthenticateRequest { name, simple_token, ..Default::default() };
        self.ask(Fields { authenticate: Some(ask.into()), ..Fields::default() }).unwrap().token
    }

    fn identify(&self, credential: Credential<'_>) -> Result<AuthInfo, Refusal> {
        match self.auth.identify(credential, LogIndex(self.index), Time::ZERO)? {
            Identified::As { who, .. } => Ok(who),
            Identified::NotYet(index) => panic!("{index} is not applied"),
        }
    }

    /// Checks an entry for `user`, with these keys on lease 7.
    fn check(&self, user: &str, request: &Fields, leased: &[&'static str]) -> Result<(), Refusal> {
        struct Keys(Vec<Bytes>);
        impl LeaseKeys for Keys {
            fn check_each(
                &self,
                lease: LeaseId,
                check: &mut dyn FnMut(&Bytes) -> Result<(), Refusal>,
            ) -> Result<(), Refusal> {
                assert_eq!(lease, LeaseId(7));
                self.0.iter().try_for_each(check)
            }
        }
        let leases = Keys(leased.iter().map(|key| Bytes::from_static(key.as_bytes())).collect());
        let auth_store = &*self.auth.auth_store;
        let who = &self.who(user);
        PermissionCheck { auth_store, who, leases: &leases }.check(request)
    }
}

fn enable() -> Fields {
    Fields { auth_enable: Some(pb::AuthEnableRequest {}.into()), ..Fields::default() }
}

fn disable() -> Fields {
    Fields { auth_disable: Some(pb::AuthDisableRequest {}.into()), ..Fields::default() }
}

fn add_user_with(name: &str, hash: &str, no_password: bool) -> Fields {
    let add = pb::AuthUserAddRequest {
        name: name.to_string(),
        hashed_password: hash.to_string(),
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    Fields { auth_user_add: Some(add.into()), ..Fields::default() }
}

fn add_user(name: &str) -> Fields {
    add_user_with(name, &STANDARD.encode("a hash"), false)
}

fn delete_user(name: &str) -> Fields {
    let delete = pb::AuthUserDeleteRequest { name: name.to_string() };
    Fields { auth_user_delete: Some(delete.into()), ..Fields::default() }
}

fn change_password(name: &str, hash: &str) -> Fields {
    let name = name.to_string();
    let hashed_password = hash.to_string();
    let change = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
    Fields { auth_user_change_password: Some(change.into()), ..Fields::default() }
}

fn grant_role(user: &str, role: &str) -> Fields {
    let grant = pb::AuthUserGrantRoleRequest { user: user.to_string(), role: role.to_string() };
    Fields { auth_user_grant_role: Some(grant.into()), ..Fields::default() }
}

fn revoke_role(name: &str, role: &str) -> Fields {
    let revoke = pb::AuthUserRevokeRoleRequest { name: name.to_string(), role: role.to_string() };
    Fields { auth_user_revoke_role: Some(revoke.into()), ..Fields::default() }
}

fn add_role(name: &str) -> Fields {
    let add = pb::AuthRoleAddRequest { name: name.to_string() };
    Fields { auth_role_add: Some(add.into()), ..Fields::default() }
}

fn delete_role(role: &str) -> Fields {
    let delete = pb::AuthRoleDeleteRequest { role: role.to_string() };
    Fields { auth_role_delete: Some(delete.into()), ..Fields::default() }
}

fn permit(role: &str, kind: Type, key: &'static str, range_end: &'static str) -> Fields {
    let perm_type = kind.into();
    let perm = Some(Permission { perm_type, key: key.into(), range_end: range_end.into() });
    let grant = pb::AuthRoleGrantPermissionRequest { name: role.to_string(), perm };
    Fields { auth_role_grant_permission: Some(grant.into()), ..Fields::default() }
}

fn forbid(role: &str, key: &'static str, range_end: &'static str) -> Fields {
    let key = key.into();
    let range_end = range_end.into();
    let revoke = pb::AuthRoleRevokePermissionRequest { role: role.to_string(), key, range_end };
    Fields { auth_role_revoke_permission: Some(revoke.into()), ..Fields::default() }
}

#[test]
fn enabling_auth_requires_root_user_with_root_role() {
    let mut desk = AuthFixture::new();
    assert_eq!(desk.revision(), 1);
    assert_eq!(desk.refused(enable()), Refusal::RootUserNotExist);
    desk.ask(add_user("root")).unwrap();
    assert_eq!(desk.refused(enable()), Refusal::RootRoleNotExist);
    desk.ask(grant_role("root", "root")).unwrap();
    assert_eq!(desk.revision(), 3);
    desk.ask(enable()).unwrap();
    assert!(desk.ask(enable()).unwrap().writes.is_empty());
    assert!(desk.auth.auth_store.is_enabled() && desk.revision() == 3);
    desk.ask(disable()).unwrap();
    assert!(desk.ask(disable()).unwrap().writes.is_empty());
    assert!(!desk.auth.auth_store.is_enabled() && desk.revision() == 4);
}

#[test]
fn changes_that_lock_out_root_are_refused_while_auth_is_on() {
    let mut desk = AuthFixture::set_up();
    desk.ask(add_role("root")).unwrap();
    let locks = || [delete_user("root"), delete_role("root"), revoke_role("root", "root")];
    for change in locks() {
        assert_eq!(desk.refused(change), Refusal::InvalidAuthMgmt);
    }
    desk.ask(disable()).unwrap();
    // Deleting the role changes its user as well, so the user is deleted last.
    let [user, role, _] = locks();
    desk.ask(role).unwrap();
    desk.ask(user).unwrap();
}

#[test]
fn invalid_auth_changes_are_refused() {
    let mut desk = AuthFixture::set_up();
    for (change, refusal) in [
        (add_user(""), Refusal::UserEmpty),
        (add_user("alice"), Refusal::UserAlreadyExist),
        (add_user_with("bob", "no base64", false), Refusal::NoPasswordUser),
        (delete_user("bob"), Refusal::UserNotFound),
        (change_password("bob", ""), Refusal::UserNotFound),
        (change_password("alice", "no base64"), Refusal::NoPasswordUser),
        (grant_role("bob", "app"), Refusal::UserNotFound),
        (grant_role("alice", "none"), Refusal::RoleNotFound),
        (revoke_role("bob", "app"), Refusal::UserNotFound),
        (revoke_role("alice", "root"), Refusal::RoleNotGranted),
        (add_role(""), Refusal::RoleEmpty),
        (add_role("app"), Refusal::RoleAlreadyExist),
        (delete_role("none"), Refusal::RoleNotFound),
        (permit("none", Type::Read, "k", ""), Refusal::RoleNotFound),
        (permit("app", Type::Read, "", ""), Refusal::InvalidAuthMgmt),
        (permit("app", Type::Read, "b", "a"), Refusal::InvalidAuthMgmt),
        (permit("app", Type::Read, "b", "b"), Refusal::InvalidAuthMgmt),
        (forbid("none", "k", ""), Refusal::RoleNotFound),
        (forbid("app", "shared", "t"), Refusal::PermissionNotGranted),
    ] {
        assert_eq!(desk.refused(change.clone()), refusal, "{change:?}");
    }
    let grant = pb::AuthRoleGrantPermissionRequest { name: "app".to_string(), perm: None };
    let nothing = Fields { auth_role_grant_permission: Some(grant.into()), ..Fields::default() };
    assert_eq!(desk.refused(nothing), Refusal::PermissionNotGiven);
}

#[test]
fn repeated_grant_replaces_the_permission_type() {
    let mut desk = AuthFixture::set_up();
    desk.ask(permit("app", Type::Read, "a", "c")).unwrap();
    desk.ask(permit("app", Type::Write, "a", "b")).unwrap();
    let held = desk.auth.auth_store.permissions_of("app").unwrap();
    let held: Vec<_> = held.iter().map(|one| (&one.key[..], &one.range_end[..])).collect();
    assert_eq!(held, [(&b"a"[..], &b"b"[..]), (b"a", b"c"), (b"in", b""), (b"shared", b"")]);
    assert_eq!(desk.revision(), AuthFixture::set_up().revision() + 2);
    // Granting a role twice changes nothing.
    assert!(desk.ask(grant_role("alice", "app")).unwrap().writes.is_empty());
}

/// etcd compares a permission only with the first one that begins with the same key.
#[test]
fn second_range_with_same_start_key_is_granted_as_in_etcd() {
    let granted = |rules| {
        let mut desk = AuthFixture { rules, ..AuthFixture::set_up() };
        desk.ask(permit("app", Type::Read, "a", "c")).unwrap();
        desk.ask(permit("app", Type::Write, "a", "c")).unwrap();
        let held = desk.auth.auth_store.permissions_of("app").unwrap();
        let from_a = held.iter().filter(|one| one.key == "a").map(|one| one.perm_type()).collect();
        let delete = pb::DeleteRangeRequest { key: "bb".into(), prev_kv: true, ..<_>::default() };
        let delete = Fields { delete_range: Some(delete.into()), ..Fields::default() };
        (from_a, desk.check("alice", &delete, &[]))
    };
    let kinds = |all: &[Type]| all.to_vec();
    assert_eq!(
        granted(ApplyRules::First),
        (kinds(&[Type::Readwrite, Type::Write]), Err(Refusal::PermissionDenied))
    );
    assert_eq!(
        granted(ApplyRules::Etcd),
        (kinds(&[Type::Readwrite, Type::Read, Type::Write]), Ok(()))
    );
}

#[test]
fn token_carries_the_index_of_the_previous_entry() {
    for (rules, number) in [(ApplyRules::First, 10), (ApplyRules::Etcd, 9)] {
        let mut desk = AuthFixture { rules, ..AuthFixture::set_up() };
        let token = desk.log_in("alice");
        assert_eq!((desk.index, token.clone()), (10, alloc::format!("abc.{number}")));
        assert!(desk.identify(Credential::Token(&token)).is_ok());
    }
    // A member that has not applied the entry yet waits for it.
    let behind = AuthFixture::set_up();
    let said = behind.auth.identify(Credential::Token("abc.9"), LogIndex(9), Time::ZERO);
    assert_eq!(said, Ok(Identified::NotYet(LogIndex(10))));
}

/// Applies random changes and checks the invariants after each.
#[test]
fn auth_store_reloads_from_rows_and_revision_rises_by_one() {
    for seed in 0..40 {
        let mut desk = AuthFixture::new();
        desk.ask(add_user("root")).unwrap();
        desk.ask(grant_role("root", "root")).unwrap();
        for n in 0..150 {
            let pick = |place: u64, of: u64| sample(seed, 7, place, n) % of;
            let user = ["root", "alice", "bob"][pick(1, 3) as usize];
            let role = ["root", "app", "ops"][pick(2, 3) as usize];
            let (key, end) = [("a", ""), ("a", "c"), ("b", "\0"), ("c", "d")][pick(3, 4) as usize];
            let kind = [Type::Read, Type::Write, Type::Readwrite][pick(4, 3) as usize];
            let change = match pick(5, 12) {
                0 => enable(),
                1 => disable(),
                2 => add_user(user),
                3 => delete_user(user),
                4 => change_password(user, &STANDARD.encode([n as u8])),
                5 | 6 => grant_role(user, role),
                7 => revoke_role(user, role),
                8 => add_role(role),
                9 => delete_role(role),
                10 => forbid(role, key, end),
                _ => permit(role, kind, key, end),
            };
            let before = desk.auth.clone();
            let enables = change.auth_enable.is_some();
            match desk.ask(change) {
                Ok(done) if done.writes.is_empty() => assert_eq!(desk.auth, before),
                Ok(_) => {
                    let step = u64::from(!enables);
                    assert_eq!(desk.revision(), before.auth_store.revision() + step);
                }
                Err(_) => assert_eq!(desk.auth, before),
            }
            assert_eq!(
                AuthStore::load(&desk.rows).unwrap(),
                *desk.auth.auth_store,
                "seed {seed}, step {n}"
            );
        }
    }
}

#[test]
fn credentials_resolve_to_a_user_while_auth_is_on() {
    let mut desk = AuthFixture::set_up();
    let token = desk.log_in("alice");
    let now = desk.who("alice");
    assert_eq!(desk.identify(Credential::Token(&token)), Ok(now.clone()));
    assert_eq!(desk.identify(Credential::CommonName("alice")), Ok(now.clone()));
    assert_eq!(desk.identify(Credential::Nothing), Ok(AuthInfo::default()));
    let old = AuthInfo { user: "alice".into(), revision: 2 };
    assert_eq!(desk.identify(Credential::Claims(&old)), Err(Refusal::AuthOldRevision));
    // The member that signed it may have applied more than this one.
    let newer = AuthInfo { user: "alice".into(), revision: now.revision + 1 };
    for claims in [&now, &newer] {
        assert_eq!(desk.identify(Credential::Claims(claims)), Ok(claims.clone()));
    }
    for nonsense in ["", "abc", "abc.x", "abc.1.2", "xyz.9"] {
        let said = desk.identify(Credential::Token(nonsense));
        assert_eq!(said, Err(Refusal::InvalidAuthToken), "{nonsense}");
    }
    let early = desk.auth.identify(Credential::Token("abc.99"), LogIndex(50), Time::ZERO);
    assert_eq!(early, Ok(Identified::NotYet(LogIndex(100))));
    // A simple token counts as identified at the current revision.
    desk.ask(add_user("bob")).unwrap();
    assert_eq!(desk.identify(Credential::Token(&token)).unwrap().revision, now.revision + 1);
    desk.ask(disable()).unwrap();
    assert_eq!(desk.identify(Credential::Token("nonsense")), Ok(AuthInfo::default()));
    assert_eq!(desk.identify(Credential::CommonName("alice")), Ok(AuthInfo::default()));
    desk.ask(enable()).unwrap();
    assert_eq!(desk.identify(Credential::Token(&token)), Err(Refusal::InvalidAuthToken));
}

#[test]
fn password_change_invalidates_tokens() {
    let mut desk = AuthFixture::set_up();
    let alice = desk.log_in("alice");
    let root = desk.log_in("root");
    desk.ask(change_password("alice", &STANDARD.encode("new"))).unwrap();
    assert_eq!(desk.identify(Credential::Token(&alice)), Err(Refusal::InvalidAuthToken));
    let again = desk.log_in("alice");
    desk.ask(delete_user("alice")).unwrap();
    assert_eq!(desk.identify(Credential::Token(&again)), Err(Refusal::InvalidAuthToken));
    assert_eq!(*desk.identify(Credential::Token(&root)).unwrap().user, *"root");
}

#[test]
fn password_hash_exists_only_for_users_with_a_password() {
    let mut desk = AuthFixture::set_up();
    desk.ask(add_user_with("cert", "", true)).unwrap();
    let auth_store = &desk.auth.auth_store;
    assert_eq!(auth_store.password_hash("alice"), Ok(Bytes::from_static(b"a hash")));
    assert_eq!(auth_store.password_hash("nobody"), Err(Refusal::AuthFailed));
    assert_eq!(auth_store.password_hash("cert"), Err(Refusal::NoPasswordUser));
    // Setting a password does not enable passwords for a user without one.
    desk.ask(change_password("cert", &STANDARD.encode("new"))).unwrap();
    assert_eq!(desk.auth.auth_store.password_hash("cert"), Err(Refusal::NoPasswordUser));
    desk.ask(disable()).unwrap();
    assert_eq!(desk.auth.auth_store.password_hash("alice"), Err(Refusal::AuthNotEnabled));
}

fn put(key: &'static str, lease: i64, prev_kv: bool) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), lease, prev_kv, ..Default::default() }
}

fn op(request: pb::request_op::Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn txn(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> Fields {
    let txn = pb::TxnRequest { compare: Vec::new(), success, failure };
    Fields { txn: Some(txn.into()), ..Fields::default() }
}

#[test]
fn key_permissions_depend_on_the_operation() {
    let desk = AuthFixture::set_up();
    let check = |put: pb::PutRequest, leased: &[&'static str]| {
        let request = Fields { put: Some(put), ..Fields::default() };
        desk.check("alice", &request, leased)
    };
    let denied = Err(Refusal::PermissionDenied);
    assert_eq!(check(put("a", 0, true), &[]), Ok(()));
    assert_eq!(check(put("b", 0, false), &[]), denied);
    assert_eq!(check(put("shared", 0, false), &[]), denied);
    assert_eq!(check(put("in", 0, false), &[]), Ok(()));
    assert_eq!(check(put("in", 0, true), &[]), denied);
    assert_eq!(check(put("a", 7, false), &["ab", "in"]), Ok(()));
    assert_eq!(check(put("a", 7, false), &["ab", "other"]), denied);
    let delete = |key: &'static str, range_end: &'static str, prev_kv| {
        let delete =
            pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv };
        let request = Fields { delete_range: Some(delete.into()), ..Fields::default() };
        desk.check("alice", &request, &[])
    };
    assert_eq!(delete("a", "b", true), Ok(()));
    assert_eq!(delete("a", "c", false), denied);
    assert_eq!(delete("a", "\0", false), denied);
    assert_eq!(delete("in", "", false), Ok(()));
    assert_eq!(delete("in", "", true), denied);
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    let revoke = Fields { lease_revoke: Some(revoke.into()), ..Fields::default() };
    assert_eq!(desk.check("alice", &revoke, &["a"]), Ok(()));
    assert_eq!(desk.check("alice", &revoke, &["a", "shared"]), denied);
    assert_eq!(desk.check("root", &revoke, &["a", "shared"]), Ok(()));
    assert_eq!(desk.check("nobody", &revoke, &[]), Ok(()));
    assert_eq!(desk.check("nobody", &revoke, &["a"]), denied);
}

#[test]
fn txn_permissions_cover_both_branches_and_nested_txns() {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    let desk = AuthFixture::set_up();
    let good = || op(RequestPut(put("a", 0, false)));
    let read = pb::RangeRequest { key: "other".into(), ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "in".into(), prev_kv: true, ..Default::default() };
    let inner =
        pb::TxnRequest { failure: vec![op(RequestPut(put("b", 0, false)))], ..<_>::default() };
    let compare = pb::Compare { key: "other".into(), ..Default::default() };
    let compared = pb::TxnRequest { compare: vec![compare], ..Default::default() };
    let bads = [
        RequestRange(read),
        RequestPut(put("in", 0, true)),
        RequestDeleteRange(delete),
        RequestTxn(inner),
        RequestTxn(compared),
    ];
    assert_eq!(desk.check("alice", &txn(vec![good()], vec![good()]), &[]), Ok(()));
    for bad in bads {
        let deep = pb::TxnRequest { success: vec![op(bad.clone())], ..Default::default() };
        for request in [
            txn(vec![good(), op(bad.clone())], vec![]),
            txn(vec![good()], vec![op(bad.clone())]),
            txn(vec![op(RequestTxn(deep))], vec![]),
        ] {
            let denied = Err(Refusal::PermissionDenied);
            assert_eq!(desk.check("alice", &request, &[]), denied, "{request:?}");
            assert_eq!(desk.check("root", &request, &[]), Ok(()));
        }
    }
}

#[test]
fn auth_changes_require_root() {
    let mut desk = AuthFixture::set_up();
    assert_eq!(desk.check("root", &add_role("x"), &[]), Ok(()));
    assert_eq!(desk.check("alice", &add_role("x"), &[]), Err(Refusal::PermissionDenied));
    assert_eq!(desk.check("nobody", &add_role("x"), &[]), Err(Refusal::UserNotFound));
    assert_eq!(desk.check("", &add_role("x"), &[]), Err(Refusal::UserEmpty));
    let auth_store = |desk: &AuthFixture| desk.auth.auth_store.clone();
    let old = desk.who("root");
    let keys = (&Bytes::from("a"), &Bytes::new());
    desk.ask(add_user("bob")).unwrap();
    for (who, user, role) in [
        ("root", Ok(()), Ok(())),
        ("alice", Ok(()), Ok(())),
        ("bob", Err(Refusal::PermissionDenied), Err(Refusal::PermissionDenied)),
        ("nobody", Err(Refusal::UserNotFound), Err(Refusal::UserNotFound)),
        ("", Err(Refusal::UserEmpty), Err(Refusal::UserEmpty)),
    ] {
        assert_eq!(auth_store(&desk).check_user_seen(&desk.who(who), "alice"), user, "{who}");
        assert_eq!(auth_store(&desk).check_role_seen(&desk.who(who), "app"), role, "{who}");
    }
    // Changes by root are allowed with any auth revision; its reads and writes are not.
    assert_eq!(auth_store(&desk).check_root(&old), Ok(()));
    assert_eq!(check_watch(&auth_store(&desk), &old, keys), Err(Refusal::AuthOldRevision));
    let nobody = AuthInfo::default();
    assert_eq!(check_watch(&auth_store(&desk), &nobody, keys), Err(Refusal::UserEmpty));
    assert_eq!(
        check_watch(&auth_store(&desk), &desk.who("bob"), keys),
        Err(Refusal::PermissionDenied)
    );
    assert_eq!(check_watch(&auth_store(&desk), &desk.who("alice"), keys), Ok(()));
    // A member that lags refuses users who were identified at a newer auth revision.
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let ahead = AuthInfo { revision: desk.revision() + 1, ..desk.who("alice") };
    assert_eq!(check_range(&auth_store(&desk), &ahead, &range), Err(Refusal::AuthOldRevision));
    assert_eq!(check_range(&auth_store(&desk), &desk.who("alice"), &range), Ok(()));
    desk.ask(disable()).unwrap();
    assert_eq!(check_range(&auth_store(&desk), &ahead, &range), Ok(()));
    assert_eq!(check_watch(&auth_store(&desk), &nobody, keys), Ok(()));
    assert_eq!(auth_store(&desk).check_root(&nobody), Ok(()));
}

#[test]
fn names_that_the_store_cannot_hold_are_refused_at_apply() {
    let mut desk = AuthFixture::set_up();
    for add in [add_user, add_role] {
        assert_eq!(desk.refused(add(&"n".repeat(65_536))), Refusal::RequestTooLarge);
        assert!(desk.ask(add(&"n".repeat(65_535))).is_ok(), "as earlier releases do");
    }
}

fn root() -> AuthInfo {
    AuthInfo { user: ROOT.into(), revision: 1 }
}

#[test]
fn role_that_would_outgrow_a_row_is_refused() {
    let mut desk = AuthFixture::set_up();
    let mut auth_store = AuthStore::clone(&desk.auth.auth_store);
    // All permissions share one buffer.
    let large = Permission { key: vec![b'k'; 1 << 20].into(), ..Permission::default() };
    auth_store.roles.get_mut("app").unwrap().key_permission = vec![large; 510];
    let grant = permit("app", Type::Read, "z", "");
    let check = |it: &AuthStore| it.check_proposal(&root(), &grant, ApplyRules::NEWEST);
    assert_eq!(check(&auth_store), Err(Refusal::RequestTooLarge));
    assert_eq!(check(&desk.auth.auth_store), Ok(()));
    assert!(desk.ask(grant).is_ok());
}

#[test]
fn hash_with_line_breaks_or_spare_bits_is_applied_as_in_etcd() {
    for hash in ["QR==", "Q\r\nQ==\n"] {
        let name = "alice".into();
        let hashed_password = hash.into();
        let change = pb::AuthUserChangePasswordRequest { name, hashed_password, ..<_>::default() };
        let change = Fields { auth_user_change_password: Some(change.into()), ..Fields::default() };
        let mut desk = AuthFixture::set_up();
        let proposed = desk.auth.auth_store.check_proposal(&root(), &change, ApplyRules::Etcd);
        assert_eq!(proposed, Err(Refusal::NoPasswordUser), "an earlier release would refuse it");
        desk.ask(change.clone()).unwrap();
        assert_eq!(desk.auth.auth_store.password_hash("alice").unwrap(), "A");
        let mut first = AuthFixture { rules: ApplyRules::First, ..AuthFixture::set_up() };
        assert_eq!(first.ask(change).err(), Some(Refusal::NoPasswordUser));
    }
}

/// etcd stores a user's options as the client sent them.
#[test]
fn user_with_an_option_of_another_wire_type_is_loaded() {
    use crate::storage::{Table, Write};
    let value = Some(Bytes::from_static(b"\x0a\x01u\x22\x03\x0a\x01x"));
    let mut rows = Rows::default();
    rows.write(&[Write { table: Table::AuthUsers, key: "u".into(), value }]);
    let auth = AuthView::load(&rows, Duration::from_secs(300)).unwrap();
    assert_eq!(auth.auth_store.user_names(), ["u"]);
}

#[test]
fn grant_that_etcd_may_order_differently_is_not_proposed_under_its_rules() {
    // A role with that many permissions, of which two begin with `a` if `is_shared`.
    let with = |count: usize, is_shared: bool| {
        let mut desk = AuthFixture::set_up();
        desk.ask(permit("app", Type::Read, if is_shared { "a" } else { "b" }, "c")).unwrap();
        for number in 4..count {
            let mut grant = permit("app", Type::Read, "k", "");
            let perm = grant.auth_role_grant_permission.as_mut().unwrap().perm.as_mut().unwrap();
            perm.key = alloc::format!("k{number}").into();
            desk.ask(grant).unwrap();
        }
        desk.auth.auth_store
    };
    let check = |auth_store: &AuthStore, (key, range_end), rules| {
        auth_store.check_proposal(&root(), &permit("app", Type::Read, key, range_end), rules)
    };
    let inserted = ("j", "");
    let appended = ("z", "");
    let changed = ("a", "b");
    for count in [12, 48] {
        let shared = with(count, true);
        assert_eq!(check(&shared, inserted, ApplyRules::Etcd), Err(Refusal::NotCapable));
        assert_eq!(check(&shared, inserted, ApplyRules::NEWEST), Ok(()));
        assert_eq!(check(&shared, appended, ApplyRules::Etcd), Ok(()));
        assert_eq!(check(&shared, changed, ApplyRules::Etcd), Ok(()));
        assert_eq!(check(&with(count, false), inserted, ApplyRules::Etcd), Ok(()));
    }
    for count in [11, 49] {
        assert_eq!(check(&with(count, true), inserted, ApplyRules::Etcd), Ok(()));
    }
    let ambiguous = |count, is_shared, rules| with(count, is_shared).ambiguous_roles(rules).count();
    assert_eq!([12, 13, 60].map(|count| ambiguous(count, true, ApplyRules::Etcd)), [0, 1, 1]);
    assert_eq!(ambiguous(13, false, ApplyRules::Etcd) + ambiguous(13, true, ApplyRules::NEWEST), 0);
}
