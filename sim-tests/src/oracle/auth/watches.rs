//! Checks that a watch delivers only changes of keys that its user may read. A frame is one
//! response on a watch stream.
//!
//! ```text
//!   revision 8 @30     u1 loses k1 @33     revision 9 @35: put k1
//!   a frame as of revision 8 may have changes of k1, one as of revision 9 may not
//! ```

use std::collections::BTreeMap;

use quorate_core::ids::StreamId;
use quorate_io_sim::world::observe::Observation;
use quorate_proto::etcdserverpb::WatchResponse;

use super::{at, may_read};
use crate::model::auth::Auth;
use crate::oracle::watch::is_denied;

/// The open streams.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// The user of each stream; `None` if it may watch all keys.
    users: BTreeMap<StreamId, Option<String>>,
    /// The entry that created each revision since authentication was enabled first.
    created: BTreeMap<i64, u64>,
}

impl Watches {
    /// Notes the newest revision after an entry.
    pub(super) fn commit(&mut self, index: u64, revision: i64) {
        // The first known revision was created before authentication was enabled.
        let index = if self.created.is_empty() { 0 } else { index };
        self.created.entry(revision).or_insert(index);
    }

    /// Follows the streams and checks their frames. `rights` has the initial permissions, and the
    /// permissions after each entry that changed them.
    pub(super) fn check(
        &mut self,
        seen: &Observation,
        rights: (&Auth, &BTreeMap<u64, Auth>),
    ) -> Result<(), String> {
        match seen {
            Observation::StreamOpened { stream, user, .. } => {
                self.users.insert(*stream, user.clone());
            }
            Observation::StreamEnded { stream, .. } => {
                self.users.remove(stream);
            }
            Observation::Frame { stream, frame, .. } => match self.users.get(stream) {
                Some(Some(user)) => {
                    return self
                        .check_frame(user, frame, rights)
                        .map_err(|what| format!("stream {}: {what}", stream.0));
                }
                Some(None) if is_denied(frame) => {
                    return Err(format!("stream {}: root is denied a watch", stream.0));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn check_frame(
        &self,
        user: &str,
        frame: &WatchResponse,
        rights: (&Auth, &BTreeMap<u64, Auth>),
    ) -> Result<(), String> {
        let revision = frame.header.as_ref().map_or(0, |header| header.revision);
        let Some(&from) = self.created.get(&revision) else { return Ok(()) };
        let next = self.created.range(revision + 1..).next().map_or(u64::MAX, |(_, index)| *index);
        let later = rights.1.range(from + 1..next.max(from + 1)).map(|(_, auth)| auth);
        let all: Vec<&Auth> = std::iter::once(at(rights, from)).chain(later).collect();
        let keys = frame.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| &kv.key);
        for key in keys {
            if !all.iter().any(|auth| may_read(auth, user, key)) {
                let key = key.escape_ascii();
                return Err(format!(
                    "{user} gets a change of {key} at revision {revision}, but may not read it"
                ));
            }
        }
        Ok(())
    }
}
