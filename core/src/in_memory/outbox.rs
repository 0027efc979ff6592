//! The outputs of an in-memory member, which a server would send to peers, clients and its log
//! file.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use quorate_proto::etcdserverpb as pb;

use crate::backup::{Change, Leadership};
use crate::error::{Misbehaviour, Refusal, StorageFault};
use crate::ids::{MemberId, StreamId, Token};
use crate::member::{Note, Snapshot};
use crate::peer::Message;
use crate::{Response, View};

/// A message on its way to another member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Packet {
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// The message.
    pub message: Message,
    /// The snapshot that the message announces. The sender must learn whether it has arrived.
    pub snapshot: Option<Snapshot>,
}

/// Everything that has left a member, until somebody takes it.
#[derive(Default)]
#[non_exhaustive]
pub struct Outbox {
    /// Messages to other members.
    pub packets: Vec<Packet>,
    /// The newest view: an immutable snapshot of the member, which serves serializable reads and
    /// the member's status.
    pub view: Option<View>,
    /// The answers to requests.
    pub responses: BTreeMap<Token, Result<Response, Refusal>>,
    /// For each linearizable read, a view that is recent enough to serve it.
    pub reads: BTreeMap<Token, Result<View, Refusal>>,
    /// The responses of each watch stream.
    pub frames: BTreeMap<StreamId, VecDeque<pb::WatchResponse>>,
    /// Events for the log file.
    pub notes: Vec<Note>,
    /// Refused messages of peers.
    pub misbehaviours: Vec<(MemberId, Misbehaviour)>,
    /// Applied entries, and the right to write them to the backup.
    #[doc(hidden)]
    pub backup: Vec<(Vec<Change>, Option<Leadership>)>,
    /// Whether the member has stopped because it was removed from the cluster.
    pub is_removed: bool,
    /// The fault at which the member has stopped.
    pub fault: Option<StorageFault>,
}
