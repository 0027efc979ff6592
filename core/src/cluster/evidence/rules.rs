//! The one table that says who waits, follows or stops.

use super::Relation;

/// The situation of the machine that compares its data with a peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stance {
    /// It has no data, and decides whether it founds a cluster.
    Empty,
    /// It was just founded, and has no entry of a leader yet.
    Founded,
    /// It was just restored, and has no entry of a leader yet.
    Restored,
    /// It is the only voter, and the peer has got nothing from this process.
    OnlyVoter { has_stood: bool },
    /// It is any other member.
    Member,
    /// An operator wants to make it the only voter.
    Recovering,
}

/// The claim that the history of a peer has on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// That history does not list this member, or has come no further than this member's own.
    None,
    /// It lists this member, and has had a leader or began with more data.
    Lists,
    /// It lists this member, and most of its voters confirm it. Against an only voter, one peer of
    /// which that voter has never heard is enough.
    Prevails,
}

/// The consequence for the machine that compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The peer is no obstacle.
    GoOn,
    /// It founds no cluster, and joins that of the peer.
    Join,
    /// It does not vote until a leader has sent it the data.
    Abstain,
    /// It stands and votes only for a log with the peer's committed entries. It also does as in
    /// [`PreferLonger`](Self::PreferLonger).
    RequireCommitted,
    /// Until its first leader, it gives the peer three election timeouts to be elected.
    PreferLonger,
    /// It exchanges no message with the peer, and serves on.
    KeepApart,
    /// It refuses the recovery, unless the operator names it and adds `--force`.
    Refuse,
    /// It stops, and keeps its data.
    Stop,
}

/// The first row that fits counts.
#[rustfmt::skip]
pub(crate) const fn decide(stance: Stance, relation: Relation, claim: Claim) -> Action {
    use Action::*;
    use Claim::{Lists, Prevails};
    use Relation::*;
    use Stance::*;
    match (stance, relation, claim) {
        (Empty,                          Behind,                    _       ) => Join,
        (Empty,                          _,                         _       ) => GoOn,

        (Recovering,                     Forked | Behind | Shorter, _       ) => Refuse,
        (Recovering,                     _,                         _       ) => GoOn,

        (_,                              Foreign | Forked,          Prevails) => Stop,
        (Founded | Restored,             Foreign,                   Lists   ) => Stop,
        (_,                              Foreign,                   _       ) => KeepApart,
        (_,                              Replaced,                  _       ) => Abstain,
        (_,                              Outgrown,                  _       ) => Stop,

        (Restored | OnlyVoter { .. },    Unknown,                   _       ) => KeepApart,
        (OnlyVoter { has_stood: false }, Forked | Behind,           _       ) => Stop,
        (OnlyVoter { has_stood: true },  Forked | Behind,           _       ) => KeepApart,

        (Founded | Member,               Behind,                    _       ) => RequireCommitted,
        (Member,                         Shorter,                   _       ) => PreferLonger,
        _                                                                     => GoOn,
    }
}
