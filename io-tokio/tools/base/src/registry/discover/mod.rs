//! `quorate discover`: serves the registry over DNS and HTTP, from memory.
//!
//! ```text
//!   main thread: readers --> registries <-- dns-udp threads, dns-tcp thread, http thread
//! ```

mod pages;
mod sockets;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use futures_util::future::join_all;
use quorate_io_tokio::process::raise_descriptors;

use super::datacenters::{ReaderArgs, Registries, follow_each};
use super::dns::{Rules, Zones};
use super::reader::Reader;
use crate::client::{ClusterArgs, Session};
use crate::command_line::flags::duration;
use crate::command_line::{Failure, signals};
pub(super) use pages::UNREAD;
use sockets::Responder;

const ZONE: &str =
    "domain to answer for; may be repeated. Formats without domains appear in the first";

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "discover",
    about = "Answers DNS and HTTP queries for registered services, also while the cluster is away.",
    after_help = "Example:\n  quorate discover --zone example.test --listen-dns 127.0.0.1:8600\n  \
                  dig @127.0.0.1 -p 8600 web.example.test SRV"
)]
#[command(mut_arg("zone", |it| it.required(true).help(ZONE)))]
pub(super) struct Arguments {
    /// address for DNS over UDP and TCP; may be repeated
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8600", value_parser = address)]
    #[arg(value_delimiter = ',')]
    listen_dns: Vec<SocketAddr>,
    /// address for /services, /prometheus, /health and /metrics
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    listen_http: Option<SocketAddr>,
    /// time for which resolvers may keep an answer, unless its value has a ttl
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    dns_ttl: Duration,
    /// most records of one name and type in an answer; larger services get a changing selection.
    /// BIND refuses more than 100. 0 for no limit
    #[arg(long, value_name = "N", default_value_t = 100)]
    dns_records_max: usize,
    /// answer a service whose hosts are all names outside the zones with a CNAME, so that it has an
    /// address. Its SRV records are then only at _NAME._tcp
    #[arg(long)]
    alias_outside_hosts: bool,
    /// UDP answers a second to one network, above which its clients are sent to TCP; 0 for no
    /// limit [default: 1000, and no limit on loopback]
    #[arg(long, value_name = "N")]
    rate_limit: Option<u32>,
    #[command(flatten)]
    reader: ReaderArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Parses an address to listen on. A port alone is on loopback.
fn address(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix("localhost:").unwrap_or(text).parse();
    let local = port.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let advice = "write IP:PORT, such as 127.0.0.1:8600, or 0.0.0.0:53 for all interfaces";
    local.or_else(|_| text.parse()).map_err(|_| advice.into())
}

pub(super) async fn run(args: Arguments, session: &Session) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let mut readers = args.reader.readers(session, "").await?;
    let own = args.listen_dns.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified());
    let rules = Rules {
        ttl: u32::try_from(args.dns_ttl.as_secs()).unwrap_or(u32::MAX),
        records_max: Some(args.dns_records_max).filter(|it| *it > 0).unwrap_or(usize::MAX),
        aliases_outside_hosts: args.alias_outside_hosts,
    };
    let names: Vec<_> = readers.iter().filter_map(|it| it.link.datacenter.as_deref()).collect();
    let own: Vec<IpAddr> = own.collect();
    let zones = Zones::new(&args.reader.datacenters.sources.zone, &names, &own, rules);
    let zones = zones.map_err(|why| Failure::new(format!("--zone: {why}")))?;
    let responder = Arc::new(Responder::new(zones, Registries::of(&readers), args.rate_limit));
    let descriptors = raise_descriptors();
    let _threads = sockets::serve(&responder, &args.listen_dns)?;
    let outcome = tokio::select! {
        biased;
        () = ended.wait() => Ok(()),
        failed = pages::serve(responder.clone(), args.listen_http, descriptors / 2) => failed,
        failure = follow_each(&mut readers) => Err(failure),
    };
    join_all(readers.into_iter().map(Reader::close)).await;
    outcome
}
