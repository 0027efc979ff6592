//! Speaks with `quorate gateway` and the long-running tools, in the metadata of health checks.
//!
//! ```text
//!   gateway -- these are my connections; another member serves, or not --> member
//!           <-- what a reset would cost each of them --
//! ```
//!
//! A caller needs no permission: it learns only about connections from its own host. What it
//! reports affects only those connections, and only calls that have to wait.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap};
use quorate_core::ids::Revision;
use quorate_core::redirects::{
    GatewayQuestion, GatewayReport, Library, OtherMembers, Price, Redirects, ResumePoints,
};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb::WatchResponse;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::callers::Caller;
use crate::driver::CoreHandle;
use crate::mutex::Mutex;
use crate::status::{GATEWAY_QUESTION, GATEWAY_REPORT};
use crate::transport::ConnectionNumber;

/// The most streams that one health check looks at.
const LOOKED_AT_MAX: usize = 8_192;

/// The address from which a stream comes, and a serial number that makes the key unique.
type Key = (SocketAddr, u64);

struct Stream {
    library: Library,
    watches: FollowedWatches,
}

/// Tracks where the watches of a stream would resume. It is stored in the extensions of the
/// stream's request, and the stream passes each response to it.
#[derive(Clone, Default)]
pub(super) struct FollowedWatches(Arc<Mutex<ResumePoints>>);

impl FollowedWatches {
    pub(super) fn handle_frame(&self, core: &CoreHandle, frame: &WatchResponse) {
        self.0.lock().handle_frame(frame, || revisions_of(core).1);
    }
}

#[derive(Default)]
struct Streams {
    open: BTreeMap<Key, Stream>,
    last_number: u64,
}

/// The open streams of watches and renewals, any of which may come through a gateway.
#[derive(Default)]
pub(super) struct Gateways(Arc<Mutex<Streams>>);

/// A stream that gateways are told of, until this is dropped.
pub(super) struct FollowedStream(Arc<Mutex<Streams>>, Key);

impl Drop for FollowedStream {
    fn drop(&mut self) {
        self.0.lock().open.remove(&self.1);
    }
}

impl Gateways {
    /// Registers the call that begins now, if it is a stream.
    pub(super) fn follow(
        &self,
        caller: Caller,
        extensions: &mut Extensions,
    ) -> Option<Box<FollowedStream>> {
        if !caller.kind.is_stream() {
            return None;
        }
        let address = ConnectionNumber::here().address()?;
        let watches = FollowedWatches::default();
        extensions.insert(watches.clone());
        let mut streams = self.0.lock();
        streams.last_number += 1;
        let key = (address, streams.last_number);
        streams.open.insert(key, Stream { library: caller.library, watches });
        Some(Box::new(FollowedStream(self.0.clone(), key)))
    }

    /// Returns the metadata for the answer, if a gateway has sent these headers.
    pub(super) fn handle_probe(
        &self,
        core: &CoreHandle,
        headers: &HeaderMap,
    ) -> Option<MetadataMap> {
        headers.get(GATEWAY_QUESTION)?;
        let asked = MetadataMap::from_headers(headers.clone());
        let question = GatewayQuestion::parse(&asked.get_bin(GATEWAY_QUESTION)?.to_bytes().ok()?)?;
        let host = ConnectionNumber::here().address()?.ip();
        let connections = || question.ports().iter().map(|port| SocketAddr::new(host, *port));
        if question.others == OtherMembers::Better {
            let (now, mut redirects) = (core.now(), core.fitness().redirects.lock());
            connections().for_each(|from| redirects.handle_better_member(now, from));
        }
        let (revision, compacted) = revisions_of(core);
        let price = |((from, _), it): (&Key, &Stream)| {
            (from.port(), Price::of(it.library, it.watches.0.lock().is_any_behind(compacted)))
        };
        let report = {
            let streams = self.0.lock();
            let open =
                connections().flat_map(|from| streams.open.range((from, 0)..(from, u64::MAX)));
            GatewayReport::new(revision.0, open.take(LOOKED_AT_MAX).map(price))
        };
        {
            let (now, mut resets) = (core.now(), core.fitness().resets.lock());
            for from in connections() {
                resets.handle_named(now, from, report.price_at(from.port()), question.others);
            }
        }
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(GATEWAY_REPORT, MetadataValue::from_bytes(&report.encode()));
        Some(metadata)
    }
}

/// Resolves when a gateway may have reset the connection of the call that begins now, although
/// this member has not heard of that.
pub(super) async fn until_unheard_reset(core: &CoreHandle) {
    let fitness = core.fitness();
    if !fitness.resets.lock().has_connections() {
        return pending().await;
    }
    let Some(from) = ConnectionNumber::here().address() else { return pending().await };
    let arrived_at = core.now();
    let mut last_look = arrived_at;
    fitness.next_pulse().await;
    loop {
        let now = core.now();
        fitness.resets.lock().handle_look(now, last_look);
        last_look = now;
        let due = fitness.resets.lock().withdrawal_of(from, arrived_at);
        let left = due.unwrap_or(Time::FAR).since(now);
        if left.is_zero() {
            return;
        }
        // The next question may name this connection for the first time, or with a lower price.
        tokio::time::sleep(left.min(Redirects::INTERVAL)).await;
    }
}

/// The newest revision, and the compacted one.
fn revisions_of(core: &CoreHandle) -> (Revision, Revision) {
    let view = core.newest_view();
    view.map(|view| (view.kv().revision(), view.kv().compacted())).unwrap_or_default()
}
