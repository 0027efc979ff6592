//! Fixed limits: every queue and every step of work has one.
//!
//! A *frame* is one response on a watch stream. A *slice* is a bounded part of a long task: the
//! revisions read at once for a watcher that catches up, or the keys compacted at once.

/// Requests waiting for their entries to be applied; more are refused.
pub const PENDING_REQUESTS_MAX: usize = 65_536;
/// Tokens of users who logged in with a password; one more replaces the token that expires first.
pub const TOKENS_MAX: usize = 4_096;
/// Membership changes queued at the leader; more are refused.
pub const CHANGES_WAITING_MAX: usize = 64;
/// Clients that wait for a leadership transfer; more are refused.
pub const TRANSFERS_WAITING_MAX: usize = 64;
/// Bytes of this member's proposals kept until they are applied, to be proposed again if their
/// leader dies. Beyond it they are proposed once, and refused while there is no leader.
pub const PENDING_BYTES_MAX: u64 = 32 << 20;
/// Linearizable reads waiting for a read index; more are refused.
pub const PENDING_READS_MAX: usize = 262_144;
/// Committed entries not yet applied at which proposals are refused.
pub const APPLY_GAP_MAX: u64 = 5_000;
/// Bytes of committed entries handed to `State` and not yet applied; raft waits above it.
pub const APPLY_BYTES_MAX: u64 = 32 << 20;
/// Bytes of entries in one append message.
pub const APPEND_BYTES_MAX: u64 = 1 << 20;
/// Append messages in flight to one member.
pub const APPENDS_IN_FLIGHT_MAX: usize = 512;
/// Proposed and uncommitted bytes at which the leader drops proposals.
pub const UNCOMMITTED_BYTES_MAX: u64 = 1 << 30;
/// Watch responses queued for a stream before its watchers turn to catching up.
pub const STREAM_FRAMES_MAX: usize = 128;
/// Bytes of a stream's queued frames at which its watchers turn to catching up.
pub const STREAM_BYTES_MAX: usize = 512 << 10;
/// Bytes of a watch stream's requests that queue while its client reads no frames: about 25,000
/// watch requests. One more ends the stream.
pub const STREAM_MESSAGES_BYTES_MAX: usize = 4 << 20;
/// Newest revisions kept in memory for watchers that wait for flow control.
pub const RECENT_REVISIONS_MAX: usize = 1_000;
/// Bytes of keys and values in those revisions.
pub const RECENT_BYTES_MAX: usize = 4 << 20;
/// Bytes of keys and values after which a catch-up slice reads no further revision. A stream that
/// is not read holds three slices beyond [`STREAM_BYTES_MAX`]: one in its queue, and two in HTTP/2.
pub const CATCH_UP_BYTES_MAX: usize = 128 << 10;
/// Like [`CATCH_UP_BYTES_MAX`], while other requests are served: a write may wait for a slice.
pub const CATCH_UP_SMALL_BYTES_MAX: usize = 32 << 10;
/// Records in a catch-up slice while other requests are served.
pub const CATCH_UP_SMALL_RECORDS_MAX: usize = 128;
/// Slices of history cached for other watchers that are about as far behind.
pub const CATCH_UP_WINDOWS_MAX: usize = 8;
/// Distinct revisions in one catch-up response.
pub const CATCH_UP_REVISIONS_MAX: usize = 1_000;
/// Records read in one catch-up step; a slice once begun is finished.
pub const CATCH_UP_RECORDS_MAX: usize = 1_000;
/// Keys read in one step of a range answered in chunks.
pub const CHUNK_STEP_KEYS_MAX: usize = 128;
/// Bytes after which such a step reads no further key.
pub const CHUNK_STEP_BYTES_MAX: usize = 128 << 10;
/// Keys read for an answer while its entry is applied, which delays other requests; larger reads
/// are made afterwards.
pub const ANSWER_KEYS_AT_ONCE_MAX: usize = 1_000;
/// Bytes after which such an answer reads no further key.
pub const ANSWER_BYTES_AT_ONCE_MAX: usize = 32 << 10;
/// Bytes of memory that the answer to one write may take, unless memory is limited. A gRPC message
/// has 2 GiB at most.
pub const ANSWER_BYTES_MAX: usize = 1 << 30;
/// Bytes of neighbouring keys that are encoded and cached as one unit.
pub const CACHED_BYTES_MAX: usize = 128 << 10;
/// Records whose key metadata (the record without its value) shares a row: a slice of a compaction
/// rewrites whole rows.
pub const KEY_METADATA_RECORDS_MAX: usize = 1_024;
/// Bytes of key metadata in such a row.
pub const KEY_METADATA_BYTES_MAX: usize = 64 << 10;
/// Rows of key metadata in one batch.
pub const KEY_METADATA_ROWS_PER_BATCH: usize = 4;
/// Nesting depth of clients' transactions: their messages may be 100 deep.
pub const TXN_DEPTH_MAX: usize = 48;
/// Nesting depth of transactions that etcd members write to the log with their default
/// `--max-txn-ops`. Deeper ones are applied, too.
pub const LOGGED_TXN_DEPTH_MAX: usize = 128;
/// Operations and comparisons of a transaction and all nested in it, as a multiple of the limit for
/// one level: without it, nesting would allow millions.
pub const TXN_LEVELS_OPS_MAX: usize = 64;
/// Keys visited in one slice of a compaction; while hashing, records and KiB of them. A write may
/// have to wait for one slice: less than a millisecond.
pub const COMPACT_KEYS_MAX: usize = 250;
/// Leases revoked for expiry in one pass of 500 ms, and revokes of them in flight at any time.
pub const REVOKES_PER_PASS_MAX: usize = 500;
/// Leases in one checkpoint entry.
pub const CHECKPOINTS_PER_ENTRY_MAX: usize = 1_000;
/// Bytes of a user's or a role's name, which is the key of its row: snapshots hold no longer keys.
pub(crate) const NAME_BYTES_MAX: usize = 32_768;
/// Bytes of a row's key that the store can hold.
pub(crate) const ROW_KEY_BYTES_MAX: usize = 65_535;
/// Bytes of an entry or of a row's value. Each must fit, together with smaller ones, into a message
/// between members, which has at most 512 MiB. Snapshots and the store could hold larger ones.
pub(crate) const VALUE_BYTES_MAX: usize = 510 << 20;
/// Largest TTL of a lease in seconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_limits::*;
