//! Maps refusals to gRPC codes and texts. No other module knows these.
//!
//! Clients recognise errors by their exact text. Two codes differ from etcd's own table, because
//! its server really sends these.
//!
//! See etcd v3.7.1 `api/v3rpc/rpctypes/error.go`, `server/etcdserver/api/v3rpc/util.go`

use quorate_core::concurrency::Failure;
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use tonic::{Code, Status};

/// With the code Unavailable: the call had no effect, and belongs to another member. etcd's client
/// repeats even a write after exactly this text.
pub(crate) const SENT_AWAY: &str = "there is no connection available";
/// The metadata by which any other client says that it does the same.
pub(crate) const REPEATS: &str = "quorate-repeats";
/// The metadata of a gateway's health check.
pub(crate) const GATEWAY_QUESTION: &str = "quorate-gateway-question-bin";
/// The metadata of the answer to that check.
pub(crate) const GATEWAY_REPORT: &str = "quorate-gateway-report-bin";

macro_rules! table {
    (
        $($refusal:ident: $code:ident $text:literal;)*
        "" { $($bare:ident: $bare_code:ident $whole_text:literal;)* }
    ) => {
        /// Returns a refusal's gRPC code and text.
        pub const fn code_and_text(refusal: Refusal) -> (Code, &'static str) {
            match refusal {
                $(Refusal::$refusal => (Code::$code, concat!("etcdserver: ", $text)),)*
                $(Refusal::$bare => (Code::$bare_code, $whole_text),)*
            }
        }

        /// Returns the refusal that has this text. etcd's protocol has no other name for an error,
        /// so a client turns the text into a type here, and decides by that.
        pub(crate) fn parse_refusal(text: &str) -> Option<Refusal> {
            match text {
                $(concat!("etcdserver: ", $text) => Some(Refusal::$refusal),)*
                $($whole_text => Some(Refusal::$bare),)*
                _ => None,
            }
        }
    };
}

/// Returns the refusal with which a watch was canceled. etcd sends it as Go prints a status:
/// `rpc error: code = CODE desc = TEXT`.
pub(crate) fn parse_cancel_reason(reason: &str) -> Option<Refusal> {
    parse_refusal(reason.rsplit_once(" desc = ").map_or(reason, |(_, text)| text))
}

/// Returns the refusal from which a status was made, if it was.
pub(crate) fn refusal_of(status: &Status) -> Option<Refusal> {
    parse_refusal(status.message()).filter(|refusal| code_and_text(*refusal).0 == status.code())
}

table! {
    EmptyKey: InvalidArgument "key is not provided";
    KeyNotFound: InvalidArgument "key not found";
    ValueProvided: InvalidArgument "value is provided";
    LeaseProvided: InvalidArgument "lease is provided";
    TooManyOps: InvalidArgument "too many operations in txn request";
    DuplicateKey: InvalidArgument "duplicate key given in txn request";
    InvalidClientApiVersion: InvalidArgument "invalid client api version";
    InvalidSortOption: InvalidArgument "invalid sort option";
    Compacted: OutOfRange "mvcc: required revision has been compacted";
    FutureRev: OutOfRange "mvcc: required revision is a future revision";
    NoSpace: ResourceExhausted "mvcc: database space exceeded";
    LeaseNotFound: NotFound "requested lease not found";
    LeaseExist: FailedPrecondition "lease already exists";
    LeaseTtlTooLarge: OutOfRange "too large lease TTL";
    WatchCanceled: Cancelled "watch canceled";
    MemberExist: FailedPrecondition "member ID already exist";
    PeerUrlExist: FailedPrecondition "Peer URLs already exists";
    MemberNotEnoughStarted: Unknown "re-configuration failed due to not enough started members";
    MemberBadUrls: InvalidArgument "given member URLs are invalid";
    MemberNotFound: NotFound "member not found";
    MemberNotLearner: FailedPrecondition "can only promote a learner member";
    LearnerNotReady: FailedPrecondition
        "can only promote a learner member which is in sync with leader";
    TooManyLearners: FailedPrecondition "too many learner members in cluster";
    ClusterIdMismatch: FailedPrecondition "cluster ID mismatch";
    RequestTooLarge: InvalidArgument "request is too large";
    TooManyReads: InvalidArgument "txn request reads too many keys";
    NoRoomForAnswer: ResourceExhausted
        "request was applied, but its answer is too large or memory is short";
    RequestTooManyRequests: Unknown "too many requests";
    RootUserNotExist: FailedPrecondition "root user does not exist";
    RootRoleNotExist: FailedPrecondition "root user does not have root role";
    UserAlreadyExist: FailedPrecondition "user name already exists";
    UserEmpty: InvalidArgument "user name is empty";
    UserNotFound: FailedPrecondition "user name not found";
    RoleAlreadyExist: FailedPrecondition "role name already exists";
    RoleNotFound: FailedPrecondition "role name not found";
    RoleEmpty: InvalidArgument "role name is empty";
    AuthFailed: InvalidArgument "authentication failed, invalid user ID or password";
    PermissionNotGiven: InvalidArgument "permission not given";
    PermissionDenied: PermissionDenied "permission denied";
    RoleNotGranted: FailedPrecondition "role is not granted to the user";
    PermissionNotGranted: FailedPrecondition "permission is not granted to the role";
    AuthNotEnabled: FailedPrecondition "authentication is not enabled";
    InvalidAuthToken: Unauthenticated "invalid auth token";
    InvalidAuthMgmt: InvalidArgument "invalid auth management";
    AuthOldRevision: InvalidArgument "revision of auth store is old";
    NoLeader: Unavailable "no leader";
    NotLeader: FailedPrecondition "not leader";
    LeaderChanged: Unavailable "leader changed";
    NotCapable: FailedPrecondition "not capable";
    Stopped: Unavailable "server stopped";
    Timeout: Unavailable "request timed out";
    TimeoutDueToLeaderFail: Unavailable
        "request timed out, possibly due to previous leader failure";
    TimeoutDueToConnectionLost: Unavailable "request timed out, possibly due to connection lost";
    TimeoutWaitAppliedIndex: Unavailable
        "request timed out, waiting for the applied index took too long";
    Unhealthy: Unavailable "unhealthy cluster";
    Corrupt: DataLoss "corrupt cluster";
    NotSupportedForLearner: FailedPrecondition "rpc not supported for learner";
    BadLeaderTransferee: FailedPrecondition "bad leader transferee";
    TimeoutLeaderTransfer: Unknown "request timed out, leader transfer took too long";
    WrongDowngradeVersionFormat: InvalidArgument "wrong downgrade target version format";
    InvalidDowngradeTargetVersion: InvalidArgument "invalid downgrade target version";
    ClusterVersionUnavailable: FailedPrecondition "cluster version not found during downgrade";
    DowngradeInProcess: FailedPrecondition "cluster has a downgrade job in progress";
    NoInflightDowngrade: FailedPrecondition "no inflight downgrade job";
    "" {
        RangeStreamSorted: Unimplemented "RangeStream does not support custom sort orders";
        NoPasswordUser: Unknown
            "auth: authentication failed, password was given for no password user";
        PasswordTooLong: Unknown "bcrypt: password length exceeds 72 bytes";
        VerifyOnlyKey: Unknown "auth: token signing attempted with verify-only key";
        RangeStreamFiltered: Unimplemented "RangeStream does not support revision filters";
    }
}

/// Converts a refusal to a status.
pub fn status(refusal: Refusal) -> Status {
    let (code, text) = code_and_text(refusal);
    Status::new(code, text)
}

/// Converts a failed read to a status.
pub fn read_status(error: ReadError) -> Status {
    match error {
        ReadError::Refused(refusal) => status(refusal),
        ReadError::Fault(fault) => Status::unknown(fault.what),
    }
}

/// Converts the failure of a lock or election to a status. In etcd these are clients, which pass on
/// only the text of an error.
pub fn failure_status(failure: Failure<Status>) -> Status {
    let text = match &failure {
        Failure::Refused(status) => status.message(),
        Failure::SessionExpired => "mutex: session is expired",
        Failure::NotLeader => "election: not leader",
        Failure::NoLeader => "election: no leader",
        Failure::MissingLeader => "\"leader\" field must be provided",
        Failure::WatchCanceled(reason) => reason,
        Failure::Abandoned => return Status::cancelled("context canceled"),
        Failure::Misanswered => return Status::internal("the response does not match the request"),
    };
    Status::unknown(text)
}

/// The beginnings of tonic's errors for messages that are too large, and those of etcd's transport.
const TOO_LARGE: [(&str, &str); 2] = [
    ("Error, decoded message length too large: ", "grpc: received message"),
    ("Error, encoded message length too large: ", "trying to send message"),
];

/// Returns tonic's error for a message; if it was too large, with the code and text of etcd's
/// transport.
pub fn message_status(status: Status) -> Status {
    let split = |(tonics, what)| Some((status.message().strip_prefix(tonics)?, what));
    let Some((numbers, what)) = TOO_LARGE.into_iter().find_map(split) else { return status };
    let mut numbers = numbers.split(|c: char| !c.is_ascii_digit()).filter(|word| !word.is_empty());
    let (Some(found), Some(limit)) = (numbers.next(), numbers.next()) else { return status };
    let text = format!("{what} larger than max ({found} vs. {limit})");
    Status::resource_exhausted(text)
}

#[cfg(test)]
mod tests;
