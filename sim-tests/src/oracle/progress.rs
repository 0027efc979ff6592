//! An idle watch that asked for progress notifications gets them, again and again.
//!
//! Checked at the end of a run, for streams at members of the quorum: each such watch must have
//! received an event or a notification recently. Without notifications a client would resume from a
//! revision that was compacted long ago.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Verdict, Violation};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

const NAME: &str = "progress";
/// Extra time for messages, and for members whose limits the simulator has made tiny.
const SLACK: Duration = Duration::from_secs(2);

/// Checks that idle watches get the progress notifications that they asked for.
#[derive(Debug, Default)]
pub struct Progress {
    /// Longest time between two notifications.
    interval: Duration,
    /// When all members of the quorum had to work again.
    healed: Option<Time>,
    streams: BTreeMap<StreamId, Stream>,
}

/// One stream of a client.
#[derive(Debug)]
struct Stream {
    member: MemberId,
    /// Unanswered create requests; answers come in order.
    asked: VecDeque<WatchCreateRequest>,
    /// When each watch that wants notifications got its last response.
    heard: BTreeMap<i64, Time>,
}

impl Progress {
    /// Creates the oracle for members that send notifications in this interval.
    pub fn every(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    fn check_end(&self, at: Time, quorum: &[MemberId]) -> Result<(), String> {
        // A notification is sent if there was no event for a whole interval, and up to a tenth of
        // the interval late.
        let limit = self.interval * 3 + SLACK;
        let Some(healed) = self.healed else { return Ok(()) };
        for (stream, open) in self.streams.iter().filter(|(_, it)| quorum.contains(&it.member)) {
            for (id, heard) in &open.heard {
                let silence = at.since(healed.max(*heard));
                if silence > limit {
                    return Err(format!(
                        "watch {id} of stream {} got no progress for {} ms",
                        stream.0,
                        silence.as_millis()
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Stream {
    fn frame(&mut self, at: Time, frame: &WatchResponse) {
        let revision = frame.header.as_ref().map_or(0, |header| header.revision);
        if frame.created {
            let asked = self.asked.pop_front().unwrap_or_default();
            // A watch from a future revision begins only when that revision exists.
            let has_begun = asked.start_revision <= revision;
            if asked.progress_notify && has_begun && !frame.canceled {
                self.heard.insert(frame.watch_id, at);
            }
        } else if frame.canceled {
            self.heard.remove(&frame.watch_id);
        } else if let Some(heard) = self.heard.get_mut(&frame.watch_id) {
            *heard = at;
        }
    }
}

impl Observer for Progress {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        match seen {
            _ if self.interval == Duration::ZERO => {}
            Observation::StreamOpened { stream, member, .. } => {
                let asked = VecDeque::new();
                let heard = BTreeMap::new();
                self.streams.insert(*stream, Stream { member: *member, asked, heard });
            }
            Observation::StreamSent { stream, message, .. } => {
                if let Some(RequestUnion::CreateRequest(create)) = &message.request_union
                    && let Some(open) = self.streams.get_mut(stream)
                {
                    open.asked.push_back(create.clone());
                }
            }
            Observation::Frame { stream, frame, .. } => {
                if let Some(open) = self.streams.get_mut(stream) {
                    open.frame(at, frame);
                }
            }
            Observation::StreamEnded { stream, .. } => {
                self.streams.remove(stream);
            }
            Observation::Healed { .. } => self.healed = Some(at),
            Observation::Finished { quorum } => {
                let checked = self.check_end(at, quorum);
                let verdict = Verdict::Liveness;
                return checked.map_err(|what| Violation { verdict, oracle: NAME, what });
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_io_sim::world::observe::ClientId;
    use quorate_proto::etcdserverpb::{ResponseHeader, WatchRequest};

    use super::*;

    #[test]
    fn a_silent_watch_is_found() {
        let client = ClientId(0);
        let stream = StreamId(4);
        let member = MemberId(1);
        let create = WatchCreateRequest { progress_notify: true, ..<_>::default() };
        let message = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let header = Some(ResponseHeader { revision: 5, ..<_>::default() });
        let frame = |created| {
            let frame = WatchResponse { created, header, ..<_>::default() };
            Observation::Frame { client, stream, frame }
        };
        let said = |heard, ended| {
            let mut oracle = Progress::every(Duration::from_secs(1));
            let seconds = |seconds| Time::ZERO + Duration::from_secs(seconds);
            for (at, seen) in [
                (1, Observation::StreamOpened { client, stream, member, user: None }),
                (1, Observation::StreamSent { client, stream, message: message.clone() }),
                (2, frame(true)),
                (3, Observation::Healed { quorum: vec![member] }),
                (heard, frame(false)),
            ] {
                assert_eq!(oracle.observe(seconds(at), &seen), Ok(()));
            }
            let finished = Observation::Finished { quorum: vec![member] };
            oracle.observe(seconds(ended), &finished).err().map(|violation| violation.what)
        };
        assert_eq!(said(10, 15), None);
        let what = "watch 0 of stream 4 got no progress for 6000 ms";
        assert_eq!(said(10, 16).as_deref(), Some(what));
    }
}
