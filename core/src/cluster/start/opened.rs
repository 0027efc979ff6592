//! The inputs and outputs of [`HistoryCheck`](super::HistoryCheck), which checks that a running
//! member and its peers have the same *history*: the same committed entries since the cluster was
//! founded or restored.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Answer, Greeting, HistoryId, Question};
use crate::config::Peer;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::member::Config;
use crate::storage::LogContents;

/// The facts about a member whose log and store have just been opened.
#[derive(Clone, Debug, Default)]
pub struct Opened {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub member: MemberId,
    /// The members that it was told of at its start, or else those of its flags.
    pub peers: Vec<Peer>,
    /// Whether it has no data, and does not know whether it ever had any.
    pub may_be_first: bool,
    /// The last index of its log, if no leader has written any entry in it.
    pub initial_index: Option<LogIndex>,
    /// The ID of its history, as far as it is known before any entry is applied.
    pub history: HistoryId,
}

impl Opened {
    /// Describes a member that is opened with this log. `stored` is its state's history.
    pub fn of(config: &Config, log: &LogContents, stored: HistoryId, peers: Vec<Peer>) -> Self {
        let is_founder = *log == LogContents::default() && !config.bootstrap.is_empty();
        let last = match log.entries.last() {
            _ if is_founder => LogIndex(config.bootstrap.len() as u64),
            Some(entry) => entry.index,
            None => log.metadata.index,
        };
        let begins_at_first_entry = log.metadata.index == LogIndex(0) && last > LogIndex(0);
        let began_empty = is_founder || begins_at_first_entry;
        let is_initial = !log.has_data();
        let empty = HistoryId { first_revision: 1, first_entry: 0 };
        Self {
            cluster: config.cluster,
            member: config.member,
            peers,
            may_be_first: config.has_served && is_initial,
            initial_index: is_initial.then_some(last),
            history: if began_empty && is_initial { empty } else { stored },
        }
    }
}

/// Inputs of [`HistoryCheck`](super::HistoryCheck).
#[derive(Clone)]
pub enum HistoryInput {
    #[doc(hidden)]
    #[deprecated(note = "use `HistoryCheck::observe`")]
    #[allow(deprecated)]
    Viewed { facts: Arc<crate::released::Facts>, history: HistoryId },
    /// A peer has connected.
    Greeted(Greeting),
    /// The outcome of a [`Question`].
    Answered {
        /// The question's URL.
        url: String,
        /// The answer, or why there is none.
        outcome: Result<Answer, String>,
    },
    /// The replica has noted [`DataLost`](crate::member::Note::DataLost).
    DataLost {
        /// The leader that it has asked for a snapshot.
        leader: Option<MemberId>,
    },
}

/// Outputs of [`HistoryCheck`](super::HistoryCheck).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOutput {
    /// To a peer.
    Ask(Question),
    /// To the replica: [`NeverServed`](crate::member::ReplicaInput::NeverServed).
    NeverServed {
        /// Whether all peers agree, so that it may be noted beside the log.
        is_certain: bool,
    },
    /// To the log file: this member did lose its data.
    DataLost {
        /// The leader that it has asked for a snapshot.
        leader: Option<MemberId>,
        /// The members that do not answer.
        silent: Vec<String>,
    },
    /// To the log file: what happened, and what to do.
    Warn(String),
    /// Stop serving at once, and end. The data stays.
    Stop {
        /// The operator reads here what happened, and what to do.
        advice: String,
        /// Whether later starts must be refused, too: the member would serve clients before any
        /// peer connects to it.
        is_lasting: bool,
    },
}
