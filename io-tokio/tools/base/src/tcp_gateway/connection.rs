//! Forwards one connection, until it ends or is [reset](crate::client::connections).
//!
//! Data is sent on as soon as it arrives, in both directions (`TCP_NODELAY`). Otherwise the last
//! bytes of a large answer wait for a delayed acknowledgement, 40 ms.

use std::time::Duration;

use quorate_io_tokio::address::Address;
use quorate_io_tokio::client::internal::{connect_tcp, first_success};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::io::InspectReader;

use super::pool::Candidate;

/// Time after which the next member is dialled as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// Time limit of connecting to a member.
pub(super) const DIAL_MAX: Duration = Duration::from_secs(5);
/// An idle connection may outlast the restart of its member's machine. The kernel finds that out
/// after this time, as in etcd's gateway.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

pub(super) async fn accept(listener: &TcpListener) -> std::io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // Fails only if the client has gone already, which `forward` notices.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

pub(super) async fn forward(mut incoming: TcpStream, candidates: Vec<Candidate>) {
    let dial =
        |member: Candidate| async move { Some((connect(&member.place).await.ok()?, member)) };
    let attempts = candidates.into_iter().map(dial).collect();
    let Some((mut outgoing, member)) = first_success(attempts, HEAD_START).await else {
        return;
    };
    let tracked =
        member.endpoint_handle.register(outgoing.local_addr().ok().map(|address| address.port()));
    let mut client = InspectReader::new(&mut incoming, |_| tracked.note_sent());
    tokio::select! {
        biased;
        () = tracked.until_reset() => {}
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
}
