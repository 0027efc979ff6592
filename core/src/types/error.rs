//! The three kinds of error, which never mix.
//!
//! - [`Refusal`]: an answer to a client. It has one variant for each error that clients can get.
//!   Only the server's `grpc/status.rs` knows codes and texts.
//! - [`Misbehaviour`]: an invalid message from a peer. Counted and dropped.
//! - [`StorageFault`]: storage or an invariant is broken. The process ends.
//!
//! See etcd v3.7.1 `api/v3rpc/rpctypes/error.go`

use alloc::string::String;
use core::fmt;

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Why a request was not served. Named as etcd names its errors (without `ErrGRPC`), except
        /// for two that etcd does not have.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Refusal {
            $($(#[$doc])* $name,)*
        }

        impl Refusal {
            /// All refusals.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The variant's name, as members send it to each other.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

refusals! {
    /// A request without a key.
    EmptyKey,
    /// `ignore_value` or `ignore_lease` on a key that does not exist; an unset operation.
    KeyNotFound,
    /// `ignore_value` together with a value.
    ValueProvided,
    /// `ignore_lease` together with a lease.
    LeaseProvided,
    /// A transaction with more operations than allowed.
    TooManyOps,
    /// One branch writes a key twice.
    DuplicateKey,
    /// Client API version metadata that is not UTF-8.
    InvalidClientApiVersion,
    /// Sort order or target outside its enum.
    InvalidSortOption,
    /// A range stream that is to be sorted.
    RangeStreamSorted,
    /// A range stream that is to be filtered by revisions.
    RangeStreamFiltered,
    /// The revision was compacted.
    Compacted,
    /// The revision lies in the future.
    FutureRev,
    /// The backend quota is used up.
    NoSpace,
    /// No such lease.
    LeaseNotFound,
    /// A lease of that id exists.
    LeaseExist,
    /// TTL above 9,000,000,000 seconds.
    LeaseTtlTooLarge,
    /// The watch stream was cancelled.
    WatchCanceled,
    /// A member of that id exists.
    MemberExist,
    /// Another member has one of these peer URLs.
    PeerUrlExist,
    /// Too few started members for the change.
    MemberNotEnoughStarted,
    /// Unusable peer URLs.
    MemberBadUrls,
    /// No such member.
    MemberNotFound,
    /// Promotion of a voter.
    MemberNotLearner,
    /// Promotion of a learner that lags.
    LearnerNotReady,
    /// The cluster has as many learners as allowed.
    TooManyLearners,
    /// Another cluster's id.
    ClusterIdMismatch,
    /// Larger than `max-request-bytes`.
    RequestTooLarge,
    /// A write that would read more keys than an answer can hold. etcd has no such bound.
    TooManyReads,
    /// The request was applied, but its answer is too large, or memory is short. etcd has no such
    /// refusal: gRPC refuses to send the answer.
    NoRoomForAnswer,
    /// Too much is committed and not yet applied, or too many requests wait.
    RequestTooManyRequests,
    /// Auth cannot be enabled without a root user.
    RootUserNotExist,
    /// Auth cannot be enabled unless root has the root role.
    RootRoleNotExist,
    /// A user of that name exists.
    UserAlreadyExist,
    /// No user name given.
    UserEmpty,
    /// No such user.
    UserNotFound,
    /// A role of that name exists.
    RoleAlreadyExist,
    /// No such role.
    RoleNotFound,
    /// No role name given.
    RoleEmpty,
    /// Wrong user or password.
    AuthFailed,
    /// A password for a user that has none, or one that is unusable.
    NoPasswordUser,
    /// A password that is too long to hash.
    PasswordTooLong,
    /// A token requested from a member that can only verify tokens.
    VerifyOnlyKey,
    /// A grant without a permission.
    PermissionNotGiven,
    /// Not allowed.
    PermissionDenied,
    /// The user does not hold the role.
    RoleNotGranted,
    /// The role does not have the permission.
    PermissionNotGranted,
    /// Authentication while auth is off.
    AuthNotEnabled,
    /// Unknown or expired token.
    InvalidAuthToken,
    /// A change that would make auth unusable.
    InvalidAuthMgmt,
    /// The auth store has changed since the token was issued.
    AuthOldRevision,
    /// No leader is known.
    NoLeader,
    /// Only the leader does this.
    NotLeader,
    /// The leader changed while the request waited.
    LeaderChanged,
    /// The cluster's version is not decided yet.
    NotCapable,
    /// The server is stopping.
    Stopped,
    /// No answer within the request timeout.
    Timeout,
    /// No answer within the request timeout, right after a leader was lost.
    TimeoutDueToLeaderFail,
    /// No answer within the request timeout, while the connection to the leader was lost.
    TimeoutDueToConnectionLost,
    /// The applied index did not catch up in time.
    TimeoutWaitAppliedIndex,
    /// Too few members are connected.
    Unhealthy,
    /// The CORRUPT alarm is raised.
    Corrupt,
    /// Learners do not serve this.
    NotSupportedForLearner,
    /// The transfer's target cannot lead.
    BadLeaderTransferee,
    /// Leadership was not transferred in time.
    TimeoutLeaderTransfer,
    /// A downgrade target that is not a version.
    WrongDowngradeVersionFormat,
    /// A downgrade target other than one minor version below.
    InvalidDowngradeTargetVersion,
    /// A downgrade while the cluster version is undecided.
    ClusterVersionUnavailable,
    /// A downgrade is under way.
    DowngradeInProcess,
    /// No downgrade is under way.
    NoInflightDowngrade,
}

/// A message that no correct peer sends; counted by kind, then dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Misbehaviour {
    /// A message type that members do not exchange, an unknown type, or missing parts.
    Malformed,
    /// Addressed to another member.
    Misdelivered,
    /// Sent by an unknown member, in a role that requires a known one.
    Stranger,
    /// Numbers that contradict each other (an entry out of order, a commit beyond the log).
    Inconsistent,
    /// A leader's heartbeat that counts on entries this member does not have.
    MissingEntries,
}

impl fmt::Display for Misbehaviour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "malformed",
            Self::Misdelivered => "misdelivered",
            Self::Stranger => "unknown peer",
            Self::Inconsistent => "inconsistent",
            Self::MissingEntries => "missing entries",
        })
    }
}

/// The prefix that marks the text of a fault of the operating system. A new field in `StorageFault`
/// would break programs that were written for earlier releases.
const OF_SYSTEM: &str = "error of the operating system: ";

/// Storage failed, or its content is invalid. The member cannot go on from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageFault {
    /// The operation, its place and the cause.
    pub what: String,
    /// Whether stored data differs from what was written: another copy can replace it.
    pub is_damage: bool,
}

impl fmt::Display for StorageFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl core::error::Error for StorageFault {}

impl StorageFault {
    /// Creates a fault, described in one sentence.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), is_damage: false }
    }

    /// Creates a fault for stored data that differs from what was written.
    pub fn damage(what: impl Into<String>) -> Self {
        Self { what: what.into(), is_damage: true }
    }

    /// Creates a fault for a read that the operating system failed, for lack of descriptors, memory
    /// or permission, for example. It says nothing about the data, so it is no reason for a repair.
    pub fn of_system(what: impl fmt::Display) -> Self {
        Self::new(alloc::format!("{OF_SYSTEM}{what}"))
    }

    /// Whether it was created by [`of_system`](Self::of_system). Any other fault of a read means
    /// that the stored data is unusable.
    pub fn is_of_system(&self) -> bool {
        self.what.starts_with(OF_SYSTEM)
    }
}
