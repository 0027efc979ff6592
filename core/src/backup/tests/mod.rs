//! The state machine's timing and bounds. The modules check what it writes to a bucket in memory.

mod choice;
mod cluster;
mod heartbeats;
#[cfg(feature = "internal")]
mod owners;
#[cfg(feature = "internal")]
mod unattended;
mod upkeep;

use alloc::vec::Vec;

use super::job::{Outcome, Work};
use super::{Backup, Change, Done, Event, Fault, Input, Job, Name, Output, Settings};
use crate::machine::Machine as _;
use crate::time::{Duration, Time};

const SEGMENT_BYTES: u64 = 1_000;

/// A member whose jobs end only when a test says so.
struct Member {
    machine: Backup,
    now: Time,
    index: u64,
}

impl Member {
    fn new() -> Self {
        let retention = Duration::from_secs(60);
        let settings = Settings { key: 0, retention, segment_bytes: SEGMENT_BYTES, seed: 0 };
        let mut this = Self { machine: Backup::new(settings), now: Time::ZERO, index: 0 };
        assert!(matches!(this.outputs()[..], [Output::Job(Job(Work::FindBacklog))]));
        this.end(Outcome::Found(Ok(Vec::new())));
        this
    }

    fn apply(&mut self, leads: Option<u64>) {
        self.index += 1;
        let change =
            Change { index: self.index, time_ms: self.now.0 / 1_000_000, ..Change::default() };
        self.machine.handle(self.now, Input::Applied { changes: [change].into(), leads });
    }

    fn end(&mut self, outcome: Outcome) {
        self.machine.handle(self.now, Input::Done(Done(outcome)));
    }

    fn outputs(&mut self) -> Vec<Output> {
        core::iter::from_fn(|| self.machine.poll_output()).collect()
    }

    fn wait(&mut self, ms: u64) -> Vec<Output> {
        self.now += Duration::from_millis(ms);
        self.machine.handle_timeout(self.now);
        self.outputs()
    }

    fn upload_after(&mut self, ms: u64) -> Option<Name> {
        self.wait(ms).into_iter().find_map(|output| match output {
            Output::Job(Job(Work::Upload(name, _))) => Some(name),
            _ => None,
        })
    }
}

fn entries(name: Name) -> (u64, u64) {
    (name.after().unwrap().index + 1, name.index())
}

#[test]
fn new_leader_begins_with_the_last_ten_seconds_and_cuts_within_a_second() {
    let mut member = Member::new();
    for _ in 0..5 {
        member.apply(None);
        assert!(member.wait(4_000).is_empty());
    }
    member.apply(Some(1));
    let first = member.upload_after(0).unwrap();
    assert_eq!(entries(first), (4, 6));
    member.end(Outcome::Uploaded(first, Ok(1)));
    assert_eq!(member.upload_after(5_000), None);
    member.apply(Some(1));
    assert_eq!(member.upload_after(749), None);
    member.apply(Some(1));
    assert_eq!(member.upload_after(1).map(entries), Some((7, 8)));
}

#[test]
fn memory_is_bounded_while_bucket_and_disk_hang() {
    let mut member = Member::new();
    let mut gaps = 0;
    for _ in 0..10_000 {
        member.apply(Some(1));
        let is_gap = |output: &&Output| matches!(output, Output::Event(Event::Gap { .. }));
        gaps += member.wait(1).iter().filter(is_gap).count();
        assert!(member.machine.status(member.now).backlog_bytes <= 18 * SEGMENT_BYTES);
    }
    assert_eq!(gaps, 1);
    assert_eq!(member.machine.status(member.now).lag, Some(Duration::from_millis(10_000)));
}

#[test]
fn idle_leader_asks_for_a_base_after_its_backlog_was_dropped() {
    let mut member = Member::new();
    member.apply(Some(1));
    let name = member.upload_after(0).unwrap();
    assert!(matches!(member.wait(1_000)[..], [Output::Job(Job(Work::Save(..)))]));
    member.end(Outcome::Saved(name, Ok(1)));
    member.end(Outcome::Uploaded(name, Err(Fault::Unavailable("away".into()))));
    member.machine.handle(member.now, Input::NoSpace);
    assert!(member.wait(1_000).iter().any(|output| matches!(output, Output::TakeSnapshot)));
}
