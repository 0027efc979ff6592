//! Executes the steps of procedures on a single member.

use quorate_core::concurrency::{Answer, Step};
use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_core::member::StateInput;
use quorate_core::txn;
use quorate_proto::etcdserverpb as pb;

use crate::scripted::Scripted;

impl Scripted {
    /// Executes a step; `None` if it listens and there is no frame.
    pub(crate) fn carry_out<T>(
        &mut self,
        step: Step<T>,
        stream: &mut Option<StreamId>,
    ) -> Option<Answer<Refusal>> {
        Some(match step {
            Step::Request(request) => {
                self.call(request).map_or_else(Answer::Refused, Answer::Response)
            }
            Step::Read(range) => Answer::Read(self.read_range(&range)),
            Step::Watch(create) => {
                self.close(stream.take());
                *stream = Some(self.shell.watch(create));
                self.drain();
                Answer::Frame(self.next_frame((*stream)?)?)
            }
            Step::Listen => Answer::Frame(self.next_frame((*stream)?)?),
            Step::Rest(_) => Answer::Rested,
            Step::Yield(_) => Answer::Taken,
        })
    }

    pub(crate) fn read_range(&mut self, range: &pb::RangeRequest) -> pb::RangeResponse {
        let token = self.read();
        let view = self.shell.outbox.reads.remove(&token).unwrap().unwrap();
        let found = txn::read_range(view.kv(), range).unwrap();
        pb::RangeResponse { header: Some(view.header(view.kv().revision())), ..found }
    }

    pub(crate) fn next_frame(&mut self, stream: StreamId) -> Option<pb::WatchResponse> {
        let frame = self.shell.take_frame(stream)?;
        self.drain();
        Some(frame)
    }

    pub(crate) fn close(&mut self, stream: Option<StreamId>) {
        if let Some(stream) = stream {
            self.feed(StateInput::StreamClosed { stream });
        }
    }
}
