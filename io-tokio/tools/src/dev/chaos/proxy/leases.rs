//! Passes renewals on, and ends leases.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::uri::PathAndQuery;
use prost::Message as _;
use quorate_proto::etcdserverpb::LeaseKeepAliveRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::super::schedule::{Fault, Kind};
use super::super::show;
use super::super::store::{Messages, Store};
use super::super::supervisor::ProcessAction;
use super::watches::end_at_error;
use super::{Proxy, broken_stream};
use crate::client::Rpc as _;

/// Longest TTL for which the command is paused.
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// A longer pause is announced.
const SILENT_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Time after its TTL in which the store must have ended a lease that nobody renews.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How `expire` ends a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::dev::chaos) enum LeaseEnd {
    /// At once. That breaks the promise of the TTL, on which a correct client may rely.
    Revoke,
    /// The command is paused until the lease has expired, as can happen to any process.
    Pause,
}

pub(super) async fn pass(
    proxy: Arc<Proxy>,
    store: Store,
    requests: BoxStream<'static, Bytes>,
) -> Result<Messages, Status> {
    let (breaking, mut broken) = mpsc::channel(1);
    let caller = store.clone();
    let requests = requests.then(move |request: Bytes| {
        let proxy = proxy.clone();
        let store = caller.clone();
        let breaking = breaking.clone();
        async move {
            let lease = LeaseKeepAliveRequest::decode(request.clone()).unwrap_or_default().id;
            let due = proxy.record().on_renewal(lease, proxy.now());
            match due {
                Some(fault) if fault.kind == Kind::Expire => {
                    end(&proxy, &store, lease, fault).await
                }
                Some(fault) if fault.kind == Kind::Cut => return proxy.cut().await,
                Some(_) => {
                    // The client may have gone.
                    let _ = breaking.try_send(());
                    return None;
                }
                None => {}
            }
            Some(request)
        }
    });
    let requests = requests.scan((), |(), request| future::ready(request));
    let path = PathAndQuery::from_static(LeaseKeepAliveRequest::PATH);
    // The end of the requests also ends the responses, so the error can follow them.
    let responses = store.open(path, requests.boxed()).await?;
    let error = stream::once(async move { broken.try_recv().ok().map(|()| Err(broken_stream())) });
    Ok(end_at_error(responses.chain(error.filter_map(future::ready)).boxed()))
}

/// Ends a lease. The work runs in a task of its own, because the caller may be cancelled, and the
/// command would then stay paused.
pub(super) async fn end(proxy: &Arc<Proxy>, store: &Store, lease: i64, fault: Fault) {
    let (done, is_done) = oneshot::channel::<()>();
    let own = proxy.clone();
    let store = store.clone();
    proxy.spawn(async move {
        let ended = match own.lease_end {
            LeaseEnd::Revoke => store.revoke(lease).await.map_err(|it| it.message().to_owned()),
            LeaseEnd::Pause => pause_until_expired(&own, &store, lease).await,
        };
        match ended {
            Ok(()) => own.record().on_lease_ended(lease, own.now()),
            Err(why) => own.record().on_obstacle(&fault, &why),
        }
        drop(done);
    });
    // The sender is only ever dropped.
    let _ = is_done.await;
}

async fn pause_until_expired(proxy: &Proxy, store: &Store, lease: i64) -> Result<(), String> {
    let mut paused = proxy.paused.lock().await;
    let Some(ttl) = granted_time(store, lease).await? else { return Ok(()) };
    if ttl > PAUSE_MAX {
        return Err(format!(
            "a TTL of {ttl:?} is too long to wait for; use a shorter one in tests"
        ));
    }
    if ttl > SILENT_PAUSE_MAX {
        show(&format!(
            "  The command is paused for its lease's TTL of {ttl:?}. A shorter TTL saves time."
        ));
    }
    let began = Instant::now();
    proxy.supervisor_pipe.send(ProcessAction::Pause);
    let expired = wait_until_expired(store, lease, began + ttl + EXPIRY_MARGIN).await;
    proxy.supervisor_pipe.send(ProcessAction::Continue);
    *paused += began.elapsed();
    expired
}

async fn wait_until_expired(store: &Store, lease: i64, deadline: Instant) -> Result<(), String> {
    while granted_time(store, lease).await?.is_some() {
        if Instant::now() > deadline {
            return Err("the lease is renewed although the command is paused; start its holder \
                        from the command itself, and not in a container"
                .to_owned());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn granted_time(store: &Store, lease: i64) -> Result<Option<Duration>, String> {
    store.granted_time(lease).await.map_err(|status| status.message().to_owned())
}
