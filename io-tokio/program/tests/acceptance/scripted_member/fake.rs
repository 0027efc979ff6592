//! A scripted member, for tests of the servers in front of it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use quorate_core::error::Refusal;
use quorate_core::ids::{ClusterId, LogIndex, MemberId, StreamId, Term, Token};
use quorate_core::input::Role;
use quorate_core::member::{Facts, ReplicaInput, ReplicaOutput, StateInput, StateOutput};
use quorate_core::peer::{PeerMessage, raftpb};
use quorate_core::storage::{SnapshotMetadata, StateRead};
use quorate_core::time::{Time, Wake};
use quorate_core::{Machine, Request, Response, View};
use quorate_io_tokio::address::Address;
use quorate_io_tokio::cli::settings::Settings;
use quorate_io_tokio::cli::{self, Called, Outcome};
use quorate_io_tokio::clock::Clock;
use quorate_io_tokio::disk::{DataDir, MemberIdentity, recovery};
use quorate_io_tokio::driver::{CoreHandle, Parts, Running, Transport, Unobserved};
use quorate_io_tokio::gateway::Gateway;
pub(super) use quorate_io_tokio::grpc::reads::view_without_keys;
use quorate_io_tokio::grpc::{
    HeavyReads, Limits, PartialMessages, Passwords, Replies, ServiceContext, Services,
    SlowThresholds,
};
use quorate_io_tokio::http::{Pages, Surface};
use quorate_io_tokio::metrics::{Metrics, Traffic};
use quorate_io_tokio::server::Port;
use quorate_io_tokio::tls::{Keyring, Security};
use quorate_io_tokio::tokens::Tokens;
use quorate_io_tokio::transport::bind::{Bound, bind};
use quorate_io_tokio::transport::listen::{Connections, Grpc, Http2};
use quorate_io_tokio::transport::{Dialer, IoThreads};
use quorate_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tokio::sync::{mpsc, oneshot};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{DEADLINE, in_time, wait_for_async};

/// Facts of a member that leads a single-member cluster.
pub(super) fn leading() -> Facts {
    let mut facts = Facts::default();
    facts.member = MemberId(0xa);
    facts.cluster = ClusterId(0xc);
    facts.applied = LogIndex(4);
    facts.committed = LogIndex(4);
    facts.role = Role { term: Term(2), leader: Some(MemberId(0xa)), is_leader: true };
    facts.cluster_version = "3.7.0".into();
    facts.is_published = true;
    facts
}

/// A call that reached the state machines.
#[derive(Debug)]
pub(super) enum Call {
    /// A request, and the channel for its answer.
    Request(Request, oneshot::Sender<Result<Response, Refusal>>),
    /// A read barrier.
    Read(oneshot::Sender<Result<(), Refusal>>),
    /// A new watch stream: its number, its maximum frame size, and the channel for its frames.
    Open(StreamId, usize, mpsc::Sender<WatchResponse>),
    /// A message on a watch stream.
    Watch(StreamId, WatchRequest),
    /// The end of a watch stream.
    Close(StreamId),
    /// A transfer of leadership.
    TransferLeadership(Option<MemberId>),
}

/// Interval at which the state machines check for the script's answers.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A state that forwards everything to the script.
struct ScriptedState {
    calls: mpsc::UnboundedSender<Call>,
    published: Arc<ArcSwap<View>>,
    last_published: Option<Arc<View>>,
    requests: Vec<(Token, oneshot::Receiver<Result<Response, Refusal>>)>,
    reads: Vec<(Token, oneshot::Receiver<Result<(), Refusal>>)>,
    streams: BTreeMap<StreamId, mpsc::Receiver<WatchResponse>>,
    outputs: VecDeque<StateOutput>,
    now: Time,
}

impl ScriptedState {
    fn poll_script(&mut self) {
        let newest = self.published.load_full();
        if self.last_published.as_ref().is_none_or(|last| !Arc::ptr_eq(last, &newest)) {
            self.outputs.push_back(StateOutput::Publish(View::clone(&newest)));
            self.last_published = Some(newest.clone());
        }
        let outputs = &mut self.outputs;
        self.requests.retain_mut(|(token, answer)| match answer.try_recv() {
            Ok(result) => {
                outputs.push_back(StateOutput::Respond { token: *token, result });
                false
            }
            Err(error) => error == oneshot::error::TryRecvError::Empty,
        });
        self.reads.retain_mut(|(token, answer)| match answer.try_recv() {
            Ok(result) => {
                let result = result.map(|()| View::clone(&newest));
                outputs.push_back(StateOutput::ReadReady { token: *token, result });
                false
            }
            Err(error) => error == oneshot::error::TryRecvError::Empty,
        });
        for (stream, frames) in &mut self.streams {
            while let Ok(frame) = frames.try_recv() {
                outputs.push_back(StateOutput::Stream { stream: *stream, frame });
            }
        }
    }
}

impl Machine for ScriptedState {
    type Input = StateInput;
    type Output = StateOutput;

    fn handle(&mut self, now: Time, input: StateInput) {
        self.now = now;
        let call = match input {
            StateInput::Request { token, request, .. } => {
                let (answer, answered) = oneshot::channel();
                self.requests.push((token, answered));
                Call::Request(request, answer)
            }
            StateInput::Read { token } => {
                let (answer, answered) = oneshot::channel();
                self.reads.push((token, answered));
                Call::Read(answer)
            }
            StateInput::StreamOpened { stream, frame_bytes_max } => {
                let (frames, received) = mpsc::channel(100);
                self.streams.insert(stream, received);
                Call::Open(stream, frame_bytes_max, frames)
            }
            StateInput::StreamMessage { stream, message, .. } => Call::Watch(stream, message),
            StateInput::StreamClosed { stream } => {
                self.streams.remove(&stream);
                Call::Close(stream)
            }
            _ => return,
        };
        let _ = self.calls.send(call);
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = now;
        self.poll_script();
    }

    fn poll_output(&mut self) -> Option<StateOutput> {
        if self.last_published.is_none() {
            self.poll_script();
        }
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Wake> {
        Some(Wake { at: self.now + POLL_INTERVAL, timer: "script" })
    }
}

/// A replica that forwards requests to the script.
struct ScriptedReplica(mpsc::UnboundedSender<Call>);

impl Machine for ScriptedReplica {
    type Input = ReplicaInput;
    type Output = ReplicaOutput;

    fn handle(&mut self, _: Time, input: ReplicaInput) {
        if let ReplicaInput::TransferLeader { to, .. } = input {
            let _ = self.0.send(Call::TransferLeadership(to));
        }
    }

    fn handle_timeout(&mut self, _: Time) {}

    fn poll_output(&mut self) -> Option<ReplicaOutput> {
        None
    }

    fn poll_timeout(&self) -> Option<Wake> {
        None
    }
}

/// Replaces disk and network, which these tests do not reach.
struct Nothing;

impl Transport for Nothing {
    fn send(&self, _: MemberId, _: PeerMessage) {}
    fn send_snapshot(&self, _: MemberId, _: raftpb::Message, _: Arc<dyn StateRead>) {}
}

/// A scripted member, and the channels to it.
pub(super) struct Fake {
    running: Option<Running>,
    _streams: IoThreads,
    _folder: tempfile::TempDir,
    pub(super) core: CoreHandle,
    pub(super) calls: mpsc::UnboundedReceiver<Call>,
    pub(super) published: Arc<ArcSwap<View>>,
    pub(super) metrics: Arc<Metrics>,
}

impl Fake {
    pub(super) fn new(facts: Facts) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        let published = Arc::new(ArcSwap::from_pointee(view_without_keys(facts)));
        let folder = tempfile::tempdir().unwrap();
        let dir = DataDir::open(folder.path()).unwrap();
        let identity = MemberIdentity { member: MemberId(0xa), cluster: ClusterId(0xc) };
        recovery::create(&dir, identity).unwrap();
        let metadata_of = |_: &dyn StateRead| Ok(SnapshotMetadata::default());
        let found = recovery::open(&dir, None, &metadata_of, Default::default()).unwrap();
        let state = ScriptedState {
            calls: sender.clone(),
            published: published.clone(),
            last_published: None,
            requests: Vec::new(),
            reads: Vec::new(),
            streams: BTreeMap::new(),
            outputs: VecDeque::new(),
            now: Time::ZERO,
        };
        let parts = Parts {
            replica: ScriptedReplica(sender),
            state,
            incoming: found.store.incoming(),
            log: Box::new(found.log_writer),
            store: Box::new(found.store),
            transport: Arc::new(Nothing),
            observer: Arc::new(Unobserved),
            scrub_interval: Duration::from_secs(3_600),
            clock: Clock::start(),
        };
        let streams = IoThreads::start("test-peer", 1).unwrap();
        let running = parts.prepare().unwrap().start(streams.next()).unwrap();
        let core = running.core.clone();
        let metrics = Arc::new(Metrics::new(1 << 31));
        Self {
            running: Some(running),
            _streams: streams,
            _folder: folder,
            core,
            calls,
            published,
            metrics,
        }
    }

    /// Publishes new facts, and waits until they are visible.
    pub(super) async fn publish(&self, facts: Facts) {
        self.published.store(view_without_keys(facts.clone()).into());
        wait_for_async("the facts", async || self.core.with_facts(|seen| *seen == facts)).await;
    }

    /// The next call that reaches the state machines.
    pub(super) async fn next_call(&mut self) -> Call {
        in_time("a call", self.calls.recv()).await.unwrap()
    }

    /// The page of its metrics.
    pub(super) fn metrics_text(&self) -> String {
        self.metrics.text(&view_without_keys(leading()))
    }

    /// Waits until a call of this method is counted as cancelled.
    pub(super) async fn wait_for_cancellation(&self, method: &str) {
        wait_for_async("a cancellation", async || self.has_cancelled(method)).await;
    }

    pub(super) fn has_cancelled(&self, method: &str) -> bool {
        let start =
            format!("grpc_server_handled_total{{grpc_code=\"Canceled\",grpc_method={method:?}");
        self.metrics_text().lines().any(|line| line.starts_with(&start) && line.ends_with("} 1"))
    }

    /// Serves gRPC and pages on a client port.
    pub(super) fn serve(&self) -> Served {
        serve(loopback(), Some(self.services()), self.pages(Surface::Client))
    }

    pub(super) fn context(&self) -> ServiceContext {
        let limits = Limits {
            message_bytes_max: 4_096,
            request_bytes_max: 2_048,
            election_timeout: Duration::from_millis(20),
            quota_backend_bytes: 1 << 31,
            txn_ops_max: 128,
            timeout: SlowThresholds { apply: Duration::from_millis(100), unary: Duration::MAX },
        };
        let passwords = Passwords::new(4);
        let tokens = Tokens::Simple;
        ServiceContext {
            peers: None,
            core: self.core.clone(),
            metrics: self.metrics.clone(),
            passwords,
            tokens,
            spans: None,
            replies: Replies::default(),
            partial_messages: PartialMessages::default(),
            heavy: HeavyReads::default(),
            limits,
        }
    }

    pub(super) fn pages(&self, surface: Surface) -> Pages {
        Pages::new(surface, self.core.clone(), self.metrics.clone())
    }

    pub(super) fn services(&self) -> Services {
        Services::new(self.context())
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        // Its threads would keep polling beside all later tests.
        self.running.take().map(|running| running.stop(DEADLINE));
    }
}

/// Facts of a member that knows no leader.
pub(super) fn leaderless() -> Facts {
    let mut facts = leading();
    facts.role.leader = None;
    facts
}

/// A call that asks to be refused or ended if its member knows no leader.
pub(super) fn requiring_leader<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

#[track_caller]
pub(super) fn assert_no_leader<T: std::fmt::Debug>(answer: Result<T, tonic::Status>) {
    let status = answer.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
}

/// The settings of a member with this flag, on free ports.
pub(super) fn settings(flag: &str) -> Settings {
    let urls = ["listen-client", "advertise-client", "listen-peer"];
    let mut flags = urls.map(|name| format!("--{name}-urls=http://127.0.0.1:0")).to_vec();
    flags.push(flag.to_owned());
    let Ok(Outcome::Run { flags, .. }) = cli::parse(&flags, []) else { panic!() };
    Settings::of(&flags, Called::Etcd).unwrap()
}

/// A server on a loopback port, stopped when dropped.
pub(super) struct Served {
    pub(super) authority: String,
    pub(super) connections: Arc<Connections>,
    accepting: tokio::task::JoinHandle<()>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Served {
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.authority)
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.authority.parse().unwrap()
    }

    pub(super) async fn dial(&self) -> Channel {
        Channel::from_shared(self.url()).unwrap().connect().await.unwrap()
    }
}

/// Binds a free loopback port.
pub(super) fn loopback() -> Bound {
    bind_to(0)
}

/// Binds this loopback port.
pub(super) fn bind_to(port: u16) -> Bound {
    bind(&Address::Port { host: "127.0.0.1".to_owned(), port }).unwrap()
}

/// Connects to members without TLS.
pub(super) fn dialer() -> Dialer {
    Dialer::new(Arc::new(Keyring::open("peer", Security::default()).unwrap()))
}

/// Serves a port without a gateway, on its own threads.
pub(super) fn serve<G: Grpc>(bound: Bound, grpc: Option<G>, pages: Pages) -> Served {
    serve_with(bound, grpc, None, pages)
}

/// Serves a port on its own threads.
pub(super) fn serve_with<G: Grpc>(
    bound: Bound,
    grpc: Option<G>,
    gateway: Option<Gateway>,
    pages: Pages,
) -> Served {
    let authority = bound.address.clone();
    let http2 = Http2::with_streams(100);
    let traffic = Traffic::default();
    let port = Arc::new(Port {
        etcd: None,
        grpc,
        gateway,
        console: None,
        access: None,
        pages: Some(pages),
        http2,
        traffic,
    });
    let connections = Arc::new(Connections::default());
    let open = connections.clone();
    let accepting = tokio::spawn(async move {
        let threads = IoThreads::start("test-io", 1).unwrap();
        open.accept(bound, port, &threads).await;
        // Connections continue until the test ends.
        std::future::pending::<()>().await;
    });
    Served { authority, connections, accepting }
}
