//! `Maintenance.Downgrade`: lowering the cluster's version by one minor, and canceling that.
//!
//! Each action first waits, like a linearizable read, until this member is *current*: it has
//! applied all that was committed before the request. [`upkeep::version`](crate::upkeep) decides
//! the effect of a downgrade.
//!
//! See etcd v3.7.1 `server/etcdserver/v3_server.go` (Downgrade),
//! `server/etcdserver/version/version.go`

use alloc::string::ToString;

use quorate_proto::etcdserverpb::{
    DowngradeRequest, InternalRaftRequest, downgrade_request::DowngradeAction,
};
use quorate_proto::membershippb::DowngradeInfoSetRequest;

use super::{Reader, State};
use crate::error::Refusal;
use crate::ids::Token;
use crate::membership::MinorVersion;
use crate::output::Response;
use crate::requests::pending::Waiter;

/// A parsed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DowngradeCommand {
    /// Check whether a downgrade is possible.
    Validate(MinorVersion),
    /// Start it.
    Enable(MinorVersion),
    /// Cancel it.
    Cancel,
}

impl DowngradeCommand {
    fn parse(request: &DowngradeRequest) -> Result<Self, Refusal> {
        let target = || MinorVersion::parse_target(&request.version);
        let target = || target().ok_or(Refusal::WrongDowngradeVersionFormat);
        Ok(match request.action() {
            DowngradeAction::Validate => Self::Validate(target()?),
            DowngradeAction::Enable => Self::Enable(target()?),
            DowngradeAction::Cancel => Self::Cancel,
        })
    }
}

impl State {
    pub(super) fn admit_downgrade(
        &mut self,
        token: Token,
        request: &DowngradeRequest,
    ) -> Result<(), Refusal> {
        let command = DowngradeCommand::parse(request)?;
        if self.replicated.members.version().is_none() {
            return Err(Refusal::ClusterVersionUnavailable);
        }
        self.read_queue.enter(self.now, Reader::Downgrade(token, command))
    }

    /// Answers or proposes the request, now that this member is current.
    pub(super) fn consider_downgrade(&mut self, token: Token, command: DowngradeCommand) {
        let entry = match self.check_downgrade(command) {
            Ok(Some(set)) => InternalRaftRequest {
                downgrade_info_set: Some(set.into()),
                ..InternalRaftRequest::default()
            },
            Ok(None) => {
                let mut response = self.replicated.members.tell_downgrade();
                response.header = Some(self.header());
                return self.respond(token, Ok(Response::Downgrade(response)));
            }
            Err(refusal) => return self.respond(token, Err(refusal)),
        };
        if let Err(refusal) = self.propose(entry, Waiter::Client(token)) {
            self.respond(token, Err(refusal));
        }
    }

    /// Returns the entry to propose, if any.
    fn check_downgrade(
        &self,
        command: DowngradeCommand,
    ) -> Result<Option<DowngradeInfoSetRequest>, Refusal> {
        let members = &self.replicated.members;
        match command {
            DowngradeCommand::Validate(target) => members.check_downgrade(target).map(|()| None),
            DowngradeCommand::Enable(target) => {
                members.check_downgrade(target)?;
                Ok(Some(DowngradeInfoSetRequest { enabled: true, ver: target.to_string() }))
            }
            // As in etcd, it is no error to cancel when no downgrade is under way.
            DowngradeCommand::Cancel => {
                Ok(members.downgrade().map(|_| DowngradeInfoSetRequest::default()))
            }
        }
    }
}
