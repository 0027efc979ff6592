//! Logs requests that are refused before a service sees them.
//!
//! The HTTP/2 library resets such streams without telling its user, so its resets are found in the
//! bytes written.

use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use h2::Reason;
use tracing::warn;

use super::ping_limit::FrameHeaders;
use crate::logging::LastLogged;
use crate::mutex::Mutex;

/// The type of frames that reset a stream. Their last byte is the reason.
const RST_STREAM: u8 = 3;

/// What to do about an HTTP/1.1 proxy between members.
pub(super) const HTTP1_PROXY_ADVICE: &str = "members of Quorate do not work through an HTTP/1.1 \
    proxy that drops the header Upgrade: let it pass upgrades as for websockets, let it forward \
    TCP, or advertise direct peer URLs";

/// The host of a client, and why it was refused.
type Refusal = (Option<IpAddr>, String);

/// Logs a refusal, once a minute for each host and reason.
pub(super) fn log_refusal(from: Option<SocketAddr>, error: &str) {
    static LOGGED: LazyLock<Mutex<LastLogged<Refusal>>> = LazyLock::new(Mutex::default);
    let refusal = (from.map(|from| from.ip()), error.to_owned());
    if LOGGED.lock().is_due(refusal) {
        let from = from.map_or_else(|| "@".to_owned(), |from| from.to_string());
        warn!("remote-addr" = from, error, "refused a request");
    }
}

/// Finds refused streams in the bytes written to a client.
#[derive(Debug)]
pub(super) struct Resets {
    from: Option<SocketAddr>,
    frame_headers: FrameHeaders,
    /// Whether the current frame is a reset.
    is_reset: bool,
}

impl Resets {
    /// Starts at the first byte of a connection.
    pub(super) const fn new(from: Option<SocketAddr>) -> Self {
        Self { from, frame_headers: FrameHeaders::after(0), is_reset: false }
    }

    /// Inspects bytes that were written.
    pub(super) fn parse(&mut self, mut bytes: &[u8]) {
        loop {
            let last = self.frame_headers.ahead().checked_sub(1).filter(|_| self.is_reset);
            if let Some(error) = last.and_then(|at| explain(*bytes.get(at)?)) {
                log_refusal(self.from, error);
            }
            let Some([_, _, _, kind, ..]) = self.frame_headers.next(&mut bytes) else { return };
            self.is_reset = kind == RST_STREAM;
        }
    }
}

/// Describes the reason of a reset; `None` for routine reasons, such as a cancelled call.
fn explain(code: u8) -> Option<&'static str> {
    match Reason::from(u32::from(code)) {
        Reason::PROTOCOL_ERROR => Some(
            "HTTP/2 stream reset with PROTOCOL_ERROR: its headers are malformed or too large, or \
             its length is wrong; correct the client, or the proxy in between",
        ),
        Reason::FLOW_CONTROL_ERROR => {
            Some("HTTP/2 stream reset with FLOW_CONTROL_ERROR: the client ignores its window")
        }
        Reason::REFUSED_STREAM => Some(
            "HTTP/2 stream reset with REFUSED_STREAM: unless this member has logged that it cannot \
             serve, the connection has too many calls; raise --max-concurrent-streams, or use more \
             connections",
        ),
        _ => None,
    }
}
