//! Measures `quorate discover`: queries a second beside CoreDNS, both on one etcd, and the time
//! from a write in a cluster of Quorate to its answer in DNS.
//!
//! ```text
//! $ .ci/clients --release && cargo build --release -p quorate -p quorate-benches
//! $ target/release/discovery
//! ```
#![allow(clippy::print_stdout, reason = "the figures are its output")]

use std::error::Error;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, MessageBuilder, Name};
use quorate_benches::processes::{Running, free_ports, member_flags};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest,
};
use tonic::transport::Channel;

type Outcome<T> = Result<T, Box<dyn Error>>;

const SIZES: [u32; 2] = [1_000, 100_000];
const INSTANCES_PER_SERVICE: u32 = 5;
const PUTS_PER_TXN: u32 = 100;
/// Changes of each kind that are timed.
const CHANGES: u32 = 1_000;
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Parser)]
#[command(about = "Measures quorate discover beside CoreDNS. It needs dnsperf.")]
struct Args {
    #[arg(long, default_value = "target/release/quorate")]
    quorate: PathBuf,
    #[arg(long, default_value = "target/reference-etcd/etcd")]
    etcd: PathBuf,
    #[arg(long, default_value = "target/coredns/coredns")]
    coredns: PathBuf,
    /// runs of dnsperf, of which the median counts
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// length of each run
    #[arg(long, default_value_t = 3)]
    seconds: u32,
}

fn start(program: &Path, dir: &Path, flags: &str) -> Outcome<Running> {
    let path = program.canonicalize().map_err(|error| format!("{}: {error}", program.display()))?;
    let mut command = Command::new(path);
    command.args(flags.split(' ')).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(Running(command.spawn()?))
}

/// Starts members, and connects to the first. Also returns their endpoints.
async fn cluster(
    program: &Path,
    dir: &Path,
    size: usize,
) -> Outcome<(Vec<Running>, String, Channel)> {
    let ports = free_ports(2 * size)?;
    let (clients, peers) = ports.split_at(size);
    // The members run in `dir`, whose path may have spaces.
    let member = |n| start(program, dir, &member_flags(n, clients, peers, ".".as_ref()).join(" "));
    let members = (0..size).map(member).collect::<Outcome<_>>()?;
    let urls: Vec<_> = clients.iter().map(|address| format!("http://{address}")).collect();
    let channel = Channel::from_shared(urls[0].clone())?.connect_lazy();
    let begun = Instant::now();
    while let Err(status) = grant(&channel).await {
        if begun.elapsed() > WAIT_MAX {
            return Err(status);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok((members, urls.join(","), channel))
}

async fn grant(channel: &Channel) -> Outcome<i64> {
    let request = LeaseGrantRequest { ttl: 3600, id: 0 };
    Ok(LeaseClient::new(channel.clone()).lease_grant(request).await?.into_inner().id)
}

fn name(instance: u32) -> String {
    format!("s{}.example.test", instance / INSTANCES_PER_SERVICE)
}

fn put(instance: u32, lease: i64) -> PutRequest {
    let key = format!("/skydns/test/example/s{}/i{instance}", instance / INSTANCES_PER_SERVICE);
    let host = std::net::Ipv4Addr::from_bits(10 << 24 | instance);
    let value = format!(r#"{{"host":"{host}","port":8080,"labels":{{"zone":"eu-central-1a"}}}}"#);
    PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() }
}

async fn fill(channel: &Channel, size: u32, has_leases: bool) -> Outcome<()> {
    for first in (0..size).step_by(PUTS_PER_TXN as usize) {
        let lease = if has_leases { grant(channel).await? } else { 0 };
        let op = |n| RequestOp { request: Some(Request::RequestPut(put(n, lease))) };
        let success = (first..first + PUTS_PER_TXN).map(op).collect();
        KvClient::new(channel.clone()).txn(TxnRequest { success, ..Default::default() }).await?;
    }
    Ok(())
}

/// Asks until the answer has this code.
fn wait_for(server: SocketAddr, name: &str, code: Rcode) -> Outcome<()> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((name.parse::<Name<Vec<u8>>>()?, Rtype::A))?;
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let begun = Instant::now();
    let mut answer = [0; 512];
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    while begun.elapsed() < WAIT_MAX {
        socket.send_to(query.as_slice(), server)?;
        if socket.recv(&mut answer).is_ok()
            && Message::from_slice(&answer)?.header().rcode() == code
        {
            return Ok(());
        }
        std::thread::sleep(Duration::from_micros(100));
    }
    Err(format!("{server} did not answer {code} for {name}").into())
}

fn discover(args: &Args, dir: &Path, endpoints: &str, size: u32) -> Outcome<(Running, SocketAddr)> {
    let address = free_ports(1)?[0];
    let flags = format!(
        "discover --zone example.test --listen-dns {address} --endpoints {endpoints} \
         --state-file state"
    );
    let running = start(&args.quorate, dir, &flags)?;
    wait_for(address, &name(size - 1), Rcode::NOERROR).map(|()| (running, address))
}

/// Runs dnsperf, and returns queries a second. All answers must be good.
fn dnsperf(args: &Args, dir: &Path, server: SocketAddr) -> Outcome<f64> {
    let flags = format!("-s 127.0.0.1 -p {} -d queries -l {}", server.port(), args.seconds);
    let output = Command::new("dnsperf").args(flags.split(' ')).current_dir(dir).output();
    let text = String::from_utf8(output.map_err(|error| format!("dnsperf: {error}"))?.stdout)?;
    let field = |name| text.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
    let codes =
        field("Response codes:").filter(|it| it.starts_with("NOERROR") && !it.contains(','));
    Ok(codes.and(field("Queries per second:")).ok_or(&text[..])?.parse()?)
}

async fn measure_queries(args: &Args) -> Outcome<()> {
    let mut running = Vec::new();
    let mut runs = Vec::new();
    for size in SIZES {
        let dir = tempfile::tempdir()?;
        let (members, endpoint, channel) = cluster(&args.etcd, dir.path(), 1).await?;
        // With leases, CoreDNS would make one more call for each record.
        fill(&channel, size, false).await?;
        let query = |n: u32| format!("{} A\n", name(n.wrapping_mul(2_654_435_761) % size));
        fs::write(dir.path().join("queries"), (0..100_000).map(query).collect::<String>())?;
        let theirs = free_ports(1)?[0];
        let config = format!(
            "example.test:{} {{\nbind 127.0.0.1\netcd {{\nendpoint {endpoint}\n}}\n}}",
            theirs.port()
        );
        fs::write(dir.path().join("Corefile"), config)?;
        let coredns = start(&args.coredns, dir.path(), "-conf Corefile")?;
        wait_for(theirs, &name(0), Rcode::NOERROR)?;
        let (discover, ours) = discover(args, dir.path(), &endpoint, size)?;
        running.extend(members.into_iter().chain([coredns, discover]));
        runs.push((size, [(ours, Vec::new()), (theirs, Vec::new())], dir));
    }
    for round in 1..=args.rounds {
        eprintln!("dnsperf, round {round} of {}", args.rounds);
        for (_, servers, dir) in &mut runs {
            for (server, rates) in servers {
                rates.push(dnsperf(args, dir.path(), *server)?);
            }
        }
    }
    drop(running);
    println!("instances  discover, queries/s  CoreDNS, queries/s  ratio");
    for (size, servers, _) in runs {
        let [ours, theirs] = servers.map(|(_, rates)| quantile(rates, 50));
        println!("{size:>9}  {ours:>19.0}  {theirs:>18.0}  {:>5.1}", ours / theirs);
    }
    Ok(())
}

/// Times changes of a service's only instance, from before the call until DNS has them.
async fn measure_changes(args: &Args, size: u32) -> Outcome<()> {
    let dir = tempfile::tempdir()?;
    let (_members, endpoints, channel) = cluster(&args.quorate, dir.path(), 3).await?;
    fill(&channel, size, true).await?;
    let (_discover, server) = discover(args, dir.path(), &endpoints, size)?;
    let mut kv = KvClient::new(channel.clone());
    let mut leases = LeaseClient::new(channel.clone());
    let mut times = [("put", Vec::new()), ("delete", Vec::new()), ("revoke", Vec::new())];
    for _ in 0..CHANGES {
        let id = grant(&channel).await?;
        let delete = DeleteRangeRequest { key: put(size, id).key, ..Default::default() };
        for kind in [0, 1, 0, 2] {
            let begun = Instant::now();
            match kind {
                0 => drop(kv.put(put(size, id)).await?),
                1 => drop(kv.delete_range(delete.clone()).await?),
                _ => drop(leases.lease_revoke(LeaseRevokeRequest { id }).await?),
            }
            let code = if kind == 0 { Rcode::NOERROR } else { Rcode::NXDOMAIN };
            wait_for(server, &name(size), code)?;
            times[kind].1.push(begun.elapsed().as_secs_f64() * 1e3);
        }
    }
    for (kind, times) in times {
        let [median, p99] = [50, 99].map(|percent| quantile(times.clone(), percent));
        println!("{size:>9} instances: a {kind} is in DNS after {median:.1} ms, p99 {p99:.1} ms");
    }
    Ok(())
}

fn quantile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let args = Args::parse();
    measure_queries(&args).await?;
    for size in SIZES {
        measure_changes(&args, size).await?;
    }
    Ok(())
}
