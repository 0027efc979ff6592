//! The clients: tonic's stubs, on connections of the production shell's dialer.
//!
//! | Client | Task |
//! |---|---|
//! | `writer` | puts, gets, deletes, transactions; an impatient one leaves in the middle of them |
//! | `watcher` | watches all keys and resumes after failures; sometimes stops reading for a while |
//! | `renewer` | renews a lease with a key; a lease that ends too early is a violation |
//! | `auditor` | waits until all are served after the faults, and checks that nothing is left |
//!
//! Until the faults end, clients act at random. Then each has a task that must succeed in time.

mod auditor;
mod caller;
mod renewer;
mod watcher;
mod writer;

pub(super) use auditor::audit;
pub(super) use renewer::keep;
pub(super) use watcher::follow;
pub(super) use writer::write;

use bytes::Bytes;

/// Prefix of all keys.
const KEYS: &[u8] = b"k/";
/// End of the range of all keys.
const KEYS_END: &[u8] = b"k0";

fn key(name: &str) -> Bytes {
    Bytes::from([KEYS, name.as_bytes()].concat())
}
