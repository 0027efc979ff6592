//! Clients that watch every key while members die or change, each from another member on.

use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::transport::Channel;

use super::api::{ClientPort, background, call_within, watch_all};
use super::history::Changes;
use super::in_time;

/// Time after which a watcher without news asks another member.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Running watchers.
pub(crate) struct Watchers {
    runtime: Runtime,
    tasks: Vec<JoinHandle<Seen>>,
    /// The last revision to wait for, once it is known.
    last: watch::Sender<i64>,
}

/// What a watcher was told.
#[derive(Default)]
struct Seen {
    changes: Changes,
    /// Changes that came twice, or after later ones.
    faults: Vec<String>,
    /// How often it went on at another member.
    moves: usize,
}

impl Watchers {
    pub(crate) fn start(addrs: &[impl ClientPort], count: usize) -> Self {
        let (runtime, channels) = background(addrs);
        let (last, until) = watch::channel(i64::MAX);
        let spawn = |first| runtime.spawn(follow(channels.clone(), first, until.clone()));
        let tasks = (0..count).map(spawn).collect();
        Self { runtime, tasks, last }
    }

    /// Asserts that every watcher was told these changes, each once and in order.
    pub(crate) fn end(self, changes: &Changes) {
        let last = changes.last_key_value().map_or(0, |(revision, _)| *revision);
        self.last.send(last).expect("watchers run");
        for (number, task) in self.tasks.into_iter().enumerate() {
            let seen = self.runtime.block_on(in_time(&format!("watcher {number} at {last}"), task));
            let seen = seen.expect("a watcher does not panic");
            assert_eq!(seen.faults, Vec::<String>::new(), "watcher {number}");
            let missed =
                changes.iter().find(|(revision, it)| seen.changes.get(revision) != Some(it));
            assert_eq!(missed, None, "watcher {number} was not told this");
        }
    }
}

/// Notes all changes up to the last revision, and goes on at another member after each failure.
async fn follow(channels: Vec<Channel>, first: usize, mut until: watch::Receiver<i64>) -> Seen {
    let mut seen = Seen::default();
    while seen.last() < *until.borrow_and_update() {
        let channel = channels[(first + seen.moves) % channels.len()].clone();
        let end = until.clone();
        tokio::select! {
            outcome = seen.note(channel, &end) => seen.moves += usize::from(outcome.is_err()),
            _ = until.changed() => {}
        }
    }
    seen
}

impl Seen {
    /// The newest revision that it was told; 1 before the first change.
    fn last(&self) -> i64 {
        self.changes.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// Notes what one member tells, up to the last revision.
    async fn note(&mut self, channel: Channel, until: &watch::Receiver<i64>) -> Result<(), Status> {
        let mut stream = call_within(SILENCE_MAX, watch_all(channel, self.last() + 1)).await?;
        while self.last() < *until.borrow() {
            let events = call_within(SILENCE_MAX, stream.next()).await?;
            let before = self.last();
            for event in events {
                let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                if revision <= before || revision < self.last() {
                    self.faults.push(format!("revision {revision} came after {}", self.last()));
                }
                self.changes.entry(revision).or_default().push(event);
            }
        }
        Ok(())
    }
}
