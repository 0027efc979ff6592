//! Hashes and compares passwords. That is slow by design, so it runs on low-priority threads, and
//! few at a time.
//!
//! A client that tries many passwords delays only itself: connections take turns, and so do the
//! users whose passwords are tried ([`FairQueue`]).
//!
//! See etcd v3.7.1 `server/etcdserver/v3_server.go` (Authenticate, UserAdd)

use std::sync::Arc;
use std::thread::available_parallelism;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bcrypt::Version;
use bytes::Bytes;
use quorate_core::error::Refusal;
use tonic::Status;

use super::fair_queue::{Bounds, FairQueue};
use crate::background;
use crate::status::status;
use crate::transport::ConnectionNumber;

/// Passwords that may wait for their turn; others are refused. One connection may have a quarter of
/// them.
const WAITING_MAX: usize = 4_096;

/// Longest password that can be hashed; bcrypt ignores all further bytes.
const PASSWORD_BYTES_MAX: usize = 72;

/// Hashes and compares passwords; cloning is cheap.
#[derive(Clone)]
pub struct Passwords(Arc<Inner>);

struct Inner {
    /// bcrypt's cost.
    cost: u32,
    turns: FairQueue,
}

impl Passwords {
    /// Hashes with `2^cost` rounds.
    pub fn new(cost: u32) -> Self {
        // These threads have low priority, so they may use all processors that are idle.
        let at_once = available_parallelism().map_or(1, usize::from);
        let bounds = Bounds { at_once, of_one: at_once, waiting: WAITING_MAX };
        Self(Arc::new(Inner { cost, turns: FairQueue::new(bounds) }))
    }

    /// Returns the hash of a password, in base64, as log entries have it.
    pub(super) async fn hash(&self, password: String) -> Result<String, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(status(Refusal::PasswordTooLong));
        }
        let cost = self.0.cost;
        let hashed = self.in_turn(None, move || {
            let parts = bcrypt::hash_with_result(password, cost)?;
            // The version that Go's library writes, and that all others read.
            Ok(STANDARD.encode(parts.format_for_version(Version::TwoA)))
        });
        hashed.await?.map_err(|error: bcrypt::BcryptError| Status::internal(error.to_string()))
    }

    /// Whether a user's password has that hash. A password that is too long for bcrypt is
    /// truncated, as older releases of etcd did when the password was set.
    pub(super) async fn is_right(
        &self,
        user: &str,
        password: String,
        hash: Bytes,
    ) -> Result<bool, Status> {
        self.in_turn(Some(user), move || {
            let hash = String::from_utf8_lossy(&hash);
            bcrypt::verify(password, &hash).unwrap_or(false)
        })
        .await
    }

    async fn in_turn<T: Send + 'static>(
        &self,
        user: Option<&str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn = self.0.turns.enter(ConnectionNumber::here(), user).await.map_err(status)?;
        let work = move || {
            // The work continues if the client leaves, so the turn lasts as long.
            let _turn = turn;
            work()
        };
        let done = background::run(work).await;
        done.map_err(|_| Status::internal("hashing the password failed"))
    }
}
