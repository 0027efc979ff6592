//! Counts what each client of this member does, and keeps the last hour.
//!
//! Calls are counted in *slices* of five seconds. The last two slices give the current rates. Older
//! slices are merged into minutes, which keep only the *heaviest* clients: those with the largest
//! share of any figure.
//!
//! ```text
//!   calls --> a shard for each thread --5 s--> two slices: the rates --> minutes: the heaviest
//! ```
//!
//! Invariants
//! - Memory does not depend on the number of clients or keys: light ones count only in totals.
//! - Counting a call of a known client reads no clock, and waits for no other serving thread.

mod call_log;
mod period;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::HeaderValue;
use quorate_core::time::Time;
use quorate_core::usage::{Client, Limiter, ROWS_MAX};
use quorate_proto::usage::{ClientsResponse, Load, MemberFigures};

pub(crate) use call_log::CallLog;
pub(crate) use period::CallFigures;
use period::Period;
pub(crate) use summary::{merge_clients, merge_limits};

use crate::mutex::Mutex;

/// The interval at which [`Accounts::end_slice`] is called.
pub(crate) const SLICE: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
/// One shard for each thread that serves clients, of which there are at most this many.
const SHARDS: usize = 4;
const USER_AGENT_BYTES_MAX: usize = 96;

/// The sender of a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// `None` on a Unix socket.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) user: Arc<str>,
    pub(crate) user_agent: Option<HeaderValue>,
}

impl Origin {
    /// Identifies the client. The port is left out, so that a client that reconnects is still the
    /// same.
    pub(crate) fn client(&self) -> Client {
        Client {
            address: self.address.map(|address| address.ip()),
            user: self.user.clone(),
            user_agent: String::from_utf8_lossy(self.user_agent()).into(),
        }
    }

    /// The address with its port, for the log.
    pub(crate) fn remote(&self) -> String {
        self.address.map_or_else(|| "local".to_owned(), |address| address.to_string())
    }

    fn user_agent(&self) -> &[u8] {
        let whole = self.user_agent.as_ref().map_or(&[][..], HeaderValue::as_bytes);
        whole.get(..USER_AGENT_BYTES_MAX).unwrap_or(whole)
    }

    /// A hash that stands for its [`client`](Self::client), and is computed without allocating.
    fn key(&self) -> u64 {
        use std::hash::BuildHasher as _;
        let address = self.address.map(|address| address.ip());
        let seed = rustc_hash::FxBuildHasher.hash_one((address, &*self.user));
        xxhash_rust::xxh3::xxh3_64_with_seed(self.user_agent(), seed)
    }
}

/// The figures and the limiter of one member.
#[derive(Default)]
pub(crate) struct Accounts {
    shards: [Mutex<Period>; SHARDS],
    past: Mutex<PastPeriods>,
    /// Held while the past periods are summed up. It is an asynchronous lock, so that waiting for
    /// it blocks no thread.
    pub(crate) summing: Arc<tokio::sync::Mutex<()>>,
    pub(crate) limiter: Mutex<Limiter>,
    pub(crate) log: CallLog,
}

/// Periods with their beginnings, the oldest first.
#[derive(Default)]
struct PastPeriods {
    minutes: VecDeque<(Time, Period)>,
    slices: [(Time, Period); 2],
}

impl Accounts {
    pub(crate) fn new(now: Time) -> Self {
        let this = Self::default();
        this.past.lock().slices = [now; 2].map(|now| (now, Period::default()));
        this
    }

    pub(crate) fn count(&self, origin: &Origin, call: &CallFigures<'_>) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
        }
        self.shards[SHARD.with(|shard| *shard)].lock().count(origin, call);
    }

    pub(crate) fn end_slice(&self, now: Time) {
        let past = &mut *self.past.lock();
        self.collect(past);
        past.slices.rotate_left(1);
        let (begun, slice) = std::mem::replace(&mut past.slices[1], (now, Period::default()));
        match past.minutes.back_mut() {
            Some((since, minute)) if begun.since(*since) < MINUTE => minute.add(&slice),
            ended => {
                ended.into_iter().for_each(|(_, minute)| minute.shrink());
                past.minutes.push_back((begun, slice));
            }
        }
        past.minutes.retain(|(since, _)| now.since(*since) < HOUR + MINUTE);
    }

    fn collect(&self, past: &mut PastPeriods) {
        for shard in &self.shards {
            let counted = std::mem::take(&mut *shard.lock());
            past.slices[1].1.add(&counted);
        }
    }

    /// The clients and writes of at least the last `seconds`; of the last hour if that is 0.
    pub(crate) fn figures(&self, now: Time, seconds: u32) -> MemberFigures {
        let span = if seconds == 0 { HOUR } else { Duration::from_secs(seconds.into()) };
        let held = self.held();
        let past = &mut *self.past.lock();
        self.collect(past);
        let minutes = past.minutes.iter().filter(|(since, _)| now.since(*since) < span + MINUTE);
        let mut all = Period::default();
        let mut begun = now;
        for (since, period) in minutes.chain(&past.slices) {
            begun = begun.min(*since);
            all.add(period);
        }
        let mut recent = Period::default();
        past.slices.iter().for_each(|(_, slice)| recent.add(slice));
        let rates = recent.rates(now.since(past.slices[0].0));
        let (mut clients, writes) = all.into_lists();
        clients.seconds = now.since(begun).as_secs() as u32;
        let clients = Some(merge_clients([clients, rates, held], ROWS_MAX));
        MemberFigures { clients, writes, ..MemberFigures::default() }
    }

    fn held(&self) -> ClientsResponse {
        let mut clients = Vec::new();
        let mut total = Load::default();
        for (client, held) in self.limiter.lock().held() {
            let load =
                Load { open_watches: held.watches, live_leases: held.leases, ..Load::default() };
            summary::add_load(&mut total, &load);
            clients.push(summary::row(client, load));
        }
        ClientsResponse { total: Some(total), clients, ..ClientsResponse::default() }
    }
}

/// Shortens a text that a client has chosen.
pub(crate) fn shorten(text: &str) -> &str {
    const CHARACTERS_MAX: usize = 200;
    text.char_indices().nth(CHARACTERS_MAX).map_or(text, |(end, _)| &text[..end])
}
