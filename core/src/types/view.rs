//! An immutable view of a member's state after some applied entry, for reads.
//!
//! Cloning is O(1). Reads run against it on any thread, outside the state machines' loops.

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::released::{Facts, ViewData};
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_view::*;

use alloc::sync::Arc;
use core::fmt;

use quorate_proto::etcdserverpb as pb;

use crate::ids::Revision;
use crate::mvcc::KvView;
use crate::schema::history_id::HistoryId;
use crate::{member, released};

/// A shared, immutable view.
#[derive(Clone)]
pub struct View {
    pub(crate) content: Arc<Content>,
    /// A copy of `Facts::history`. The accessor of earlier releases is a `const fn`, which cannot
    /// read through an `Arc`.
    pub(crate) released_history: HistoryId,
}

pub(crate) struct Content {
    kv: KvView,
    facts: Arc<member::Facts>,
    pub(crate) released: released::ViewCache,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revision = self.kv().revision();
        f.debug_struct("View").field("revision", &revision).field("facts", self.facts()).finish()
    }
}

impl View {
    /// Creates a view of `kv` and `facts`.
    pub fn of(kv: KvView, facts: impl Into<Arc<member::Facts>>) -> Self {
        let content = Content { kv, facts: facts.into(), released: Default::default() };
        Self { released_history: content.facts.history, content: Arc::new(content) }
    }

    /// Keys and history.
    pub fn kv(&self) -> &KvView {
        &self.content.kv
    }

    /// The member's status besides keys: leader, members, sizes, alarms.
    pub fn facts(&self) -> &Arc<member::Facts> {
        &self.content.facts
    }

    /// Returns the header of an answer as of `revision`.
    pub fn header(&self, revision: Revision) -> pb::ResponseHeader {
        let facts = self.facts();
        pb::ResponseHeader {
            cluster_id: facts.cluster.get(),
            member_id: facts.member.get(),
            revision: revision.get(),
            raft_term: facts.role.term.get(),
        }
    }
}
