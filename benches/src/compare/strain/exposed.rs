//! Hostile or careless clients: measures the cost of their connections and requests for others.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::{PutRequest, StatusRequest};
use quorate_tools::bench::Target;
use quorate_tools::bench::work::Unread;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::{beside, until};
use crate::Outcome;
use crate::cli::StrainArgs;
use crate::data::{self, Fill};
use crate::paced::{Turns, paced};
use crate::servers::Cluster;

/// Time for which an attack runs before puts are measured.
const SETTLING: Duration = Duration::from_secs(2);
/// Number of flooding connections.
const FLOODS: usize = 8;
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
    ];
    let before = terms(cluster)?;
    let mut lines = Vec::new();
    for (what, attack) in attacks {
        lines.push(measure(cluster, args, &what, attack)?);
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

fn measure(cluster: &Cluster, args: &StrainArgs, what: &str, attack: Attack) -> Outcome<String> {
    let answered = AtomicU64::new(0);
    let attack = async |is_over: &AtomicBool| attack.carry_out(cluster, is_over, &answered).await;
    let (turns, before, more) = Turns::take_with_memory(
        cluster,
        args.rounds,
        || paced(cluster, args.seconds),
        || {
            beside(attack, || {
                std::thread::sleep(SETTLING);
                paced(cluster, args.seconds)
            })
        },
    )?;
    let answered = match answered.load(Ordering::Relaxed) {
        0 => String::new(),
        count => format!("   {count} answered"),
    };
    let memory = format!("memory {before:.0} MiB and {more:.0} more");
    Ok(format!("{}   {memory}{answered}", turns.describe(what)))
}

impl Attack {
    /// Runs the attack until `is_over`, and counts the successful answers.
    async fn carry_out(
        self,
        cluster: &Cluster,
        is_over: &AtomicBool,
        answered: &AtomicU64,
    ) -> Outcome<()> {
        let (addr, target) = (cluster.client_addrs[0], cluster.target()?);
        // Requests in progress at the end are dropped with the set.
        let mut attackers = JoinSet::new();
        let (answers, mut received) = tokio::sync::mpsc::unbounded_channel();
        match self {
            Self::Hold(count, bytes) => {
                for _ in 0..count {
                    let mut stream = TcpStream::connect(addr).await?;
                    stream.write_all(bytes).await?;
                    attackers.spawn(async move {
                        std::future::pending::<()>().await;
                        drop(stream);
                    });
                }
            }
            Self::Flood(opening, more) => {
                for _ in 0..FLOODS {
                    attackers.spawn(flood(addr, opening, more));
                }
            }
            Self::Oversized => {
                for _ in 0..FLOODS {
                    attackers.spawn(ask_for_too_much(target.clone()));
                }
            }
            Self::Lists(count) => {
                let list = Unread::new("/etcdserverpb.KV/Range", &data::everything());
                let mut connection = target.line(0).await?;
                for number in 0..count {
                    if number % LISTS == LISTS - 1 {
                        connection = target.line(0).await?;
                    }
                    let (list, connection, answers) =
                        (list.clone(), connection.clone(), answers.clone());
                    attackers.spawn(async move {
                        while list.call(&connection).await.is_ok() && answers.send(()).is_ok() {}
                    });
                }
            }
        }
        until(is_over).await;
        while received.try_recv().is_ok() {
            answered.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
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
    let (key, value) = (Bytes::from_static(b"large"), vec![b'x'; OVERSIZED].into());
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
