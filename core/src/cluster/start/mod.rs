//! Decides who a member is, and whether its data belongs to the cluster that it meets.
//!
//! ```text
//!   flags, an empty disk --> Start --found, join--> the member opens --> HistoryCheck --> stop
//!                             | ^  '--refuse                              | ^
//!                   questions v | answers, greetings            questions v | answers, greetings
//! ```
//!
//! [`Start`] runs before anything is written, so that a mistake in the flags leaves nothing behind.
//! A member that has a log with entries skips it. [`HistoryCheck`] runs as long as the member does.
//! Both ask peers the same [`Question`], which etcd's members answer, too.
//!
//! To *found* a cluster is to begin it, as etcd's `--initial-cluster-state new` does. A cluster
//! *has begun* once it has had a leader. A member *has served* once it has published its client
//! URLs.
//!
//! The functions of `store` decide whether a store may be opened, and replaced.
//!
//! Invariants
//! - Neither state machine deletes data, and no advice tells anybody to.
//! - No URL is special: members on a loopback address can have been joined, too.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`, which trusts the flags

mod advice;
#[cfg(feature = "internal")]
pub mod directory;
mod first_election;
mod first_start;
mod history_check;
mod opened;
pub(crate) mod own_log;
mod store;
mod survey;
#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;

pub(crate) use first_start::LISTENING_MIN;
pub use first_start::{BlankLog, Decision, Flags, Start, StartInput, StartOutput, StartRefusal};
pub use history_check::HistoryCheck;
pub use opened::{HistoryInput, HistoryOutput, Opened};
use quorate_proto::etcdserverpb::Member;
pub use store::{
    check_layout, check_records, check_rules_followed, is_kept_when_replaced, revision_in,
};

use crate::evidence::{Evidence, legacy};
use crate::identity::Identity;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::membership::MemberRecord;
pub use crate::schema::history_id::HistoryId;

/// A peer's description of itself, sent when it connects. Untrusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub from: MemberId,
    /// The URLs at which it is reached.
    pub peer_urls: Vec<String>,
    /// Its history, as far as it says.
    pub history: HistoryId,
}

/// Asks a peer for its members. The shell reports the outcome of each, after a few seconds at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The peer's URL.
    pub url: String,
    /// Whether to ask for its revision, if it does not tell its history. That reads all its keys.
    pub needs_revision: bool,
}

/// A peer's answer to a [`Question`]. Untrusted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Its cluster; 0 until it has decided.
    pub cluster: ClusterId,
    /// The members it knows; none while it starts.
    pub members: Vec<MemberRecord>,
    /// The URLs among those that lead to the asker: host names may differ if they resolve alike.
    pub own_urls: Vec<String>,
    /// Its applied index; 0 if it does not say.
    pub applied: LogIndex,
    /// Its history. etcd and earlier releases do not say.
    pub history: Option<HistoryId>,
    /// Its revision, if it was asked and answered in time. An empty store answers at once.
    pub revision: Option<u64>,
}

impl Answer {
    /// Whether its cluster has had a leader: some member has published its client URLs.
    fn has_begun(&self) -> bool {
        self.members.iter().any(is_published)
    }

    /// Its history, as far as it is known.
    fn history(&self) -> HistoryId {
        let is_initial = !self.members.is_empty() && !self.has_begun();
        self.history.unwrap_or_else(|| legacy::origin(is_initial, self.revision))
    }

    /// Its members, among which the one at the asker's URLs counts as the asker. If that has
    /// another ID, it has replaced the asker, and so the asker has served.
    fn members_for(&self, asker: MemberId) -> Vec<Member> {
        let stand_in = self.at_own_urls().filter(|_| self.find(asker).is_none());
        let describe = |record: &MemberRecord| {
            let (id, client_urls) = match stand_in {
                Some(other) if other.id == record.id => (asker.get(), &record.peer_urls),
                _ => (record.id, &record.client_urls),
            };
            let client_ur_ls = client_urls.clone();
            let is_learner = record.is_learner;
            Member { id, client_ur_ls, is_learner, ..Member::default() }
        };
        self.members.iter().map(describe).collect()
    }

    /// The evidence of the member that has given it, with the identity of its data directory.
    fn evidence<'a>(
        &self,
        member: MemberId,
        members: &'a [Member],
        identity: Option<&Identity>,
    ) -> Evidence<'a> {
        let log = identity.and_then(|identity| identity.log);
        Evidence {
            cluster: self.cluster,
            member,
            origin: self.history(),
            has_begun: self.has_begun() || log.is_some_and(|log| log.committed.is_of_leader()),
            log: log.unwrap_or_else(|| legacy::log(self.applied, identity)),
            members,
            revision: self.revision,
            ..Evidence::default()
        }
    }

    /// The member that has the asker's URLs.
    fn at_own_urls(&self) -> Option<&MemberRecord> {
        self.members.iter().find(|member| {
            !member.peer_urls.is_empty()
                && member.peer_urls.iter().all(|url| self.own_urls.contains(url))
        })
    }

    fn find(&self, id: MemberId) -> Option<&MemberRecord> {
        self.members.iter().find(|member| member.id == id.get())
    }
}

/// Whether the member has ever served clients: it publishes its client URLs before it does.
fn is_published(member: &MemberRecord) -> bool {
    !member.client_urls.is_empty()
}
