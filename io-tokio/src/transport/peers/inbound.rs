//! Receives the streams of other members.
//!
//! A stream carries *envelopes*, which are batches of messages. A peer has *another history* if its
//! data comes from a different founding or restore of the cluster.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use http::{HeaderMap, Request as HttpRequest};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_proto::peer::peer_server::{Peer, PeerServer};
use quorate_proto::peer::snapshot_chunk::Chunk;
use quorate_proto::peer::{Envelope, InstallReply, Refused, SnapshotChunk, SnapshotHeader, Stand};
use quorate_proto::raftpb::MessageType;
use tonic::body::Body;
use tonic::{Request, Response, Status, Streaming};
use tower_service::Service;

use super::adapter::encode_v1_refusal;
use super::greetings::parse_greeting;
use super::message_budget::MessageBudget;
use super::peer_log::AcceptedStream;
use super::protocol::{self, Reason};
use super::snapshot::Snapshots;
use super::snapshot_receiver::SnapshotReceiver;
use super::upgrades::{self, Frames};
use super::{EtcdPages, MemberIdentity, PeerContext, is_raft};
use crate::driver::CoreHandle;
use crate::transport::capacity::PEER_MESSAGE_BYTES_MAX;
use crate::transport::listen::Http2;

/// The envelopes of one stream.
trait Envelopes {
    fn read(&mut self) -> impl Future<Output = Result<Option<Envelope>, Status>> + Send;

    /// The size on the wire of the envelope that was read last.
    fn size_of(&self, last: &Envelope) -> usize;
}

impl Envelopes for Streaming<Envelope> {
    async fn read(&mut self) -> Result<Option<Envelope>, Status> {
        self.message().await
    }

    fn size_of(&self, last: &Envelope) -> usize {
        last.encoded_len()
    }
}

impl Envelopes for Frames {
    async fn read(&mut self) -> Result<Option<Envelope>, Status> {
        self.next(PEER_MESSAGE_BYTES_MAX).await.map(Some).map_err(Status::unavailable)
    }

    fn size_of(&self, _: &Envelope) -> usize {
        self.last_bytes()
    }
}

fn describe_end(ended: &Result<Reason, Status>) -> protocol::Refused {
    match ended {
        Ok(reason) => (*reason).into(),
        Err(status) => status.message().to_owned().into(),
    }
}

/// Receives message streams and snapshots.
#[derive(Clone)]
pub struct Inbound {
    context: Arc<PeerContext>,
    receiver: Arc<SnapshotReceiver>,
    snapshots: Arc<dyn Snapshots>,
}

impl Inbound {
    pub(super) fn new(context: Arc<PeerContext>, snapshots: Arc<dyn Snapshots>) -> Self {
        Self { context, receiver: SnapshotReceiver::new(snapshots.clone()), snapshots }
    }

    /// Answers etcd's members.
    pub fn etcd(&self, core: CoreHandle) -> EtcdPages {
        EtcdPages::new(self.context.clone(), self.snapshots.clone(), core, self.clone())
    }

    /// Answers a request that [upgrades] its connection.
    pub(crate) fn upgrade(
        &self,
        request: &mut HttpRequest<Incoming>,
    ) -> Option<http::Response<Body>> {
        let context = Arc::clone(&self.context);
        let port = PeerPort::new(self.clone());
        let take_frames = |headers, first, rest| async move {
            describe_end(&context.listen(&headers, first, rest).await)
        };
        let take_calls = |_, wire| async move {
            let builder = Http2::with_streams(u32::MAX).builder();
            // Errors of a connection concern only its client.
            let _ = builder.serve_connection(TokioIo::new(wire), port).await;
        };
        upgrades::accept_frames(request, self.context.budget().clone(), take_frames)
            .or_else(|| upgrades::accept(request, upgrades::GRPC, take_calls))
    }

    fn check_snapshot(&self, header: &SnapshotHeader) -> Result<MemberId, Status> {
        let checked = self.context.check(header.cluster_id, header.from, header.to);
        let admit = |from| self.context.admits(from).then_some(from).ok_or(Reason::OtherHistory);
        checked.and_then(admit).map_err(|reason| Status::failed_precondition(reason.text()))
    }
}

impl MemberIdentity {
    /// Checks that a message is for this cluster and member; the error is the reason if not.
    fn check(&self, cluster: u64, from: u64, to: u64) -> Result<MemberId, Reason> {
        if cluster != self.cluster.get() {
            return Err(Reason::OtherCluster);
        }
        if to != self.member.get() {
            return Err(Reason::OtherMember);
        }
        if from == 0 || from == to {
            return Err(Reason::InvalidSender);
        }
        Ok(MemberId(from))
    }
}

impl PeerContext {
    /// Like [`MemberIdentity::check`], but also refuses removed members.
    fn check(&self, cluster: u64, from: u64, to: u64) -> Result<MemberId, Reason> {
        let from = self.identity.check(cluster, from, to)?;
        let is_removed = self.removed.borrow().contains(&from);
        if is_removed { Err(self.reason_for_removed(from)) } else { Ok(from) }
    }

    /// Chooses the refusal for a peer with the ID of a removed member. `Removed` makes the peer
    /// stop, so a peer of another history, which only happens to have that ID, must not get it.
    fn reason_for_removed(&self, peer: MemberId) -> Reason {
        if self.speaks_to(peer) { Reason::Removed } else { Reason::OtherHistory }
    }

    /// Waits until that member is removed.
    async fn removal(&self, of: MemberId) {
        // The wait cannot fail: the sender is in `self`.
        let _ = self.removed.subscribe().wait_for(|removed| removed.contains(&of)).await;
    }

    /// Receives until the stream ends, and returns the reason. A removed member is told so even if
    /// it sends nothing.
    async fn listen(
        &self,
        headers: &HeaderMap,
        envelope: Envelope,
        envelopes: impl Envelopes,
    ) -> Result<Reason, Status> {
        let greeting = parse_greeting(headers, &envelope);
        self.check_greeting(&greeting, headers);
        let from = match self.check_envelope(&envelope) {
            Ok(from) => from,
            Err(reason) => {
                self.log_refusal(envelope.cluster_id, envelope.from, envelope.to, reason);
                return Ok(reason);
            }
        };
        self.note_urls(greeting);
        self.await_record(from).await;
        let mut stream = AcceptedStream::new(self, from);
        let ended = self.deliver_stream(from, envelope, envelopes).await;
        stream.error = describe_end(&ended).text;
        ended
    }

    /// Takes the messages of an accepted stream until it ends, and returns the reason.
    async fn deliver_stream(
        &self,
        from: MemberId,
        mut envelope: Envelope,
        mut envelopes: impl Envelopes,
    ) -> Result<Reason, Status> {
        let received = self.metrics.network.received(from);
        let mut removal = pin!(self.removal(from));
        loop {
            received.add(envelopes.size_of(&envelope) as u64);
            self.deliver_envelope(from, envelope);
            let next = tokio::select! {
                biased;
                () = removal.as_mut() => return Ok(self.reason_for_removed(from)),
                next = envelopes.read() => next?,
            };
            let Some(next) = next else { return Ok(Reason::Closed) };
            envelope = match self.check_envelope(&next) {
                Ok(sender) if sender == from => next,
                Ok(_) => return Ok(Reason::TwoSenders),
                Err(reason) => return Ok(reason),
            };
        }
    }

    fn check_envelope(&self, envelope: &Envelope) -> Result<MemberId, Reason> {
        self.check(envelope.cluster_id, envelope.from, envelope.to)
    }

    fn deliver_envelope(&self, from: MemberId, envelope: Envelope) {
        if !self.admits(from) {
            return;
        }
        for message in envelope.messages {
            if is_raft(&message, MessageType::MsgHeartbeatResp) {
                self.metrics.network.answered(from);
            }
            let Some(message) = message.message else { continue };
            self.with_inbox(|inbox| inbox.deliver(from, message));
        }
    }
}

#[tonic::async_trait]
impl Peer for Inbound {
    async fn deliver(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Refused>, Status> {
        let (metadata, _, mut envelopes) = request.into_parts();
        let reason = match envelopes.message().await? {
            Some(first) => self.context.listen(metadata.as_ref(), first, envelopes).await?,
            None => Reason::Closed,
        };
        Ok(Response::new(encode_v1_refusal(reason.into())))
    }

    async fn install(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<InstallReply>, Status> {
        let mut chunks = request.into_inner();
        let Some(Chunk::Header(header)) = chunks.message().await?.and_then(|chunk| chunk.chunk)
        else {
            return Err(Status::invalid_argument("the snapshot does not begin with its header"));
        };
        let from = self.check_snapshot(&header)?;
        let metrics = &self.context.metrics;
        let arriving = metrics.network.snapshot_from(from);
        self.receiver.receive(from, header, chunks).await?;
        arriving.done();
        Ok(Response::new(InstallReply {}))
    }

    async fn resume(&self, request: Request<SnapshotHeader>) -> Result<Response<Stand>, Status> {
        let header = request.into_inner();
        let from = self.check_snapshot(&header)?;
        let chunks = self.receiver.stand(from, &header)?;
        Ok(Response::new(Stand { chunks }))
    }
}

/// The gRPC service of the peer port.
#[derive(Clone)]
pub struct PeerPort {
    server: PeerServer<Inbound>,
    budget: MessageBudget,
}

impl PeerPort {
    /// Serves this receiver.
    pub fn new(inbound: Inbound) -> Self {
        let budget = inbound.context.budget().clone();
        let server = PeerServer::new(inbound).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        Self { server, budget }
    }
}

impl hyper::service::Service<HttpRequest<Incoming>> for PeerPort {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <PeerServer<Inbound> as Service<HttpRequest<Incoming>>>::Future;

    fn call(&self, request: HttpRequest<Incoming>) -> Self::Future {
        self.server.clone().call(request.map(|body| self.budget.watch_call(body)))
    }
}
