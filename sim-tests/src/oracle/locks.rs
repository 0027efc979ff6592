//! Checks the lock and election services. Each client puts a key under the name of the lock or
//! election. These keys form a queue in the order of their creation, and the first one holds the
//! lock or leads.
//!
//! - A client that is told that it holds a lock does hold it: at the revision in the answer, its
//!   key exists, and no other key in the queue was created earlier.
//! - The same holds for each leader that a client is told of, and for the leader's value. An
//!   observer is never told of the same leader and value twice, or of an earlier one.
//! - A client that has left a queue, or has failed in it, leaves no key behind.
//! - A client waits only for a key of its own queue, and its watch begins early enough to see that
//!   key's deletion.
//! - A resignation ends no later leadership.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{CallId, Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::{Leader, ShellObservation};
use quorate_proto::mvccpb::KeyValue;

use super::{Earliest, wrong};
use crate::history::{History, Logged, Truth};
use crate::model::{Model, Settings};

const NAME: &str = "locks";

/// Checks what clients of locks and elections are told, and what they leave behind. Each item of
/// a list begins with its time.
#[derive(Debug, Default)]
pub struct Locks {
    /// Key and revision of each lock that a client got.
    held: Vec<(Time, Bytes, i64)>,
    leaders: Vec<(Time, Leader)>,
    /// The revisions of the key and of the value that each observer reported last.
    observed: BTreeMap<CallId, (i64, i64)>,
    /// Keys that must be gone, and the newest committed entry at that time.
    left: Vec<(Time, u64, Bytes)>,
    committed: u64,
    /// For each wait: the client's own key, the key that it waited for, and its watch's start
    /// revision.
    waits: Vec<(Time, Bytes, Bytes, i64)>,
    /// The key that each resignation names, and the revision that created it.
    resignations: BTreeMap<u64, (Bytes, i64)>,
}

impl Observer for Locks {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            Observation::Locked { key, revision, .. } => {
                self.held.push((at, key.clone(), *revision))
            }
            Observation::Committed { entries, .. } => {
                self.committed = self.committed.max(entries.last().map_or(0, |last| last.index.0));
            }
            _ => {}
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Left { key, .. } => self.left.push((at, self.committed, key.clone())),
            ShellObservation::Resigning { call, key, created } => {
                self.resignations.insert(call.0, (key.clone(), created));
            }
            ShellObservation::Waiting { key, before, from } => {
                self.waits.push((at, key.clone(), before.clone(), from));
            }
            ShellObservation::Led(leader) => {
                self.leaders.push((at, leader.clone()));
                let told = (leader.created, leader.revisions[0]);
                let before = leader.observer.and_then(|call| self.observed.insert(call, told));
                if before >= Some(told) {
                    let what =
                        format!("an observer reports revision {} again, or too late", told.1);
                    return Err(wrong(NAME, what));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Locks {
    /// Checks all locks and elections against the history.
    pub(super) fn review(&self, history: &History, settings: Settings, earliest: &mut Earliest) {
        let Truth::Log(log) = &history.truth else { return };
        if self.held.is_empty() && self.leaders.is_empty() && self.left.is_empty() {
            return;
        }
        let mut model = Model::new(settings);
        let mut log = log.iter().peekable();
        for (at, index, key) in &self.left {
            while let Some(entry) = log.next_if(|entry| entry.index <= *index) {
                self.apply(&mut model, entry, earliest);
            }
            if !model.live(key, b"", model.revision()).is_empty() {
                let key = key.escape_ascii();
                let what =
                    || format!("{key} is still in its queue at entry {index}, without a client");
                earliest.note(*at, NAME, what);
            }
        }
        log.for_each(|entry| self.apply(&mut model, entry, earliest));
        let held = self.held.iter().map(|(at, key, held)| (at, check_held(&model, key, *held)));
        let led = self.leaders.iter().map(|(at, leader)| (at, check_leader(&model, leader)));
        let waits = self.waits.iter();
        let waits =
            waits.map(|(at, key, before, from)| (at, check_wait(&model, key, before, *from)));
        for (at, checked) in held.chain(led).chain(waits) {
            if let Err(what) = checked {
                earliest.note(*at, NAME, || what);
            }
        }
    }

    /// Applies an entry. A resignation must not delete a key that was created again since.
    fn apply(&self, model: &mut Model, entry: &Logged, earliest: &mut Earliest) {
        let resignation = entry.operation.and_then(|call| self.resignations.get(&call));
        let is_led_anew = |model: &Model| {
            resignation.is_some_and(|(key, created)| {
                let live = model.live(key, b"", model.revision());
                live.iter().any(|kv| kv.create_revision != *created)
            })
        };
        let was_led_anew = is_led_anew(model);
        drop(model.apply(&entry.call));
        if was_led_anew && !is_led_anew(model) {
            let what = format!("the resignation in entry {} ends a later leadership", entry.index);
            earliest.note_entry(entry.index, NAME, what);
        }
    }
}

/// The name of the lock or election that a key belongs to.
fn queue_of(key: &[u8]) -> Option<&[u8]> {
    Some(&key[..key.iter().rposition(|byte| *byte == b'/')?])
}

/// The oldest key, at this revision, in the queue that `key` belongs to.
fn first(model: &Model, key: &Bytes, revision: i64) -> Option<KeyValue> {
    let name = queue_of(key)?;
    // `0` is the byte after `/`, so this range has all keys under the name.
    let queue = model.live(&key.slice(..=name.len()), &[name, b"0"].concat(), revision);
    queue.iter().min_by_key(|kv| kv.create_revision).map(|kv| KeyValue::clone(kv))
}

fn check_leader(model: &Model, leader: &Leader) -> Result<(), String> {
    let Leader { key, created, value, revisions, .. } = leader;
    let is_reported_leader = |kv: KeyValue| {
        (&kv.key, kv.create_revision) == (key, *created) && value.iter().all(|it| *it == kv.value)
    };
    if revisions.iter().any(|revision| first(model, key, *revision).is_some_and(is_reported_leader))
    {
        return Ok(());
    }
    let revision = revisions[1];
    let expected = first(model, key, revisions[1]);
    Err(format!(
        "the leader at revision {revision} is {key:?} with {value:?}, should be {expected:?}"
    ))
}

fn check_wait(model: &Model, key: &Bytes, before: &Bytes, from: i64) -> Result<(), String> {
    if queue_of(key) != queue_of(before) {
        return Err(format!("{key:?} waits for {before:?} of another queue"));
    }
    if model.live(before, b"", from - 1).is_empty() {
        return Err(format!("{key:?} waits from revision {from} on for {before:?}, which is gone"));
    }
    Ok(())
}

fn check_held(model: &Model, key: &Bytes, revision: i64) -> Result<(), String> {
    let first = first(model, key, revision);
    if first.as_ref().is_some_and(|first| first.key == key) {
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
        let mut leader = Leader::default();
        leader.key = key("lock/a");
        leader.created = 3;
        leader.revisions = [4, 4];
        assert_eq!(check_leader(&model, &leader), Ok(()));
        leader.value = Some(key("other"));
        assert!(check_leader(&model, &leader).is_err());
    }

    #[test]
    fn wrong_waits_and_late_resignations_are_found() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let mut model = Model::default();
        let put = pb::PutRequest { key: key("lock/a"), ..<_>::default() };
        assert!(model.apply(&Call::Put(put)).is_ok());
        let resign = |model: &mut Model, created| {
            let delete = pb::DeleteRangeRequest { key: key("lock/a"), ..<_>::default() };
            let entry = Logged { index: 9, operation: Some(7), call: Call::DeleteRange(delete) };
            let resignations = [(7, (key("lock/a"), created))].into();
            let locks = Locks { resignations, ..Locks::default() };
            Earliest::of(|earliest| locks.apply(model, &entry, earliest)).is_ok()
        };
        assert_eq!([resign(&mut model.clone(), 1), resign(&mut model, 2)], [false, true]);
        let waits = |own, from| check_wait(&model, &key(own), &key("lock/a"), from).is_ok();
        assert_eq!(
            [waits("lock/b", 3), waits("lock/b", 4), waits("lock1/b", 3)],
            [true, false, false]
        );
    }

    #[test]
    fn key_without_a_client_is_found() {
        let key = Bytes::from_static(b"lock/a");
        let call = Call::Put(pb::PutRequest { key: key.clone(), ..<_>::default() });
        let truth = Truth::Log(vec![crate::history::Logged { index: 5, operation: None, call }]);
        let history = History { operations: Vec::new(), watched: Vec::new(), truth };
        let left_at = |index| {
            let locks = Locks { left: vec![(Time::ZERO, index, key.clone())], ..Locks::default() };
            Earliest::of(|earliest| locks.review(&history, Settings::default(), earliest))
        };
        assert!(left_at(4).is_ok());
        assert!(left_at(5).is_err());
    }
}
