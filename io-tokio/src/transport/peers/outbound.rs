//! One stream to one peer: connects, sends queued messages, and reconnects.
//!
//! Messages are sent in batches called *envelopes*. The first envelope of a stream is the
//! *greeting*, which only identifies this member.

use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message as _;
use quorate_core::ids::MemberId;
use quorate_core::peer::{Class, PeerMessage, stays_valid};
use quorate_proto::peer::Envelope;
use quorate_proto::peer::peer_client::PeerClient;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::adapter::{Version, parse_v1_refusal};
use super::frames::FrameWriter;
use super::peer_log::Failure;
use super::protocol::{Reason, Refused};
use super::upgrades::UpgradeError;
use super::{PeerContext, etcd, upgrades};
use crate::background::{RESTART_PAUSE, catch_task};
use crate::metrics::Count;
use crate::transport::capacity::{
    ENVELOPE_BYTES_MAX, ENVELOPE_MESSAGES_MAX, ENVELOPES_AHEAD_MAX, LASTING_MESSAGES_MAX,
};
use crate::transport::dial::{DialError, innermost, parse_url};

/// Pause after the first failure; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// The first pause after an established stream breaks. It is short, because an election may wait
/// for the result of the next attempt.
const PAUSE_AFTER_LOSS: Duration = Duration::from_millis(1);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Forwarded proposals are kept for this number of attempts to connect, which take about a second
/// after a connection is lost. After that, their callers may have gone.
const KEPT_ATTEMPTS_MAX: u32 = 9;

/// Sends one class of messages to one peer.
pub(super) struct Outbound {
    context: Arc<PeerContext>,
    to: MemberId,
    class: Class,
    urls: Arc<[String]>,
    sent: Count,
    failures: Count,
}

/// A connection to a member, in the protocol that it speaks.
enum Connection {
    Frames(upgrades::UpgradedIo, Version),
    Grpc(Channel),
    Etcd,
}

enum StreamEnd {
    /// The peer is no longer a member.
    QueueClosed,
    /// No stream was opened.
    Unreached(DialError),
    /// The stream broke, for this reason.
    Broken(String),
    /// The peer refuses this member's messages, for this reason.
    Refused(Refused),
}

impl Outbound {
    pub(super) fn new(
        context: Arc<PeerContext>,
        to: MemberId,
        class: Class,
        urls: Arc<[String]>,
    ) -> Self {
        let sent = context.metrics.network.sent(to);
        let failures = context.metrics.network.send_failures(to);
        Self { context, to, class, urls, sent, failures }
    }

    /// Runs until the senders of the queue are dropped.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<PeerMessage>) {
        while catch_task("peer stream", self.keep_connected(&mut queue)).await.is_none() {
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }

    async fn keep_connected(&self, queue: &mut mpsc::Receiver<PeerMessage>) {
        let mut pause = PAUSE_MIN;
        let mut logged = None;
        let mut refusals = 0;
        let mut batch = Vec::with_capacity(ENVELOPE_MESSAGES_MAX);
        let mut kept_attempts = 0;
        for url in self.urls.iter().cycle() {
            // Update the routes first, which closes the queue if the peer was removed. A removed
            // member that is greeted once more would log that it belongs to the cluster.
            self.context.lifecycle.get().inspect(|lifecycle| lifecycle.refresh());
            if queue.is_closed() {
                return;
            }
            let connected = self.connect(url).await;
            let begun = Instant::now();
            refusals =
                if connected.as_ref().is_err_and(DialError::is_refusal) { refusals + 1 } else { 0 };
            if refusals >= self.urls.len() {
                self.context.with_inbox(|inbox| inbox.connection_refused(self.to));
            }
            let end = match connected {
                Ok(connection) => self.send_all(connection, url, queue, &mut batch).await,
                Err(error) => StreamEnd::Unreached(error),
            };
            match &end {
                StreamEnd::Broken(_) => {
                    let has_lasted = begun.elapsed() >= PAUSE_MIN;
                    pause = if has_lasted { PAUSE_AFTER_LOSS } else { PAUSE_MIN };
                    logged = None;
                }
                StreamEnd::Refused(refused) if refused.reason() == Reason::Removed => {
                    self.context.with_inbox(|inbox| inbox.removed());
                }
                // Other failures would repeat: the pause keeps growing, and one line is enough.
                _ => {}
            }
            let Some(failure) = self.describe(url, end) else { return };
            // A failure that outlasts the peer's start is logged once more, as a warning.
            if logged.replace(failure.is_expected) != Some(failure.is_expected) {
                // Logging may query the peer, so it runs in a task that does not delay the next
                // attempt.
                tokio::spawn(failure.log(Arc::clone(&self.context)));
            }
            if kept_attempts == KEPT_ATTEMPTS_MAX {
                self.failures.add(batch.len() as u64);
                batch.clear();
            }
            kept_attempts = if batch.is_empty() { 0 } else { kept_attempts + 1 };
            self.drop_stale_messages(queue, &mut batch);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Describes the end of an attempt for the log; `None` if the peer is no longer a member.
    fn describe(&self, url: &str, end: StreamEnd) -> Option<Failure> {
        let to = self.to;
        let name = self.context.names.name_or_id(self.to);
        let has_answered =
            matches!(end, StreamEnd::Refused(_) | StreamEnd::Unreached(DialError::Silent(_)));
        // The port of a member that starts is open. It refuses streams, closes them, or is late.
        let may_be_caused_by_start = match &end {
            StreamEnd::Refused(refused) => refused.text == Reason::Starting.text(),
            StreamEnd::Unreached(DialError::Address(_) | DialError::Unreachable(_)) => false,
            _ => true,
        };
        let (event, error) = match end {
            StreamEnd::QueueClosed => return None,
            StreamEnd::Unreached(error) => {
                (format!("cannot reach member {name} at {url}"), error.to_string())
            }
            StreamEnd::Broken(reason) => (format!("the connection to member {name} broke"), reason),
            StreamEnd::Refused(refused) => {
                (format!("member {name} refused this member's messages"), refused.text)
            }
        };
        if !may_be_caused_by_start {
            self.context.log.end_start(to);
        }
        let is_expected = self.context.log.may_be_starting(to);
        Some(Failure { to, url: url.to_owned(), event, error, has_answered, is_expected })
    }

    /// Connects, and finds out which protocol the member speaks.
    async fn connect(&self, url: &str) -> Result<Connection, DialError> {
        let dialer = &self.context.dialer;
        let upgraded =
            upgrades::dial_frames(dialer, &parse_url(url)?, self.context.greeting_headers()).await;
        let connection = match upgraded {
            Ok((wire, version)) => Connection::Frames(wire, version),
            Err(UpgradeError::Unreached(error)) => return Err(error),
            Err(error) => match upgrades::direct_channel(dialer, url, error).await {
                Err(DialError::Silent(_)) if etcd::is_etcd(dialer, url).await => Connection::Etcd,
                connected => Connection::Grpc(connected?),
            },
        };
        let is_etcd = matches!(connection, Connection::Etcd);
        self.context.note_program(self.to, is_etcd).await;
        Ok(connection)
    }

    /// Sends what is queued until the connection breaks.
    async fn send_all(
        &self,
        connection: Connection,
        url: &str,
        queue: &mut mpsc::Receiver<PeerMessage>,
        batch: &mut Vec<PeerMessage>,
    ) -> StreamEnd {
        let local = self.context.identity.member;
        let network = &self.context.metrics.network;
        network.connected(local, self.to);
        let end = match connection {
            Connection::Frames(wire, version) => {
                self.send_frames(wire, version, queue, batch).await
            }
            Connection::Grpc(channel) => self.stream(channel, queue, batch).await,
            Connection::Etcd => self.exchange(url, queue, batch).await,
        };
        network.disconnected(local, self.to);
        end
    }

    async fn send_frames(
        &self,
        wire: upgrades::UpgradedIo,
        version: Version,
        queue: &mut mpsc::Receiver<PeerMessage>,
        batch: &mut Vec<PeerMessage>,
    ) -> StreamEnd {
        let (input, output) = tokio::io::split(wire);
        // The reader has its own task, so that it is not polled for each message that is sent.
        // Dropping the `JoinSet` ends that task.
        let mut reading = JoinSet::new();
        reading.spawn(async move {
            let refusal = catch_task("peer stream", version.read_refusal(input)).await;
            let refusal = refusal.unwrap_or_else(|| Err("its reader panicked".to_owned()));
            refusal.map_or_else(StreamEnd::Broken, StreamEnd::Refused)
        });
        let mut writer = FrameWriter::new(output);
        let sending = async {
            let mut sent = version.send_greeting(&mut writer, self.greeting()).await;
            loop {
                match sent {
                    Ok(bytes) => self.sent.add(bytes as u64),
                    Err(reason) => return StreamEnd::Broken(reason),
                }
                if batch.is_empty()
                    && writer.beat_during(queue.recv_many(batch, ENVELOPE_MESSAGES_MAX)).await == 0
                {
                    return StreamEnd::QueueClosed;
                }
                sent = version.send_messages(&mut writer, self.envelope(batch)).await;
            }
        };
        tokio::select! {
            biased;
            Some(Ok(end)) = reading.join_next() => end,
            end = sending => end,
        }
    }

    /// Exchanges messages with an etcd member until the stream breaks.
    async fn exchange(
        &self,
        url: &str,
        queue: &mut mpsc::Receiver<PeerMessage>,
        batch: &mut Vec<PeerMessage>,
    ) -> StreamEnd {
        let context = &*self.context;
        let to = self.to;
        let class = self.class;
        let link = etcd::Link { context, to, class, sent: &self.sent };
        let begun = Instant::now();
        match link.run(url, queue, batch).await {
            None => StreamEnd::QueueClosed,
            Some(end) if end.reason() == Reason::Removed => StreamEnd::Refused(end),
            // A link that ends this soon counts as refused, so that the pause keeps growing.
            Some(end) if begun.elapsed() < PAUSE_MAX => StreamEnd::Refused(end),
            Some(end) => StreamEnd::Broken(end.text),
        }
    }

    /// Drops queued messages that would be stale once there is a connection; keeps the others.
    fn drop_stale_messages(
        &self,
        queue: &mut mpsc::Receiver<PeerMessage>,
        kept: &mut Vec<PeerMessage>,
    ) {
        let is_kept = |one: &PeerMessage| one.message.as_ref().is_some_and(stays_valid);
        let waiting = std::iter::from_fn(|| queue.try_recv().ok());
        let all: Vec<PeerMessage> = std::mem::take(kept).into_iter().chain(waiting).collect();
        let count = all.len() as u64;
        kept.extend(all.into_iter().filter(is_kept).take(LASTING_MESSAGES_MAX));
        self.failures.add(count - kept.len() as u64);
        self.context.with_inbox(|inbox| inbox.unreachable(self.to));
    }

    /// Sends envelopes in one call of gRPC.
    async fn stream(
        &self,
        channel: Channel,
        queue: &mut mpsc::Receiver<PeerMessage>,
        batch: &mut Vec<PeerMessage>,
    ) -> StreamEnd {
        let (envelopes, sent) = mpsc::channel(ENVELOPES_AHEAD_MAX);
        let greeting = self.greeting();
        self.sent.add(greeting.encoded_len() as u64);
        let _ = envelopes.try_send(greeting);
        let mut client = PeerClient::new(channel);
        let mut request = tonic::Request::new(ReceiverStream::new(sent));
        *request.metadata_mut().as_mut() = self.context.greeting_headers();
        let answer = client.deliver(request);
        let mut answer = std::pin::pin!(answer);
        loop {
            let next = async {
                if batch.is_empty() && queue.recv_many(batch, ENVELOPE_MESSAGES_MAX).await == 0 {
                    return false;
                }
                // If the stream is gone, its answer is ready and is polled first.
                if let Ok(room) = envelopes.reserve().await {
                    let envelope = self.envelope(batch);
                    self.sent.add(envelope.encoded_len() as u64);
                    room.send(envelope);
                } else {
                    std::future::pending::<()>().await;
                }
                true
            };
            tokio::select! {
                biased;
                answer = answer.as_mut() => return match answer {
                    Ok(refused) => StreamEnd::Refused(parse_v1_refusal(refused.into_inner())),
                    Err(status) => StreamEnd::Broken(match status.source() {
                        Some(broken) => innermost(broken),
                        None => status.message().to_owned(),
                    }),
                },
                is_open = next => if !is_open {
                    return StreamEnd::QueueClosed;
                },
            }
        }
    }

    /// The first envelope names this member before there are messages, so that a removed member
    /// learns of its removal.
    fn greeting(&self) -> Envelope {
        let peer_urls = self.context.own_urls.load().to_vec();
        Envelope { peer_urls, ..self.envelope(&mut Vec::new()) }
    }

    /// Takes as many messages, in order, as fit into one envelope; at least one.
    fn envelope(&self, batch: &mut Vec<PeerMessage>) -> Envelope {
        let mut bytes = 0;
        let count = batch
            .iter()
            .take_while(|message| {
                let fits = bytes < ENVELOPE_BYTES_MAX;
                bytes += message.encoded_len();
                fits
            })
            .count();
        Envelope {
            cluster_id: self.context.identity.cluster.get(),
            from: self.context.identity.member.get(),
            to: self.to.get(),
            messages: batch.drain(..count).collect(),
            peer_urls: Vec::new(),
        }
    }
}
