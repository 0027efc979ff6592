//! Observes the leader of an election.
//!
//! The leader is the candidate whose key under the election's prefix is the oldest. A *report* is
//! one `LeaderResponse` to the client, and a *frame* is one `WatchResponse`.
//!
//! ```text
//!   Finding --none----> Awaiting the first put of any candidate
//!      ^  \--a leader-----.            |
//!      |                   v           v
//!      +--its key ends-- Following it, each of its values is reported
//!      +--anything else------> Resting, then Finding; nothing is reported twice
//! ```

use alloc::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::ResponseHeader;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};

use super::{Answer, Procedure, Step, requests};
use crate::time::Duration;

/// Pause after the cluster or a watch fails, before the leader is read again.
const REST: Duration = Duration::from_millis(100);

/// Reports the leader, waiting for one if there is none, and then every change: a new value or a
/// new leader. Leaders that come and go between two reads may be missed; the newest is always
/// reported in the end.
#[derive(Debug)]
pub struct Observe {
    prefix: Bytes,
    state: State,
    /// Reports to yield, in order: at most those of one frame.
    pending_reports: VecDeque<LeaderResponse>,
    /// Key and revision of the last report.
    told: (Bytes, i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Finding,
    Awaiting,
    /// A leader was found in the state of this revision; its watch is not open yet.
    Found(Bytes, i64),
    Following,
    /// The leader's key ended.
    Ended,
    Resting,
}

impl Observe {
    /// Creates the procedure and its first step.
    pub fn begin(request: &LeaderRequest) -> (Self, Step<LeaderResponse>) {
        let mut this = Self {
            prefix: requests::prefix_of(&request.name),
            state: State::Finding,
            pending_reports: VecDeque::new(),
            told: (Bytes::new(), 0),
        };
        let step = this.find();
        (this, step)
    }

    fn find(&mut self) -> Step<LeaderResponse> {
        self.state = State::Finding;
        Step::Read(requests::oldest(&self.prefix))
    }

    fn rest(&mut self) -> Step<LeaderResponse> {
        self.state = State::Resting;
        Step::Rest(REST)
    }

    fn handle_found(&mut self, found: pb::RangeResponse) -> Step<LeaderResponse> {
        let header = found.header.unwrap_or_default();
        let Some(leader) = found.kvs.into_iter().next() else {
            self.state = State::Awaiting;
            return Step::Watch(requests::watch_puts(&self.prefix, header.revision + 1));
        };
        self.state = State::Found(leader.key.clone(), header.revision);
        self.queue_report(header, leader);
        self.next_step()
    }

    fn handle_first(&mut self, frame: pb::WatchResponse) -> Step<LeaderResponse> {
        let header = frame.header.unwrap_or_default();
        let Some(leader) = frame.events.into_iter().find(is_put).and_then(|event| event.kv) else {
            return Step::Listen;
        };
        let revision = leader.mod_revision;
        self.state = State::Found(leader.key.clone(), revision);
        self.queue_report(ResponseHeader { revision, ..header }, leader);
        self.next_step()
    }

    fn handle_frame(&mut self, frame: pb::WatchResponse) -> Step<LeaderResponse> {
        let header = frame.header.unwrap_or_default();
        for event in frame.events {
            if !is_put(&event) {
                self.state = State::Ended;
                break;
            }
            if let Some(leader) = event.kv {
                self.queue_report(header, leader);
            }
        }
        self.next_step()
    }

    fn queue_report(&mut self, header: ResponseHeader, leader: KeyValue) {
        let told = (leader.key.clone(), leader.mod_revision);
        if told != self.told {
            self.told = told;
            let report = LeaderResponse { header: Some(header), kv: Some(leader) };
            self.pending_reports.push_back(report);
        }
    }

    /// Yields the next report; without one, continues watching or reading.
    fn next_step(&mut self) -> Step<LeaderResponse> {
        if let Some(report) = self.pending_reports.pop_front() {
            return Step::Yield(report);
        }
        match &self.state {
            State::Found(key, revision) => {
                let step = Step::Watch(requests::watch_key(key.clone(), revision + 1));
                self.state = State::Following;
                step
            }
            State::Following => Step::Listen,
            _ => self.find(),
        }
    }
}

impl<E> Procedure<E> for Observe {
    type Yield = LeaderResponse;

    fn handle(&mut self, answer: Answer<E>) -> Step<LeaderResponse> {
        match (&self.state, answer) {
            (_, Answer::Taken) => self.next_step(),
            (State::Finding, Answer::Read(found)) => self.handle_found(found),
            (_, Answer::Frame(frame)) if frame.canceled => self.rest(),
            (State::Awaiting, Answer::Frame(frame)) => self.handle_first(frame),
            (State::Following, Answer::Frame(frame)) => self.handle_frame(frame),
            (State::Resting, Answer::Rested) => self.find(),
            _ => self.rest(),
        }
    }
}

fn is_put(event: &Event) -> bool {
    event.r#type() == EventType::Put
}
