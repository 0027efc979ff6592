//! The usage figures of one span of time, by client and by key prefix. A client is *heavy* if it
//! has a large share of any figure.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::usage::{Access, Client, KeyAccess, PrefixUses};
use quorate_proto::usage::{self as pb, ClientsResponse, Load, PrefixUse};
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::summary::{ClientPrefixes, add_load, largest_share, row};
use super::{Origin, shorten};

/// When this many clients are known, the lighter half is dropped.
const CLIENTS_MAX: usize = 512;
/// The number of clients that are kept for a minute that has ended.
const KEPT_CLIENTS: usize = 96;
/// A prefix is kept if it has at least `1 / WRITE_PARTS` of the writes.
const WRITE_PARTS: usize = 128;
const CLIENT_PREFIX_BYTES_MAX: usize = 80;
/// For a busy client, only one in `SAMPLE` small calls is counted by prefix, with the weight
/// `SAMPLE`.
const SAMPLE: u64 = 32;
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The things that one call, or one message of a stream, has done.
#[derive(Default)]
pub(crate) struct CallFigures<'a> {
    /// Its written bytes are taken from the key accesses.
    pub(crate) load: Load,
    pub(crate) key_accesses: &'a [KeyAccess],
    /// Whether the writes were made, except those that a transaction has skipped.
    pub(crate) is_done: bool,
    pub(crate) refusal: &'a str,
}

#[derive(Default)]
pub(super) struct Period {
    total: Load,
    clients: FxHashMap<u64, Box<Account>>,
    writes: PrefixUses<WRITE_PARTS>,
}

#[derive(Default)]
struct Account {
    client: Client,
    load: Load,
    prefixes: ClientPrefixes,
    last_refusal: String,
}

impl Account {
    fn add(&mut self, load: &Load, refusal: &str) {
        add_load(&mut self.load, load);
        if !refusal.is_empty() {
            shorten(refusal).clone_into(&mut self.last_refusal);
        }
    }
}

impl Period {
    pub(super) fn count(&mut self, origin: &Origin, call: &CallFigures<'_>) {
        let mut load = call.load;
        let mut main = call.key_accesses.last();
        let is_made = |it: &&KeyAccess| call.is_done && !it.is_skipped;
        for write in call.key_accesses.iter().filter(|it| it.access != Access::Read).filter(is_made)
        {
            self.writes.add(write.prefix(), 1, write.bytes);
            load.written_bytes += write.bytes;
            main = Some(write);
        }
        add_load(&mut self.total, &load);
        let account = self.account(origin.key(), || origin.client());
        account.add(&load, call.refusal);
        let calls = account.load.calls;
        let bytes = load.read_bytes + load.written_bytes;
        let weight = if calls <= SAMPLE || bytes > SMALL_BYTES_MAX { 1 } else { SAMPLE };
        // Calls are sampled by a hash, because every n-th call could always hit the same step of a
        // client's cycle.
        let is_sampled = weight == 1 || xxh3_64(&calls.to_le_bytes()).is_multiple_of(SAMPLE);
        if let Some(prefix) = main.filter(|_| is_sampled).map(KeyAccess::prefix) {
            let prefix = prefix.get(..CLIENT_PREFIX_BYTES_MAX).unwrap_or(prefix);
            account.prefixes.add(prefix, weight, weight * bytes);
        }
    }

    fn account(&mut self, key: u64, client: impl FnOnce() -> Client) -> &mut Account {
        if self.clients.len() >= CLIENTS_MAX {
            self.keep_heaviest(CLIENTS_MAX / 2);
        }
        let new = || Box::new(Account { client: client(), ..Account::default() });
        self.clients.entry(key).or_insert_with(new)
    }

    fn keep_heaviest(&mut self, count: usize) {
        let mut all: Vec<_> = std::mem::take(&mut self.clients).into_iter().collect();
        all.sort_by_cached_key(|(_, it)| Reverse(largest_share(&it.load, &self.total)));
        self.clients.extend(all.into_iter().take(count));
    }

    /// Adds a period that is not older.
    pub(super) fn add(&mut self, other: &Self) {
        add_load(&mut self.total, &other.total);
        self.writes.add_all(&other.writes);
        for (key, more) in &other.clients {
            let account = self.account(*key, || more.client.clone());
            account.add(&more.load, &more.last_refusal);
            account.prefixes.add_all(&more.prefixes);
        }
    }

    /// Reduces it to what is kept for an hour.
    pub(super) fn shrink(&mut self) {
        self.keep_heaviest(KEPT_CLIENTS);
        self.clients.values_mut().for_each(|account| account.prefixes.shrink());
        self.writes.shrink();
    }

    /// Returns only the rates of calls and bytes per second, given that the period lasted `span`.
    pub(super) fn rates(&self, span: Duration) -> ClientsResponse {
        let rate = |count: u64| (count as f64 / span.as_secs_f64().max(1.0)).round() as u64;
        let rates = |load: &Load| Load {
            calls_per_second: rate(load.calls),
            bytes_per_second: rate(load.read_bytes + load.written_bytes),
            ..Load::default()
        };
        let clients = self.clients.values().map(|it| row(&it.client, rates(&it.load))).collect();
        ClientsResponse { total: Some(rates(&self.total)), clients, ..ClientsResponse::default() }
    }

    pub(super) fn into_lists(self) -> (ClientsResponse, Vec<PrefixUse>) {
        let clients = self.clients.into_values().map(|account| {
            let Account { client, load, prefixes, last_refusal } = *account;
            pb::Client { prefixes: prefixes.into_list(), last_refusal, ..row(&client, load) }
        });
        let total = Some(self.total);
        let clients = clients.collect();
        (ClientsResponse { total, clients, ..ClientsResponse::default() }, self.writes.into_list())
    }
}
