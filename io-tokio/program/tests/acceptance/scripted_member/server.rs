//! A complete server with a scripted member: its readiness and its shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::ids::MemberId;
use quorate_core::storage::StateRead;
use quorate_io_tokio::process::Signals;
use quorate_io_tokio::server::{End, Ended, Keyrings, Member, MemberServer, Ports};
use quorate_io_tokio::transport::IoThreads;
use quorate_io_tokio::transport::peers::{Chunks, MemberIdentity, Peers, Snapshots};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::peer::{SnapshotChunk, SnapshotHeader};
use quorate_test_harness::require_own_process;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use super::fake::{Call, Fake, dialer, leading, settings, view_without_keys};
use crate::support::DEADLINE;
use crate::support::wire::{Exchange, SILENCE};

/// No snapshots are sent in these tests.
struct NoSnapshots;

impl Snapshots for NoSnapshots {
    fn chunks(&self, _: SnapshotHeader, _: Arc<dyn StateRead>) -> Chunks {
        panic!("nobody asked for a snapshot")
    }

    fn receive(
        &self,
        _: MemberId,
        _: &mut dyn Iterator<Item = SnapshotChunk>,
    ) -> Result<(), String> {
        panic!("nobody sent a snapshot")
    }
}

/// A member that ends when the test says so.
fn member(fake: &Fake, ended: oneshot::Receiver<Ended>, stopped: oneshot::Sender<()>) -> Member {
    let identity = MemberIdentity { cluster: leading().cluster, member: leading().member };
    let runtime = tokio::runtime::Handle::current();
    let peers = Arc::new(Peers::new(identity, fake.metrics.clone(), dialer(), runtime));
    let inbound = peers.attach(Arc::new(fake.core.clone()), Arc::new(NoSnapshots));
    Member {
        core: fake.core.clone(),
        peers,
        inbound,
        ended: Box::pin(async { ended.await.unwrap() }),
        stop: Box::new(|| stopped.send(()).unwrap()),
    }
}

/// Runs a server with `fake` while `script` runs, and returns the reason for its end. The server
/// takes over the signals of its process.
async fn run(
    fake: &Fake,
    ended: oneshot::Receiver<Ended>,
    script: impl AsyncFnOnce(SocketAddr),
) -> End {
    let (stopped, mut was_stopped) = oneshot::channel();
    let settings = settings("--listen-metrics-urls=http://127.0.0.1:0");
    let peer_threads = IoThreads::start("peer", 1).unwrap();
    let io_threads = IoThreads::start("io", 1).unwrap();
    let ports = Ports::listen(&settings, &Keyrings::read(&settings).unwrap()).unwrap();
    let client = ports.client_addresses()[0];
    let metrics = fake.metrics.clone();
    let server = MemberServer::new(&settings, metrics, dialer(), &peer_threads, &io_threads);
    let member = member(fake, ended, stopped);
    let mut signals = Signals::new().unwrap();
    let (end, ()) = tokio::join!(server.run(member, ports, signals.next()), script(client));
    assert!(was_stopped.try_recv().is_ok(), "the member was not stopped");
    io_threads.stop();
    peer_threads.stop();
    end
}

/// Whether a request gets an answer within this time.
async fn is_served(address: SocketAddr, within: Duration) -> bool {
    let ask = move || Exchange::start(address, "GET /livez", "", b"").code(within).is_some();
    tokio::task::spawn_blocking(ask).await.unwrap()
}

#[test]
async fn clients_wait_until_the_member_is_published() {
    require_own_process();
    let mut facts = leading();
    facts.is_published = false;
    let mut fake = Fake::new(facts);
    let mut calls = std::mem::replace(&mut fake.calls, tokio::sync::mpsc::unbounded_channel().1);
    let answering = tokio::spawn(async move { after_reads(&mut calls).await.is_none() });
    let (end_it, ended) = oneshot::channel();
    let end = run(&fake, ended, async |client| {
        assert!(!is_served(client, SILENCE).await);
        fake.published.store(view_without_keys(leading()).into());
        assert!(is_served(client, DEADLINE).await);
        end_it.send(Ended::Removed).unwrap();
    })
    .await;
    answering.abort();
    assert_eq!(end, End::Member(Ended::Removed));
}

/// Answers reads until another call arrives, and returns that.
async fn after_reads(calls: &mut UnboundedReceiver<Call>) -> Option<Call> {
    loop {
        match calls.recv().await? {
            Call::Read(answer) => answer.send(Ok(())).unwrap(),
            call => return Some(call),
        }
    }
}

#[test]
async fn leader_transfers_leadership_before_it_stops_on_signal() {
    require_own_process();
    let mut facts = leading();
    facts.members = [0xa, 0xb, 0xc].map(|id| pb::Member { id, ..Default::default() }).into();
    let mut fake = Fake::new(facts.clone());
    let mut calls = std::mem::replace(&mut fake.calls, tokio::sync::mpsc::unbounded_channel().1);
    let published = fake.published.clone();
    let following = tokio::spawn(async move {
        let Some(Call::TransferLeadership(None)) = after_reads(&mut calls).await else { panic!() };
        facts.role.is_leader = false;
        published.store(view_without_keys(facts).into());
    });
    let (_end_it, ended) = oneshot::channel();
    let end = run(&fake, ended, async |client| {
        assert!(is_served(client, DEADLINE).await);
        let own = rustix::process::getpid();
        rustix::process::kill_process(own, rustix::process::Signal::TERM).unwrap();
    })
    .await;
    assert_eq!(end, End::Signal(15));
    following.await.unwrap();
}
