//! Hostile or careless clients: measures the cost of their connections and requests for others.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_proto::etcdserverpb::{PutRequest, StatusRequest};
use quorate_test_support::tls::client_builder;
use quorate_tools::bench::Target;
use quorate_tools::bench::work::Unread;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::rustls::{ClientConnection, RootCertStore};

use super::{Effect, SETTLING, measure};
use crate::Outcome;
use crate::cli::StrainArgs;
use crate::data::{self, Fill};
use crate::servers::Cluster;

/// Number of flooding connections.
const FLOODS: usize = 8;
/// Number of clients that begin one TLS handshake after another.
const HANDSHAKERS: usize = 64;
/// Number of lists per connection.
const LISTS: usize = 50;
/// Size of an oversized request, in bytes.
const OVERSIZED: usize = 8 << 20;
/// The HTTP/2 connection preface, and an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0whatever";
/// HEADERS of stream 1 without END_HEADERS.
const UNENDED_HEAD: &[u8] = b"\0\0\x01\x01\0\0\0\0\x01\x83";
/// A CONTINUATION frame without END_HEADERS: `:method POST`, repeated.
const MORE_HEAD: &[u8] = b"\0\0\x08\x09\0\0\0\0\x01\x83\x83\x83\x83\x83\x83\x83\x83";
/// Size of a listed value, in bytes.
const VALUE_BYTES: usize = 4 << 10;

/// An attack.
#[derive(Clone, Copy)]
enum Attack {
    /// This many connections send these bytes, and then nothing.
    Hold(usize, &'static [u8]),
    /// A few connections send the preface and the first bytes, then repeat the second as fast as
    /// possible.
    Flood(&'static [u8], &'static [u8]),
    /// Requests that are all far too large.
    Oversized,
    /// This many clients request all keys, again and again.
    Lists(usize),
    /// Clients begin a TLS handshake and leave when the server has computed its part, repeatedly.
    Handshakes,
}

pub(super) fn run(cluster: &Cluster, args: &StrainArgs) -> Outcome<Vec<String>> {
    let keys = (args.list_mib << 20) / VALUE_BYTES as u64;
    Fill::all(data::keys(keys), VALUE_BYTES).run(cluster)?;
    let connections = args.connections;
    let half_head = b"GET /version HTTP/1.1\r\nhost: x\r\nx-";
    let attacks = [
        (format!("{connections} idle connections"), Attack::Hold(connections, PREFACE)),
        (format!("{connections} half headers"), Attack::Hold(connections, half_head)),
        (format!("pings on {FLOODS} connections"), Attack::Flood(b"", PING)),
        (format!("endless headers on {FLOODS}"), Attack::Flood(UNENDED_HEAD, MORE_HEAD)),
        (format!("{} MiB requests on {FLOODS}", OVERSIZED >> 20), Attack::Oversized),
        (format!("{} lists of {} MiB", args.lists, args.list_mib), Attack::Lists(args.lists)),
        (format!("TLS handshakes on {HANDSHAKERS}"), Attack::Handshakes),
    ];
    let before = terms(cluster)?;
    let mut lines = Vec::new();
    for (what, attack) in attacks {
        let answered = Arc::new(AtomicU64::new(0));
        let clients = async || attack.carry_out(cluster, &answered).await;
        let Effect { latencies, memory, .. } =
            measure(cluster, args, &what, clients, || std::thread::sleep(SETTLING))?;
        lines.push(match answered.load(Ordering::Relaxed) {
            0 => format!("{latencies}   {memory}"),
            count => format!("{latencies}   {memory}   {count} answered"),
        });
    }
    let elections = if terms(cluster)? == before { "no" } else { "AN" };
    lines.push(format!("{elections} election"));
    Ok(lines)
}

/// The Raft term of each member.
fn terms(cluster: &Cluster) -> Outcome<Vec<u64>> {
    let term = |number| {
        cluster.ask_at(number, async |connection| {
            Ok(connection.maintenance().status(StatusRequest {}).await?.into_inner().raft_term)
        })
    };
    (0..cluster.client_addrs.len()).map(term).collect()
}

impl Attack {
    /// Runs the attack until the runtime ends, and counts the successful answers.
    async fn carry_out(self, cluster: &Cluster, answered: &Arc<AtomicU64>) -> Outcome<()> {
        let addr = cluster.client_addrs[0];
        let target = cluster.target()?;
        let mut held = Vec::new();
        match self {
            Self::Hold(count, bytes) => {
                for _ in 0..count {
                    let mut stream = TcpStream::connect(addr).await?;
                    stream.write_all(bytes).await?;
                    held.push(stream);
                }
            }
            Self::Flood(opening, more) => {
                for _ in 0..FLOODS {
                    tokio::spawn(flood(addr, opening, more));
                }
            }
            Self::Oversized => {
                for _ in 0..FLOODS {
                    tokio::spawn(ask_for_too_much(target.clone()));
                }
            }
            Self::Lists(count) => {
                let list = Unread::new("/etcdserverpb.KV/Range", &data::everything());
                let mut connection = target.line(0).await?;
                for number in 0..count {
                    if number % LISTS == LISTS - 1 {
                        connection = target.line(0).await?;
                    }
                    let list = list.clone();
                    let connection = connection.clone();
                    let answered = answered.clone();
                    tokio::spawn(async move {
                        while list.call(&connection).await.is_ok() {
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                    });
                }
            }
            Self::Handshakes => {
                let addr = cluster.tls_addrs[0];
                let hello = client_hello()?;
                for _ in 0..HANDSHAKERS {
                    tokio::spawn(begin_handshakes(addr, hello.clone(), answered.clone()));
                }
            }
        }
        std::future::pending().await
    }
}

/// The first message of a TLS client. Repeating it costs the client no computation.
fn client_hello() -> Outcome<Vec<u8>> {
    let config = client_builder().with_root_certificates(RootCertStore::empty());
    let config = Arc::new(config.with_no_client_auth());
    let mut hello = Vec::new();
    ClientConnection::new(config, "localhost".try_into()?)?.write_tls(&mut hello)?;
    Ok(hello)
}

async fn begin_handshakes(addr: SocketAddr, hello: Vec<u8>, answered: Arc<AtomicU64>) {
    loop {
        let Ok(mut stream) = TcpStream::connect(addr).await else { continue };
        // A handshake's answer begins like its request, unlike an alert. The unread rest makes
        // the close a reset, which frees the client's port at once.
        if stream.write_all(&hello).await.is_ok() && stream.read_u8().await.ok() == Some(hello[0]) {
            answered.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn flood(addr: SocketAddr, opening: &'static [u8], more: &'static [u8]) {
    let more = more.repeat(500);
    let opening = [PREFACE, opening].concat();
    loop {
        // A client that is disconnected connects again.
        let Ok(stream) = TcpStream::connect(addr).await else { continue };
        let (mut answers, mut requests) = stream.into_split();
        let reading = async {
            let mut bytes = vec![0; 64 << 10];
            while matches!(answers.read(&mut bytes).await, Ok(read) if read > 0) {}
        };
        let writing = async {
            let mut is_open = requests.write_all(&opening).await.is_ok();
            while is_open {
                is_open = requests.write_all(&more).await.is_ok();
            }
        };
        tokio::join!(reading, writing);
    }
}

/// Sends an oversized request, is refused, and repeats it.
async fn ask_for_too_much(target: Arc<Target>) {
    let key = Bytes::from_static(b"large");
    let value = vec![b'x'; OVERSIZED].into();
    let put = PutRequest { key, value, ..PutRequest::default() };
    let put = Unread::new("/etcdserverpb.KV/Put", &put);
    loop {
        let Ok(connection) = target.line(0).await else { continue };
        while !connection.is_closed() {
            // The refusal is expected.
            let _ = put.call(&connection).await;
        }
    }
}
