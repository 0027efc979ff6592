//! Events that a member reports to operators. "Log file" means the server's text log, and "log"
//! alone means the Raft log.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;

use super::ApplyRules;
use crate::ids::{LeaseId, LogIndex, MemberId, Revision, Term};
use crate::time::Duration;

/// Events that an operator should find in the log file.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Note {
    /// This member became leader.
    BecameLeader {
        /// The term it leads in.
        term: Term,
    },
    /// This member is not leader any more.
    SteppedDown {
        /// The term it led.
        term: Term,
        /// The member to which it handed leadership, if it did.
        to: Option<MemberId>,
        /// The reason.
        why: &'static str,
    },
    /// There is no leader, or this member cannot reach it. Repeated while that lasts.
    NoLeader {
        /// Members that should answer, but do not, by id.
        silent: Vec<MemberId>,
        /// Whether this member and those that answer are a quorum; always true on a learner.
        has_quorum: bool,
    },
    /// There is a leader again, after a `NoLeader`.
    LeaderFound {
        /// Time without a leader.
        after: Duration,
    },
    /// Another member leads.
    Follows {
        /// The leader.
        leader: MemberId,
        /// Its term.
        term: Term,
    },
    /// The log's disk has not confirmed a write for a long time.
    LogStalled {
        /// The sequence number of the oldest unconfirmed write to the log.
        number: u64,
    },
    /// This leader's log disk is repeatedly slower than a quorum's: leadership is handed over.
    LogLags {
        /// The lag of the last write.
        by: Duration,
    },
    /// This member lost its data: it takes no part until a leader has sent it a snapshot. Repeated
    /// while that lasts.
    DataLost {
        /// The leader it has asked, if there is one.
        leader: Option<MemberId>,
    },
    /// Another member has no data, and asked this leader for a snapshot.
    PeerWithoutData {
        /// The member.
        member: MemberId,
    },
    /// This member's disk is nearly full, or has space again.
    DiskLow {
        /// Whether it is nearly full.
        is_low: bool,
    },
    /// This member needs a snapshot of the data, and its leader runs etcd, which sends none on
    /// request.
    NoSnapshot {
        /// The leader.
        leader: MemberId,
    },
    /// From the next entry on, entries are applied by these rules. Releases that do not know them
    /// can no longer take part.
    RulesChanged {
        /// The new rules.
        rules: ApplyRules,
    },
    /// A member's release does not know the rules by which the cluster applies entries, so this
    /// leader sends it no entries. Also noted when the member knows the rules again.
    MemberOutdated {
        /// The member.
        member: MemberId,
        /// Whether its release is too old.
        is_outdated: bool,
    },
    /// The disks of so many members are nearly full that this leader refuses writes.
    DisksFull {
        /// These members, by id.
        members: Vec<MemberId>,
    },
    /// This member's name and URLs are published: it may serve.
    Published,
    /// The cluster's version was decided.
    ClusterVersion {
        /// The version before, as X.Y; empty if this is the first.
        before: String,
        /// The version now, as X.Y.Z.
        version: String,
    },
    /// A member was added.
    MemberAdded {
        /// The member.
        member: pb::Member,
    },
    /// A member was removed.
    MemberRemoved {
        /// The member, as it was.
        member: pb::Member,
    },
    /// A learner became a voter.
    MemberPromoted {
        /// The member.
        member: MemberId,
    },
    /// A member's peer URLs changed.
    MemberUpdated {
        /// The member, with its new URLs.
        member: pb::Member,
    },
    /// A compaction has removed its last record.
    CompactionFinished {
        /// The compacted revision.
        revision: Revision,
    },
    /// A leader's snapshot replaced the state.
    SnapshotApplied {
        /// Applied index of the snapshot.
        index: LogIndex,
    },
    /// This member's state is corrupt: it serves nothing from it.
    Fenced {
        /// The reason.
        why: String,
    },
    /// The leader's snapshot has replaced a corrupt state.
    Repaired,
    /// An alarm was raised or cleared.
    Alarm {
        /// The member it is for.
        member: MemberId,
        /// The alarm type's name.
        kind: &'static str,
        /// Whether it is raised now.
        raised: bool,
    },
    /// Members of etcd or of an earlier release may hold this role's permissions in another order.
    AmbiguousRole {
        /// The role's name.
        role: String,
    },
    /// A majority of the voters suspects that the leader is gone, and elects another one early.
    LeaderSuspected {
        /// The leader.
        leader: MemberId,
        /// Whether the leader refuses this member's connections. If not, the leader is only silent.
        refuses_connections: bool,
    },
    /// A leader whose silence this member suspected is alive.
    FalseAlarm {
        /// That leader.
        leader: MemberId,
        /// The silence that this member tolerates from now on.
        tolerance: Duration,
    },
    /// A leader's log contradicts this member's, so its entries are refused.
    #[non_exhaustive]
    OtherHistory {
        /// That leader.
        leader: MemberId,
        /// Whether a majority follows it, while this member finds no other leader.
        is_outvoted: bool,
    },
    /// This member cannot serve while others may, or it can again. Only with
    /// [`Config::sends_clients_away`](super::Config::sends_clients_away).
    #[non_exhaustive]
    Fitness {
        /// Why the member cannot serve; `None` if it can again.
        unfit: Option<super::Unfit>,
    },
    /// This leader has dropped proposals that came so late that their calls may have failed.
    #[non_exhaustive]
    ProposalsExpired {
        /// The member that has forwarded them.
        from: MemberId,
    },
    /// This leader has begun a handover.
    #[non_exhaustive]
    HandsOver {
        /// Its successor.
        to: MemberId,
        /// Whether this leader has chosen the successor itself.
        is_chosen: bool,
    },
    /// An entry has deleted keys. Only with
    /// [`Config::notes_deletions`](super::Config::notes_deletions). After a crash, an entry may be
    /// applied and noted again.
    #[non_exhaustive]
    KeysDeleted {
        /// The revision of the deletion.
        revision: Revision,
        /// The user who asked for it; empty without authentication, and for a lease.
        user: String,
        /// The lease that held the keys, if it was revoked or has expired.
        lease: Option<LeaseId>,
        /// All keys that existed and are gone.
        keys: Vec<Bytes>,
    },
}
