//! Reads old revisions for watchers that are behind, so that the state's loop does not have to. The
//! thread starts with the first read.
//!
//! The state has at most one read under way, which bounds the queue.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use quorate_core::member::StateInput;
use quorate_core::watch::{HistoryRead, HistorySlices};

use super::messages::ToState;
use crate::background;

const NAME: &str = "history";
/// With a lower priority, watchers that are behind would never catch up on a busy machine.
const NICENESS: i32 = 0;

pub(super) struct HistoryReader {
    state: Sender<ToState>,
    /// False in a simulation of whole servers, which has only one thread.
    pub(super) may_start_thread: bool,
    thread: Option<(Sender<HistoryRead>, JoinHandle<()>)>,
}

impl HistoryReader {
    pub(super) fn new(state: Sender<ToState>) -> Self {
        Self { state, may_start_thread: false, thread: None }
    }

    /// Begins a read, whose result arrives later as a message to the state's loop.
    pub(super) fn begin(&mut self, read: HistoryRead) {
        if self.thread.is_none() && self.may_start_thread {
            self.thread = self.start_thread().ok();
        }
        match &self.thread {
            Some((reads, _)) => drop(reads.send(read)),
            None => answer(&self.state, read),
        }
    }

    fn start_thread(&self) -> io::Result<(Sender<HistoryRead>, JoinHandle<()>)> {
        let (reads, inbox) = channel();
        let state = self.state.clone();
        let work = move || inbox.iter().for_each(|read| answer(&state, read));
        Ok((reads, background::start(NAME, NICENESS, work)?))
    }
}

fn answer(state: &Sender<ToState>, read: HistoryRead) {
    // After a panic, the state repeats the read. If that panics too, it ends the member.
    let unread = || StateInput::HistoryRead(HistorySlices::default());
    let input = background::catch("read of history", || read.run()).unwrap_or_else(unread);
    // The read is dropped before the answer is sent. It shares the copy-on-write key index, so each
    // write copies a path of that index for as long as the read exists.
    drop(read);
    state.send(ToState::Inputs(vec![input])).ok();
}

/// A read keeps the store open, so it must not outlast the member.
impl Drop for HistoryReader {
    fn drop(&mut self) {
        let Some((reads, thread)) = self.thread.take() else { return };
        drop(reads);
        thread.join().ok();
    }
}
