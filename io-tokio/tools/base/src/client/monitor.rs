//! Takes the client of a long-running tool away from a member that is silent or unfit.
//!
//! The monitor provides the client's sockets. It opens no new ones to an abandoned endpoint, and
//! [breaks](super::connections) the others. Calls and streams then go on as after the crash of that
//! member.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Fuse, FusedFuture as _};
use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::client::internal::{connect_tcp, open_socket};
use quorate_io_tokio::keep_task_running;
use quorate_io_tokio::transport::bind::BoxedIo;
use quorate_io_tokio::transport::{Dialing, SocketSource};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

use super::Client;
use super::connections::TrackedConnection;
use super::probe::{Probe, Settings};

/// With this tick, a member is left after two seconds of silence.
const TICK: Duration = Duration::from_millis(250);
/// A command that ends within this time sends no probe.
const DELAY: Duration = Duration::from_secs(1);
const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(60);

type Probes = Mutex<BTreeMap<Address, Probe>>;

/// Probes the endpoints of a client that is not connected yet, if it has several.
pub(crate) fn monitored(client: Client) -> Client {
    let urls = client.urls();
    if urls.len() < 2 {
        return client;
    }
    let dialer = client.dialer().clone();
    let settings = Settings {
        dialer,
        delay: DELAY,
        tick: TICK,
        refusal_pause_max: REFUSAL_PAUSE_MAX,
        resets_unfit: true,
    };
    let start = |url: Url| (url.place.clone(), Probe::start(url, settings.clone()));
    let probes = Arc::new(Mutex::new(urls.into_iter().map(start).collect()));
    let ticked = Arc::downgrade(&probes);
    tokio::spawn(keep_task_running("monitor", move || run_ticks(ticked.clone())));
    client.by(Arc::new(Monitor(probes)))
}

async fn run_ticks(probes: Weak<Probes>) {
    sleep(DELAY).await;
    while let Some(monitor) = probes.upgrade().map(Monitor) {
        monitor.on_tick();
        sleep(TICK).await;
    }
}

#[derive(Clone, Debug)]
struct Monitor(Arc<Probes>);

impl Monitor {
    fn probes(&self) -> MutexGuard<'_, BTreeMap<Address, Probe>> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn on_tick(&self) {
        let mut probes = self.probes();
        probes.values_mut().for_each(Probe::on_tick);
        let best = probes.values().map(|it| it.fitness.condition()).max().unwrap_or_default();
        let endpoint_count = probes.len();
        probes.values_mut().for_each(|probe| probe.compare(endpoint_count, best));
    }
}

impl SocketSource for Monitor {
    fn dial<'a>(&'a self, place: &'a Address) -> Dialing<'a> {
        let endpoint_handle = match self.probes().get(place) {
            Some(probe) if probe.fitness.is_abandoned() => {
                return async { Err(abandoned()) }.boxed();
            }
            Some(probe) => probe.endpoint_handle(),
            None => return open_socket(place),
        };
        Box::pin(async move {
            let (io, port) = open_with_port(place).await?;
            let tracked = Arc::new(endpoint_handle.register(port));
            let resettable = tracked.clone();
            let closing = async move { resettable.until_reset().await }.boxed().fuse();
            Ok(Box::new(Socket { io, tracked, closing, _monitor: self.clone() }) as BoxedIo)
        })
    }
}

async fn open_with_port(place: &Address) -> io::Result<(BoxedIo, Option<u16>)> {
    let Address::Port { host, port } = place else { return Ok((open_socket(place).await?, None)) };
    let stream = connect_tcp(host, *port).await?;
    let port = stream.local_addr()?.port();
    Ok((Box::new(stream), Some(port)))
}

fn abandoned() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the member is silent, or cannot serve")
}

/// A socket that fails once its endpoint is abandoned.
struct Socket {
    io: BoxedIo,
    tracked: Arc<TrackedConnection>,
    closing: Fuse<BoxFuture<'static, ()>>,
    /// A stream may outlive its client, and still needs the probes.
    _monitor: Monitor,
}

impl Socket {
    fn checked(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut BoxedIo>> {
        if self.closing.is_terminated() || self.closing.poll_unpin(context).is_ready() {
            return Err(abandoned());
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.tracked.note_sent();
        self.checked(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(context)?.poll_shutdown(context)
    }
}
