//! Sockets: the ports members listen on, and the streams between members.
//!
//! ```text
//! bind ──> accept ──> handshake: TLS, first bytes ──> listen: HTTP/1, HTTP/2, gRPC ──> a Router
//!                     one task per connection, on I/O thread 0..n
//! core ──> peers: a bounded queue per peer and class ──> peer thread ──> the other member
//! ```
//!
//! Invariants
//! - Every queue is bounded; [`capacity`] has its size and says what happens when it is full.
//! - Raft's traffic has a thread of its own: clients cannot starve it.
//! - Only the task that owns a socket waits for it.
//!
//! See etcd v3.7.1 `server/embed/serve.go`, `server/etcdserver/api/rafthttp/`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_transport::*;

mod authority_rewriter;
pub mod bind;
mod connection_number;
mod dial;
mod dialed_http2_check;
mod dismissal;
mod filtered_io;
pub mod flush;
mod handshake;
mod header_block;
mod input_end;
pub mod listen;
mod merge_small_frames;
mod metadata_limit;
pub mod peers;
mod pending_connections;
mod ping_limit;
mod refusal_log;
mod status_text;
pub(crate) mod tcp;
mod threads;
mod unless_reset;
mod upgrade;

use std::sync::Arc;

pub use connection_number::ConnectionNumber;
pub use dial::{DialError, DialTimeouts, Dialer, Dialing, SocketSource};
pub(crate) use dial::{Sockets, innermost};
pub(crate) use dialed_http2_check::Http2Detector;
pub(crate) use dismissal::RefusedStream;
pub(crate) use handshake::SILENCE_MAX;
pub use handshake::{ConnectionKind, ConnectionPolicy};
pub use input_end::InputEnd;
pub use threads::IoThreads;
pub use upgrade::Upgrade;

/// Declares the methods of an `AsyncWrite` that passes everything on to that field.
macro_rules! pass_writes {
    ($io:ident) => {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$io).poll_write(cx, bytes)
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            slices: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$io).poll_write_vectored(cx, slices)
        }

        fn is_write_vectored(&self) -> bool {
            self.$io.is_write_vectored()
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.$io).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.$io).poll_shutdown(cx)
        }
    };
}
use pass_writes;

/// The common name in the client's verified certificate. Every request on such a connection has it
/// in its extensions, if the server asks for client certificates. It is empty if the certificate
/// has none: as in etcd, that client is a user without permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedName(pub Arc<str>);

/// Marks requests that came over TLS, in their extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsSecure;

/// Sizes of all queues of this module, and what happens when they are full.
pub mod capacity {
    /// Client connections at once, if the process may open so many descriptors; others wait in the
    /// system's backlog.
    pub const CONNECTIONS_MAX: usize = 65_536;
    /// Peer connections at once; others wait in the backlog. Clients do not count towards this
    /// limit.
    pub const PEER_CONNECTIONS_MAX: usize = 1_024;
    /// Descriptors reserved for files.
    pub const DESCRIPTORS_KEPT: usize = 256;
    /// Connections without a request yet. When a new one comes, the one silent for longest is
    /// closed.
    pub const STRANGERS_MAX: usize = 1_024;
    /// Most concurrent calls on one connection, whatever the settings say; the client's others
    /// wait.
    pub const STREAMS_MAX: u32 = 16_384;
    /// Calls on one connection that the client cancelled before the server began them; one more
    /// closes the connection.
    pub const CANCELLED_CALLS_MAX: usize = 4_096;
    /// Calls that the server reset in the lifetime of a connection, for frames that came after the
    /// call had ended or that break HTTP/2; one more closes the connection.
    pub const RESET_CALLS_MAX: usize = 65_536;
    /// Metadata of one call, decoded; a call with more is refused.
    pub const METADATA_BYTES_MAX: u32 = 512 << 10;
    /// Unread bytes that a client may send on one call; then the call waits.
    pub const STREAM_WINDOW_BYTES: u32 = 256 << 10;
    /// Unread bytes on all calls of a connection: it takes 16 calls with a full window to delay the
    /// others.
    pub const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
    /// TLS handshakes computed at once, for clients and for peers each; others wait.
    pub const HANDSHAKES_AT_ONCE_MAX: usize = 2;
    /// Connections that the system holds per listener until they are accepted; it refuses others.
    pub const BACKLOG: i32 = 4_096;
    /// Urgent messages, such as votes and heartbeats, queued for one peer; others are dropped and
    /// the peer is reported unreachable.
    pub const URGENT_MESSAGES_MAX: usize = 1_024;
    /// Bulk messages, such as appends, queued for one peer; others are dropped likewise.
    pub const BULK_MESSAGES_MAX: usize = 1_024;
    /// Forwarded proposals and read requests that wait for a connection; others are dropped, and
    /// their clients time out.
    pub const LASTING_MESSAGES_MAX: usize = 1_024;
    /// Most messages in one envelope, which is a batch of messages to one peer.
    pub const ENVELOPE_MESSAGES_MAX: usize = 64;
    /// An envelope of this size takes no further message.
    pub const ENVELOPE_BYTES_MAX: usize = 1 << 20;
    /// Envelopes between a queue and its connection; when full, the queue waits.
    pub const ENVELOPES_AHEAD_MAX: usize = 2;
    /// Snapshot chunks between disk and network, in each direction; when full, the faster side
    /// waits.
    pub const CHUNKS_AHEAD_MAX: usize = 4;
    /// Largest message a peer may send: an envelope and one entry of the largest kind.
    pub const PEER_MESSAGE_BYTES_MAX: usize = 512 << 20;
}
