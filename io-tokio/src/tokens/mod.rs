//! Auth tokens, which users get for their passwords: issued by a log entry, or signed here.
//!
//! ```text
//!   --auth-token=simple                          issued by the core, valid at all members
//!   --auth-token=jwt,sign-method=ES256,...       header.claims.signature, made by this module
//!                    |                              '- {"exp":..,"revision":7,"username":"alice"}
//!                    options -> keys (reloaded when their files change) -> jwt
//!   --auth-token=                                no tokens: passwords are not accepted
//! ```
//!
//! Invariants
//! - A token is valid only with the configured method, whatever its header says.
//! - If a changed key file cannot be loaded, the previous keys stay in use.
//!
//! Deliberately absent: users and permissions, which belong to the core.
//!
//! See etcd v3.7.1 `server/auth/jwt.go`, `server/auth/options.go`

mod jwt;
mod keys;
mod options;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use quorate_core::auth::AuthInfo;
use quorate_core::error::Refusal;
use tracing::{info, warn};

use keys::{Files, Keys};
pub use options::{JwtOptions, Method, TokenKind};

/// Interval of checking the key files for changes.
const FILES_INTERVAL: Duration = Duration::from_secs(5);
/// Number of random letters in front of a simple token's dot.
const PREFIX_LETTERS: usize = 16;

/// The configured kind of tokens. Cloning is cheap.
#[derive(Clone)]
pub enum Tokens {
    /// Issued by log entries.
    Simple,
    /// Signed JSON web tokens.
    Signed(Arc<Signed>),
    /// No tokens.
    Absent,
}

/// Issues and checks signed tokens.
pub struct Signed {
    options: JwtOptions,
    keys: ArcSwap<Keys>,
}

impl Tokens {
    /// Opens the configured kind, and reads its keys.
    pub fn open(kind: &TokenKind) -> Result<Self, String> {
        Ok(match kind {
            TokenKind::Simple => Self::Simple,
            TokenKind::Jwt(options) => {
                let keys =
                    ArcSwap::from_pointee(Keys::load(options.method, Files::read(options)?)?);
                Self::Signed(Arc::new(Signed { options: options.clone(), keys }))
            }
            TokenKind::Absent => Self::Absent,
        })
    }

    /// Fails if this member cannot issue tokens.
    pub(crate) fn check_issuing(&self) -> Result<(), Refusal> {
        match self {
            Self::Signed(signed) if !signed.keys.load().can_sign() => Err(Refusal::VerifyOnlyKey),
            Self::Absent => Err(Refusal::AuthFailed),
            _ => Ok(()),
        }
    }

    /// Returns the random part of a simple token; empty for other kinds.
    pub(crate) fn prefix(&self) -> String {
        let letter = |n: u8| char::from(if n < 26 { b'a' + n } else { b'A' + n - 26 });
        let letters = match self {
            Self::Simple => PREFIX_LETTERS,
            Self::Signed(_) | Self::Absent => 0,
        };
        std::iter::repeat_with(|| letter(rand::random_range(0..52))).take(letters).collect()
    }

    /// Reloads the keys when their files change; never returns.
    pub async fn follow_files(&self) {
        let Self::Signed(signed) = self else { return std::future::pending().await };
        loop {
            tokio::time::sleep(FILES_INTERVAL).await;
            let signed = Arc::clone(signed);
            // After a panic the previous keys stay, as after any failure.
            let _ = tokio::task::spawn_blocking(move || signed.look_at_files()).await;
        }
    }
}

impl Signed {
    /// Issues a token for a user, valid for an auth revision.
    pub(crate) fn sign(&self, user: &str, revision: u64) -> Result<String, Refusal> {
        jwt::sign(&self.keys.load(), user, revision, SystemTime::now() + self.options.ttl)
    }

    /// Returns the user of a token, if it is valid.
    pub(crate) fn read(&self, token: &str) -> Result<AuthInfo, Refusal> {
        let found = jwt::read(&self.keys.load(), token, SystemTime::now());
        found.ok_or(Refusal::InvalidAuthToken)
    }

    /// Reloads the keys if the contents of their files have changed.
    fn look_at_files(&self) {
        let loaded = match Files::read(&self.options) {
            Ok(files) if *self.keys.load().files() == files => return,
            Ok(files) => Keys::load(self.options.method, files),
            Err(error) => Err(error),
        };
        match loaded {
            Ok(keys) => {
                self.keys.store(Arc::new(keys));
                info!("loaded the changed JWT keys");
            }
            Err(error) => warn!(
                error,
                "cannot load the changed JWT keys: the previous ones stay in use; mend the files"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
