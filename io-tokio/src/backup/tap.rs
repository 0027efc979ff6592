//! Takes the changes out of the state's thread.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use quorate_core::backup::{Change, Leadership, SEGMENT_BYTES};

use super::service::Message;
use crate::mutex::Mutex;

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
pub(super) struct Tap {
    news: Arc<Mutex<News>>,
    service: Sender<Message>,
}

impl Tap {
    pub(super) fn new(service: Sender<Message>) -> Self {
        Self { news: Arc::default(), service }
    }

    /// Adds the changes of one turn of the state, and gives them the time of day.
    pub(super) fn give(&self, mut changes: Vec<Change>, leads: Option<Leadership>) {
        let time_ms = super::now_ms();
        changes.iter_mut().for_each(|change| change.time_ms = time_ms);
        let bytes: u64 = changes.iter().map(Change::bytes).sum();
        let mut news = self.news.lock();
        if news.bytes > QUEUE_BYTES_MAX && bytes > 0 {
            (news.changes, news.bytes) = Default::default();
        }
        news.changes.append(&mut changes);
        news.bytes += bytes;
        news.leads = leads;
        if !std::mem::replace(&mut news.is_announced, true) {
            self.service.send(Message::News).ok();
        }
    }

    /// Takes all news out.
    pub(super) fn take(&self) -> (Vec<Change>, Option<Leadership>) {
        let mut news = self.news.lock();
        let leads = news.leads;
        let taken = std::mem::replace(&mut *news, News { leads, ..News::default() });
        (taken.changes, leads)
    }
}
