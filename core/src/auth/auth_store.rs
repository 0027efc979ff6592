//! Users and roles, and the permissions that result from them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorate_proto::authpb::{Permission, Role, User, permission::Type};
use quorate_proto::etcdserverpb as pb;

use super::ranges::{Ranges, Span};
use super::{AuthInfo, ROOT};
use crate::error::{Refusal, StorageFault};
use crate::schema::{lenient, meta};
use crate::storage::{StateRead, Table};

/// Key of the row that stores whether auth is enabled: one byte.
pub(super) const ENABLED: &str = "authEnabled";
/// Key of the row that stores the auth revision: 8 bytes, big endian.
pub(super) const REVISION: &str = "authRevision";

/// Users and roles at one auth revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthStore {
    pub(super) is_enabled: bool,
    /// 0 only in a store that was never written to.
    pub(super) revision: u64,
    pub(super) users: BTreeMap<String, User>,
    pub(super) roles: BTreeMap<String, Role>,
    /// Each user's permissions, merged over the user's roles.
    rights: BTreeMap<String, PermittedRanges>,
}

/// The keys a user may read and write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PermittedRanges {
    reads: Ranges,
    writes: Ranges,
}

/// Whether a request reads or writes keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    Read,
    Write,
}

impl AuthStore {
    /// Reads the tables `auth`, `authUsers` and `authRoles`.
    pub(super) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let mut this = Self {
            is_enabled: snapshot.get(Table::Auth, ENABLED.as_bytes())?.as_deref() == Some(&[1]),
            revision: meta::load_number_of(snapshot, Table::Auth, REVISION)?.unwrap_or(0),
            users: load_named(snapshot, Table::AuthUsers)?,
            roles: load_named(snapshot, Table::AuthRoles)?,
            rights: BTreeMap::new(),
        };
        this.merge_rights();
        Ok(this)
    }

    /// Whether auth is enabled.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the auth revision, which rises with every change of a user or a role. A store
    /// without one is at 1, as etcd writes it when it creates a store.
    pub fn revision(&self) -> u64 {
        self.revision.max(1)
    }

    /// Returns the stored hash of a user's password, to compare a password with.
    ///
    /// # Errors
    /// Auth is off, there is no such user, or a user that has no password.
    pub fn password_hash(&self, name: &str) -> Result<Bytes, Refusal> {
        if !self.is_enabled {
            return Err(Refusal::AuthNotEnabled);
        }
        let user = self.users.get(name).ok_or(Refusal::AuthFailed)?;
        if has_no_password(user) {
            return Err(Refusal::NoPasswordUser);
        }
        Ok(user.password.clone())
    }

    /// All users' names, in order.
    pub fn user_names(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    /// All roles' names, in order.
    pub fn role_names(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    /// A user's roles, in order.
    pub fn roles_of(&self, name: &str) -> Result<Vec<String>, Refusal> {
        let user = self.users.get(name).ok_or(Refusal::UserNotFound)?;
        Ok(user.roles.clone())
    }

    /// Returns what a role grants. The role `root` grants everything, whatever it was given.
    pub fn permissions_of(&self, name: &str) -> Result<Vec<Permission>, Refusal> {
        let role = self.roles.get(name).ok_or(Refusal::RoleNotFound)?;
        if name == ROOT {
            let range_end = Bytes::from_static(&[0]);
            let perm_type = Type::Readwrite.into();
            return Ok(alloc::vec![Permission { perm_type, key: Bytes::new(), range_end }]);
        }
        Ok(role.key_permission.clone())
    }

    /// Whether the user has the role `root`.
    pub fn check_root(&self, who: &AuthInfo) -> Result<(), Refusal> {
        if !self.is_enabled {
            return Ok(());
        }
        if who.user.is_empty() {
            return Err(Refusal::UserEmpty);
        }
        let user = self.users.get(&*who.user).ok_or(Refusal::UserNotFound)?;
        if is_root(user) { Ok(()) } else { Err(Refusal::PermissionDenied) }
    }

    /// Whether the request has an identified user.
    pub fn check_somebody(&self, who: &AuthInfo) -> Result<(), Refusal> {
        let is_known = !self.is_enabled || who.revision != 0;
        if is_known { Ok(()) } else { Err(Refusal::UserEmpty) }
    }

    /// Whether a user may be shown: to root, and to the user itself.
    pub fn check_user_seen(&self, who: &AuthInfo, name: &str) -> Result<(), Refusal> {
        self.check_root(who).or_else(|refusal| {
            let is_own = *who.user == *name;
            is_own.then_some(()).ok_or(refusal)
        })
    }

    /// Whether a role may be shown: to root, and to users who have it.
    pub fn check_role_seen(&self, who: &AuthInfo, role: &str) -> Result<(), Refusal> {
        self.check_root(who).or_else(|refusal| {
            let user = self.users.get(&*who.user);
            let is_held = user.is_some_and(|user| user.roles.iter().any(|held| held == role));
            is_held.then_some(()).ok_or(refusal)
        })
    }

    /// Whether the user may read, or write, all keys of a range.
    pub(crate) fn check_keys(
        &self,
        who: &AuthInfo,
        key: &Bytes,
        range_end: &Bytes,
        way: Use,
    ) -> Result<(), Refusal> {
        if !self.is_enabled {
            return Ok(());
        }
        self.check_somebody(who)?;
        if who.revision < self.revision() {
            crate::probe!("auth revision changed during a call");
            return Err(Refusal::AuthOldRevision);
        }
        let user = self.users.get(&*who.user).ok_or(Refusal::PermissionDenied)?;
        let rights = self.rights.get(&*who.user).ok_or(Refusal::PermissionDenied)?;
        let ranges = match way {
            Use::Read => &rights.reads,
            Use::Write => &rights.writes,
        };
        let is_allowed = is_root(user) || ranges.contain(&Span::parse(key, range_end));
        if is_allowed { Ok(()) } else { Err(Refusal::PermissionDenied) }
    }

    /// Whether the user was identified at exactly the current auth revision: a signed token may
    /// come from a member that has applied a newer one.
    pub(crate) fn check_moment(&self, who: &AuthInfo) -> Result<(), Refusal> {
        let is_of_now = who.revision == 0 || who.revision == self.revision();
        let is_right = !self.is_enabled || is_of_now;
        is_right.then_some(()).ok_or(Refusal::AuthOldRevision)
    }

    /// Returns the answer to `AuthStatus`.
    pub fn status(&self) -> pb::AuthStatusResponse {
        let auth_revision = self.revision();
        pb::AuthStatusResponse { header: None, enabled: self.is_enabled, auth_revision }
    }

    /// Recomputes all permissions. Must be called after every change.
    pub(super) fn merge_rights(&mut self) {
        self.rights =
            self.users.iter().map(|(name, user)| (name.clone(), self.rights_of(user))).collect();
    }

    fn rights_of(&self, user: &User) -> PermittedRanges {
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let granted: Vec<&Permission> = roles.flat_map(|role| &role.key_permission).collect();
        let of = |other: Type| {
            let is_of = |one: &&&Permission| {
                [Type::Readwrite, other].into_iter().any(|kind| one.perm_type == kind as i32)
            };
            let spans = granted.iter().filter(is_of);
            Ranges::merge(spans.map(|one| Span::parse(&one.key, &one.range_end)).collect())
        };
        PermittedRanges { reads: of(Type::Read), writes: of(Type::Write) }
    }

    pub(crate) fn check_invariants(&self) {
        let has_root = self.users.get(ROOT).is_some_and(is_root);
        assert!(!self.is_enabled || has_root, "authentication is on without a root user");
        assert!(self.users.keys().eq(self.rights.keys()), "users and their rights differ in names");
        for ((name, user), rights) in self.users.iter().zip(self.rights.values()) {
            let exist = user.roles.iter().all(|role| role == ROOT || self.roles.contains_key(role));
            let are_ordered = user.roles.is_sorted_by(|one, two| one < two);
            assert!(exist && are_ordered, "user {name} has the roles {:?}", user.roles);
            assert_eq!(*rights, self.rights_of(user), "the rights of {name} differ from the roles");
            rights.reads.check_invariants();
            rights.writes.check_invariants();
        }
        for (name, role) in &self.roles {
            let are_ordered = role.key_permission.is_sorted_by_key(|one| &one.key);
            assert!(are_ordered, "the permissions of role {name} are out of order");
        }
    }
}

pub(super) fn is_root(user: &User) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

pub(super) fn has_no_password(user: &User) -> bool {
    user.options.as_ref().is_some_and(|options| options.no_password)
}

/// Reads a table whose keys are names.
fn load_named<M: Message + Default>(
    snapshot: &dyn StateRead,
    table: Table,
) -> Result<BTreeMap<String, M>, StorageFault> {
    let mut named = BTreeMap::new();
    let mut broken = None;
    snapshot.scan(table, &[], &[], &mut |key, value| {
        let name = String::from_utf8_lossy(key).to_string();
        match M::decode(value.clone()).or_else(|error| lenient::decode(value).ok_or(error)) {
            Ok(message) => {
                named.insert(name, message);
                ControlFlow::Continue(())
            }
            Err(error) => {
                broken = Some(format!("row {name:?} of {}: {error}", table.name()));
                ControlFlow::Break(())
            }
        }
    })?;
    broken.map_or(Ok(named), |what| Err(StorageFault::new(what)))
}
