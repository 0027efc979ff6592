//! Log outputs, signals, environments and proxies that etcd runs with.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    Cluster, DEADLINE, Options, READY, free_addr, program, require_quorate, wait_for, wire,
};

/// A named pipe, which is read only on demand.
struct Pipe(File);

impl Pipe {
    fn new(path: &Path) -> Self {
        mkfifoat(CWD, path, Mode::RWXU).unwrap();
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Self(rustix::fs::open(path, flags, Mode::empty()).unwrap().into())
    }

    fn fill(&mut self) {
        while self.0.write(b"\n").is_ok() {}
    }

    fn read_until(&mut self, words: &str) {
        let mut read = Vec::new();
        wait_for(words, || {
            // It ends with an error when the pipe is empty.
            let _ = self.0.read_to_end(&mut read);
            String::from_utf8_lossy(&read).contains(words)
        });
    }
}

/// A member that logs to a full pipe and to its usual file. It logs requests for unknown hosts.
fn member_with_full_pipe() -> (Cluster, Pipe) {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let path = cluster.dir().join("pipe");
    let mut pipe = Pipe::new(&path);
    let member = &mut cluster.members[0];
    pipe.fill();
    member.replace_flag("log-outputs", &format!("{},stderr", path.display()));
    member.replace_flag("host-whitelist", &format!("{},test,localhost,x", member.client.ip()));
    cluster.start_prepared();
    (cluster, pipe)
}

#[test]
fn blocked_log_output_drops_and_counts_lines() {
    require_quorate();
    let (cluster, mut pipe) = member_with_full_pipe();
    let member = &cluster.members[0];
    let dropped = || member.metric("quorate_log_dropped_lines_total");
    assert_eq!(dropped(), 0.0);
    let request = format!("GET /version HTTP/1.1\r\nHost: {}\r\n\r\n", "h".repeat(50_000));
    for _ in 0..30 {
        assert_eq!(wire::Exchange::raw(member.client, &request, b"").code(DEADLINE), Some(421));
    }
    member.api().put("key", Vec::new()).unwrap();
    assert!(dropped() >= 10.0, "{}", dropped());
    let logged = || member.log().matches("DNS rebinding").count();
    wait_for("all lines in the other output", || logged() == 30);
    pipe.read_until("dropped log lines");
}

#[test]
fn last_lines_reach_an_output_that_is_read_late() {
    require_quorate();
    let (mut cluster, mut pipe) = member_with_full_pipe();
    let member = &mut cluster.members[0];
    // The member gives up an output that takes nothing for a second.
    let flush = member.hold("log-flush");
    member.signal(Signal::TERM);
    flush.wait_until_reached();
    pipe.read_until("\n");
    drop(flush);
    pipe.read_until("closed etcd server");
    assert_eq!(member.wait_for_exit().signal(), Some(Signal::TERM.as_raw()));
}

#[test]
fn member_ends_although_its_log_is_never_read() {
    require_quorate();
    let (mut cluster, _pipe) = member_with_full_pipe();
    cluster.members[0].stop();
}

#[test]
fn log_output_may_be_a_file_url() {
    let mut cluster = Cluster::prepare(1, &Options::default());
    let path = cluster.dir().join("own.log");
    let member = &mut cluster.members[0];
    member.replace_flag("log-outputs", &format!("file://{}", path.display()));
    member.spawn();
    wait_for(READY, || fs::read_to_string(&path).is_ok_and(|log| log.contains(READY)));
}

#[test]
fn signals_have_the_effect_that_they_have_on_etcd() {
    use Signal as S;
    let mut cluster = Cluster::start_steady(1, &[]);
    let member = &mut cluster.members[0];
    let timers = [S::ALARM, S::VTALARM, S::PROF, S::XCPU];
    for signal in [S::USR1, S::USR2, S::PIPE, S::IO, S::POWER, S::XFSZ].into_iter().chain(timers) {
        member.signal(signal);
        let put = member.api().put("key", Vec::new());
        assert!(put.is_ok() && !member.has_ended(), "{signal:?}");
    }
    member.signal(Signal::QUIT);
    assert_eq!(member.wait_for_exit().code(), Some(2));
}

#[test]
fn environment_need_not_be_unicode() {
    let mut server = Command::new(program());
    // Settings are checked after the environment is read.
    server.arg("--election-timeout=1").env("NOTE", OsStr::from_bytes(b"caf\xe9"));
    assert_eq!(server.output().unwrap().status.code(), Some(1));
}

/// Forwards HTTP/1.1, and refuses the preface of HTTP/2.
async fn http1_proxy(listener: TcpListener, target: SocketAddr, passes_upgrades: bool) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut first = Vec::new();
            while !first.ends_with(b"\r\n\r\n") {
                first.push(client.read_u8().await?);
            }
            let is_upgrade = String::from_utf8_lossy(&first).contains("upgrade:");
            if first.starts_with(b"PRI") || is_upgrade && !passes_upgrades {
                return client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            }
            let mut server = TcpStream::connect(target).await?;
            server.write_all(&first).await?;
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        });
    }
}

/// Prepares a cluster whose second member is reached at the address that is returned.
fn behind_proxy(size: usize, options: &Options) -> (Cluster, SocketAddr) {
    let mut cluster = Cluster::prepare(size, options);
    let proxy = free_addr();
    let direct = cluster.members[1].peer_url();
    let url = format!("http://{proxy}");
    cluster.members[1].replace_flag("initial-advertise-peer-urls", &url);
    for member in &mut cluster.members {
        let all = member.flag("initial-cluster").unwrap().replace(&direct, &url);
        member.replace_flag("initial-cluster", &all);
    }
    (cluster, proxy)
}

#[test]
#[release_tier(covered_by = "peer_network::machine_joins_by_snapshot_through_nginx")]
async fn messages_and_snapshots_pass_an_http1_proxy() {
    require_quorate();
    let (mut cluster, proxy) = behind_proxy(3, &Options::calm(&[]));
    tokio::spawn(http1_proxy(
        TcpListener::bind(proxy).await.unwrap(),
        cluster.members[1].peer,
        true,
    ));
    let waiting = move || {
        cluster.start_all();
        cluster.members[1].kill();
        fs::remove_dir_all(cluster.members[1].flag("data-dir").unwrap()).unwrap();
        cluster.members[0].api().put_until_acked("key", b"value");
        cluster.members[1].start();
        cluster.members[1].wait_for_log("applied snapshot");
        cluster.members[1].api().put_until_acked("key", b"other");
    };
    tokio::task::spawn_blocking(waiting).await.unwrap();
}

#[test]
async fn member_behind_a_proxy_without_upgrades_is_named_in_the_log() {
    require_quorate();
    const WARNING: &str = "remote peer is behind a proxy that speaks only HTTP/1.1";
    let (mut cluster, proxy) = behind_proxy(2, &Options::default());
    let target = cluster.members[1].peer;
    cluster.members.iter_mut().for_each(|member| member.spawn());
    // The first failure, which alone is logged, has another cause.
    cluster.members[0].wait_for_log("peer became inactive");
    tokio::spawn(http1_proxy(TcpListener::bind(proxy).await.unwrap(), target, false));
    let waiting = move || {
        cluster.members[0].wait_for_log(WARNING);
        assert!(!cluster.members[1].log().contains(WARNING));
        // Another kind of proxy takes HTTP/2, and passes calls on over HTTP/1.1.
        wire::ask(target, "POST /call", "Content-Type: application/grpc\r\n", b"");
        cluster.members[1].wait_for_log("not work through an HTTP/1.1 proxy");
    };
    tokio::task::spawn_blocking(waiting).await.unwrap();
}
