//! Client libraries react differently to a refusal, and to the end of a connection.

use super::Kind;
use crate::time::Duration;

/// The time for which a fault counts as short: a client loses less by waiting than by losing a
/// stream. It covers a fault of 12 s, and the repair of the members' connections.
pub(super) const SHORT_TROUBLE_MAX: Duration = Duration::from_secs(16);
/// The silence after which a gateway moves a client. New calls then succeed within 2 s.
const SILENCE_MAX: Duration = Duration::from_millis(1_700);
/// The longest wait of a client that may not resume its streams. A lease of 10 s outlasts it.
const WAIT_MAX: Duration = Duration::from_millis(4_500);
/// The longest silence of a watch that its application can resume.
const IDLE_MAX: Duration = Duration::from_secs(8);

/// The library of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// etcd's client for Go repeats refused calls, and resumes streams.
    Go,
    /// The client has said that it does the same.
    Repeating,
    /// gRPC for Java repeats a refused call once, and jetcd resumes streams.
    Java,
    /// `etcd3` makes no call for 5 s after three errors in a row. Each stream that ends is one.
    Node,
    /// It may neither repeat nor resume anything.
    Other,
}

impl Library {
    /// Whether it repeats each refused call, and resumes each stream.
    pub const fn repeats(self) -> bool {
        matches!(self, Self::Go | Self::Repeating)
    }

    /// Whether it repeats a call sooner after HTTP/2's `REFUSED_STREAM` than after an error.
    pub const fn prefers_refused_stream(self, kind: Kind) -> bool {
        match self {
            // After an error, it opens the stream of renewals again only after 500 ms. Its other
            // calls may then have brought the turn back to this member, each time.
            Self::Go => matches!(kind, Kind::Renewals),
            Self::Java => true,
            Self::Repeating | Self::Node | Self::Other => false,
        }
    }
}

/// A client's loss if its streams end without a warning, from the least to the most.
///
/// Members send these numbers to gateways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Price {
    /// It has no streams, or resumes them.
    #[default]
    Nothing = 0,
    /// Its streams end, and the application must open them again.
    Streams = 1,
    /// An idle watch cannot be resumed at all, because it is behind a compaction.
    Events = 2,
    /// It also stops renewing its leases.
    Leases = 3,
}

impl Price {
    /// The price of one stream, which may have a watch that is behind a compaction.
    pub const fn of(library: Library, is_behind_compaction: bool) -> Self {
        match library {
            Library::Node => Self::Leases,
            _ if is_behind_compaction => Self::Events,
            Library::Other => Self::Streams,
            Library::Go | Library::Repeating | Library::Java => Self::Nothing,
        }
    }

    /// A number that a later release adds counts as the highest price.
    pub(super) const fn from_number(number: u8) -> Self {
        match number {
            0 => Self::Nothing,
            1 => Self::Streams,
            2 => Self::Events,
            _ => Self::Leases,
        }
    }

    /// How long a member may fail to serve before waiting costs the client more than this price.
    pub const fn trouble_max(self, is_waiting_for_answer: bool) -> Duration {
        match (self, is_waiting_for_answer) {
            (Self::Nothing, _) => SILENCE_MAX,
            (Self::Streams | Self::Events, true) => WAIT_MAX,
            (Self::Streams, false) => IDLE_MAX,
            (Self::Events, false) | (Self::Leases, _) => SHORT_TROUBLE_MAX,
        }
    }
}
