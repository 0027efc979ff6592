//! Passes gRPC and JSON on to the store, shows them to the record, and carries out its faults.

mod calls;
mod leases;
mod watches;

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use quorate_io_tokio::gateway::Gateway;
use quorate_io_tokio::metrics::Traffic;
use quorate_io_tokio::server::{HttpResponder, Port, serve};
use quorate_io_tokio::transport::listen::Http2;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::record::{Observations, Record};
use super::schedule::Fault;
use super::store::Store;
use super::supervisor::SupervisorPipe;
pub(super) use leases::LeaseEnd;

/// Time for which `cut` lets all connections fail.
const CUT_TIME: Duration = Duration::from_millis(1_500);
/// Largest request. The store has a lower limit, and its own words for it.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// The proxy of one run.
pub(super) struct Proxy {
    /// Its own URL.
    pub(super) url: String,
    store: Store,
    lease_end: LeaseEnd,
    supervisor_pipe: SupervisorPipe,
    began: Instant,
    record: Mutex<Record>,
    /// The work that outlives the call that has begun it.
    tasks: Mutex<JoinSet<()>>,
    /// The sum of all pauses of the command. The lock is held during a pause.
    paused: tokio::sync::Mutex<Duration>,
    is_cut_due: Notify,
    next_stream: AtomicU64,
}

impl Proxy {
    /// Listens on a free port of this machine.
    pub(super) async fn start(
        store: Store,
        faults: &[Fault],
        lease_end: LeaseEnd,
        supervisor_pipe: SupervisorPipe,
    ) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let proxy = Arc::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            store,
            lease_end,
            supervisor_pipe,
            began: Instant::now(),
            record: Mutex::new(Record::new(faults)),
            tasks: Mutex::default(),
            paused: tokio::sync::Mutex::default(),
            is_cut_due: Notify::new(),
            next_stream: AtomicU64::new(0),
        });
        proxy.spawn(proxy.clone().accept(listener));
        Ok(proxy)
    }

    /// Waits until the command has had this much time outside its pauses.
    pub(super) async fn wait_for_running_time(&self, time: Duration) {
        loop {
            let deadline = self.began + time + *self.paused.lock().await;
            if deadline <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    }

    /// Ends all work and connections.
    pub(super) async fn finish(&self) -> Observations {
        let observed = self.record().finish(self.now());
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        observed
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        lock(&self.tasks).spawn(work);
    }

    /// Lets all connections fail. The caller ends with its own.
    async fn cut<T>(&self) -> T {
        self.is_cut_due.notify_one();
        std::future::pending().await
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let for_grpc = self.clone();
        let for_json = self.clone();
        let grpc = service_fn(move |request: Request<Incoming>| {
            let answer = calls::answer(for_grpc.clone(), request.map(Body::new));
            async { Ok::<_, Infallible>(answer.await) }
        });
        let json = move |request| calls::answer(for_json.clone(), request);
        let port = Arc::new(Port {
            grpc: Some(grpc),
            gateway: Some(Gateway::before(json, REQUEST_BYTES_MAX)),
            etcd: None,
            console: None,
            access: None,
            pages: Some(Pages(self.store.clone())),
            http2: Http2::with_streams(u32::MAX),
            traffic: Traffic::default(),
        });
        let (_never_stops, stop) = watch::channel(false);
        let mut connections = JoinSet::new();
        let mut cut_until = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = self.is_cut_due.notified() => {
                    connections.abort_all();
                    cut_until = Instant::now() + CUT_TIME;
                }
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((socket, _)) if cut_until <= Instant::now() => {
                        // An error only makes answers slower.
                        let _ = socket.set_nodelay(true);
                        connections.spawn(serve(socket, port.clone(), stop.clone()));
                    }
                    Ok(_) => {}
                    // Descriptors may be free again later.
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                },
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The end of a stream that a fault breaks. Clients treat this code like a lost connection.
fn broken_stream() -> Status {
    Status::unavailable("quorate dev --chaos has broken this stream")
}

/// Passes on requests for pages. Some clients ask for `/version` before their first call.
struct Pages(Store);

impl HttpResponder for Pages {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let path = request.uri().path_and_query().map_or("/", |it| it.as_str()).to_owned();
        let (status, text) = match self.0.page(&path).await {
            Ok(page) => (StatusCode::OK, page),
            Err(error) => (StatusCode::NOT_FOUND, error),
        };
        let kind = if text.starts_with('{') { "application/json" } else { "text/plain" };
        let page = Response::builder().status(status).header(http::header::CONTENT_TYPE, kind);
        page.body(text.into()).expect("the header is valid")
    }
}
