//! The one table that says what a machine does after it has compared its data with a peer's.

use super::Relation;

/// The situation of the machine that compares its data with a peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Situation {
    /// It has no data, and decides whether it founds a cluster.
    Empty,
    /// It was just founded, and has no entry of a leader yet.
    Founded,
    /// It was just restored, and has no entry of a leader yet.
    Restored,
    /// It is the only voter of its cluster, and this process has sent the peer no entry.
    SingleVoter { may_have_campaigned: bool },
    /// It is any other member.
    Member,
    /// An operator wants to make it the only voter.
    Recovering,
}

/// Whether a peer's history takes precedence over this member's own, where the two differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerPrecedence {
    /// That history does not list this member, or has come no further than this member's own.
    None,
    /// It lists this member, and has had a leader or began with more data. Only a member that
    /// has no entry of a leader gives way to it.
    Unconfirmed,
    /// It lists this member, and most of its voters confirm it. Against a single voter, one peer of
    /// which that voter has never heard is enough. Any running member gives way to it.
    Confirmed,
}

/// The consequence for the machine that compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The peer is no obstacle.
    Proceed,
    /// It founds no cluster, and joins that of the peer.
    Join,
    /// It does not vote until a leader has sent it the data.
    Abstain,
    /// It campaigns and votes only for a log with the peer's committed entries. It also does as in
    /// [`PreferLonger`](Self::PreferLonger).
    RequireCommitted,
    /// Until its first leader, it gives the peer three election timeouts to be elected.
    PreferLonger,
    /// It exchanges no message with the peer, and serves on.
    BlockPeer,
    /// It refuses the recovery, unless the operator names it and adds `--force`.
    Refuse,
    /// It stops, and keeps its data.
    Stop,
}

/// The first row that fits counts.
#[rustfmt::skip]
pub(crate) const fn decide(
    situation: Situation,
    relation: Relation,
    precedence: PeerPrecedence,
) -> Action {
    use Action::*;
    use PeerPrecedence::{Confirmed, Unconfirmed};
    use Relation::*;
    use Situation::*;
    match (situation, relation, precedence) {
        (Empty,                         Behind,                    _          ) => Join,
        (Empty,                         _,                         _          ) => Proceed,

        (Recovering,                    Forked | Behind | Shorter, _          ) => Refuse,
        (Recovering,                    _,                         _          ) => Proceed,

        (_,                             Foreign | Forked,          Confirmed  ) => Stop,
        (Founded | Restored,            Foreign,                   Unconfirmed) => Stop,
        (_,                             Foreign,                   _          ) => BlockPeer,
        (_,                             Replaced,                  _          ) => Abstain,
        (_,                             Outgrown,                  _          ) => Stop,

        (Restored | SingleVoter { .. }, Unknown,                   _          ) => BlockPeer,
        // It is an old copy. Once it may have acknowledged writes, each side has some that the
        // other lacks, so it serves on and leaves the peer's data untouched.
        (SingleVoter { may_have_campaigned: false }, Forked | Behind, _       ) => Stop,
        (SingleVoter { may_have_campaigned: true },  Forked | Behind, _       ) => BlockPeer,

        (Founded | Member,              Behind,                    _          ) => RequireCommitted,
        (Member,                        Shorter,                   _          ) => PreferLonger,
        _                                                                       => Proceed,
    }
}
