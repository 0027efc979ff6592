//! Logs refused and slow calls with their senders, at a rate that no client can raise. A *slice* is
//! the interval at which the usage figures are rotated.

use std::sync::atomic::{AtomicU64, Ordering};

use tonic::{Code, Status};
use tracing::{info, warn};

use super::{Origin, shorten};
use crate::logging::LastLogged;
use crate::mutex::Mutex;

/// Slow calls that are logged in one slice.
const SLOW_CALLS_MAX: u64 = 25;
const KEY_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct CallLog {
    /// Each kind of line has its own bound, so that a flood of one does not hide the others.
    logins: Mutex<LastLogged<u64>>,
    denials: Mutex<LastLogged<(u64, Code)>>,
    errors: Mutex<LastLogged<(u64, Code)>>,
    reports: Mutex<LastLogged<u64>>,
    slow_calls: AtomicU64,
}

/// Writes a line with the fields that name a client.
macro_rules! about {
    ($level:ident, $origin:expr, $($rest:tt)*) => {
        $level!(
            remote = $origin.remote(), user = shorten(&$origin.user),
            "user-agent" = &*$origin.client().user_agent, $($rest)*
        )
    };
}

impl CallLog {
    pub(crate) fn failed_login(&self, origin: &Origin) {
        if self.logins.lock().is_due(origin.key()) {
            about!(warn, origin, "a login failed: the user name or the password is wrong");
        }
    }

    pub(crate) fn refusal(&self, origin: &Origin, call: &str, key: &[u8], status: &Status) {
        let is_denial = matches!(status.code(), Code::PermissionDenied | Code::ResourceExhausted);
        let logged = if is_denial { &self.denials } else { &self.errors };
        if !logged.lock().is_due((origin.key(), status.code())) {
            return;
        }
        let key = key.get(..KEY_BYTES_MAX).unwrap_or(key).escape_ascii().to_string();
        let error = shorten(status.message());
        match is_denial {
            true => about!(warn, origin, call, key, error, "a call was refused"),
            // Expired tokens and compacted revisions are part of a client's ordinary life.
            false => about!(info, origin, call, key, error, "a call has failed"),
        }
    }

    pub(crate) fn reported(&self, origin: &Origin, call: &str, error: &str) {
        if self.reports.lock().is_due(origin.key()) {
            about!(warn, origin, call, error, "a limit that only reports would refuse a call");
        }
    }

    pub(crate) fn has_room_for_slow_call(&self) -> bool {
        self.slow_calls.fetch_add(1, Ordering::Relaxed) < SLOW_CALLS_MAX
    }

    pub(crate) fn end_slice(&self) {
        let count = self.slow_calls.swap(0, Ordering::Relaxed).saturating_sub(SLOW_CALLS_MAX);
        if count > 0 {
            info!(count, "more calls were slow; `quorate ctl clients` lists the heaviest clients");
        }
    }
}
