//! The stages of a request, in order.
//!
//! No code depends on this list. It is the shortest description of what happens to a request, and
//! names the module of each stage.

/// A stage of a request, between its arrival and its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Bytes become a message; nothing is checked here. (the server, outside the core)
    Receive,
    /// Shape, size, quota and back-pressure are checked, and permissions if no entry changes keys
    /// or users. (`requests/`)
    Admit,
    /// The leader appends, a follower forwards. (`raft/`)
    Propose,
    /// Entries, vote and term leave as one numbered batch. (`raft/`)
    Persist,
    /// A quorum has the entry; the commit index advances. (`raft/`)
    Commit,
    /// Permissions are checked and the replicated state changes: answer, events, writes. (`apply/`)
    Apply,
    /// The waiting request is found by id and answered. (`state/committed.rs`)
    Respond,
    /// Events fan out in revision order. (`watch/`)
    Watch,
}

impl Stage {
    /// All stages in order. A read goes from `Admit` to `Respond` with a read barrier (Raft's
    /// ReadIndex) in place of the stages between.
    pub const ALL: [Self; 8] = [
        Self::Receive,
        Self::Admit,
        Self::Propose,
        Self::Persist,
        Self::Commit,
        Self::Apply,
        Self::Respond,
        Self::Watch,
    ];

    /// The stage's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Admit => "admit",
            Self::Propose => "propose",
            Self::Persist => "persist",
            Self::Commit => "commit",
            Self::Apply => "apply",
            Self::Respond => "respond",
            Self::Watch => "watch",
        }
    }
}
