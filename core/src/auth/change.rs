//! Applies changes of users and roles.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use base64::{Engine as _, alphabet};
use bytes::Bytes;
use prost::Message;
use quorate_proto::authpb::{Role, User, UserAddOptions};
use quorate_proto::etcdserverpb::{self as pb, InternalRaftRequest};

use super::auth_store::{AuthStore, ENABLED, REVISION, has_no_password, is_root};
use super::permission_order;
use super::ranges::Span;
use super::{AuthInfo, AuthView, ROOT, Tokens};
use crate::error::{Refusal, StorageFault};
use crate::ids::LogIndex;
use crate::limits::{ROW_KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::member::ApplyRules;
use crate::schema::meta;
use crate::storage::{StateRead, Table, Write};
use crate::time::{Duration, Time};

/// base64 whose last character may have spare bits set.
const LENIENT: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// The rows an entry changed, and the token it issued.
#[derive(Debug, Default)]
pub(crate) struct AuthOutcome {
    pub(crate) writes: Vec<Write>,
    pub(crate) token: String,
}

impl AuthView {
    /// Loads users and roles; tokens do not survive a restart.
    pub(crate) fn load(
        snapshot: &dyn StateRead,
        token_ttl: Duration,
    ) -> Result<Self, StorageFault> {
        Ok(Self {
            auth_store: Arc::new(AuthStore::load(snapshot)?),
            tokens: Tokens::new(token_ttl),
        })
    }

    /// Applies the entry at `index` if it is about auth. Permissions are checked before.
    pub(crate) fn apply(
        &mut self,
        request: &InternalRaftRequest,
        index: LogIndex,
        rules: ApplyRules,
        now: Time,
    ) -> Option<Result<AuthOutcome, Refusal>> {
        if let Some(request) = &request.authenticate {
            let number = match rules {
                ApplyRules::First => index,
                _ => LogIndex(index.get() - 1),
            };
            return Some(self.authenticate(request, number, now));
        }
        let change = Change::parse(request)?;
        let mut auth_store = AuthStore::clone(&self.auth_store);
        let changed = auth_store.change(&change, rules).and_then(check_rows);
        if let Ok(writes) = &changed
            && !writes.is_empty()
        {
            auth_store.merge_rights();
            self.auth_store = Arc::new(auth_store);
            self.end_tokens(&change);
        }
        Some(changed.map(|writes| AuthOutcome { writes, token: String::new() }))
    }

    /// Removes the tokens that a change invalidates.
    fn end_tokens(&mut self, change: &Change<'_>) {
        match *change {
            Change::Disable => self.tokens.forget_all(),
            Change::DeleteUser(name) => self.tokens.forget_user(name),
            Change::NewPassword(change) => self.tokens.forget_user(&change.name),
            _ => {}
        }
    }

    /// Issues a token with that number. The password was compared before the entry was proposed.
    /// The proposer checks the auth revision afterwards, to see whether the password may have
    /// changed meanwhile.
    fn authenticate(
        &mut self,
        request: &pb::InternalAuthenticateRequest,
        number: LogIndex,
        now: Time,
    ) -> Result<AuthOutcome, Refusal> {
        if !self.auth_store.is_enabled() {
            return Err(Refusal::AuthNotEnabled);
        }
        let user = self.auth_store.users.get(&request.name).ok_or(Refusal::AuthFailed)?;
        if has_no_password(user) {
            return Err(Refusal::AuthFailed);
        }
        let token = match request.simple_token.as_str() {
            // The requesting member signs a token itself.
            "" => String::new(),
            prefix => self.tokens.issue(&request.name, prefix, number, now),
        };
        Ok(AuthOutcome { writes: Vec::new(), token })
    }
}

/// A change of users and roles, or enabling or disabling auth.
pub(super) enum Change<'a> {
    Enable,
    Disable,
    AddUser(&'a pb::AuthUserAddRequest),
    DeleteUser(&'a str),
    NewPassword(&'a pb::AuthUserChangePasswordRequest),
    GrantRole { user: &'a str, role: &'a str },
    RevokeRole { user: &'a str, role: &'a str },
    AddRole(&'a str),
    DeleteRole(&'a str),
    GrantPermission(&'a pb::AuthRoleGrantPermissionRequest),
    RevokePermission(&'a pb::AuthRoleRevokePermissionRequest),
}

impl<'a> Change<'a> {
    /// Returns the change that a request asks for, if any.
    pub(super) fn parse(request: &'a InternalRaftRequest) -> Option<Self> {
        Some(if request.auth_enable.is_some() {
            Self::Enable
        } else if request.auth_disable.is_some() {
            Self::Disable
        } else if let Some(add) = &request.auth_user_add {
            Self::AddUser(add)
        } else if let Some(delete) = &request.auth_user_delete {
            Self::DeleteUser(&delete.name)
        } else if let Some(change) = &request.auth_user_change_password {
            Self::NewPassword(change)
        } else if let Some(grant) = &request.auth_user_grant_role {
            Self::GrantRole { user: &grant.user, role: &grant.role }
        } else if let Some(revoke) = &request.auth_user_revoke_role {
            Self::RevokeRole { user: &revoke.name, role: &revoke.role }
        } else if let Some(add) = &request.auth_role_add {
            Self::AddRole(&add.name)
        } else if let Some(delete) = &request.auth_role_delete {
            Self::DeleteRole(&delete.role)
        } else if let Some(grant) = &request.auth_role_grant_permission {
            Self::GrantPermission(grant)
        } else if let Some(revoke) = &request.auth_role_revoke_permission {
            Self::RevokePermission(revoke)
        } else {
            return None;
        })
    }
}

type Outcome = Result<Vec<Write>, Refusal>;

impl AuthStore {
    /// Refuses a change before it is proposed, if its row would be too large or some member would
    /// apply it differently. Only root gets this refusal: other users are refused when the entry is
    /// applied.
    pub(crate) fn check_proposal(
        &self,
        who: &AuthInfo,
        request: &InternalRaftRequest,
        rules: ApplyRules,
    ) -> Result<(), Refusal> {
        let Some(change) = Change::parse(request).filter(|_| self.check_root(who).is_ok()) else {
            return Ok(());
        };
        let row_bytes = match change {
            Change::NewPassword(change) => self.users.get(&change.name).map(User::encoded_len),
            Change::GrantRole { user, .. } => self.users.get(user).map(User::encoded_len),
            Change::GrantPermission(grant) => self.roles.get(&grant.name).map(Role::encoded_len),
            _ => None,
        };
        if row_bytes.unwrap_or(0) + request.encoded_len() > VALUE_BYTES_MAX {
            return Err(Refusal::RequestTooLarge);
        }
        match change {
            // Earlier releases with these rules accept only canonical base64.
            Change::NewPassword(change) if rules == ApplyRules::Etcd => {
                let load = |rules| load_hash(&change.hashed_password, rules);
                let is_alike = load(ApplyRules::First) == load(rules);
                is_alike.then_some(()).ok_or(Refusal::NoPasswordUser)
            }
            Change::GrantPermission(grant) if rules == ApplyRules::Etcd => {
                let both = self.roles.get(&grant.name).zip(grant.perm.as_ref());
                let may_shuffle = both.is_some_and(|(role, wanted)| {
                    permission_order::may_shuffle(&role.key_permission, wanted)
                });
                if may_shuffle { Err(Refusal::NotCapable) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// Applies a change, or refuses it. Returns no rows if nothing changed.
    fn change(&mut self, change: &Change<'_>, rules: ApplyRules) -> Outcome {
        match *change {
            Change::Enable => self.enable(),
            Change::Disable => self.disable(),
            Change::AddUser(add) => self.add_user(add, rules),
            Change::DeleteUser(name) => self.delete_user(name),
            Change::NewPassword(change) => self.change_password(change, rules),
            Change::GrantRole { user, role } => self.grant_role(user, role),
            Change::RevokeRole { user, role } => self.revoke_role(user, role),
            Change::AddRole(name) => self.add_role(name),
            Change::DeleteRole(name) => self.delete_role(name),
            Change::GrantPermission(grant) => self.grant_permission(grant, rules),
            Change::RevokePermission(revoke) => self.revoke_permission(revoke),
        }
    }

    fn enable(&mut self) -> Outcome {
        if self.is_enabled {
            return Ok(Vec::new());
        }
        let root = self.users.get(ROOT).ok_or(Refusal::RootUserNotExist)?;
        if !is_root(root) {
            return Err(Refusal::RootRoleNotExist);
        }
        self.is_enabled = true;
        Ok(alloc::vec![enabled_row(true)])
    }

    fn disable(&mut self) -> Outcome {
        if !self.is_enabled {
            return Ok(Vec::new());
        }
        self.is_enabled = false;
        Ok(alloc::vec![enabled_row(false), self.raise()])
    }

    fn add_user(&mut self, add: &pb::AuthUserAddRequest, rules: ApplyRules) -> Outcome {
        if add.name.is_empty() {
            return Err(Refusal::UserEmpty);
        }
        if self.users.contains_key(&add.name) {
            return Err(Refusal::UserAlreadyExist);
        }
        let options = add.options.unwrap_or(UserAddOptions { no_password: false });
        let password = match options.no_password {
            true => Bytes::new(),
            false => load_hash(&add.hashed_password, rules)?,
        };
        let name = Bytes::copy_from_slice(add.name.as_bytes());
        self.put_user(User { name, password, roles: Vec::new(), options: Some(options) })
    }

    fn delete_user(&mut self, name: &str) -> Outcome {
        if self.is_enabled && name == ROOT {
            return Err(Refusal::InvalidAuthMgmt);
        }
        self.users.remove(name).ok_or(Refusal::UserNotFound)?;
        Ok(alloc::vec![gone(Table::AuthUsers, name), self.raise()])
    }

    fn change_password(
        &mut self,
        change: &pb::AuthUserChangePasswordRequest,
        rules: ApplyRules,
    ) -> Outcome {
        let mut user = self.user(&change.name)?;
        user.password = match has_no_password(&user) {
            true => Bytes::new(),
            false => load_hash(&change.hashed_password, rules)?,
        };
        self.put_user(user)
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Outcome {
        let mut user = self.user(name)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(Refusal::RoleNotFound);
        }
        if user.roles.iter().any(|held| held == role) {
            return Ok(Vec::new());
        }
        user.roles.push(role.to_string());
        user.roles.sort();
        self.put_user(user)
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Outcome {
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(Refusal::InvalidAuthMgmt);
        }
        let mut user = self.user(name)?;
        let before = user.roles.len();
        user.roles.retain(|held| held != role);
        if user.roles.len() == before {
            return Err(Refusal::RoleNotGranted);
        }
        self.put_user(user)
    }

    fn add_role(&mut self, name: &str) -> Outcome {
        if name.is_empty() {
            return Err(Refusal::RoleEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(Refusal::RoleAlreadyExist);
        }
        let name = Bytes::copy_from_slice(name.as_bytes());
        self.put_role(Role { name, key_permission: Vec::new() })
    }

    fn delete_role(&mut self, name: &str) -> Outcome {
        if self.is_enabled && name == ROOT {
            return Err(Refusal::InvalidAuthMgmt);
        }
        self.roles.remove(name).ok_or(Refusal::RoleNotFound)?;
        let mut writes = alloc::vec![gone(Table::AuthRoles, name)];
        for (user_name, user) in &mut self.users {
            let before = user.roles.len();
            user.roles.retain(|held| held != name);
            if user.roles.len() != before {
                writes.push(row(Table::AuthUsers, user_name, user));
            }
        }
        writes.push(self.raise());
        Ok(writes)
    }

    fn grant_permission(
        &mut self,
        grant: &pb::AuthRoleGrantPermissionRequest,
        rules: ApplyRules,
    ) -> Outcome {
        let wanted = grant.perm.clone().ok_or(Refusal::PermissionNotGiven)?;
        if wanted.key.is_empty() || Span::parse(&wanted.key, &wanted.range_end).is_empty() {
            return Err(Refusal::InvalidAuthMgmt);
        }
        let mut role = self.role(&grant.name)?;
        permission_order::grant(&mut role.key_permission, wanted, rules);
        self.put_role(role)
    }

    fn revoke_permission(&mut self, revoke: &pb::AuthRoleRevokePermissionRequest) -> Outcome {
        let mut role = self.role(&revoke.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|one| one.key != revoke.key || one.range_end != revoke.range_end);
        if role.key_permission.len() == before {
            return Err(Refusal::PermissionNotGranted);
        }
        self.put_role(role)
    }

    fn user(&self, name: &str) -> Result<User, Refusal> {
        self.users.get(name).cloned().ok_or(Refusal::UserNotFound)
    }

    fn role(&self, name: &str) -> Result<Role, Refusal> {
        self.roles.get(name).cloned().ok_or(Refusal::RoleNotFound)
    }

    fn put_user(&mut self, user: User) -> Outcome {
        let name = String::from_utf8_lossy(&user.name).into_owned();
        let writes = alloc::vec![row(Table::AuthUsers, &name, &user), self.raise()];
        self.users.insert(name, user);
        Ok(writes)
    }

    fn put_role(&mut self, role: Role) -> Outcome {
        let name = String::from_utf8_lossy(&role.name).into_owned();
        let writes = alloc::vec![row(Table::AuthRoles, &name, &role), self.raise()];
        self.roles.insert(name, role);
        Ok(writes)
    }

    /// Raises the auth revision and returns its row.
    fn raise(&mut self) -> Write {
        self.revision = self.revision() + 1;
        let value = Some(meta::encode_number(self.revision));
        Write { table: Table::Auth, key: Bytes::from_static(REVISION.as_bytes()), value }
    }
}

/// Refuses rows that are too large for the store. etcd and earlier releases propose names of any
/// length.
fn check_rows(writes: Vec<Write>) -> Outcome {
    let fits = |Write { key, value, .. }: &Write| {
        key.len() <= ROW_KEY_BYTES_MAX && value.as_ref().map_or(0, Bytes::len) <= VALUE_BYTES_MAX
    };
    if writes.iter().all(fits) { Ok(writes) } else { Err(Refusal::RequestTooLarge) }
}

/// Decodes a password's hash. As in etcd, invalid base64 counts as no password, and line breaks and
/// spare bits do not make it invalid.
fn load_hash(hashed: &str, rules: ApplyRules) -> Result<Bytes, Refusal> {
    let hash = match rules {
        ApplyRules::First => STANDARD.decode(hashed),
        _ => LENIENT.decode(hashed.replace(['\r', '\n'], "")),
    };
    hash.map(Bytes::from).map_err(|_| Refusal::NoPasswordUser)
}

fn enabled_row(is_enabled: bool) -> Write {
    let value = Some(Bytes::copy_from_slice(&[u8::from(is_enabled)]));
    Write { table: Table::Auth, key: Bytes::from_static(ENABLED.as_bytes()), value }
}

fn row(table: Table, name: &str, value: &impl Message) -> Write {
    let key = Bytes::copy_from_slice(name.as_bytes());
    Write { table, key, value: Some(value.encode_to_vec().into()) }
}

fn gone(table: Table, name: &str) -> Write {
    Write { table, key: Bytes::copy_from_slice(name.as_bytes()), value: None }
}
