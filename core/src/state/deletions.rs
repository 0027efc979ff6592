//! Reports which keys an entry has deleted, since the request itself names only a range or a lease.
//! The report is a `Note`: an event that the server can log.

use alloc::string::String;
use alloc::vec::Vec;

use prost::Message as _;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::mvccpb::event::EventType;

use super::State;
use crate::apply::Outcome;
use crate::ids::LeaseId;
use crate::member::Note;
use crate::output::Response;
use crate::storage::Entry;

impl State {
    #[inline(never)]
    pub(super) fn note_deletions(&mut self, entry: &Entry, outcome: &Outcome) {
        // Skip deletions until this member has published itself: a new member first applies entries
        // from long before it existed.
        let Some(changes) = outcome.key_changes.as_ref().filter(|_| self.facts.is_published) else {
            return;
        };
        let deletions = changes.events.iter().filter(|it| it.r#type() == EventType::Delete);
        let keys: Vec<_> = deletions.filter_map(|it| Some(it.kv.as_ref()?.key.clone())).collect();
        if keys.is_empty() {
            return;
        }
        let (user, lease) = match outcome.result {
            // Report no user for a revoke. The entry for an expired lease names root, and only its
            // proposer can tell it from a client's call.
            Some(Ok(Response::LeaseRevoke(_))) => (String::new(), revoked_lease(entry)),
            _ => (outcome.user.clone(), None),
        };
        self.note(Note::KeysDeleted { revision: changes.revision, user, lease, keys });
    }
}

/// Decodes the entry again, which is cheaper than a further field in the outcome of every put.
fn revoked_lease(entry: &Entry) -> Option<LeaseId> {
    let request = InternalRaftRequest::decode(entry.data.clone()).ok()?;
    Some(LeaseId(request.lease_revoke?.id))
}
