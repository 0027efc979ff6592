//! Speaks with `quorate gateway`, in the metadata of its health checks.
//!
//! ```text
//!   gateway -- does another member serve? --> member
//!           <-- what a reset would cost each connection from the gateway's host --
//! ```
//!
//! A caller needs no permission: it learns only of its own host's ports, and its word counts only
//! for that host, at a member that cannot serve.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap};
use quorate_core::ids::Revision;
use quorate_core::redirects::{GatewayReport, Library, Price, ResumePoints};
use quorate_proto::etcdserverpb::WatchResponse;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::callers::Caller;
use crate::driver::CoreHandle;
use crate::mutex::Mutex;
use crate::status::{GATEWAY_HAS_BETTER, GATEWAY_REPORT};
use crate::transport::ConnectionNumber;

/// The most streams that one health check looks at.
const LOOKED_AT_MAX: usize = 8_192;

/// The host that has opened a stream, and a number.
type Key = (IpAddr, u64);

struct Stream {
    port: u16,
    library: Library,
    watches: FollowedWatches,
}

/// In the extensions of a stream's request. A stream of watches shows it each response.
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
    /// Follows the call that begins now, if it is a stream.
    pub(super) fn follow(
        &self,
        caller: Caller,
        extensions: &mut Extensions,
    ) -> Option<Box<FollowedStream>> {
        if !caller.kind.is_stream() {
            return None;
        }
        let (address, watches) = (ConnectionNumber::here().address()?, FollowedWatches::default());
        extensions.insert(watches.clone());
        let mut streams = self.0.lock();
        streams.last_number += 1;
        let key = (address.ip(), streams.last_number);
        streams.open.insert(key, Stream { port: address.port(), library: caller.library, watches });
        Some(Box::new(FollowedStream(self.0.clone(), key)))
    }

    /// Returns the metadata for the answer, if a gateway has sent these headers.
    pub(super) fn handle_probe(
        &self,
        core: &CoreHandle,
        headers: &HeaderMap,
    ) -> Option<MetadataMap> {
        let has_better = headers.get(GATEWAY_HAS_BETTER)? == "true";
        let host = ConnectionNumber::here().address()?.ip();
        if has_better {
            core.fitness().redirects.lock().handle_better_member(core.now(), host);
        }
        let (revision, compacted) = revisions_of(core);
        let price =
            |it: &Stream| Price::of(it.library, it.watches.0.lock().is_any_behind(compacted));
        let report = {
            let streams = self.0.lock();
            let from_host = streams.open.range((host, 0)..=(host, u64::MAX)).take(LOOKED_AT_MAX);
            GatewayReport::new(revision.0, from_host.map(|(_, it)| (it.port, price(it))))
        };
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(GATEWAY_REPORT, MetadataValue::from_bytes(&report.encode()));
        Some(metadata)
    }
}

/// The newest revision, and the compacted one.
fn revisions_of(core: &CoreHandle) -> (Revision, Revision) {
    let view = core.newest_view();
    view.map(|view| (view.kv().revision(), view.kv().compacted())).unwrap_or_default()
}
