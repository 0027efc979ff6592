//! The owner's handle of a member's thread.

use std::fmt;
use std::thread::{self, JoinHandle};

use tokio::sync::watch;

use super::launch::{Launch, Status};
use super::{Builder, Error, Stopped};
use crate::address::{Address, Url};
use crate::console;
use crate::driver::CoreHandle;
use crate::member::StopMode;

/// The stack size of a main thread, because opening a member replays its log.
const STACK_BYTES: usize = 8 << 20;

/// A running member. It has threads of its own, and works beside any async runtime.
///
/// Dropping it does what [`shutdown`](Self::shutdown) does, but blocks meanwhile.
pub struct Server {
    launch: Launch,
    status: watch::Receiver<Status>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Begins with a single member in a temporary folder, at loopback ports that are free.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The URLs at which clients reach this member.
    pub fn endpoints(&self) -> Vec<String> {
        let bound = self.status.borrow().client_port;
        let complete = |url: &Url| {
            let mut url = url.clone();
            if let Address::Port { port: port @ 0, .. } = &mut url.place {
                *port = bound;
            }
            url.to_string()
        };
        self.launch.settings.advertise_client.iter().map(complete).collect()
    }

    /// The address of the web console, if [it is served](Builder::console).
    pub fn console(&self) -> Option<String> {
        let settings = &self.launch.settings;
        let url = settings.listen_metrics.first().filter(|_| settings.has_console)?;
        Some(format!("{url}{}/", console::ROOT))
    }

    /// Waits until the member has stopped by itself, and says why.
    pub async fn stopped(&self) -> Stopped {
        match self.wait_until(|_| false).await {
            Err(Error::Stopped(stopped)) => stopped,
            Err(error) => Stopped::Failed(error.to_string()),
            Ok(()) => unreachable!("the condition never holds"),
        }
    }

    /// Hands leadership over, lets calls finish, closes the data directory, and removes it if it is
    /// temporary. Returns [`Stopped::Requested`], unless the member had stopped before.
    pub async fn shutdown(self) -> Stopped {
        self.request(StopMode::Orderly);
        self.stopped().await
    }

    /// Starts the member's thread.
    pub(super) fn spawn(mut launch: Launch) -> Result<Self, Error> {
        launch.opening.stop = watch::Sender::default();
        let (sender, status) = watch::channel(Status::default());
        let own = launch.clone();
        let run = move || {
            let end = own.run(&sender);
            sender.send_modify(|status| status.end = Some(end));
        };
        let thread = thread::Builder::new().name("member".to_owned()).stack_size(STACK_BYTES);
        let thread = thread.spawn(run).map_err(Error::cannot("start a thread"))?;
        Ok(Self { launch, status, thread: Some(thread) })
    }

    /// Waits until `holds` is true of the status. It is an error if the member ends first.
    pub(super) async fn wait_until(&self, holds: fn(&Status) -> bool) -> Result<(), Error> {
        let mut status = self.status.clone();
        let Ok(status) = status.wait_for(|it| holds(it) || it.end.is_some()).await else {
            let why = "the member's thread panicked; standard error has its message";
            return Err(Error::Stopped(Stopped::Failed(why.to_owned())));
        };
        match status.end.clone() {
            None => Ok(()),
            Some(end) => Err(Error::Stopped(end?)),
        }
    }

    /// Uses the core, if the member is open.
    pub(super) fn with_core<T>(&self, action: impl FnOnce(&CoreHandle) -> T) -> Option<T> {
        self.status.borrow().core.as_ref().map(action)
    }

    /// Asks the member to stop. Only the first request counts.
    pub(super) fn request(&self, how: StopMode) {
        self.launch.opening.stop.send_modify(|request| _ = request.get_or_insert(how));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.request(StopMode::Orderly);
        // A panic of the thread is reported by `stopped`.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}
