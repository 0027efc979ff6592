//! The calls of a member's clients, who need no authentication.
//!
//! A *view* is an immutable snapshot of the member, for reads. A `Token` identifies a call, so that
//! its answer can be found.

use quorate_proto::etcdserverpb as pb;

use super::Shell;
use crate::ids::{StreamId, Token};
use crate::member::StateInput;
use crate::{Machine, Request, View};

impl<R, S: Machine<Input = StateInput>> Shell<R, S> {
    /// The newest view.
    ///
    /// # Panics
    ///
    /// A member has a view only after `settle` has executed its outputs, and may have none when it
    /// has stopped.
    pub fn view(&self) -> &View {
        self.outbox.view.as_ref().expect("a view follows the start, and all applied entries")
    }

    /// Makes a request, whose answer will be among the outbox's `responses`.
    pub fn request(&mut self, request: Request) -> Token {
        self.calls += 1;
        let token = Token(self.calls);
        let who = Ok(Default::default());
        self.state.handle(self.now, StateInput::Request { token, who, request });
        token
    }

    /// Begins a linearizable read, whose view will be among the outbox's `reads`.
    pub fn read(&mut self) -> Token {
        self.calls += 1;
        self.state.handle(self.now, StateInput::Read { token: Token(self.calls) });
        Token(self.calls)
    }

    /// Opens a stream with one watch.
    pub fn watch(&mut self, create: pb::WatchCreateRequest) -> StreamId {
        self.calls += 1;
        let stream = StreamId(self.calls);
        let who = Ok(Default::default());
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let message = pb::WatchRequest { request_union };
        self.state.handle(self.now, StateInput::StreamOpened { stream, frame_bytes_max: 1 << 20 });
        self.state.handle(self.now, StateInput::StreamMessage { stream, who, message });
        stream
    }

    /// Takes a stream's next frame, which makes room for another one.
    pub fn take_frame(&mut self, stream: StreamId) -> Option<pb::WatchResponse> {
        let frame = self.outbox.frames.get_mut(&stream)?.pop_front()?;
        self.state.handle(self.now, StateInput::StreamReady { stream, frames: 1 });
        Some(frame)
    }
}
