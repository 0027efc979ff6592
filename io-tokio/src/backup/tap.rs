//! Takes the changes out of the state's thread.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::backup::{Change, Leadership, SEGMENT_BYTES};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, State, StateInput, StateOutput};

use super::service::Message;

/// More than this is dropped when further changes come, by which the machine notices the gap.
const QUEUE_BYTES_MAX: u64 = 16 * SEGMENT_BYTES;

/// News of the state that the backup's thread has not taken yet.
#[derive(Default)]
struct News {
    changes: Vec<Change>,
    bytes: u64,
    leads: Option<Leadership>,
    is_announced: bool,
}

/// The queue between the two threads.
#[derive(Clone)]
pub(crate) struct Tap {
    news: Arc<Mutex<News>>,
    service: Sender<Message>,
}

impl Tap {
    pub(super) fn new(service: Sender<Message>) -> Self {
        Self { news: Arc::default(), service }
    }

    fn news(&self) -> MutexGuard<'_, News> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn give(&self, changes: &mut Vec<Change>, leads: Option<Leadership>) {
        let bytes: u64 = changes.iter().map(Change::bytes).sum();
        let mut news = self.news();
        if news.bytes > QUEUE_BYTES_MAX && bytes > 0 {
            (news.changes, news.bytes) = Default::default();
        }
        news.changes.append(changes);
        news.bytes += bytes;
        news.leads = leads;
        if !std::mem::replace(&mut news.is_announced, true) {
            self.service.send(Message::News).ok();
        }
    }

    /// Takes all news out.
    pub(super) fn take(&self) -> (Vec<Change>, Option<Leadership>) {
        let mut news = self.news();
        let leads = news.leads;
        let taken = std::mem::replace(&mut *news, News { leads, ..News::default() });
        (taken.changes, leads)
    }
}

/// A state whose changes go to the backup, if there is one.
pub(crate) struct Tapped {
    state: State,
    tap: Option<Tap>,
    /// The changes of this turn.
    changes: Vec<Change>,
    leads: Option<Leadership>,
}

impl Tapped {
    pub(crate) fn new(state: State, tap: Option<Tap>) -> Self {
        Self { state, tap, changes: Vec::new(), leads: None }
    }
}

impl Machine for Tapped {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        match self.tap.is_some() && matches!(input, StateInput::Committed { .. }) {
            true => self.state.handle_showing(now, input, super::now_ms(), &mut self.changes),
            false => self.state.handle(now, input),
        }
    }

    fn handle_timeout(&mut self, now: Time) {
        self.state.handle_timeout(now);
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        let output = self.state.poll_output();
        if let (None, Some(tap)) = (&output, &self.tap) {
            let before = std::mem::replace(&mut self.leads, self.state.leadership());
            if !self.changes.is_empty() || self.leads != before {
                tap.give(&mut self.changes, self.leads);
            }
        }
        output
    }

    fn poll_timeout(&self) -> Option<Wake> {
        self.state.poll_timeout()
    }
}
