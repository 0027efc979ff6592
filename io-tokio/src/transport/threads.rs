//! A few threads with one runtime each. A connection stays on one thread.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

/// Most threads for client connections.
const IO_THREADS_MAX: usize = 4;

/// tokio's `global_queue_interval`. With 1, tasks woken by other threads run before those woken on
/// this thread. Responses come from other threads, and the calls that receive them wake their
/// connections here. So all calls that have a response write it before their connection sends.
const REMOTE_FIRST: u32 = 1;

/// Running threads, which end on request.
#[derive(Debug)]
pub struct IoThreads {
    handles: Vec<Handle>,
    threads: Vec<JoinHandle<()>>,
    next: AtomicUsize,
    stop: watch::Sender<bool>,
}

impl IoThreads {
    /// Starts one thread per core, up to four.
    pub fn for_clients() -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::start("io", cores.min(IO_THREADS_MAX))
    }

    /// Uses the current runtime instead of new threads; connections end with it.
    pub fn here() -> Self {
        let (stop, _) = watch::channel(false);
        let handles = vec![Handle::current()];
        Self { handles, threads: Vec::new(), next: AtomicUsize::new(0), stop }
    }

    /// Starts `count` threads, named `name-0`, `name-1` and so on.
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        let (stop, _) = watch::channel(false);
        let mut started = Self {
            handles: Vec::with_capacity(count),
            threads: Vec::with_capacity(count),
            next: AtomicUsize::new(0),
            stop,
        };
        for index in 0..count {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .global_queue_interval(REMOTE_FIRST)
                .build()?;
            started.handles.push(runtime.handle().clone());
            let mut stopped = started.stop.subscribe();
            let run = move || {
                // An error means that the owner was dropped, which ends the thread as well.
                let _ = runtime.block_on(stopped.wait_for(|is_over| *is_over));
                runtime.shutdown_background();
            };
            let thread = std::thread::Builder::new().name(format!("{name}-{index}"));
            started.threads.push(thread.spawn(run)?);
        }
        Ok(started)
    }

    /// The next thread, round-robin.
    pub fn next(&self) -> &Handle {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        &self.handles[turn % self.handles.len()]
    }

    /// Runs a task on each thread.
    pub fn on_each<F: Future<Output = ()> + Send + 'static>(&self, task: impl Fn() -> F) {
        for handle in &self.handles {
            handle.spawn(task());
        }
    }

    /// Ends the threads and all tasks on them.
    pub fn stop(self) {
        self.stop.send_replace(true);
        for thread in self.threads {
            // An error means that the thread panicked; it has ended too.
            let _ = thread.join();
        }
    }
}
