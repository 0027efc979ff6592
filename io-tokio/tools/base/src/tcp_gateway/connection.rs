//! Carries one connection, and resets it if its member is silent for longer than the client gains
//! by waiting. The member has told the gateway before what a reset would cost that client.
//!
//! Data is sent on as soon as it arrives, in both directions (`TCP_NODELAY`). Otherwise the last
//! bytes of a large answer wait for a delayed acknowledgement, 40 ms.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::redirects::GatewayReport;
use quorate_io_tokio::address::Address;
use quorate_io_tokio::client::internal::{connect_tcp, first_success};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_util::io::InspectReader;

use super::TICK;
use super::pool::Candidate;

/// Time after which the next member is dialled as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// Time limit of connecting to a member.
pub(super) const DIAL_MAX: Duration = Duration::from_secs(5);
/// An idle connection may outlast the restart of its member's machine. The kernel finds that out
/// after this time, as in etcd's gateway.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The silence of a member, while another does better.
pub(super) struct Silence {
    pub(super) duration: Duration,
    pub(super) told: Arc<GatewayReport>,
}

impl Silence {
    /// Whether it ends the connection from this port, whose client has sent nothing for a time.
    fn ends(&self, port: u16, idle_for: Duration) -> bool {
        // The member may have fallen silent up to two ticks before the probes count it.
        let is_waiting_for_answer = idle_for <= self.duration + 2 * TICK;
        self.duration >= self.told.price_at(port).trouble_max(is_waiting_for_answer)
    }
}

pub(super) async fn accept(listener: &TcpListener) -> std::io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // Fails only if the client has gone already, which `carry` notices.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

pub(super) async fn carry(mut incoming: TcpStream, candidates: Vec<Candidate>) {
    let dial =
        |member: Candidate| async move { Some((connect(&member.place).await.ok()?, member)) };
    let attempts = candidates.into_iter().map(dial).collect();
    let Some((mut outgoing, mut member)) = first_success(attempts, HEAD_START).await else {
        return;
    };
    let Ok(port) = outgoing.local_addr().map(|address| address.port()) else { return };
    let (opened_at, sent_at_ms) = (Instant::now(), AtomicU64::new(0));
    let age_ms = || opened_at.elapsed().as_millis() as u64;
    let idle_for = || Duration::from_millis(age_ms() - sent_at_ms.load(Ordering::Relaxed));
    let ends = |it: &Option<Silence>| it.as_ref().is_some_and(|it| it.ends(port, idle_for()));
    let note_sent = |_: &[u8]| sent_at_ms.store(age_ms(), Ordering::Relaxed);
    let mut client = InspectReader::new(&mut incoming, note_sent);
    tokio::select! {
        biased;
        _ = member.closing.changed() => {}
        _ = member.silence.wait_for(ends) => {}
        // An error ends the connection as a close does.
        _ = tokio::io::copy_bidirectional(&mut client, &mut outgoing) => return,
    }
    // A reset discards unsent requests, which would otherwise reach the member when it returns.
    for stream in [incoming, outgoing] {
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    }
}

async fn connect(place: &Address) -> std::io::Result<TcpStream> {
    let Address::Port { host, port } = place else {
        return Err(std::io::Error::other("the gateway forwards only to TCP ports"));
    };
    let stream = timeout(DIAL_MAX, connect_tcp(host, *port)).await??;
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
    SockRef::from(&stream).set_tcp_keepalive(&keep_alive)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use quorate_core::redirects::Price;

    use super::*;

    #[tokio::test]
    async fn both_sides_send_at_once_and_a_restarted_machine_is_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = Address::Port {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let (incoming, outgoing) = tokio::join!(accept(&listener), connect(&place));
        let outgoing = outgoing.unwrap();
        assert!(incoming.unwrap().nodelay().unwrap() && outgoing.nodelay().unwrap());
        assert!(SockRef::from(&outgoing).keepalive().unwrap());
    }

    #[test]
    fn idle_connection_with_a_price_outlasts_one_that_waits_for_an_answer() {
        let told = Arc::new(GatewayReport::new(1, [(7, Price::Streams)]));
        let end = |port, idle_before: Duration| {
            (1..1_000).find(|ticks| {
                let duration = *ticks * TICK;
                Silence { duration, told: told.clone() }.ends(port, idle_before + duration)
            })
        };
        assert_eq!([end(7, TICK), end(7, 3 * TICK), end(8, 3 * TICK)], [45, 160, 17].map(Some));
    }
}
