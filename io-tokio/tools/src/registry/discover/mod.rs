//! `quorate discover`: serves the registry over DNS and HTTP, from memory.
//!
//! ```text
//!   main thread: reader --> registry <-- dns-udp threads, dns-tcp thread, http thread
//! ```

mod pages;
mod sockets;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use quorate_io_tokio::server::raise_descriptors;

use super::dns::Zones;
use super::link::Link;
use super::reader::{KeyRange, Reader, ReaderArgs};
use super::state::{Name, Registry, Source};
use super::state_file::StateFile;
use crate::command_line::flags::duration;
use crate::command_line::{Failure, signals};
use crate::ctl::{ClusterArgs, Session};
use sockets::Responder;

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "discover",
    about = "Answers DNS and HTTP queries for registered services, also while the cluster is away.",
    after_help = "Example:\n  quorate discover --zone example.test --listen-dns 127.0.0.1:8600\n  \
                  dig @127.0.0.1 -p 8600 web.example.test SRV"
)]
pub(super) struct Arguments {
    /// domain to answer for; may be repeated. Formats without domains appear in the first
    #[arg(long, required = true, value_delimiter = ',')]
    zone: Vec<Name>,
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

pub(super) async fn run(words: Arguments, session: &Session) -> Result<(), Failure> {
    let mut ended = signals::ended()?;
    let domain = words.zone.iter().find(|zone| !zone.is_reverse()).cloned().unwrap_or_default();
    let sources = words.reader.sources.source.iter();
    let sources = sources.map(|it: &Source| it.clone().below(domain.clone())).collect();
    let mut registry = Registry::new(sources, words.reader.policy());
    if words.zone.iter().any(Name::is_reverse) {
        registry = registry.with_pointers();
    }
    let ranges = KeyRange::of_sources(&registry);
    let mut reader = Reader::new(Link::new(session).await?, registry);
    reader.keep_in(StateFile::new(&words.reader, &reader, "")?);
    reader.set_ranges(&ranges);

    let own = words.listen_dns.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified());
    let ttl = u32::try_from(words.dns_ttl.as_secs()).unwrap_or(u32::MAX);
    let zones = Zones::new(&words.zone, ttl, &own.collect::<Vec<IpAddr>>());
    let zones = zones.map_err(|why| Failure::new(format!("--zone: {why}")))?;
    let responder = Arc::new(Responder::new(zones, reader.shared.clone(), words.rate_limit));
    let descriptors = raise_descriptors();
    let _threads = sockets::serve(&responder, &words.listen_dns)?;
    let follow = async {
        loop {
            reader.step(None).await?;
        }
    };
    let outcome = tokio::select! {
        biased;
        () = ended.wait() => Ok(()),
        failed = pages::serve(responder.clone(), words.listen_http, descriptors / 2) => failed,
        failed = follow => failed,
    };
    reader.close().await;
    outcome
}
