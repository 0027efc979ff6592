//! The least that a put to three members with TLS can cost: its records of TLS, system calls and
//! syncs, without HTTP/2, raft or a store. Each member is one thread that blocks.
//!
//! ```text
//!   client --put--> leader: sync --append--> follower: sync --answer--> leader --answer--> client
//!                          '--the appends of 5 ms--> other follower: sync
//! ```
//!
//! Concurrent puts all arrive together at the leader, and share each step.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_benches::DiskFloor;
use quorate_test_support::tls::{client_builder, server_builder};
use quorate_tools::bench::members::write_certificates;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConnection, RootCertStore, ServerConnection, StreamOwned};

use crate::Outcome;

const BATCH_INTERVAL: Duration = Duration::from_millis(5);
const ANSWER: [u8; 16] = [0; 16];

type Caller = StreamOwned<ClientConnection, TcpStream>;
type Callee = StreamOwned<ServerConnection, TcpStream>;

#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// Number of puts that arrive together.
    pub(crate) puts: usize,
    pub(crate) value_bytes: usize,
    pub(crate) rate: Option<u64>,
    pub(crate) lasts: Duration,
}

/// Returns the number of puts, and the processor time of the three members.
pub(crate) fn measure(load: Load, dir: &Path) -> Outcome<(f64, Duration)> {
    let dir = tempfile::tempdir_in(dir)?;
    let member =
        || Outcome::Ok((connect(dir.path())?, DiskFloor::new(tempfile::tempfile_in(&dir)?)?));
    let start = |((caller, callee), disk), followers| {
        (caller, std::thread::spawn(move || serve(callee, disk, followers)))
    };
    let (first, one) = start(member()?, None);
    let (second, other) = start(member()?, None);
    let (mut client, leader) = start(member()?, Some([first, second]));
    let puts = vec![7; load.puts * load.value_bytes];
    let begun = Instant::now();
    let mut count = 0.0;
    while begun.elapsed() < load.lasts {
        let due = Duration::from_secs_f64(load.rate.map_or(0.0, |rate| count / rate as f64));
        std::thread::sleep(due.saturating_sub(begun.elapsed()));
        send(&mut client, &puts)?;
        receive(&mut client)?;
        count += load.puts as f64;
    }
    drop(client);
    let times = [leader, one, other].map(|it| it.join().map_err(|_| "a member panicked")?);
    Ok((count, times.into_iter().sum::<Outcome<_>>()?))
}

/// Serves until the caller has left, and returns this thread's processor time.
fn serve(
    mut caller: Callee,
    mut disk: DiskFloor,
    mut followers: Option<[Caller; 2]>,
) -> Outcome<Duration> {
    let mut batch = Vec::new();
    let mut sent_at = None::<Instant>;
    while let Ok(puts) = receive(&mut caller) {
        if let Some([first, second]) = &mut followers {
            send(first, &puts)?;
            batch.extend_from_slice(&puts);
            if sent_at.is_none_or(|at| at.elapsed() >= BATCH_INTERVAL) {
                sent_at.replace(Instant::now()).map(|_| receive(second)).transpose()?;
                send(second, &std::mem::take(&mut batch))?;
            }
        }
        disk.write(&puts)?;
        followers.as_mut().map(|[first, _]| receive(first)).transpose()?;
        send(&mut caller, &ANSWER)?;
    }
    followers.as_mut().map(|[_, second]| receive(second)).transpose()?;
    let times = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(Duration::from_nanos(times.split(' ').next().unwrap_or_default().parse()?))
}

fn send(to: &mut impl Write, bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(&[&bytes.len().to_le_bytes(), bytes].concat())?;
    to.flush()
}

fn receive(from: &mut impl Read) -> std::io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    from.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_le_bytes(length)];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// A client's certificate costs only in the handshake, so this connection has none.
fn connect(dir: &Path) -> Outcome<(Caller, Callee)> {
    let files = write_certificates(dir)?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(files.cacert)?)?;
    let client = client_builder().with_root_certificates(roots).with_no_client_auth();
    let cert = CertificateDer::from_pem_file(files.cert)?;
    let key = PrivateKeyDer::from_pem_file(files.key)?;
    let server = server_builder().with_no_client_auth().with_single_cert(vec![cert], key)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, from) = listener.accept()?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let caller = StreamOwned::new(ClientConnection::new(Arc::new(client), from.ip().into())?, near);
    Ok((caller, StreamOwned::new(ServerConnection::new(Arc::new(server))?, far)))
}
