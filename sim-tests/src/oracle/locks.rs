//! Whoever is told that it holds a lock does: at the revision in the answer, its key exists, and no
//! other client entered the queue earlier.

use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Observer, Violation};

use super::wrong;
use crate::history::{History, Truth};
use crate::model::{Model, Settings};

const NAME: &str = "locks";

/// Checks that a client that acquires a lock is first in its queue.
#[derive(Debug, Default)]
pub struct Locks {
    /// Key and revision of each lock that a client got.
    held: Vec<(bytes::Bytes, i64)>,
}

impl Observer for Locks {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Locked { key, revision, .. } = seen {
            self.held.push((key.clone(), *revision));
        }
        Ok(())
    }
}

impl Locks {
    /// Checks all locks against the history.
    pub(super) fn check(&self, history: &History, settings: Settings) -> Result<(), Violation> {
        let Truth::Log(log) = &history.truth else { return Ok(()) };
        if self.held.is_empty() {
            return Ok(());
        }
        let mut model = Model::new(settings);
        log.iter().for_each(|entry| drop(model.apply(&entry.call)));
        self.held.iter().try_for_each(|(key, revision)| {
            check_held(&model, key, *revision).map_err(|what| wrong(NAME, what))
        })
    }
}

fn check_held(model: &Model, key: &bytes::Bytes, revision: i64) -> Result<(), String> {
    let slash = key.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    let (start, end) = (key.slice(..=slash), [&key[..slash], b"0"].concat());
    let queue = model.live(&start, &end, revision);
    let first = queue.iter().min_by_key(|kv| kv.create_revision);
    if first.is_some_and(|first| first.key == key) {
        return Ok(());
    }
    let holder = first.map_or("nobody".into(), |first| first.key.escape_ascii().to_string());
    let key = key.escape_ascii();
    Err(format!("{key} is told that it holds the lock at revision {revision}, but {holder} does"))
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb as pb;

    use super::*;
    use crate::history::Call;

    #[test]
    fn only_the_first_in_the_queue_holds_a_lock() {
        let mut model = Model::default();
        let key = |text: &'static str| bytes::Bytes::from_static(text.as_bytes());
        for text in ["lock/b", "lock/a"] {
            let put = pb::PutRequest { key: key(text), ..<_>::default() };
            assert!(model.apply(&Call::Put(put)).is_ok());
        }
        let delete = pb::DeleteRangeRequest { key: key("lock/b"), ..<_>::default() };
        assert!(model.apply(&Call::DeleteRange(delete)).is_ok());
        assert_eq!(check_held(&model, &key("lock/b"), 3), Ok(()));
        assert_eq!(check_held(&model, &key("lock/a"), 4), Ok(()));
        let what = "lock/a is told that it holds the lock at revision 3, but lock/b does";
        assert_eq!(check_held(&model, &key("lock/a"), 3), Err(what.to_owned()));
    }
}
