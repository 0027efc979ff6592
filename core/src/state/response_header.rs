//! The header that the state puts on each of its answers.

use quorate_proto::etcdserverpb as pb;

use super::State;
use crate::output::Response;

impl State {
    /// Returns the header for an answer given now.
    pub(super) fn header(&self) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.config.cluster.get(),
            member_id: self.config.member.get(),
            revision: self.replicated.kv.revision().get(),
            raft_term: self.role.term.get(),
        }
    }
}

impl Response {
    /// Whether it answers a membership request.
    pub(crate) fn is_about_members(&self) -> bool {
        matches!(
            self,
            Self::MemberAdd(_)
                | Self::MemberRemove(_)
                | Self::MemberUpdate(_)
                | Self::MemberPromote(_)
        )
    }

    /// Sets the header, which only the answering member knows.
    pub(crate) fn set_header(&mut self, header: pb::ResponseHeader) {
        let place = match self {
            Self::Put(r) => &mut r.header,
            Self::DeleteRange(r) => &mut r.header,
            Self::Txn(r) => &mut r.header,
            Self::Compact(r) => &mut r.header,
            Self::LeaseGrant(r) => &mut r.header,
            Self::LeaseRevoke(r) => &mut r.header,
            Self::LeaseKeepAlive(r) => &mut r.header,
            Self::LeaseTimeToLive(r) => &mut r.header,
            Self::LeaseLeases(r) => &mut r.header,
            Self::Alarm(r) => &mut r.header,
            Self::MoveLeader(r) => &mut r.header,
            Self::Auth(r) => &mut r.header,
            Self::Downgrade(r) => &mut r.header,
            Self::MemberAdd(r) => &mut r.header,
            Self::MemberRemove(r) => &mut r.header,
            Self::MemberUpdate(r) => &mut r.header,
            Self::MemberPromote(r) => &mut r.header,
            Self::Deferred(answer) => return answer.known.set_header(header),
        };
        *place = Some(header);
    }
}
