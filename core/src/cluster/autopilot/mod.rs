//! A cluster that manages its own members: the decisions behind `--join`.
//!
//! ```text
//!   an empty disk --> Join --found, join--> the member opens --> Autopilot --Step--> State
//!                      | ^                                        | ^    ^-- Facts ---'
//!                      v | profiles of other machines             v |
//! ```
//!
//! A *machine* is a host with a Quorate process, which need not be a member yet. A *spare* is a
//! learner that the autopilot may promote.
//!
//! Machines exchange one kind of message beside Raft: each sends its [`Profile`], and gets that of
//! the other. [`Join`] takes the place of [`Start`](crate::start::Start). [`Autopilot`] runs as
//! long as the member does, and changes the membership while that leads.
//!
//! Invariants
//! - A cluster is founded or restored only if every listed address answers, and none has data.
//! - A voter is removed only for a spare that is ready, or because fewer voters are wanted.
//! - After each step, the voters that keep up with the leader are a quorum.
//! - A member gets a new URL only after it was reached there.
//! - Only members in the [`Roster`](crate::member::Roster) are changed.

mod contacts;
mod copies;
mod founders;
mod health;
mod join;
mod leaderless;
mod machine;
mod overview;
mod plan;
mod profile;
mod reason;
mod restoration;
mod retirement;
mod size;
mod status;
#[cfg(test)]
mod tests;
mod wait;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

pub use join::{FormerCluster, Join};
#[cfg(not(feature = "internal"))]
use leaderless::Force;
#[cfg(feature = "internal")]
pub use leaderless::Force;
pub use machine::Autopilot;
pub use profile::{Profile, Reply};
#[cfg(feature = "internal")]
pub use size::{has_size, voters_wanted};
#[cfg(feature = "internal")]
pub(crate) use status::before_start;

use crate::ids::MemberId;
use crate::member::Step;
use crate::start::{Decision, Greeting};
use crate::time::Duration;

/// Most voters that can be wanted.
pub const VOTERS_MAX: usize = 9;
/// Time between two log lines about the same wait.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Its name.
    pub name: String,
    /// The peer URL at which it is reached.
    pub url: String,
    /// `--join`, as peer URLs. If there are none, the machine only answers.
    pub addresses: Vec<String>,
    /// The number of voters with which a cluster begins.
    pub initial_voters: usize,
    /// `--initial-cluster-token`.
    pub token: String,
    /// The silence after which a voter is replaced.
    pub replace_after: Duration,
    /// `--election-timeout`, which is also the time between two questions to a member.
    pub election_timeout: Duration,
    /// The backup from which a new cluster begins, in words that are equal on all machines. It is
    /// empty for none. Otherwise the shell must execute [`Output::Restore`].
    pub restore: String,
    /// Whether its client port has TLS, and yet serves clients without a certificate.
    pub is_open_to_all: bool,
    /// The URLs without TLS at which it listens beyond loopback.
    pub urls_without_tls: Vec<String>,
    /// Whether it has `--initial-cluster`, as the machines of tools that manage members do.
    pub has_initial_cluster: bool,
}

/// Inputs of [`Join`] and [`Autopilot`]. Questions of others go to their method `answer`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Input {
    /// The outcome of an [`Ask`](Output::Ask).
    Answered {
        /// The question's URL.
        url: String,
        /// One reply for each address to which its host resolves, and at least one.
        replies: Vec<Reply>,
    },
    /// A member of any cluster has connected.
    Greeted(Greeting),
    /// The outcome of a [`Restore`](Output::Restore). The error says what to do.
    Restored(Result<(), String>),
}

/// Outputs of [`Join`] and [`Autopilot`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Output {
    /// To another machine. The shell reports the outcome after a few seconds at most.
    Ask {
        /// Its peer URL.
        url: String,
        /// This machine's profile.
        profile: Box<Profile>,
    },
    /// To the log file: a step and its reason, or what the machine waits for.
    Log(String),
    /// To the log file: something that an operator must correct.
    Warn(String),
    /// To the disk: stage the backup as the data of this only founder, in the place of what was
    /// staged before. The staged data counts if a decision to found follows, and otherwise never.
    Restore(Decision),
    /// The last output of [`Join`].
    Decided(Decision),
    /// To the state, as [`Autopilot`](crate::member::StateInput::Autopilot).
    Step(Box<Step>),
    /// To the address book, for [`locate`](crate::address_book::AddressBook::locate).
    Locate {
        /// A member, which may be this one.
        member: MemberId,
        /// The peer URL at which it is now.
        url: String,
    },
    /// End with this advice, and refuse later starts: a copy would serve whenever its original is
    /// away. The data stays.
    Stop(String),
}
