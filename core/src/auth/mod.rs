//! Authentication and authorization: users, roles, the keys they grant, and tokens.
//!
//! ```text
//!   Credential --identify--> AuthInfo --PermissionCheck--> allowed, or a refusal
//!                  (view)    user, revision    on admission, and again when its entry is applied
//! ```
//!
//! Worked example: `alice` has the role `app`, which grants READ on `[a, b)` and on `[b, c)`. She
//! may read `[a, bb)`: a request must lie inside the union of what the user's roles grant.
//!
//! Invariants
//! - After every entry, the auth store equals its stored rows. Every change of a user or a role
//!   raises the auth revision by one.
//! - An entry carries the revision its user was identified at: if the auth store has changed before
//!   the entry is applied, all members refuse the entry.
//! - Root's permissions depend on the role of that name alone, never on what it was granted.
//!
//! Tokens are not in the store: each member issues them when it applies the entry that asks for
//! one, so that all know it. A member forgets them when it restarts or installs a snapshot, because
//! it cannot know which of them ended meanwhile.
//!
//! Deliberately absent: everything that needs randomness or is slow on purpose. The shell, which is
//! the program around the core that does the I/O, hashes and compares passwords, signs and verifies
//! tokens, and reads certificates; it passes the result in as a [`Credential`].
//!
//! See etcd v3.7.1 `server/auth/store.go`, `range_perm_cache.go`, `simple_token.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_auth::*;

mod auth_store;
mod change;
pub mod permission_check;
mod permission_order;
mod ranges;
mod tokens;

use alloc::sync::Arc;

use quorate_proto::etcdserverpb::InternalRaftRequest;

pub use auth_store::AuthStore;
pub(crate) use auth_store::Use;
pub(crate) use change::AuthOutcome;
pub(crate) use tokens::Tokens;

use crate::error::Refusal;
use crate::ids::LogIndex;
use crate::time::Time;

/// Whether the request changes users and roles, or enables or disables auth.
pub(crate) fn is_change(request: &InternalRaftRequest) -> bool {
    change::Change::parse(request).is_some()
}

/// The name of the user and of the role with all permissions.
pub const ROOT: &str = "root";

/// The identity behind a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthInfo {
    /// The user; empty without a credential.
    pub user: Arc<str>,
    /// The auth revision at which the user was identified; 0 without a credential.
    pub revision: u64,
}

/// An immutable view of users, roles and tokens. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthView {
    /// Users and roles.
    pub auth_store: Arc<AuthStore>,
    pub(crate) tokens: Tokens,
}

/// The credential of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential<'a> {
    /// No credential.
    Nothing,
    /// A token that an entry issued.
    Token(&'a str),
    /// The claims of a token whose signature was verified.
    Claims(&'a AuthInfo),
    /// The common name of a verified certificate.
    CommonName(&'a str),
}

/// The result of checking a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identified {
    /// It is valid.
    As {
        /// The user it belongs to.
        who: AuthInfo,
        /// Whether the core should be told that the token was used.
        is_renewal_due: bool,
    },
    /// The token was issued by an entry that this member has not applied yet.
    NotYet(LogIndex),
}

impl AuthView {
    /// Identifies the user of a credential. While auth is disabled, every credential gives no user.
    pub fn identify(
        &self,
        credential: Credential<'_>,
        applied: LogIndex,
        now: Time,
    ) -> Result<Identified, Refusal> {
        let revision = self.auth_store.revision();
        let known = |who| Ok(Identified::As { who, is_renewal_due: false });
        let token = match credential {
            _ if !self.auth_store.is_enabled() => return known(AuthInfo::default()),
            Credential::Nothing => return known(AuthInfo::default()),
            // The signature does not show whether permissions were revoked since.
            Credential::Claims(who) if who.revision < revision => {
                return Err(Refusal::AuthOldRevision);
            }
            Credential::Claims(who) => return known(who.clone()),
            Credential::CommonName(name) => {
                return known(AuthInfo { user: name.into(), revision });
            }
            Credential::Token(token) => token,
        };
        let known_after = tokens::known_after(token).ok_or(Refusal::InvalidAuthToken)?;
        let Some((user, is_renewal_due)) = self.tokens.user_of(token, now) else {
            let is_early = known_after > applied;
            return if is_early {
                Ok(Identified::NotYet(known_after))
            } else {
                Err(Refusal::InvalidAuthToken)
            };
        };
        Ok(Identified::As { who: AuthInfo { user, revision }, is_renewal_due })
    }
}

#[cfg(test)]
mod tests;
