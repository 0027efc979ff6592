//! Records what clients see: for the observer, and as one line of text per event.
//!
//! The observer holds the oracles that check each event. The first violation, whether the observer
//! or a client finds it, is kept as the "objection", and ends the run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;
use xxhash_rust::xxh3::xxh3_64;

use crate::world::observe::{
    CallId, ClientId, Observation, Observer, Operation, Outcome, Verdict, Violation,
};

/// Maximum length of a line in characters; a hash replaces the rest.
const LINE_CHARS_MAX: usize = 240;

/// The log of all clients. Clones share their contents.
#[derive(Clone)]
pub(super) struct ClientLog(Rc<RefCell<Inner>>);

struct Inner {
    observer: Box<dyn Observer>,
    lines: Vec<String>,
    objection: Option<Violation>,
    counts: BTreeMap<&'static str, u64>,
    calls: u64,
    streams: u64,
}

/// The current time, on the clock that all hosts share.
pub(super) fn now() -> Time {
    Time::ZERO + turmoil::sim_elapsed().unwrap_or_default()
}

impl ClientLog {
    pub(super) fn new(observer: Box<dyn Observer>) -> Self {
        Self(Rc::new(RefCell::new(Inner {
            observer,
            lines: Vec::new(),
            objection: None,
            counts: BTreeMap::new(),
            calls: 0,
            streams: 0,
        })))
    }

    /// Adds a line that no observer checks.
    pub(super) fn note(&self, at: Time, text: &str) {
        self.0.borrow_mut().lines.push(format!("{:>13} {text}", at.0));
    }

    /// Increments a counter of the summary.
    pub(super) fn count(&self, what: &'static str) {
        *self.0.borrow_mut().counts.entry(what).or_default() += 1;
    }

    /// Reports an event to the observer.
    pub(super) fn tell(&self, seen: &Observation) {
        let at = now();
        self.note(at, &shorten(&format!("{seen:?}")));
        let checked = self.0.borrow_mut().observer.observe(at, seen);
        if let Err(violation) = checked {
            self.object(violation);
        }
    }

    /// Records a violation; only the first one counts.
    pub(super) fn object(&self, violation: Violation) {
        self.note(now(), &format!("{violation:?}"));
        self.0.borrow_mut().objection.get_or_insert(violation);
    }

    /// Records a liveness violation: `what` says which deadline was missed.
    pub(super) fn miss(&self, what: String) {
        self.object(Violation { verdict: Verdict::Liveness, oracle: "liveness", what });
    }

    /// The first violation of the run, if any.
    pub(super) fn objection(&self) -> Option<Violation> {
        self.0.borrow().objection.clone()
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.borrow().counts.clone()
    }

    pub(super) fn take_lines(&self) -> Vec<String> {
        std::mem::take(&mut self.0.borrow_mut().lines)
    }

    /// Records the start of a call, and returns the call's ID.
    pub(super) fn begin(&self, client: ClientId, member: MemberId, what: &Operation) -> CallId {
        let call = {
            let mut inner = self.0.borrow_mut();
            inner.calls += 1;
            CallId(inner.calls)
        };
        self.tell(&Observation::Called { client, call, member, operation: what.clone() });
        call
    }

    /// Records the outcome of a call.
    pub(super) fn end(&self, client: ClientId, call: CallId, outcome: &Outcome) {
        self.count(match outcome {
            Outcome::Unknown => "calls without an answer",
            _ => "calls answered",
        });
        self.tell(&Observation::Returned { client, call, outcome: outcome.clone() });
    }

    pub(super) fn open_stream(&self, client: ClientId, member: MemberId) -> StreamId {
        let stream = {
            let mut inner = self.0.borrow_mut();
            inner.streams += 1;
            StreamId(inner.streams)
        };
        self.count("streams");
        self.tell(&Observation::StreamOpened { client, stream, member, user: None });
        stream
    }

    pub(super) fn sent(&self, client: ClientId, stream: StreamId, message: &pb::WatchRequest) {
        self.tell(&Observation::StreamSent { client, stream, message: message.clone() });
    }

    pub(super) fn received(&self, client: ClientId, stream: StreamId, frame: &pb::WatchResponse) {
        self.count("frames");
        self.tell(&Observation::Frame { client, stream, frame: frame.clone() });
    }

    pub(super) fn end_stream(&self, client: ClientId, stream: StreamId) {
        self.tell(&Observation::StreamEnded { client, stream });
    }
}

/// Shortens a long line, and appends its hash.
fn shorten(text: &str) -> String {
    match text.char_indices().nth(LINE_CHARS_MAX) {
        Some((end, _)) => format!("{}.. {:016x}", &text[..end], xxh3_64(text.as_bytes())),
        None => text.to_owned(),
    }
}
