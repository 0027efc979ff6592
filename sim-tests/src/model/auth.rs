//! Model of etcd's users, roles and permissions: how requests change them, and what they permit.
//!
//! ```text
//!   alice --roles--> app --permissions--> READ [a, c), WRITE [b, d)
//!   a range is permitted if permissions cover it without a gap
//! ```
//!
//! Not included: passwords, tokens, merged permissions, and any logic of `core`.
//!
//! Reference: etcd v3.7.1 `server/auth/store.go`, `server/etcdserver/apply/auth.go`

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::auth::{AuthInfo, AuthStore};
use quorate_core::error::{Refusal, StorageFault};
use quorate_core::member::ApplyRules;
use quorate_core::schema::meta;
use quorate_core::storage::{Rows, StateRead as _, Table};
use quorate_proto::authpb::{self, Permission, permission::Type};
use quorate_proto::etcdserverpb::{self as pb, InternalRaftRequest, request_op};

use super::covers;
use super::stored::messages;

const ROOT: &str = "root";

/// The user of a request, and the auth revision at which it was authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Who {
    /// User name; empty without authentication.
    pub user: String,
    /// Auth revision; 0 without authentication.
    pub revision: u64,
}

use super::equal;

/// Users, roles and permissions at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// Auth revision; every change increments it.
    pub revision: u64,
    /// The roles of each user.
    users: BTreeMap<String, BTreeSet<String>>,
    /// The permissions of each role.
    roles: BTreeMap<String, Vec<Permission>>,
    /// The version of the rules by which the cluster applies entries. Some results depend on it.
    rules: ApplyRules,
}

impl Default for Auth {
    fn default() -> Self {
        let users = BTreeMap::new();
        let roles = BTreeMap::new();
        Self { is_enabled: false, revision: 1, users, roles, rules: ApplyRules::First }
    }
}

impl Auth {
    /// A state without users and roles, in a cluster that applies entries by these rules.
    pub fn with_rules(rules: impl Into<ApplyRules>) -> Self {
        let rules = rules.into();
        Self { rules, ..Self::default() }
    }

    /// Reads a member's store. `rules` are used if the store records none.
    pub(super) fn load(store: &Rows, rules: ApplyRules) -> Result<Self, StorageFault> {
        let row = |name: &str| store.get(Table::Auth, name.as_bytes());
        let revision = row("authRevision")?.and_then(|bytes| bytes[..].try_into().ok());
        let layout = meta::load_number(store, "quorate.layout")?;
        let name = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let users = messages::<authpb::User>(store, Table::AuthUsers)?.into_iter();
        let roles = messages::<authpb::Role>(store, Table::AuthRoles)?.into_iter();
        Ok(Self {
            is_enabled: row("authEnabled")?.as_deref() == Some(&[1]),
            revision: revision.map_or(1, u64::from_be_bytes),
            users: users.map(|it| (name(&it.name), it.roles.into_iter().collect())).collect(),
            roles: roles.map(|it| (name(&it.name), it.key_permission)).collect(),
            rules: layout.and_then(ApplyRules::from_number).unwrap_or(rules),
        })
    }

    /// Whether a store has these users and roles.
    pub(crate) fn is_in(&self, store: &Rows) -> bool {
        let mut expected = self.clone();
        // A store sorts a role's permissions by key, whereas the model keeps the order of their
        // grants.
        expected.roles.values_mut().for_each(|held| held.sort_by(|a, b| a.key.cmp(&b.key)));
        Self::load(store, self.rules).is_ok_and(|it| Self { rules: self.rules, ..it } == expected)
    }

    /// Checks a member's answers about users, roles and the status against this state.
    pub(crate) fn check_shown(&self, store: &AuthStore) -> Result<(), String> {
        let status = store.status();
        equal("`enabled`", status.enabled, self.is_enabled)?;
        equal("the auth revision", status.auth_revision, self.revision)?;
        equal("the list of users", store.user_names(), self.users.keys().cloned().collect())?;
        equal("the list of roles", store.role_names(), self.roles.keys().cloned().collect())?;
        for (user, held) in &self.users {
            let expected = Ok(held.iter().cloned().collect());
            equal(&format!("the list of {user}'s roles"), store.roles_of(user), expected)?;
            let who = AuthInfo { user: user.as_str().into(), revision: self.revision };
            let sees_all = !self.is_enabled || held.contains(ROOT);
            let roles = self.roles.keys().map(|it| {
                (it, store.check_role_seen(&who, it).is_ok(), sees_all || held.contains(it))
            });
            let users = self.users.keys();
            let users = users
                .map(|it| (it, store.check_user_seen(&who, it).is_ok(), sees_all || it == user));
            if let Some((name, sees, expected)) =
                roles.chain(users).find(|(_, sees, expected)| sees != expected)
            {
                return equal(&format!("{user}'s right to see {name}"), sees, expected);
            }
        }
        for (role, held) in self.roles.iter().filter(|(role, _)| *role != ROOT) {
            let mut expected = held.clone();
            expected.sort_by(|a, b| a.key.cmp(&b.key));
            equal(
                &format!("the list of {role}'s permissions"),
                store.permissions_of(role),
                Ok(expected),
            )?;
        }
        Ok(())
    }

    /// The state after a request; `None` if the request does not concern auth.
    pub fn change(&self, request: &InternalRaftRequest) -> Option<Result<Self, Refusal>> {
        if request.put.is_some() || request.txn.is_some() {
            // Most entries are puts or transactions. Returning early avoids a copy of all users.
            return None;
        }
        if let Err(refusal) = self.check_change(request) {
            return Some(Err(refusal));
        }
        let mut next = self.clone();
        let changed = next.apply(request)?;
        Some(changed.map(|is_new| {
            next.revision += u64::from(is_new);
            next
        }))
    }

    /// Refuses empty names and ranges, and changes that would lock everybody out.
    fn check_change(&self, request: &InternalRaftRequest) -> Result<(), Refusal> {
        let harms_root = request.auth_user_delete.as_ref().is_some_and(|it| it.name == ROOT)
            || request.auth_role_delete.as_ref().is_some_and(|it| it.role == ROOT)
            || request.auth_user_revoke_role.iter().any(|it| it.name == ROOT && it.role == ROOT);
        let mut granted = request.auth_role_grant_permission.iter().flat_map(|it| &it.perm);
        let is_empty = |Permission { key, range_end, .. }: &Permission| {
            key.is_empty() || !covers(key, range_end, key)
        };
        if (self.is_enabled && harms_root) || granted.any(is_empty) {
            Err(Refusal::InvalidAuthMgmt)
        } else if request.auth_user_add.as_ref().is_some_and(|add| add.name.is_empty()) {
            Err(Refusal::UserEmpty)
        } else if request.auth_role_add.as_ref().is_some_and(|add| add.name.is_empty()) {
            Err(Refusal::RoleEmpty)
        } else {
            Ok(())
        }
    }

    /// Applies a request. Returns whether the auth revision rises, or `None` if it does not concern
    /// auth.
    fn apply(&mut self, request: &InternalRaftRequest) -> Option<Result<bool, Refusal>> {
        Some(if request.auth_enable.is_some() {
            self.enable()
        } else if request.auth_disable.is_some() {
            Ok(std::mem::take(&mut self.is_enabled))
        } else if let Some(add) = &request.auth_user_add {
            match self.users.contains_key(&add.name) {
                true => Err(Refusal::UserAlreadyExist),
                false => Ok(self.users.insert(add.name.clone(), BTreeSet::new()).is_none()),
            }
        } else if let Some(delete) = &request.auth_user_delete {
            self.users.remove(&delete.name).map(|_| true).ok_or(Refusal::UserNotFound)
        } else if let Some(change) = &request.auth_user_change_password {
            self.users.get(&change.name).map(|_| true).ok_or(Refusal::UserNotFound)
        } else if let Some(grant) = &request.auth_user_grant_role {
            self.grant(&grant.user, &grant.role)
        } else if let Some(revoke) = &request.auth_user_revoke_role {
            match self.users.get_mut(&revoke.name).map(|held| held.remove(&revoke.role)) {
                None => Err(Refusal::UserNotFound),
                Some(true) => Ok(true),
                Some(false) => Err(Refusal::RoleNotGranted),
            }
        } else if let Some(add) = &request.auth_role_add {
            match self.roles.contains_key(&add.name) {
                true => Err(Refusal::RoleAlreadyExist),
                false => Ok(self.roles.insert(add.name.clone(), Vec::new()).is_none()),
            }
        } else if let Some(delete) = &request.auth_role_delete {
            self.users.values_mut().for_each(|held| held.retain(|role| *role != delete.role));
            self.roles.remove(&delete.role).map(|_| true).ok_or(Refusal::RoleNotFound)
        } else if let Some(grant) = &request.auth_role_grant_permission {
            self.grant_permission(grant)
        } else if let Some(revoke) = &request.auth_role_revoke_permission {
            self.revoke_permission(revoke)
        } else if let Some(set) = &request.cluster_version_set {
            let rules = ApplyRules::from_number(set.apply_rules);
            self.rules = rules.filter(|rules| *rules > ApplyRules::First).unwrap_or(self.rules);
            Ok(false)
        } else {
            return None;
        })
    }

    fn enable(&mut self) -> Result<bool, Refusal> {
        let root = self.users.get(ROOT).ok_or(Refusal::RootUserNotExist)?;
        if !root.contains(ROOT) {
            return Err(Refusal::RootRoleNotExist);
        }
        self.is_enabled = true;
        Ok(false)
    }

    fn grant(&mut self, user: &str, role: &str) -> Result<bool, Refusal> {
        let held = self.users.get_mut(user).ok_or(Refusal::UserNotFound)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(Refusal::RoleNotFound);
        }
        Ok(held.insert(role.to_owned()))
    }

    fn grant_permission(
        &mut self,
        grant: &pb::AuthRoleGrantPermissionRequest,
    ) -> Result<bool, Refusal> {
        let perm = grant.perm.as_ref().ok_or(Refusal::PermissionNotGiven)?;
        let permitted = self.roles.get_mut(&grant.name).ok_or(Refusal::RoleNotFound)?;
        let mut from_key = permitted.iter_mut().filter(|one| one.key == perm.key);
        // etcd looks only at the first permission that starts with this key.
        let searched_max = if self.rules < ApplyRules::Etcd { usize::MAX } else { 1 };
        match from_key.by_ref().take(searched_max).find(|one| one.range_end == perm.range_end) {
            Some(known) => known.perm_type = perm.perm_type,
            None => permitted.push(perm.clone()),
        }
        Ok(true)
    }

    fn revoke_permission(
        &mut self,
        revoke: &pb::AuthRoleRevokePermissionRequest,
    ) -> Result<bool, Refusal> {
        let permitted = self.roles.get_mut(&revoke.role).ok_or(Refusal::RoleNotFound)?;
        let before = permitted.len();
        permitted.retain(|one| one.key != revoke.key || one.range_end != revoke.range_end);
        let is_changed = permitted.len() < before;
        is_changed.then_some(true).ok_or(Refusal::PermissionNotGranted)
    }

    /// The rules by which the cluster applies the next entry.
    pub(crate) fn apply_rules(&self) -> ApplyRules {
        self.rules
    }

    /// The number in a token that the entry at `index` issues.
    pub fn token_number(&self, index: u64) -> u64 {
        if self.rules < ApplyRules::Etcd { index } else { index - 1 }
    }

    /// Whether the user exists.
    pub fn knows(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// Refuses requests without a user while authentication is enabled.
    pub fn check_somebody(&self, who: &Who) -> Result<(), Refusal> {
        let is_somebody = !self.is_enabled || who.revision != 0;
        is_somebody.then_some(()).ok_or(Refusal::UserEmpty)
    }

    /// Whether the user is root.
    pub fn check_root(&self, who: &Who) -> Result<(), Refusal> {
        match self.users.get(&who.user) {
            _ if !self.is_enabled => Ok(()),
            _ if who.user.is_empty() => Err(Refusal::UserEmpty),
            None => Err(Refusal::UserNotFound),
            Some(held) if held.contains(ROOT) => Ok(()),
            Some(_) => Err(Refusal::PermissionDenied),
        }
    }

    /// Whether the user may read or write the whole range.
    fn check_range(&self, who: &Who, key: &Bytes, end: &Bytes, kind: Type) -> Result<(), Refusal> {
        if !self.is_enabled {
            return Ok(());
        }
        self.check_somebody(who)?;
        if who.revision < self.revision {
            return Err(Refusal::AuthOldRevision);
        }
        let held = self.users.get(&who.user).ok_or(Refusal::PermissionDenied)?;
        let is_permitted = held.contains(ROOT) || self.roles_cover(held, key, end, kind);
        is_permitted.then_some(()).ok_or(Refusal::PermissionDenied)
    }

    /// Whether the roles in `held` permit the whole range. Walks from the first key to the end of
    /// the range, each time to the farthest end of a permission that covers the current key.
    fn roles_cover(&self, held: &BTreeSet<String>, key: &Bytes, end: &Bytes, kind: Type) -> bool {
        let is_of_kind = |one: &&Permission| {
            one.perm_type == kind as i32 || one.perm_type == Type::Readwrite as i32
        };
        let permitted = held.iter().filter_map(|role| self.roles.get(role)).flatten();
        let permitted: Vec<&Permission> = permitted.filter(is_of_kind).collect();
        let goal = end_of(key, end);
        let mut at = key.clone();
        loop {
            let covers_current = |one: &&Permission| {
                let ends_after = end_of(&one.key, &one.range_end).is_none_or(|end| at < end);
                one.key <= at && ends_after
            };
            let ends = permitted.iter().copied().filter(covers_current);
            let ends: Vec<_> = ends.map(|one| end_of(&one.key, &one.range_end)).collect();
            let Some(farthest) = ends.iter().flatten().max() else {
                // No permission covers this key, or one without an end does.
                return !ends.is_empty();
            };
            let is_open = ends.iter().any(Option::is_none);
            if is_open || goal.as_ref().is_some_and(|goal| goal <= farthest) {
                return true;
            }
            at = farthest.clone();
        }
    }

    /// Checks an entry's permissions. `lease_keys` returns the keys attached to a lease.
    pub fn check(
        &self,
        who: &Who,
        request: &InternalRaftRequest,
        lease_keys: &dyn Fn(i64) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        if request.cluster_version_set.is_none() && self.change(request).is_some() {
            return self.check_root(who);
        }
        let checker = PermissionCheck { auth: self, who, lease_keys };
        if let Some(put) = &request.put {
            checker.check_put(put)
        } else if let Some(delete) = &request.delete_range {
            checker.check_delete(delete)
        } else if let Some(txn) = &request.txn {
            checker.check_txn(txn)
        } else if let Some(revoke) = &request.lease_revoke {
            checker.check_lease(revoke.id)
        } else {
            Ok(())
        }
    }

    /// Checks a range request's permissions.
    pub fn check_read(&self, who: &Who, range: &pb::RangeRequest) -> Result<(), Refusal> {
        self.check_range(who, &range.key, &range.range_end, Type::Read)
    }

    /// Checks the permissions of a read-only transaction.
    pub fn check_read_txn(&self, who: &Who, txn: &pb::TxnRequest) -> Result<(), Refusal> {
        PermissionCheck { auth: self, who, lease_keys: &|_| Vec::new() }.check_txn(txn)
    }
}

/// Checks the requests of one user.
struct PermissionCheck<'a> {
    auth: &'a Auth,
    who: &'a Who,
    lease_keys: &'a dyn Fn(i64) -> Vec<Bytes>,
}

impl PermissionCheck<'_> {
    fn check_key(&self, key: &Bytes, kind: Type) -> Result<(), Refusal> {
        self.auth.check_range(self.who, key, &Bytes::new(), kind)
    }

    fn check_lease(&self, id: i64) -> Result<(), Refusal> {
        if id == 0 || self.auth.check_root(self.who).is_ok() {
            return Ok(());
        }
        (self.lease_keys)(id).iter().try_for_each(|key| self.check_key(key, Type::Write))
    }

    fn check_put(&self, put: &pb::PutRequest) -> Result<(), Refusal> {
        self.check_key(&put.key, Type::Write)?;
        self.check_lease(put.lease)?;
        if put.prev_kv { self.check_key(&put.key, Type::Read) } else { Ok(()) }
    }

    fn check_delete(&self, delete: &pb::DeleteRangeRequest) -> Result<(), Refusal> {
        let key = &delete.key;
        let end = &delete.range_end;
        self.auth.check_range(self.who, key, end, Type::Write)?;
        if delete.prev_kv { self.auth.check_range(self.who, key, end, Type::Read) } else { Ok(()) }
    }

    fn check_txn(&self, txn: &pb::TxnRequest) -> Result<(), Refusal> {
        use request_op::Request as Op;
        for compare in &txn.compare {
            self.auth.check_range(self.who, &compare.key, &compare.range_end, Type::Read)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestRange(range)) => self.auth.check_read(self.who, range)?,
                Some(Op::RequestPut(put)) => self.check_put(put)?,
                Some(Op::RequestDeleteRange(delete)) => self.check_delete(delete)?,
                Some(Op::RequestTxn(txn)) => self.check_txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// The end of a range; `None` if it has no end.
fn end_of(key: &Bytes, end: &Bytes) -> Option<Bytes> {
    match end.as_ref() {
        [] => Some([key.as_ref(), &[0]].concat().into()),
        [0] => None,
        _ => Some(end.clone()),
    }
}
