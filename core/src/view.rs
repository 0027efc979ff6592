//! An immutable view of a member's state after some applied entry, for reads.
//!
//! Cloning is O(1). Reads run against it on any thread, outside the machines' loops.

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_view::*;

use alloc::sync::Arc;
use core::ops::Deref;

use quorate_proto::etcdserverpb as pb;

use crate::apply_rules::ApplyRules;
use crate::auth::AuthView;
use crate::counters::Counters;
use crate::ids::{ClusterId, LogIndex, MemberId, Revision};
use crate::input::{Memory, Role};
use crate::mvcc::KvView;
use crate::schema::history_id::HistoryId;

/// A shared, immutable view.
#[derive(Clone)]
pub struct View(Arc<ViewData>, HistoryId, u64);

/// The content of a [`View`].
pub struct ViewData {
    /// Keys and history.
    pub kv: KvView,
    /// Everything else.
    pub facts: Arc<Facts>,
}

/// A view's content besides keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The answering member.
    pub member: MemberId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Last applied entry.
    pub applied: LogIndex,
    /// Last entry known to be committed.
    pub committed: LogIndex,
    /// The term and its leader.
    pub role: Role,
    /// All members, by id.
    pub members: Arc<[pb::Member]>,
    /// Ids of members that were removed, for ever.
    pub removed: Arc<[MemberId]>,
    /// Users, roles, tokens.
    pub auth: AuthView,
    /// Raised alarms.
    pub alarms: Arc<[pb::AlarmMember]>,
    /// The cluster's version, X.Y.Z; empty until decided.
    pub cluster_version: Arc<str>,
    /// The target version of a downgrade in progress.
    pub downgrade: Option<Arc<str>>,
    /// The rules by which entries are applied. etcd members can take part only by
    /// [`ApplyRules::Etcd`].
    pub apply_rules: ApplyRules,
    /// Whether this member's attributes are published.
    pub is_published: bool,
    /// Whether this member's state is corrupt: it serves nothing.
    pub is_fenced: bool,
    /// Whether this member's disk is nearly full.
    pub is_disk_low: bool,
    /// Whether the leader therefore sends it no entries: it knows nothing newer than `applied`.
    pub is_paused: bool,
    /// Whether this member is the whole cluster, so that its newest view is current.
    pub is_single_member: bool,
    /// The memory that this member has left.
    pub memory: Memory,
    /// Bytes the store occupies.
    pub db_size: u64,
    /// Bytes of them that hold data.
    pub db_size_in_use: u64,
    /// Proposals of this member that wait to be applied.
    pub pending: usize,
    /// Leases alive.
    pub leases: usize,
    /// Watchers on this member.
    pub watchers: usize,
    /// Watch streams on this member.
    pub streams: usize,
    /// Watchers that are behind and read from history.
    pub watchers_behind: usize,
    /// Event counts since the member was opened.
    pub counters: Counters,
}

impl Facts {
    /// Whether a member's newest view, with these facts, can answer a read without a barrier: the
    /// read is serializable, or this member is the whole cluster.
    pub fn suffices(&self, is_serializable: bool) -> bool {
        is_serializable || self.is_single_member
    }
}

impl View {
    /// Creates a view of `kv` and `facts`.
    pub fn new(kv: KvView, facts: impl Into<Arc<Facts>>) -> Self {
        Self(Arc::new(ViewData { kv, facts: facts.into() }), HistoryId::default(), 0)
    }

    pub(crate) fn with_history(self, history: HistoryId, timeline: u64) -> Self {
        Self(self.0, history, timeline)
    }

    /// The ID of the timeline to which the cluster's backup belongs.
    #[doc(hidden)]
    pub const fn timeline(&self) -> u64 {
        self.2
    }

    /// How the cluster began, as far as the member knows.
    pub const fn history(&self) -> HistoryId {
        self.1
    }

    /// Returns the header of an answer as of `revision`.
    pub fn header(&self, revision: Revision) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.facts.cluster.get(),
            member_id: self.facts.member.get(),
            revision: revision.get(),
            raft_term: self.facts.role.term.get(),
        }
    }
}

impl Deref for View {
    type Target = ViewData;

    fn deref(&self) -> &ViewData {
        &self.0
    }
}
