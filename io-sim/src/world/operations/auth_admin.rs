//! The auth admin: changes users and roles, one at a time. Also authenticates all calls.
//!
//! ```text
//!   planned change --> request --> answered, or finally refused: next change
//!                       ^  '--no answer, or a temporary refusal--.
//!                       '----------------------------------------'
//! ```
//!
//! An unanswered change may take effect at any later time; its repetition may then be refused,
//! because it was already made.
//!
//! Clients authenticate as in the production shell: by a token that an entry issued, or by a user
//! name, which stands for a certificate.

use std::collections::VecDeque;

use quorate_core::auth::{AuthInfo, Credential, Identified, permission_check};
use quorate_core::error::Refusal;
use quorate_core::member::StateInput;
use quorate_core::{Request, View};
use quorate_proto::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_proto::etcdserverpb as pb;

use crate::world::client::{CallPurpose, request};
use crate::world::driver::{Event, MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observation, Observer, Operation, Outcome, ShownCredential};
use crate::world::plan::AuthChange;
use crate::world::queue::Class;

/// The client that changes users and roles.
#[derive(Default)]
pub(crate) struct AuthAdmin {
    orders: VecDeque<AuthChange>,
    is_waiting: bool,
    node: usize,
}

/// The name of a user or role.
fn name(kind: char, number: u64) -> String {
    if number == 0 { String::from("root") } else { format!("{kind}{number}") }
}

pub(crate) fn user_name(number: u64) -> String {
    name('u', number)
}

impl AuthChange {
    pub(crate) fn request(self, call: u64) -> pb::InternalRaftRequest {
        let mut request = pb::InternalRaftRequest::default();
        // Base64 comes in groups of four characters.
        let width = call.to_string().len().next_multiple_of(4);
        let hashed_password = format!("{call:0width$}");
        match self {
            Self::Enable {} => request.auth_enable = Some(pb::AuthEnableRequest {}.into()),
            Self::Disable {} => request.auth_disable = Some(pb::AuthDisableRequest {}.into()),
            Self::AddUser { user } => {
                let name = user_name(user);
                // Some users can only show a certificate.
                let options =
                    call.is_multiple_of(4).then_some(UserAddOptions { no_password: true });
                let add =
                    pb::AuthUserAddRequest { name, hashed_password, options, ..<_>::default() };
                request.auth_user_add = Some(add.into());
            }
            Self::DeleteUser { user } => {
                let delete = pb::AuthUserDeleteRequest { name: user_name(user) };
                request.auth_user_delete = Some(delete.into());
            }
            Self::ChangePassword { user } => {
                let name = user_name(user);
                let password = String::new();
                let change = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
                request.auth_user_change_password = Some(change.into());
            }
            Self::Grant { user, role } => {
                let user = user_name(user);
                let role = name('r', role);
                let grant = pb::AuthUserGrantRoleRequest { user, role };
                request.auth_user_grant_role = Some(grant.into());
            }
            Self::Withdraw { user, role } => {
                let (name, role) = (user_name(user), name('r', role));
                let revoke = pb::AuthUserRevokeRoleRequest { name, role };
                request.auth_user_revoke_role = Some(revoke.into());
            }
            other => other.fill_role(&mut request),
        }
        request
    }

    fn fill_role(self, request: &mut pb::InternalRaftRequest) {
        match self {
            Self::AddRole { role } => {
                let add = pb::AuthRoleAddRequest { name: name('r', role) };
                request.auth_role_add = Some(add.into());
            }
            Self::DeleteRole { role } => {
                let delete = pb::AuthRoleDeleteRequest { role: name('r', role) };
                request.auth_role_delete = Some(delete.into());
            }
            Self::Permit { role, key, span, kind } => {
                let kinds = [Type::Read, Type::Write, Type::Readwrite];
                let perm_type = kinds[kind.min(2) as usize].into();
                let (key, range_end) = (request::key(key), request::end(key, span));
                let perm = Some(Permission { perm_type, key, range_end });
                let grant = pb::AuthRoleGrantPermissionRequest { name: name('r', role), perm };
                request.auth_role_grant_permission = Some(grant.into());
            }
            Self::Forbid { role, key, span } => {
                let (key, range_end) = (request::key(key), request::end(key, span));
                let role = name('r', role);
                let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                request.auth_role_revoke_permission = Some(revoke.into());
            }
            _ => {}
        }
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// The plan's next auth change is due.
    pub(crate) fn begin_order(&mut self, number: usize) {
        if let Some(next) = self.plan.auth_changes.get(number + 1) {
            self.queue.push(next.at, Class::Client, Event::AuthChange(number + 1));
        }
        let order = self.plan.auth_changes[number].order;
        self.clients.auth_admin.orders.push_back(order);
        self.go_on_ordering();
    }

    pub(crate) fn go_on_ordering(&mut self) {
        if self.phase != Phase::Faults || self.clients.auth_admin.is_waiting {
            return;
        }
        let Some(order) = self.clients.auth_admin.orders.front().copied() else { return };
        let Some(client) = self.clients.auth_admin_number() else { return };
        self.clients.auth_admin.is_waiting = true;
        let node = self.clients.auth_admin.node;
        let call = self.next_call();
        let operation = Operation::Request(Request::Auth(Box::new(order.request(call))));
        self.call(client, node, CallPurpose::AuthChange, operation);
    }

    pub(crate) fn order_concluded(&mut self, client: usize, outcome: &Outcome) {
        let node = self.next_node(self.clients.auth_admin.node);
        let auth_admin = &mut self.clients.auth_admin;
        auth_admin.is_waiting = false;
        let is_settled = match outcome {
            Outcome::Refused(refusal) => is_about_auth(*refusal),
            Outcome::Range(_) | Outcome::Response(_) => true,
            Outcome::Unknown => false,
        };
        if is_settled {
            let order = auth_admin.orders.pop_front();
            let word = order.filter(|_| matches!(outcome, Outcome::Response(_)));
            word.iter().for_each(|order| self.count_fired(order.word()));
        } else {
            self.clients.auth_admin.node = node;
        }
        let rest = if is_settled { 0 } else { self.clients.rng[client].between(50, 500) };
        self.queue.push(self.now() + rest * MILLISECOND, Class::Client, Event::Wake(client));
    }

    /// The credential that a client sends with a call. The simulator's own maintenance calls use
    /// root.
    pub(crate) fn shown(
        &self,
        client: usize,
        purpose: CallPurpose,
        what: &Operation,
    ) -> ShownCredential {
        let root = || ShownCredential::CommonName(user_name(0));
        match purpose {
            _ if self.plan.shape.users == 0 => ShownCredential::Nothing,
            CallPurpose::LogIn => ShownCredential::Nothing,
            CallPurpose::Planned(..) if is_for_users(what) => match &self.clients.workers[client] {
                worker if worker.shows_token => {
                    worker.token.clone().map_or(ShownCredential::Nothing, ShownCredential::Token)
                }
                worker => ShownCredential::CommonName(user_name(worker.user)),
            },
            _ => root(),
        }
    }

    /// The user of a call, according to the member's applied entries; `None` if it cannot tell yet.
    pub(crate) fn identify(
        &mut self,
        node: usize,
        call: CallId,
        view: Option<&View>,
    ) -> Option<Result<AuthInfo, Refusal>> {
        if self.plan.shape.users == 0 {
            return Some(Ok(AuthInfo::default()));
        }
        let view = view?;
        let open = self.clients.calls.get(&call)?;
        let shown = open.shown.clone();
        let credential = match &shown {
            ShownCredential::Nothing => Credential::Nothing,
            ShownCredential::Token(token) => Credential::Token(token),
            ShownCredential::CommonName(name) => Credential::CommonName(name),
        };
        let index = view.facts().applied;
        let now = self.nodes[node].clock.local(self.now());
        let who = match view.facts().auth.identify(credential, index, now) {
            Ok(Identified::NotYet(_)) => return None,
            Ok(Identified::As { who, is_renewal_due }) => {
                if let (true, Credential::Token(token)) = (is_renewal_due, credential) {
                    self.give_state(node, StateInput::TokenUsed { token: token.to_owned() });
                }
                Ok(who)
            }
            Err(refusal) => Err(refusal),
        };
        let member = self.nodes[node].id();
        self.tell(&Observation::Identified { member, call, index, shown, who: who.clone() });
        Some(who)
    }
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Reports the password with which the production shell compares that of a login.
    pub(crate) fn tell_password(&mut self, node: usize, request: &Request) {
        let Request::Auth(auth) = request else { return };
        let (Some(login), Some(view)) = (&auth.authenticate, &self.nodes[node].view) else {
            return;
        };
        let Ok(hash) = view.facts().auth.auth_store.password_hash(&login.name) else { return };
        let user = login.name.clone();
        let index = view.facts().applied;
        let member = self.nodes[node].id();
        self.tell(&Observation::Password { member, index, user, hash });
    }
}

/// Checks the permissions for a read, as the production shell does.
pub(crate) fn check_read(view: &View, who: &AuthInfo, what: &Operation) -> Result<(), Refusal> {
    let book = &view.facts().auth.auth_store;
    match what {
        Operation::Range(range) => permission_check::check_range(book, who, range),
        Operation::Request(Request::Txn(txn)) => permission_check::check_read_txn(book, who, txn),
        Operation::Request(_) => Ok(()),
    }
}

/// Whether the call concerns keys or leases. All others are for administrators only.
fn is_for_users(what: &Operation) -> bool {
    match what {
        Operation::Range(_) => true,
        Operation::Request(request) => matches!(
            request,
            Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::LeaseGrant(_)
                | Request::LeaseRevoke(_)
                | Request::LeaseKeepAlive(_)
                | Request::LeaseTimeToLive(_)
                | Request::LeaseLeases(_)
        ),
    }
}

/// Whether a repetition would get the same refusal.
fn is_about_auth(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::RootUserNotExist
            | Refusal::RootRoleNotExist
            | Refusal::UserAlreadyExist
            | Refusal::UserNotFound
            | Refusal::RoleAlreadyExist
            | Refusal::RoleNotFound
            | Refusal::RoleNotGranted
            | Refusal::PermissionNotGranted
            | Refusal::InvalidAuthMgmt
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_base64_in_runs_of_any_length() {
        for call in [1, 9_999, 10_000, 123_456_789] {
            let request = AuthChange::ChangePassword { user: 1 }.request(call);
            let hash = request.auth_user_change_password.unwrap().hashed_password;
            assert!(hash.len().is_multiple_of(4) && hash.parse() == Ok(call), "{hash}");
        }
    }
}
