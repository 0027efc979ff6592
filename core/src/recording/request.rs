//! The protobuf form of clients' calls in a recording of a member's inputs.

use alloc::boxed::Box;
use alloc::string::String;

use prost::{Message, Oneof};
use quorate_proto::etcdserverpb as pb;

use crate::auth::AuthInfo;
use crate::error::Refusal;
use crate::ids::MemberId;
use crate::input::{MemberAddition, Request};

/// A client's call, with the user who made it.
#[derive(Clone, PartialEq, Message)]
pub struct Call {
    /// The number by which the server matches the response to this call. It is not an auth token.
    #[prost(uint64, tag = "1")]
    pub token: u64,
    #[prost(message, required, tag = "2")]
    pub(super) who: Who,
    #[prost(
        oneof = "RequestRecord",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19"
    )]
    pub(super) request: Option<RequestRecord>,
}

/// The authenticated user, or why there is none.
#[derive(Clone, PartialEq, Message)]
pub struct Who {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    /// The refusal's name; empty if there is a user.
    #[prost(string, tag = "3")]
    refusal: String,
}

impl From<&Result<AuthInfo, Refusal>> for Who {
    fn from(who: &Result<AuthInfo, Refusal>) -> Self {
        match who {
            Ok(AuthInfo { user, revision }) => {
                Self { user: user.as_ref().into(), revision: *revision, refusal: String::new() }
            }
            Err(refusal) => Self { refusal: refusal.name().into(), ..Self::default() },
        }
    }
}

impl From<Who> for Result<AuthInfo, Refusal> {
    fn from(who: Who) -> Self {
        match Refusal::ALL.iter().find(|refusal| refusal.name() == who.refusal) {
            Some(refusal) => Err(*refusal),
            None => Ok(AuthInfo { user: who.user.into(), revision: who.revision }),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Addition {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, required, tag = "2")]
    request: pb::MemberAddRequest,
}

macro_rules! requests {
    ($($name:ident($message:ty) = $tag:tt;)*) => {
        #[derive(Clone, PartialEq, Oneof)]
        pub(super) enum RequestRecord {
            $(#[prost(message, tag = $tag)] $name($message),)*
            #[prost(message, boxed, tag = "18")]
            Auth(Box<pb::InternalRaftRequest>),
            #[prost(message, tag = "19")]
            MemberAdd(Addition),
        }

        impl From<&Request> for RequestRecord {
            fn from(request: &Request) -> Self {
                match request {
                    $(Request::$name(message) => Self::$name(message.clone()),)*
                    Request::Auth(message) => Self::Auth(message.clone()),
                    Request::MemberAdd(MemberAddition { id, request }) => {
                        Self::MemberAdd(Addition { id: id.get(), request: request.clone() })
                    }
                }
            }
        }

        impl From<RequestRecord> for Request {
            fn from(request: RequestRecord) -> Self {
                match request {
                    $(RequestRecord::$name(message) => Self::$name(message),)*
                    RequestRecord::Auth(message) => Self::Auth(message),
                    RequestRecord::MemberAdd(Addition { id, request }) => {
                        Self::MemberAdd(MemberAddition { id: MemberId(id), request })
                    }
                }
            }
        }
    };
}

requests! {
    Put(pb::PutRequest) = "3";
    DeleteRange(pb::DeleteRangeRequest) = "4";
    Txn(pb::TxnRequest) = "5";
    Compact(pb::CompactionRequest) = "6";
    LeaseGrant(pb::LeaseGrantRequest) = "7";
    LeaseRevoke(pb::LeaseRevokeRequest) = "8";
    LeaseKeepAlive(pb::LeaseKeepAliveRequest) = "9";
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest) = "10";
    LeaseLeases(pb::LeaseLeasesRequest) = "11";
    Alarm(pb::AlarmRequest) = "12";
    MoveLeader(pb::MoveLeaderRequest) = "13";
    Downgrade(pb::DowngradeRequest) = "14";
    MemberRemove(pb::MemberRemoveRequest) = "15";
    MemberUpdate(pb::MemberUpdateRequest) = "16";
    MemberPromote(pb::MemberPromoteRequest) = "17";
}
