//! Adds up the figures of several periods or members, and ranks the clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_core::usage::{Client, PrefixUses, share};
use quorate_proto::usage::{self as pb, ClientsResponse, LimitStatus, Load};

use super::shorten;

/// The prefixes that one client uses most.
pub(super) type ClientPrefixes = PrefixUses<4>;

/// Lists the figures, each with a minimum for the total from which shares are computed. Without it,
/// the only client with one refusal, or with one watch, would count as the heaviest.
macro_rules! figures {
    ($($figure:ident: $least:expr,)*) => {
        pub(super) fn add_load(sum: &mut Load, more: &Load) {
            *sum = Load { $($figure: sum.$figure.saturating_add(more.$figure),)* };
        }

        /// Returns the client's largest share of any one figure, by which clients are ranked.
        pub(super) fn largest_share(load: &Load, total: &Load) -> u64 {
            0 $(.max(share(load.$figure, total.$figure.max($least))))*
        }
    };
}

figures! {
    calls: 100,
    read_bytes: 100_000,
    written_bytes: 100_000,
    refusals: 20,
    failed_logins: 5,
    granted_leases: 50,
    open_watches: 50,
    live_leases: 50,
    calls_per_second: 20,
    bytes_per_second: 20_000,
}

pub(super) fn row(client: &Client, load: Load) -> pb::Client {
    pb::Client {
        address: client.address.map(|address| address.to_string()).unwrap_or_default(),
        user: shorten(&client.user).to_owned(),
        user_agent: client.user_agent.to_string(),
        load: Some(load),
        ..pb::Client::default()
    }
}

/// Returns the heaviest clients of all parts together.
pub(crate) fn merge_clients(
    parts: impl IntoIterator<Item = ClientsResponse>,
    rows_max: usize,
) -> ClientsResponse {
    let mut total = Load::default();
    let mut seconds = 0;
    let mut merged = BTreeMap::<_, (Load, ClientPrefixes, String)>::new();
    for part in parts {
        add_load(&mut total, &part.total.unwrap_or_default());
        seconds = seconds.max(part.seconds);
        for client in part.clients {
            let name = (client.address, client.user, client.user_agent);
            let (load, prefixes, last_refusal) = merged.entry(name).or_default();
            add_load(load, &client.load.unwrap_or_default());
            client.prefixes.iter().for_each(|it| prefixes.add(&it.prefix, it.calls, it.bytes));
            if last_refusal.is_empty() {
                *last_refusal = client.last_refusal;
            }
        }
    }
    let mut ranked: Vec<_> = merged.into_iter().collect();
    ranked.sort_by_cached_key(|(_, (load, ..))| Reverse(largest_share(load, &total)));
    let clients = ranked.into_iter().take(rows_max).map(|(name, figures)| {
        let (address, user, user_agent) = name;
        let (load, prefixes, last_refusal) = figures;
        let load = Some(load);
        let mut prefixes = prefixes.into_list();
        // A last row with an empty prefix holds the small remainder. It is dropped, because it
        // would look like a read of the whole store.
        if prefixes.len() > 1 {
            prefixes.pop_if(|it| it.prefix.is_empty());
        }
        pb::Client { address, user, user_agent, load, prefixes, last_refusal }
    });
    ClientsResponse { total: Some(total), clients: clients.collect(), seconds, absent: Vec::new() }
}

/// Adds the use at another member to that of the same limits here.
pub(crate) fn merge_limits(own: &mut [LimitStatus], others: &[LimitStatus]) {
    for status in own {
        let Some(other) = others.iter().find(|it| it.limit == status.limit) else { continue };
        status.watches = status.watches.max(other.watches);
        status.leases = status.leases.max(other.leases);
        status.refusals = status.refusals.saturating_add(other.refusals);
        status.delays = status.delays.saturating_add(other.delays);
        status.calls = status.calls.saturating_add(other.calls);
        status.bytes = status.bytes.saturating_add(other.bytes);
    }
}
