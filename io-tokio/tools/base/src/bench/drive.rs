//! Drives clients in closed loops: a few threads, each with a runtime and some connections.
//!
//! ```text
//! thread 0 ── connection 0 ── clients 0, 4, 8 ...
//!          └─ connection 2 ── clients 2, 6, 10 ...
//! thread 1 ── connection 1 ── clients 1, 5, 9 ...
//!          └─ connection 3 ── clients 3, 7, 11 ...
//! ```
//!
//! Threads share only the number of the next turn; their results are merged at the end. Calls on a
//! broken connection count as errors, and the connection is replaced.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::task::{JoinSet, LocalSet};
use tonic::Status;

use super::bench_run::{BenchRun, Rendezvous};
use super::stats::{Stats, sum_tracks};
use super::target::Target;
use super::{Connection, Outcome};
use crate::client::format_status;

/// Pause before a broken connection is replaced.
const REDIAL_INTERVAL: Duration = Duration::from_millis(100);

/// The kind of an operation, and its result.
pub type Step = (usize, Result<(), Status>);

/// The work of a client.
pub trait Work: 'static {
    /// Prepares the client; this is not measured.
    fn prepare(&mut self) -> impl Future<Output = Result<(), Status>> {
        async { Ok(()) }
    }

    /// Does one operation: a call and its answer.
    fn step(&mut self, turn: u64) -> impl Future<Output = Step>;
}

/// The number of clients, connections and threads.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Concurrent clients, each with one operation at a time.
    pub clients: usize,
    /// Connections, shared by the clients.
    pub connections: usize,
    /// Threads that run the clients.
    pub threads: usize,
    /// Kinds of operations, which have separate statistics.
    pub tracks: usize,
}

impl Load {
    /// A load with one kind of operation.
    pub const fn new(clients: usize, connections: usize, threads: usize) -> Self {
        Self { clients, connections, threads, tracks: 1 }
    }

    /// The number of threads that have a connection.
    pub(super) fn busy_threads(&self) -> usize {
        self.threads.min(self.connections).max(1)
    }
}

/// Runs clients until the run ends; returns the results of each kind of operation.
///
/// # Errors
/// A server cannot be reached, or refuses the preparation of a client.
pub fn drive<W: Work>(
    target: &Arc<Target>,
    load: &Load,
    bench_run: &Arc<BenchRun>,
    make: impl Fn(&Connection, u64) -> W + Send + Sync + 'static,
) -> Outcome<Vec<Stats>> {
    let threads = load.busy_threads();
    let make = Arc::new(make);
    let seen = on_threads(threads, bench_run, async |thread| {
        let all_stats = Rc::new(RefCell::new(vec![Stats::default(); load.tracks]));
        let mut clients = JoinSet::new();
        for number in (thread..load.connections).step_by(threads) {
            let shared = Rc::new(SharedConnection::open(target, number).await?);
            for client in (number..load.clients).step_by(load.connections) {
                let bench_run = bench_run.clone();
                let all_stats = all_stats.clone();
                let begin = ClientStarter {
                    shared: shared.clone(),
                    make: make.clone(),
                    client: client as u64,
                };
                let clients_all = load.clients;
                clients.spawn_local(async move {
                    let client = begin.client().await.map_err(|status| format_status(&status))?;
                    bench_run.meet(Rendezvous::Ready, clients_all).await;
                    repeat(&bench_run, &all_stats, client, &begin).await;
                    Ok::<_, String>(())
                });
            }
        }
        bench_run.unless_stopped(all_of(&mut clients)).await.unwrap_or(Ok(()))?;
        Ok(all_stats.take())
    })?;
    Ok(sum_tracks(load.tracks, seen))
}

/// Waits until all tasks have succeeded, or one has failed.
pub(super) async fn all_of(tasks: &mut JoinSet<Outcome<()>>) -> Outcome<()> {
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Starts a client, also after its connection broke.
struct ClientStarter<M> {
    shared: Rc<SharedConnection>,
    make: Arc<M>,
    client: u64,
}

/// A client and its connection. Other clients that shared the connection may have a newer one.
struct Client<W> {
    connection: Connection,
    work: W,
}

impl<W: Work, M: Fn(&Connection, u64) -> W> ClientStarter<M> {
    async fn client(&self) -> Result<Client<W>, Status> {
        let connection = self.shared.connection();
        let mut work = (self.make)(&connection, self.client);
        work.prepare().await?;
        Ok(Client { connection, work })
    }

    /// Starts the client again after a pause, on a new connection if the old one broke.
    async fn again(&self) -> Result<Client<W>, Status> {
        tokio::time::sleep(REDIAL_INTERVAL).await;
        self.shared.renew().await.map_err(Status::unavailable)?;
        self.client().await
    }
}

async fn repeat<W: Work, M: Fn(&Connection, u64) -> W>(
    bench_run: &BenchRun,
    all_stats: &RefCell<Vec<Stats>>,
    client: Client<W>,
    begin: &ClientStarter<M>,
) {
    let mut client = Ok(client);
    while let Some(turn) = bench_run.turn().await {
        let called = Instant::now();
        let (track, outcome) = match &mut client {
            Ok(client) => client.work.step(turn).await,
            Err(status) => (0, Err(Status::clone(status))),
        };
        let answered = Instant::now();
        if let Some(since_begin) = bench_run.counted(answered) {
            let stats = &mut all_stats.borrow_mut()[track];
            match &outcome {
                Ok(()) => stats.succeed(answered - called, since_begin),
                Err(status) => stats.fail(status),
            }
        }
        let is_gone = |client: &Client<W>| client.connection.is_closed();
        if outcome.is_err() && client.as_ref().map_or(true, is_gone) {
            client = begin.again().await;
        }
    }
}

/// A shared connection that can be replaced.
struct SharedConnection {
    target: Arc<Target>,
    number: usize,
    connection: RefCell<Connection>,
    /// Held while connecting.
    dialing: Mutex<()>,
}

impl SharedConnection {
    async fn open(target: &Arc<Target>, number: usize) -> Outcome<Self> {
        let connection = RefCell::new(target.line(number).await?);
        Ok(Self { target: target.clone(), number, connection, dialing: Mutex::default() })
    }

    fn connection(&self) -> Connection {
        self.connection.borrow().clone()
    }

    /// Connects again, unless another client has done so.
    async fn renew(&self) -> Outcome<()> {
        let _dialing = self.dialing.lock().await;
        if self.connection.borrow().is_closed() {
            let connection = self.target.line(self.number).await?;
            self.connection.replace(connection);
        }
        Ok(())
    }
}

/// Runs `body` on several threads, each with its own runtime and `LocalSet`. If one fails, all
/// stop.
///
/// # Errors
/// A thread has failed; the error is that of the first one.
pub fn on_threads<T: Send>(
    threads: usize,
    bench_run: &BenchRun,
    body: impl AsyncFn(usize) -> Outcome<T> + Sync,
) -> Outcome<Vec<T>> {
    std::thread::scope(|scope| {
        let body = &body;
        let run = move |thread| {
            let runtime = crate::command_line::runtime().map_err(|failure| failure.text)?;
            LocalSet::new().block_on(&runtime, body(thread)).inspect_err(|_| bench_run.stop())
        };
        let running: Vec<_> = (0..threads).map(|thread| scope.spawn(move || run(thread))).collect();
        let joined = running.into_iter().map(|thread| match thread.join() {
            Ok(outcome) => outcome,
            Err(_) => Err("a load thread panicked".to_owned()),
        });
        joined.collect()
    })
}
