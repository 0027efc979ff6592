//! Drives the core's [`Lifecycle`](quorate_core::lifecycle::Lifecycle): its timer, its questions
//! and its log lines. `first_start` and `lifecycle_runner` execute the outputs of their phases.
//! `Lifecycle` is the state machine that decides which cluster this process belongs to, and whether
//! it has that cluster's data.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use quorate_core::Machine as _;
use quorate_core::lifecycle::{Input, Output};
use tracing::{info, warn};

use super::questions;
use crate::address::Url;
use crate::driver::DriverLog;
use crate::transport::Dialer;
use crate::transport::peers::{SharedLifecycle, profiles};

/// Longest interval at which the state machine gets the member's newest status.
const VIEW_INTERVAL: Duration = Duration::from_millis(200);

/// The state machine, and its work that is under way.
pub(crate) struct LifecycleTask {
    pub(super) lifecycle: Arc<SharedLifecycle>,
    dialer: Dialer,
    own_urls: Arc<[Url]>,
    pub(super) pending: FuturesUnordered<BoxFuture<'static, Input>>,
}

impl LifecycleTask {
    pub(super) fn new(lifecycle: &Arc<SharedLifecycle>, dialer: &Dialer, own_urls: &[Url]) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            dialer: dialer.clone(),
            own_urls: own_urls.into(),
            pending: FuturesUnordered::new(),
        }
    }

    /// Tells the state machine if Raft finds that a majority follows a leader whose data comes from
    /// another founding or restore than this member's.
    pub(crate) fn stop_when_outvoted(&self, notes: Arc<DriverLog>) {
        self.pending.push(notes.outvoted().map(|leader| Input::Outvoted { leader }).boxed());
    }

    /// Returns the next output that is no question and no log line.
    pub(super) fn poll_output(&mut self) -> Option<Output> {
        loop {
            match self.lifecycle.with(|lifecycle, _| lifecycle.poll_output())? {
                Output::Ask(question) => {
                    let dialer = self.dialer.clone();
                    let own_urls = Arc::clone(&self.own_urls);
                    let asking =
                        async move { questions::answer(&dialer, &own_urls, question).await };
                    self.pending.push(asking.boxed());
                }
                Output::AskProfile { url, profile } => {
                    let dialer = self.dialer.clone();
                    let asking = async move { profiles::ask(&dialer, url, profile).await };
                    self.pending.push(asking.boxed());
                }
                Output::Log(text) => info!("{text}"),
                Output::Warn(text) => warn!("{text}"),
                other => return Some(other),
            }
        }
    }

    /// Waits until the state machine may have something to do. Returns its input, if there is one.
    pub(super) async fn wait(&mut self) -> Option<Input> {
        let rest = self.lifecycle.clock.until(self.lifecycle.lock().poll_timeout());
        tokio::select! {
            biased;
            Some(input) = self.pending.next() => Some(input),
            () = self.lifecycle.changed.notified() => None,
            () = tokio::time::sleep(rest.unwrap_or(VIEW_INTERVAL).min(VIEW_INTERVAL)) => None,
        }
    }

    /// Gives the state machine the input and the time.
    pub(super) fn turn(&self, input: Option<Input>) {
        input.into_iter().for_each(|input| self.lifecycle.handle(input));
        self.lifecycle.with(|lifecycle, now| lifecycle.handle_timeout(now));
    }
}
