//! Prints answers with a summary for people.

use prost::Message;
use quorate_io_tokio::gateway::go_message;
use quorate_proto::etcdserverpb as pb;

use super::{Answer, Fields, KeyStyle};

/// A message of the API.
pub(in crate::ctl) trait Reply: Message + Sized {
    /// Its full name.
    const NAME: &'static str;

    /// The response header.
    fn header(&self) -> Option<&pb::ResponseHeader>;

    /// The message as Go encodes it in JSON.
    fn go_json(&self) -> String {
        // Decoding cannot fail: the message was encoded just now.
        go_message(Self::NAME, &self.encode_to_vec()).unwrap_or_default()
    }
}

macro_rules! replies {
    ($($message:ident $($name:literal)?)+) => {
        $(
            impl Reply for pb::$message {
                const NAME: &'static str = replies!(@name $message $($name)?);

                fn header(&self) -> Option<&pb::ResponseHeader> {
                    self.header.as_ref()
                }
            }
        )+
    };
    (@name $message:ident) => { concat!("etcdserverpb.", stringify!($message)) };
    (@name $message:ident $name:literal) => { concat!("etcdserverpb.", $name) };
}

replies! {
    RangeResponse
    PutResponse
    DeleteRangeResponse
    TxnResponse
    WatchResponse
    HashKvResponse "HashKVResponse"
    StatusResponse
    LeaseRevokeResponse
    MemberAddResponse
    MemberRemoveResponse
    MemberUpdateResponse
    MemberPromoteResponse
    MemberListResponse
    MoveLeaderResponse
    AlarmResponse
    DowngradeResponse
    AuthStatusResponse
    AuthUserAddResponse
    AuthUserGetResponse
    AuthUserDeleteResponse
    AuthUserChangePasswordResponse
    AuthUserGrantRoleResponse
    AuthUserRevokeRoleResponse
    AuthUserListResponse
    AuthRoleAddResponse
    AuthRoleGetResponse
    AuthRoleDeleteResponse
    AuthRoleListResponse
    AuthRoleGrantPermissionResponse
    AuthRoleRevokePermissionResponse
}

/// Adds the fields of an answer that follow the header.
type ExtraFields<M> = fn(&M, KeyStyle, &mut Fields);

/// An answer with its text for the `simple` format.
pub(in crate::ctl) struct Summarized<'a, M> {
    reply: &'a M,
    text: String,
    more: Option<ExtraFields<M>>,
}

impl<'a, M: Reply> Summarized<'a, M> {
    /// An answer without the `fields` format.
    pub(in crate::ctl) fn new(reply: &'a M, text: String) -> Self {
        Self { reply, text, more: None }
    }

    /// An answer whose only fields are those of its header.
    pub(in crate::ctl) fn with_header(reply: &'a M, text: String) -> Self {
        Self { reply, text, more: Some(|_, _, _| {}) }
    }

    /// An answer with more fields.
    pub(in crate::ctl) fn with_fields(reply: &'a M, text: String, more: ExtraFields<M>) -> Self {
        Self { reply, text, more: Some(more) }
    }
}

impl<M: Reply> Answer for Summarized<'_, M> {
    fn simple(&self, _: KeyStyle, page: &mut Vec<u8>) {
        page.extend_from_slice(self.text.as_bytes());
    }

    fn fields(&self, style: KeyStyle) -> Option<Fields> {
        let mut fields = Fields::of(self.reply.header(), style);
        self.more?(self.reply, style, &mut fields);
        Some(fields)
    }

    fn json(&self, _: KeyStyle) -> String {
        self.reply.go_json()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.reply.encode_to_vec())
    }
}
