//! One of the two links with an etcd member: one link carries appends (`Class::Bulk`), and the
//! other all remaining messages. A link reads one stream from that member, and sends the messages
//! of one queue to it.
//!
//! An `Ask` is a question about a lease, which only the leader can answer. etcd takes it as a
//! separate HTTP request.

use std::time::Duration;

use futures_util::StreamExt as _;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_core::member::ApplyRules;
use quorate_core::peer::{Class, Message, PeerMessage};
use quorate_proto::peer::{Ask, ChangeRequest, Report};
use quorate_proto::raftpb::{self, EntryType, MessageType};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::frames::StreamKind;
use super::{SILENCE_MAX, Versions, dialed, versions_of};
use crate::address::Url;
use crate::metrics::Count;
use crate::transport::capacity::LASTING_MESSAGES_MAX;
use crate::transport::peers::PeerContext;
use crate::transport::peers::protocol::Refused;

/// Most questions to the leader that are in flight at the same time.
const QUESTIONS_AT_ONCE: usize = 16;
/// Interval at which the member's version is fetched.
const VERSION_INTERVAL: Duration = Duration::from_secs(4);

/// A link with an etcd member, used as long as that member speaks etcd's protocol.
pub(in super::super) struct Link<'a> {
    pub(in super::super) context: &'a PeerContext,
    pub(in super::super) to: MemberId,
    pub(in super::super) class: Class,
    /// Counts the bytes sent.
    pub(in super::super) sent: &'a Count,
}

impl Link<'_> {
    /// Exchanges messages until the stream ends, and returns the reason; `None` if the queue is
    /// closed. `kept` has the messages that waited for a connection; they are sent first.
    pub(in super::super) async fn run(
        &self,
        url: &str,
        queue: &mut mpsc::Receiver<PeerMessage>,
        kept: &mut Vec<PeerMessage>,
    ) -> Option<Refused> {
        let url = match Url::parse(url) {
            Ok(url) => url,
            Err(error) => return Some(error.to_string().into()),
        };
        // Wait until the core is attached: only it knows whether all members apply entries as etcd
        // does.
        self.context.ends.wait().await;
        if let Err(reason) = self.context.check_rules() {
            return Some(reason.to_owned().into());
        }
        if let Err(reason) = self.context.check_release(&url).await {
            return Some(reason.into());
        }
        let kind = match self.class {
            Class::Bulk => StreamKind::Appends,
            Class::Urgent | Class::Snapshot => StreamKind::Messages,
        };
        let (questions, waiting) = mpsc::channel(LASTING_MESSAGES_MAX);
        let sending = async {
            while !kept.is_empty() {
                self.send(&url, kept.remove(0), &questions).await;
            }
            while let Some(message) = queue.recv().await {
                self.send(&url, message, &questions).await;
            }
        };
        let asking = ReceiverStream::new(waiting)
            .for_each_concurrent(QUESTIONS_AT_ONCE, |ask| self.context.ask(self.to, &url, ask));
        tokio::select! {
            biased;
            reason = dialed::follow(self.context, self.to, &url, kind) => Some(reason),
            () = sending => None,
            () = asking => None,
            () = self.report(&url) => None,
        }
    }

    /// Reports the member's version to the core, as members of Quorate do themselves.
    async fn report(&self, url: &Url) {
        // Only one of the two links needs to report.
        if self.class != Class::Urgent {
            return std::future::pending().await;
        }
        loop {
            if let Some(Versions { server: version, .. }) =
                versions_of(&self.context.dialer, url).await
            {
                let rules_known = ApplyRules::Etcd.number();
                let report = Report { version, rules_known, ..Report::default() };
                self.context.with_inbox(|inbox| inbox.deliver(self.to, Message::Report(report)));
            }
            tokio::time::sleep(VERSION_INTERVAL).await;
        }
    }

    async fn send(&self, url: &Url, message: PeerMessage, questions: &mpsc::Sender<Ask>) {
        let message = match message.message {
            Some(Message::Raft(message)) => *message,
            Some(Message::ChangeRequest(request)) => self.proposal(request),
            Some(Message::Ask(ask)) => {
                // If too many wait, the client asks again.
                let _ = questions.try_send(ask);
                return;
            }
            // These exist only between members of Quorate.
            _ => return,
        };
        let streams = &self.context.accepted;
        let appends = (message.r#type() == MessageType::MsgApp).then_some(StreamKind::Appends);
        for kind in appends.into_iter().chain([StreamKind::Messages]) {
            let Some(stream) = streams.queue(self.to, kind) else { continue };
            let frame = kind.encode(&message);
            self.sent.add(frame.len() as u64);
            if stream.send(frame).await.is_ok() {
                return;
            }
        }
        if self.post(url, &message).await.is_err() {
            self.context.with_inbox(|inbox| inbox.unreachable(self.to));
        }
    }

    /// Converts a membership change request into the ordinary proposal that an etcd leader expects.
    fn proposal(&self, request: ChangeRequest) -> raftpb::Message {
        let entry = raftpb::Entry {
            r#type: EntryType::EntryConfChange.into(),
            data: request.change,
            ..raftpb::Entry::default()
        };
        raftpb::Message {
            r#type: MessageType::MsgProp.into(),
            from: self.context.identity.member.get(),
            to: self.to.get(),
            term: request.term,
            entries: vec![entry],
            ..raftpb::Message::default()
        }
    }

    /// Sends one message in its own HTTP request, for when the member has no stream open here.
    async fn post(&self, url: &Url, message: &raftpb::Message) -> Result<(), String> {
        let body = message.encode_to_vec();
        self.sent.add(body.len() as u64);
        let request = Request::post("/raft").header("content-type", "application/protobuf");
        let mut request = request.body(Full::from(body)).map_err(|error| error.to_string())?;
        request.headers_mut().extend(self.context.headers(self.to));
        let answering = async {
            let answer = self.context.dialer.request(url, request).await?;
            let status = answer.status();
            // Reading to the end closes the connection cleanly.
            let _ = answer.into_body().collect().await;
            if status == StatusCode::NO_CONTENT { Ok(()) } else { Err(status.to_string()) }
        };
        let late = |_| format!("no answer within {} s", SILENCE_MAX.as_secs());
        timeout(SILENCE_MAX, answering).await.map_err(late)?
    }
}
