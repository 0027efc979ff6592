//! Member list and status.

use quorate_proto::etcdserverpb as pb;

use super::types::answer;
use super::{Answer, Ask, Client, Result, unexpected};

answer! {
    /// The member list.
    MemberListResponse, MemberListResponse
}
answer! {
    /// Status of a member.
    StatusResponse, StatusResponse
}

impl MemberListResponse {
    /// The members.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.0.members.iter().cloned().map(Member).collect()
    }
}

impl StatusResponse {
    /// ID of the leader; 0 if there is none.
    #[must_use]
    pub const fn leader(&self) -> u64 {
        self.0.leader
    }

    /// The member's term.
    #[must_use]
    pub const fn raft_term(&self) -> u64 {
        self.0.raft_term
    }

    /// The member's applied index.
    #[must_use]
    pub const fn raft_applied_index(&self) -> u64 {
        self.0.raft_applied_index
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Member(pb::Member);

impl Member {
    /// ID of the member.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.0.id
    }

    /// Name of the member; empty until it has started.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// URLs for other members.
    #[must_use]
    pub fn peer_urls(&self) -> &[String] {
        &self.0.peer_ur_ls
    }

    /// URLs for clients.
    #[must_use]
    pub fn client_urls(&self) -> &[String] {
        &self.0.client_ur_ls
    }

    /// Whether it is a learner.
    #[must_use]
    pub const fn is_learner(&self) -> bool {
        self.0.is_learner
    }
}

impl Client {
    /// Returns the current member list.
    ///
    /// # Errors
    /// As `put`.
    pub async fn member_list(&mut self) -> Result<MemberListResponse> {
        match self.ask(|| Ask::Members { is_linearizable: true }, true).await? {
            Answer::Members(list) => Ok(MemberListResponse(list)),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the status of one member.
    ///
    /// # Errors
    /// As `put`.
    pub async fn status(&mut self) -> Result<StatusResponse> {
        match self.ask(|| Ask::Status, true).await? {
            Answer::Status(status) => Ok(StatusResponse(status)),
            other => Err(unexpected(&other)),
        }
    }
}
