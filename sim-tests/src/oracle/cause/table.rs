//! All causes, what each of them excuses, and for how long after its end. A cause excuses a bad
//! outcome (a delay, a refusal, an election, an alarm) if it is a documented reason why that
//! outcome is no violation.
//!
//! No time here may exceed what `docs/failover.md` tells users under "What a fault may cost".

use quorate_core::error::Refusal;

/// A condition of a member, of a link or of the cluster.
///
/// The last variants are bad outcomes themselves. They count as causes because the oracle has
/// already demanded a cause for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Down,
    Pause,
    SlowApply,
    SlowLog,
    SlowStore,
    LogBehindQuorum,
    FullDisk,
    LowMemory,
    MissingData,
    WrongData,
    LostMessage,
    LateMessage,
    RefusedConnection,
    Snapshot,
    SkewedClock,
    /// A process that falsely claims to be a member, such as a copy of one.
    Stray,
    Overload,
    FarBehind,
    TinyLimit,
    ClientLimit,
    Quota,
    Etcd,
    RulesOfEtcd,
    OldRelease,
    Outdated,
    Learner,
    NoWatchers,
    HandoverRequest,
    MemberChange,
    Handover,
    PromisedVote,
    Election,
    Leaderless,
    AwaitsSnapshot,
    /// The member cannot serve, while others may, and sends its clients away.
    Unfit,
    /// The member has found its data corrupt, and serves nothing until it is repaired.
    Fenced,
    SpaceAlarm,
    CorruptAlarm,
}

/// A kind of bad outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// A call waits or times out, a member lags or is unfit.
    Delay,
    /// A read or a renewal waits until its member asks again.
    Retry,
    /// The renewal of an expired lease waits until its revoke is proposed again.
    LateExpiry,
    /// A physical compaction waits.
    Flush,
    /// A follower lags by the delay of a batch.
    Batch,
    /// Work queues up, although messages and syncs go on.
    Backlog,
    /// A watch gets events late.
    LateEvents,
    /// A leader and a follower do not hear each other.
    Silence,
    /// A voter wants another leader although it hears its own.
    Candidacy,
    /// The voter continues with that election. This does not count as a new cause, or an election
    /// could excuse itself for ever.
    NextTurn,
    /// A leader hands over or steps down although it hears a quorum.
    StepDown,
    /// A handover may be under way.
    Transfer,
    /// A member takes no part in elections.
    Absence,
    /// A voter that does not work is not replaced.
    KeptVoter,
    /// A member gets no snapshot, or is not repaired.
    SlowRepair,
    /// A member finds that its data is corrupt.
    Fence,
    /// A member is reported to be out of disk space.
    DiskAlarm,
    QuotaAlarm,
    NoSpace,
    TooManyRequests,
    NoLeader,
    Unhealthy,
    Corrupt,
    NotCapable,
    NotForLearner,
}

pub(super) const EFFECTS: usize = Effect::NotForLearner as usize + 1;

/// A time that depends on the cluster's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Zero,
    Heartbeats(u32),
    Elections(u32),
    Millis(u64),
    RequestTimeout,
}

/// A cause, what it excuses, and the longest time after its end for which it does.
pub(super) type Row = (Cause, &'static [Effect], Span);

pub(super) const ROWS: &[Row] = {
    use Cause::*;
    use Effect::*;
    use Span::*;
    &[
        (Down, &[Delay, Silence, Absence, NoLeader, SlowRepair], Heartbeats(2)),
        (Pause, &[Delay, Silence, Absence, Candidacy, LateEvents, SlowRepair], Heartbeats(2)),
        (Pause, &[StepDown], Elections(1)),
        (SlowApply, &[Delay, LateEvents, SlowRepair], Zero),
        (SlowApply, &[Absence, NoLeader], Heartbeats(2)),
        (SlowLog, &[Delay, Silence, Absence, SlowRepair], Heartbeats(2)),
        (SlowStore, &[Flush, SlowRepair], Zero),
        (LogBehindQuorum, &[StepDown, Delay], Elections(1)),
        (FullDisk, &[Delay, StepDown, DiskAlarm, SlowRepair], Millis(2_000)),
        (FullDisk, &[Unhealthy], Zero),
        (LowMemory, &[TooManyRequests, LateEvents], Zero),
        (MissingData, &[Delay, Silence, Absence, StepDown, Fence, NoLeader], Elections(1)),
        (WrongData, &[Fence, SlowRepair], Zero),
        (LostMessage, &[Delay, Silence, Absence, SlowRepair], Heartbeats(2)),
        (LostMessage, &[Retry], Millis(500)),
        (LateMessage, &[Delay, Silence, Absence, SlowRepair], Heartbeats(2)),
        (RefusedConnection, &[Candidacy, Delay], Heartbeats(5)),
        (Snapshot, &[Delay, Absence, SlowRepair], Heartbeats(2)),
        (SkewedClock, &[Silence], Zero),
        (Stray, &[Delay, Silence, Absence, StepDown, Candidacy, SlowRepair], Elections(1)),
        (Overload, &[TooManyRequests], Zero),
        (FarBehind, &[TooManyRequests], Zero),
        (TinyLimit, &[Backlog, SlowRepair], Zero),
        (ClientLimit, &[TooManyRequests], Zero),
        (Quota, &[NoSpace, QuotaAlarm], Zero),
        (Etcd, &[NotCapable, SlowRepair], Zero),
        (RulesOfEtcd, &[NotCapable], Zero),
        (OldRelease, &[KeptVoter], Zero),
        (Outdated, &[Delay, Absence, SlowRepair], Millis(2_000)),
        (Learner, &[NotForLearner], Zero),
        (NoWatchers, &[Batch], Heartbeats(2)),
        (HandoverRequest, &[StepDown, Delay, Transfer], Elections(1)),
        (MemberChange, &[Delay, Silence, Absence, StepDown, KeptVoter], Heartbeats(2)),
        (Handover, &[Delay, Transfer], Elections(1)),
        (PromisedVote, &[Delay, Silence, NextTurn], Elections(1)),
        (Election, &[Delay, Silence, NoLeader, SlowRepair], Heartbeats(2)),
        (Leaderless, &[NoLeader], Zero),
        (AwaitsSnapshot, &[Delay, Silence, Absence], Heartbeats(2)),
        (Unfit, &[Unhealthy], Zero),
        (Fenced, &[Corrupt], Zero),
        (Fenced, &[Delay, LateEvents, Absence, StepDown, Fence], Elections(1)),
        (SpaceAlarm, &[NoSpace], Zero),
        (CorruptAlarm, &[Corrupt, Fence], Zero),
        (CorruptAlarm, &[LateExpiry], RequestTimeout),
    ]
};

/// The longest time that an election may take once no fault hinders it. The next three constants
/// are the same for a member's recovery, a snapshot and a repair.
pub(super) const ELECTION_MAX: Span = Span::Elections(10);
pub(super) const RECOVERY_MAX: Span = Span::Elections(2);
pub(super) const SNAPSHOT_MAX: Span = Span::Heartbeats(15);
pub(super) const REPAIR_MAX: Span = Span::Elections(20);
/// The time in which followers agree on a candidate, once their leader has been silent long enough.
pub(super) const AGREEMENT_MAX: Span = Span::Heartbeats(2);
/// The time in which a leader with a hung disk must hand over. It counts from the start of the
/// fault, and includes the pause after an earlier handover.
pub(super) const HUNG_LEADER_MAX: Span = Span::Elections(3);
/// The time in which the leader learns of a disk's free space and acts on it.
pub(super) const REPORT_MAX: Span = Span::Millis(2_000);
/// The time in which the leader turns from a follower that has failed to another one.
pub(super) const DETOUR_MAX: Span = Span::Millis(1);
/// The time in which a failed voter must be replaced, once `--replace-after` has passed.
pub(super) const REPLACEMENT_MAX: Span = Span::Elections(20);
/// The shortest time between two handovers of one member for a slow disk.
pub(super) const REST_MIN: Span = Span::Elections(19);
/// The time for which a member must have run until its priority counts.
pub(super) const PROBATION_MIN: Span = Span::Elections(9);

/// The kind of reason that a refusal needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// The refusal follows from the request and the data. Another oracle compares it with a model.
    Request,
    /// A cause with this effect.
    World(Effect),
    /// A delay of any member, because the call depends on the health of all.
    AnyMember,
}

/// Returns `None` for a refusal that no simulated client may get.
#[rustfmt::skip]
pub(super) const fn reason_for(refusal: Refusal) -> Option<Reason> {
    use Refusal::*;
    Some(match refusal {
        // The oracle `linear` checks these.
        EmptyKey | KeyNotFound | ValueProvided | LeaseProvided | TooManyOps | DuplicateKey
        | InvalidSortOption | Compacted | FutureRev | LeaseNotFound | LeaseExist | LeaseTtlTooLarge
        // The oracle `limits` checks these.
        | RequestTooLarge | TooManyReads | NoRoomForAnswer
        // The oracles `admin` and `reconfig` check these.
        | MemberExist | PeerUrlExist | MemberNotEnoughStarted | MemberBadUrls | MemberNotFound
        | MemberNotLearner | TooManyLearners | BadLeaderTransferee | NotLeader
        | WrongDowngradeVersionFormat | InvalidDowngradeTargetVersion | ClusterVersionUnavailable
        | DowngradeInProcess | NoInflightDowngrade
        // The oracle `auth` checks these.
        | RootUserNotExist | RootRoleNotExist | UserAlreadyExist | UserEmpty | UserNotFound
        | RoleAlreadyExist | RoleNotFound | RoleEmpty | AuthFailed | NoPasswordUser
        | PermissionNotGiven | PermissionDenied | RoleNotGranted | PermissionNotGranted
        | AuthNotEnabled | InvalidAuthToken | InvalidAuthMgmt | AuthOldRevision => Reason::Request,
        NoSpace => Reason::World(Effect::NoSpace),
        RequestTooManyRequests => Reason::World(Effect::TooManyRequests),
        NoLeader | LeaderChanged | TimeoutDueToLeaderFail => Reason::World(Effect::NoLeader),
        Timeout => Reason::World(Effect::Delay),
        Unhealthy => Reason::World(Effect::Unhealthy),
        Corrupt => Reason::World(Effect::Corrupt),
        NotCapable => Reason::World(Effect::NotCapable),
        NotSupportedForLearner => Reason::World(Effect::NotForLearner),
        LearnerNotReady | TimeoutLeaderTransfer => Reason::AnyMember,
        _ => return None,
    })
}
