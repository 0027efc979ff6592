//! Carries DNS packets over UDP and TCP.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use domain::base::iana::OptRcode;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use quorate_io_tokio::transport::IoThreads;
use quorate_io_tokio::{catch, keep_task_running};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::command_line::Failure;
use crate::registry::datacenters::Registries;
use crate::registry::dns::{self, RateLimit, Transport, Zones};

/// Most threads that answer on one UDP socket.
const THREADS_MAX: usize = 4;
/// Answers a second to one network, unless the flag says otherwise.
const RATE: u32 = 1000;
/// Longest query. A name has at most 255 bytes.
const QUERY_BYTES_MAX: usize = 4096;
/// Room in the kernel for bursts of queries, if the system allows so much.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// Most TCP connections to one address. Another one ends the oldest.
const CONNECTIONS_MAX: usize = 256;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 1024;
/// Time for a query and its answer over TCP.
const EXCHANGE_MAX: Duration = Duration::from_secs(10);
/// Pause when the system has no descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The codes that answers can have.
pub(super) const CODES: [OptRcode; 7] = [
    OptRcode::NOERROR,
    OptRcode::NXDOMAIN,
    OptRcode::SERVFAIL,
    OptRcode::REFUSED,
    OptRcode::FORMERR,
    OptRcode::NOTIMP,
    OptRcode::BADVERS,
];

/// What the threads of a server share.
pub(super) struct Responder {
    zones: Zones,
    pub(super) registries: Registries,
    limit: RateLimit,
    limits_loopback: bool,
    started: Instant,
    advised: Once,
    /// Answers for each of `CODES`.
    pub(super) answers: [AtomicU64; CODES.len()],
    pub(super) limited: AtomicU64,
}

impl Responder {
    pub(super) fn new(zones: Zones, registries: Registries, rate: Option<u32>) -> Self {
        Self {
            zones,
            registries,
            limit: RateLimit::new(rate.unwrap_or(RATE), rand::random()),
            limits_loopback: rate.is_some(),
            started: Instant::now(),
            advised: Once::new(),
            answers: Default::default(),
            limited: AtomicU64::new(0),
        }
    }

    fn answer(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let answer = dns::answer(&self.zones, &self.registries.read(), query, transport)?;
        if let Some(name) = &answer.without_address {
            self.advised.call_once(|| {
                warn!(%name, "a client asked for the address of a service whose hosts are names \
                    outside the zones; register addresses, or set --alias-outside-hosts");
            });
        }
        if let Some(place) = CODES.iter().position(|code| *code == answer.code) {
            self.answers[place].fetch_add(1, Ordering::Relaxed);
        }
        Some(answer.packet)
    }

    fn transport(&self, client: IpAddr) -> Transport {
        let is_local = client.to_canonical().is_loopback();
        let is_exempt = is_local && !self.limits_loopback;
        if !is_exempt && !self.limit.allows(self.started.elapsed(), client) {
            self.limited.fetch_add(1, Ordering::Relaxed);
            return Transport::Limited;
        }
        Transport::Udp {
            bytes_max: if is_local { dns::LOCAL_BYTES_MAX } else { dns::REMOTE_BYTES_MAX },
        }
    }
}

/// Serves these addresses; those over TCP until the result is dropped.
pub(super) fn serve(responder: &Arc<Responder>, all: &[SocketAddr]) -> Result<IoThreads, Failure> {
    let threads = IoThreads::start("dns-tcp", 1).map_err(|it| Failure::new(it.to_string()))?;
    for address in all {
        // An IPv6 socket also takes IPv4, unless another address does.
        let is_v6_only = all.iter().any(|it| it.is_ipv4() && it.port() == address.port());
        let bound = serve_at(responder, *address, is_v6_only, &threads).map_err(|error| {
            Failure::new(format!("cannot listen on {address}: {error}; set another --listen-dns"))
        })?;
        info!(address = %bound, "serving DNS");
    }
    Ok(threads)
}

fn bind(address: SocketAddr, kind: Type, is_v6_only: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() && is_v6_only {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn serve_at(
    responder: &Arc<Responder>,
    at: SocketAddr,
    is_v6_only: bool,
    tcp: &IoThreads,
) -> io::Result<SocketAddr> {
    let listener = bind(at, Type::STREAM, is_v6_only)?;
    listener.listen(BACKLOG)?;
    let listener = TcpListener::from(listener);
    let address = listener.local_addr()?;
    let socket = UdpSocket::from(bind(address, Type::DGRAM, is_v6_only)?);
    setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES)?;
    // An answer must come from the address that was asked, and a host may have several.
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    for _ in 0..std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX) {
        let responder = responder.clone();
        let socket = socket.try_clone()?;
        std::thread::Builder::new().name("dns-udp".into()).spawn(move || {
            let mut query = [0; QUERY_BYTES_MAX];
            loop {
                // An error or a panic concerns one datagram, whose sender asks again.
                catch("dns-udp", || exchange_datagrams(&responder, &socket, &mut query));
            }
        })?;
    }
    listener.set_nonblocking(true)?;
    let runtime = tcp.next();
    let _entered = runtime.enter();
    let responder = responder.clone();
    let listener = tokio::net::TcpListener::from_std(listener)?;
    runtime.spawn(async move {
        keep_task_running("dns-tcp", || accept(&responder, &listener)).await;
    });
    Ok(address)
}

fn exchange_datagrams(responder: &Responder, socket: &UdpSocket, query: &mut [u8]) -> Option<()> {
    let socket = socket.as_raw_fd();
    let flags = MsgFlags::empty();
    let mut control = [0; 64];
    let mut parts = [IoSliceMut::new(query)];
    let received =
        recvmsg::<SockaddrStorage>(socket, &mut parts, Some(&mut control), flags).ok()?;
    let bytes = received.bytes;
    let client = received.address?;
    let mut destination = received.cmsgs().ok()?.next();
    let v6 = || client.as_sockaddr_in6().map(|it| it.ip().into());
    let ip = client.as_sockaddr_in().map(|it| it.ip().into()).or_else(v6)?;
    let answer = responder.answer(&query[..bytes], responder.transport(ip))?;
    // Routing chooses the interface.
    let from = match &mut destination {
        Some(ControlMessageOwned::Ipv4PacketInfo(destination)) => {
            destination.ipi_ifindex = 0;
            Some(ControlMessage::Ipv4PacketInfo(destination))
        }
        Some(ControlMessageOwned::Ipv6PacketInfo(destination)) => {
            destination.ipi6_ifindex = 0;
            Some(ControlMessage::Ipv6PacketInfo(destination))
        }
        _ => None,
    };
    sendmsg(socket, &[IoSlice::new(&answer)], from.as_slice(), flags, Some(&client)).ok().map(drop)
}

async fn accept(responder: &Arc<Responder>, listener: &tokio::net::TcpListener) {
    let mut open = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() == CONNECTIONS_MAX {
            open.pop_front().inspect(JoinHandle::abort);
        }
        let responder = responder.clone();
        open.push_back(tokio::spawn(async move {
            // Without it, only later answers are slower.
            let _ = stream.set_nodelay(true);
            while let Ok(Some(())) =
                tokio::time::timeout(EXCHANGE_MAX, exchange(&responder, &mut stream)).await
            {
                tokio::task::yield_now().await;
            }
        }));
    }
}

/// Answers one query. `None` ends the connection.
async fn exchange(responder: &Responder, stream: &mut TcpStream) -> Option<()> {
    let bytes = usize::from(stream.read_u16().await.ok()?);
    let mut query = vec![0; Some(bytes).filter(|bytes| *bytes <= QUERY_BYTES_MAX)?];
    stream.read_exact(&mut query).await.ok()?;
    let answer = responder.answer(&query, Transport::Tcp)?;
    let length = u16::try_from(answer.len()).ok()?.to_be_bytes();
    stream.write_all(&[&length[..], &answer].concat()).await.ok()
}
