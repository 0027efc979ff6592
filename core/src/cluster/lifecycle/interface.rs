//! The inputs and outputs of [`Lifecycle`](super::Lifecycle). The enums are exhaustive, so that a
//! *shell*, the server or simulator that does the I/O, cannot overlook a variant.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use crate::autopilot::{Profile, Reply};
use crate::backup::Successor;
use crate::identity::Identity;
use crate::ids::MemberId;
use crate::member::{Note, ReplicaInput, Step};
use crate::start::{Answer, Decision, Greeting, Question, StartRefusal};

/// Inputs of [`Lifecycle`](super::Lifecycle).
#[derive(Clone, Debug)]
pub enum Input {
    /// A peer of any cluster has connected.
    Greeted {
        /// Its description of itself.
        greeting: Greeting,
        /// Its record. etcd and earlier releases have none.
        identity: Option<Identity>,
    },
    /// The outcome of an [`Ask`](Output::Ask).
    Answered {
        /// The question's URL.
        url: String,
        /// The answer, or why there is none.
        outcome: Result<Answer, String>,
        /// The record of the member that has answered.
        identity: Option<Identity>,
    },
    /// The outcome of an [`AskProfile`](Output::AskProfile).
    Replied {
        /// The question's URL.
        url: String,
        /// One reply for each address to which its host resolves, and at least one.
        replies: Vec<Reply>,
    },
    /// The replica has noted [`DataLost`](Note::DataLost).
    DataLost {
        /// The leader that it has asked for a snapshot.
        leader: Option<MemberId>,
    },
    /// The replica has noted [`OtherHistory`](Note::OtherHistory), and is outvoted.
    Outvoted {
        /// The leader of the other history.
        leader: MemberId,
    },
    /// The backup has given [`Notice::Superseded`](crate::backup::Notice::Superseded).
    Superseded(Successor),
    /// The last [`Record`](Output::Record) is durable.
    Recorded,
    /// The outcome of a [`Restore`](Output::Restore). The error says what to do.
    Restored(Result<(), String>),
}

impl Input {
    /// The input that follows from a note of the replica, if one does.
    pub const fn of_note(note: &Note) -> Option<Self> {
        match *note {
            Note::DataLost { leader } => Some(Self::DataLost { leader }),
            Note::OtherHistory { leader, is_outvoted: true } => Some(Self::Outvoted { leader }),
            _ => None,
        }
    }
}

/// Outputs of [`Lifecycle`](super::Lifecycle).
#[derive(Clone, Debug)]
pub enum Output {
    /// To a peer. The shell reports the outcome after a few seconds at most.
    Ask(Question),
    /// To another machine. The shell reports the outcome after a few seconds at most.
    AskProfile {
        /// Its peer URL.
        url: String,
        /// This machine's profile.
        profile: Box<Profile>,
    },
    /// See [`autopilot::Output::Restore`](crate::autopilot::Output::Restore).
    Restore(Decision),
    /// The process knows who it is. The shell drops open questions, and opens the member or ends.
    Decided(Result<Decision, StartRefusal>),
    /// To the disk, beside the log: replaces the last record.
    Record(Identity),
    /// To the replica.
    ToReplica(ReplicaInput),
    /// To the state, as [`Autopilot`](crate::member::StateInput::Autopilot).
    Step(Box<Step>),
    /// This member starts for the first time.
    FirstStart {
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
    /// To the log file: a step and its reason, or what the machine waits for.
    Log(String),
    /// To the log file: what happened, and what to do.
    Warn(String),
    /// Stop serving at once, and end. The data stays.
    Stop {
        /// The operator reads here what happened, and what to do.
        advice: String,
        /// Whether later starts must be refused, too.
        is_lasting: bool,
    },
}
