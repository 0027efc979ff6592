//! Messages on madsim's network, and the tasks that receive them.
//!
//! ```text
//!   peer port    datagrams: [`Packet`]s; a cut link loses them
//!   client port  a connection for each call:   [`Ask`] up, [`Answer`] down
//!                a connection for each stream: Watch up, then requests up and frames down
//! ```
//!
//! Every message becomes an [`Arrival`] in the member's only queue. If the queue is full, the
//! receiving tasks wait.

use std::net::SocketAddr;

use madsim::net::{Endpoint, Receiver, Sender};
use madsim::task::spawn;
use quorate_core::ids::{MemberId, StreamId};
use quorate_core::limits::STREAM_FRAMES_MAX;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::PeerMessage;
use tokio::sync::{mpsc, oneshot};

use crate::world::observe::{CallId, Operation, Outcome};
use crate::world::table::Content;

/// Port for other members.
pub(super) const PEER_PORT: u16 = 2380;
/// Port for clients.
pub(super) const CLIENT_PORT: u16 = 2379;
/// The tag of datagrams between members.
const TAG: u64 = 0x71;
/// Number of tasks per port: madsim makes each wait briefly before it receives the next message.
const LISTENERS: usize = 8;
/// Maximum number of unprocessed arrivals of a member; further ones wait in the network.
pub(super) const ARRIVALS_MAX: usize = 4_096;

/// A datagram between members.
#[derive(Clone)]
pub(super) struct Packet {
    pub(super) from: MemberId,
    pub(super) body: Body,
}

/// Contents of a datagram.
#[derive(Clone)]
pub(super) enum Body {
    /// A message; a `MsgSnap` comes with its snapshot.
    Message(PeerMessage, Option<Content>),
    /// Confirms that a snapshot arrived, and whether it was accepted.
    Snapshot { is_kept: bool },
}

/// A request from a client to a member.
pub(super) enum Ask {
    /// A call, with its number for the observer.
    Call(CallId, Operation),
    /// The member list: linearizable, or as this member knows it.
    Members { is_linearizable: bool },
    /// The member's status.
    Status,
    /// A watch stream, with its maximum frame size.
    Watch { frame_bytes_max: usize },
}

/// An answer from a member to a client.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The outcome of a call.
    Outcome(Outcome),
    /// The member list.
    Members(pb::MemberListResponse),
    /// The member's status.
    Status(pb::StatusResponse),
}

/// An item in a member's queue.
pub(super) enum Arrival {
    Packet(Packet),
    Ask(Ask, oneshot::Sender<Answer>),
    /// A client opens a watch stream: its maximum frame size, the channel for its frames, and the
    /// channel for the stream's ID.
    Opened(usize, mpsc::Sender<pb::WatchResponse>, oneshot::Sender<StreamId>),
    Request(StreamId, pb::WatchRequest),
    /// A frame of this stream was sent to the client, so the stream can take another.
    Passed(StreamId),
    Closed(StreamId),
}

/// Binds both ports and starts to receive.
pub(super) async fn listen(arrivals: &mpsc::Sender<Arrival>) -> std::io::Result<Endpoint> {
    let peers = Endpoint::bind(SocketAddr::from(([0, 0, 0, 0], PEER_PORT))).await?;
    let clients = Endpoint::bind(SocketAddr::from(([0, 0, 0, 0], CLIENT_PORT))).await?;
    for _ in 0..LISTENERS {
        spawn(receive_from_peers(peers.clone(), arrivals.clone()));
        spawn(accept_clients(clients.clone(), arrivals.clone()));
    }
    Ok(peers)
}

/// Sends a datagram, without any confirmation.
pub(super) fn post(from: &Endpoint, to: SocketAddr, packet: Packet) {
    let from = from.clone();
    spawn(async move {
        // An error means no more than a lost datagram.
        let _ = from.send_to_raw(to, TAG, Box::new(packet)).await;
    });
}

async fn receive_from_peers(endpoint: Endpoint, arrivals: mpsc::Sender<Arrival>) {
    while let Ok((payload, _)) = endpoint.recv_from_raw(TAG).await {
        let Ok(packet) = payload.downcast::<Packet>() else { continue };
        if arrivals.send(Arrival::Packet(*packet)).await.is_err() {
            return;
        }
    }
}

async fn accept_clients(endpoint: Endpoint, arrivals: mpsc::Sender<Arrival>) {
    while let Ok((sender, receiver, _)) = endpoint.accept1().await {
        spawn(serve(sender, receiver, arrivals.clone()));
    }
}

/// Serves one connection, until the client or the member is gone.
async fn serve(sender: Sender, mut receiver: Receiver, arrivals: mpsc::Sender<Arrival>) {
    let Ok(payload) = receiver.recv().await else { return };
    let Ok(ask) = payload.downcast::<Ask>() else { return };
    if let Ask::Watch { frame_bytes_max } = *ask {
        return stream(sender, receiver, arrivals, frame_bytes_max).await;
    }
    let (reply, answer) = oneshot::channel();
    if arrivals.send(Arrival::Ask(*ask, reply)).await.is_ok()
        && let Ok(answer) = answer.await
    {
        let _ = sender.send(Box::new(answer)).await;
    }
}

/// Serves a watch stream, until the client or the member is gone.
async fn stream(
    sender: Sender,
    mut receiver: Receiver,
    arrivals: mpsc::Sender<Arrival>,
    frame_bytes_max: usize,
) {
    let (frames, mut outbound) = mpsc::channel(STREAM_FRAMES_MAX);
    let (reply, number) = oneshot::channel();
    let opened = Arrival::Opened(frame_bytes_max, frames, reply);
    if arrivals.send(opened).await.is_err() {
        return;
    }
    let Ok(stream) = number.await else { return };
    loop {
        let arrival = tokio::select! {
            biased;
            frame = outbound.recv() => {
                let Some(frame) = frame else { break };
                if sender.send(Box::new(frame)).await.is_err() {
                    break;
                }
                Arrival::Passed(stream)
            }
            request = receiver.recv() => match request.map(|it| it.downcast()) {
                Ok(Ok(request)) => Arrival::Request(stream, *request),
                _ => break,
            },
        };
        if arrivals.send(arrival).await.is_err() {
            return;
        }
    }
    let _ = arrivals.send(Arrival::Closed(stream)).await;
}
