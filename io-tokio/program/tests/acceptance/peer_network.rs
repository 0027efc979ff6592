//! Members behind real proxies and dead addresses, and the reasons that they give for a failure.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use prost::Message as _;
use quorate_proto::peer::Envelope;
use quorate_proto::peer::peer_client::PeerClient;

use crate::data_dirs::with_mounts;
use crate::support::api::Api;
use crate::support::files::{MIB, noise};
use crate::support::following::Following;
use crate::support::machines::{Machines, Secret};
use crate::support::offline::{outcome, text};
use crate::support::{
    Cluster, Member, Options, assert_eventually, find_client, free_addr, http2, reference_etcd,
    require_quorate, wait_for_some,
};

/// A proxy in its HTTP mode. It passes only requests for the name `localhost`.
struct Proxy {
    address: SocketAddr,
    _process: Following,
}

impl Proxy {
    fn haproxy(dir: &Path, target: SocketAddr) -> Self {
        let address = free_addr();
        let config = format!(
            "global\n maxconn 100\n\
             defaults\n mode http\n retries 0\n\
             frontend peers\n bind {address}\n\
             use_backend member if {{ hdr_beg(host) localhost: }}\n\
             backend member\n server only {target}\n"
        );
        Self::start(dir, address, "haproxy", &["-db", "-f"], &config)
    }

    fn nginx(dir: &Path, target: SocketAddr) -> Self {
        let address = free_addr();
        let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let folders = folders.map(|kind| format!("{kind}_temp_path .;")).concat();
        let config = format!(
            "daemon off; master_process off; pid {address}.pid; events {{}}
             http {{ access_log off; {folders}
               server {{ listen {address} default_server; return 404; }}
               server {{ listen {address}; server_name localhost; location / {{
                 proxy_pass http://{target}; proxy_http_version 1.1;
                 proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
             }} }} }}"
        );
        Self::start(dir, address, "nginx", &["-e", "stderr", "-p", text(dir), "-c"], &config)
    }

    fn start(dir: &Path, address: SocketAddr, name: &str, flags: &[&str], config: &str) -> Self {
        let file = dir.join(format!("{}.conf", address.port()));
        fs::write(&file, config).unwrap();
        let mut command = Command::new(find_client(name));
        command.args(flags).arg(file);
        let process = Following::start(command);
        let error = || TcpStream::connect(address).err().map(|_| process.error_output());
        assert_eventually(&None, error);
        Self { address, _process: process }
    }

    fn url(&self) -> String {
        format!("http://localhost:{}", self.address.port())
    }
}

/// A port that drops new connections as a firewall does, because its backlog is full.
fn silent_port(address: SocketAddr) -> (TcpListener, TcpStream) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let _entered = runtime.enter();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address).unwrap();
    (socket.listen(0).unwrap().into_std().unwrap(), TcpStream::connect(address).unwrap())
}

/// Prepares machines without TLS, and without a list of members.
fn plain_machines(count: usize, flags: &[&str]) -> Cluster {
    require_quorate();
    let mut cluster = Cluster::prepare(0, &Options::with_flags(flags));
    cluster.members = (0..count).map(|number| cluster.prepare_joiner(number)).collect();
    cluster
}

/// Makes two members found a cluster with these peer URLs.
fn found_at(cluster: &mut Cluster, urls: &[String; 2]) {
    for (member, url) in cluster.members.iter_mut().zip(urls) {
        member.replace_flag("initial-advertise-peer-urls", url);
        member.replace_flag("initial-cluster", &format!("m0={},m1={}", urls[0], urls[1]));
    }
    cluster.start_all();
}

fn assert_machine_joins_by_snapshot(start_proxy: fn(&Path, SocketAddr) -> Proxy) {
    let mut cluster = plain_machines(2, &["--snapshot-count=3", "--snapshot-catchup-entries=1"]);
    let proxies = [0, 1].map(|at| start_proxy(cluster.dir(), cluster.members[at].peer));
    for (member, proxy) in cluster.members.iter_mut().zip(&proxies) {
        member.replace_flag("initial-advertise-peer-urls", &proxy.url());
        member.replace_flag("join", &proxies[0].url());
        member.replace_flag("initial-voters", "1");
    }
    let [founder, joiner] = &mut cluster.members[..] else { unreachable!() };
    founder.start();
    // The snapshot is larger than a body that nginx accepts.
    for number in 0..12 {
        founder.api().put_until_acked(&number.to_string(), &noise(number, 200_000));
    }
    founder.wait_for_log_cut(5);
    joiner.start();
    joiner.wait_for_log("applied snapshot");
    assert_eq!(joiner.api().range_all(true).unwrap().count, 12);
    assert!(!joiner.log().contains("HTTP/1.1 proxy"), "{}", joiner.log());
}

#[test]
#[release_tier(covered_by = "peer_network::machine_joins_by_snapshot_through_nginx")]
fn machine_joins_by_snapshot_through_haproxy() {
    assert_machine_joins_by_snapshot(Proxy::haproxy);
}

#[test]
fn machine_joins_by_snapshot_through_nginx() {
    assert_machine_joins_by_snapshot(Proxy::nginx);
}

#[test]
fn etcd_member_is_recognised_behind_haproxy() {
    let mut cluster = plain_machines(2, &[]);
    cluster.members[1].program = reference_etcd::find();
    let proxies = [0, 1].map(|at| Proxy::haproxy(cluster.dir(), cluster.members[at].peer));
    found_at(&mut cluster, &proxies.each_ref().map(Proxy::url));
    cluster.members[0].api().put_until_acked("key", b"value");
}

#[test]
fn members_and_ctl_pass_over_dead_addresses_of_a_name() {
    let mut cluster = plain_machines(2, &[]);
    let hosts = [1, 2, 3, 9].map(|last| format!("127.0.0.{last} member.test\n"));
    fs::write(cluster.dir().join("hosts"), hosts.concat()).unwrap();
    let program = with_mounts(cluster.dir(), "mount --bind hosts /etc/hosts");
    let mut silent = Vec::new();
    for member in &mut cluster.members {
        member.program.clone_from(&program);
        for (kind, port) in [("peer", member.peer.port()), ("client", member.client.port())] {
            member
                .replace_flag(&format!("listen-{kind}-urls"), &format!("http://127.0.0.9:{port}"));
            silent.push([1, 2, 3].map(|last| silent_port(([127, 0, 0, last], port).into())));
        }
    }
    let by_name = |address: SocketAddr| format!("http://member.test:{}", address.port());
    let urls = [0, 1].map(|at| by_name(cluster.members[at].peer));
    found_at(&mut cluster, &urls);
    let words = ["ctl", "--endpoints", &by_name(cluster.members[0].client), "put", "key", "value"];
    assert_eventually(&Ok(()), || outcome(Command::new(&program).args(words)).map(drop));
}

/// Starts a machine that lists these URLs, and waits until it gives each reason for its URL.
fn assert_reasons(machine: &mut Member, expected: &[(String, &str)]) {
    let urls: Vec<&str> = expected.iter().map(|(url, _)| url.as_str()).collect();
    machine.replace_flag("join", &format!("{},{}", machine.peer_url(), urls.join(",")));
    machine.replace_flag("initial-voters", "3");
    machine.spawn();
    for (url, reason) in expected {
        let is_reason = |rest: &str| rest.split(". ").next().unwrap().contains(reason);
        let has_reason = |log: &String| log.split(&format!("{url}: ")).skip(1).any(is_reason);
        assert_eventually(&None, || Some(machine.log()).filter(|log| !has_reason(log)));
    }
}

#[test]
fn waiting_machine_tells_faults_of_network_and_proxies_apart() {
    let mut cluster = plain_machines(1, &[]);
    let down = free_addr();
    let silent = free_addr();
    let [haproxy, nginx] = [Proxy::haproxy, Proxy::nginx].map(|start| start(cluster.dir(), down));
    let _silent = silent_port(silent);
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    // The resolver refuses so long a label without asking a server.
    let unknown = format!("http://{}.test:2380", "a".repeat(64));
    let expected = [
        (format!("http://{down}"), "connection refused; nothing listens there"),
        (format!("http://{silent}"), "no connection within 1s; the host is down, or a firewall"),
        (format!("http://{}", hung.local_addr().unwrap()), "connected, but no answer within 2 s"),
        (unknown, ".test does not resolve"),
        (haproxy.url(), "a proxy answers 503 Service Unavailable; the member behind it is down"),
        (nginx.url(), "a proxy answers 502 Bad Gateway; the member behind it is down"),
        (format!("http://{}", nginx.address), "it answers 404 Not Found; this is not the peer"),
    ];
    assert_reasons(&mut cluster.members[0], &expected);
}

#[test]
fn waiting_machine_tells_faults_of_tls_apart() {
    let mut machines = Machines::new(1, 3, &[]);
    let other = Secret::new();
    let mut plain = plain_machines(1, &[]);
    machines[1].replace_flag("secret-file", text(&other.file));
    machines[1].spawn();
    machines.start(&[0]);
    let without_tls = (format!("http://{}", machines[0].peer), "no answer in plain HTTP");
    assert_reasons(&mut plain.members[0], &[without_tls]);
    let [own, others] = [&machines.secret, &other].map(|secret| {
        let content = fs::read_to_string(&secret.file).unwrap();
        content.trim_end().rsplit('-').next().unwrap().to_owned()
    });
    let another = format!("the other side has another secret, {others};");
    let expected = [
        (machines[1].peer_url(), another.as_str()),
        (machines[0].url(), "has the same secret, but this is the wrong one of its ports"),
        (format!("https://{}", plain.members[0].peer), "the server does not use TLS"),
    ];
    assert_reasons(&mut machines[2], &expected);
    machines[2].wait_for_log(&format!("{own}; give all members the same file"));
}

/// Sends a request and then 24 MiB of a longer message, unless the member refuses it.
fn leave_unfinished(member: &Member, start: &[u8]) -> TcpStream {
    let mut stream = http2::connect(member.peer);
    let _ = stream.write_all(start).and_then(|()| stream.write_all(&vec![0; 24 << 20]));
    stream
}

#[test]
#[release_tier(covered_by = "io-tokio/src/transport/peers/message_budget.rs")]
fn unfinished_messages_of_many_connections_share_one_bound() {
    require_quorate();
    const LENGTH: u32 = 25 << 20;
    let cluster = Cluster::start_steady(1, &["--memory-limit-bytes=536870912"]);
    let member = &cluster.members[0];
    let header = wait_for_some("a status", || member.api().status().ok()?.header);
    let cluster_id = header.cluster_id;
    let to = header.member_id;
    let greeting = Envelope { cluster_id, from: 7, to, ..Envelope::default() }.encode_to_vec();
    let upgrade = "GET /quorate/peer HTTP/1.1\r\nConnection: upgrade\r\n\
                   Upgrade: quorate-frames/1\r\n\r\n";
    let lengths = [greeting.len() as u32, LENGTH].map(u32::to_be_bytes);
    let frame = [upgrade.as_bytes(), &lengths[0], &greeting, &lengths[1]].concat();
    let post = format!(
        "POST /raft HTTP/1.1\r\nX-Etcd-Cluster-ID: {cluster_id:x}\r\nX-Server-From: 7\r\n\
         X-Server-Version: 3.7.0\r\nContent-Length: {LENGTH}\r\n\r\n"
    );
    let before = member.peak_bytes();
    for start in [&frame[..], post.as_bytes()] {
        let _open = std::thread::scope(|scope| {
            let senders = [(); 16].map(|()| scope.spawn(|| leave_unfinished(member, start)));
            senders.map(|sender| sender.join().unwrap())
        });
        let grown = member.peak_bytes().saturating_sub(before);
        assert!(grown < 256 * MIB, "{} MiB", grown / MIB);
    }
    member.wait_for_log("unfinished messages leave no room for one of 26214400 bytes");
    let api = Api::new(member.peer);
    let envelope = Envelope { peer_urls: vec!["a".repeat(33 << 20)], ..Envelope::default() };
    let mut client = PeerClient::new(api.channel());
    let refusal = api.wait(client.deliver(tokio_stream::iter([envelope]))).unwrap_err();
    assert!(refusal.message().contains("exceeds the receiver's limit of 33554432"), "{refusal}");
}
