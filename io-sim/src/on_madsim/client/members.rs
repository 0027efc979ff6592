//! Member list and status.

use quorate_proto::etcdserverpb as pb;

use super::macros::{answers, getters};
use super::{Answer, Ask, Client, Result, unexpected};

answers! {
    /// The member list.
    MemberListResponse, MemberListResponse;
    /// Status of a member.
    StatusResponse, StatusResponse;
}

impl MemberListResponse {
    /// The members.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.0.members.iter().cloned().map(Member).collect()
    }
}

getters! {
    StatusResponse {
        /// ID of the leader; 0 if there is none.
        leader: u64,
        /// The member's term.
        raft_term: u64,
        /// The member's applied index.
        raft_applied_index: u64,
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Member(pb::Member);

getters! {
    Member {
        /// ID of the member.
        id: u64,
        /// Whether it is a learner.
        is_learner: bool,
    }
}

impl Member {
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
