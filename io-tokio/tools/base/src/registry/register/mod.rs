//! `quorate register`: holds the key of an instance while its checks pass.
//!
//! ```text
//!   checks --> Health --wanted?--> Registration --calls--> cluster
//!   a signal --> withdraw --> --drain --> stop the command --> its exit code
//!   other signals --> Service --socket--> supervisor --> the command's processes
//! ```

mod check;
mod holder;
pub(super) mod registration;
mod service;
mod signals;
pub(super) mod supervisor;

use std::ffi::OsString;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use futures_util::future::join_all;
use quorate_io_tokio::transport::Dialer;
use rustix::process::Signal;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::link::Link;
use super::shell;
use super::state::{Address, Host, Name};
use crate::client::{ClusterArgs, Session};
use crate::command_line::Failure;
use crate::command_line::flags::duration;
use check::Check;
use holder::KeyHolder;
use registration::Health;
use service::Service;

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "register",
    about = "Registers an instance of a service while its checks pass, and again after any loss.",
    after_help = "Example:\n  quorate register web.example.test 192.0.2.7:8080 --check /health -- \
                  ./server"
)]
pub(super) struct Arguments {
    /// domain name of the service, such as web.example.test
    name: Name,
    /// HOST:PORT at which clients reach this instance
    address: Address,
    /// seconds after which the instance vanishes if this command cannot renew it
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    ttl: Duration,
    /// share of the load in SRV records [default: 100]
    #[arg(long, value_name = "N")]
    weight: Option<NonZero<u16>>,
    /// priority in SRV records; clients prefer the lowest [default: 10]
    #[arg(long, value_name = "N")]
    priority: Option<NonZero<u16>>,
    /// label for lists, Prometheus and templates; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// name of the instance within its service [default: its address, with dashes]
    #[arg(long)]
    id: Option<String>,
    /// prefix of the key
    #[arg(long, default_value = "/skydns/")]
    prefix: String,
    /// tcp, grpc or /PATH at the instance's address; a URL with http, https, tcp, grpc or grpcs; or
    /// cmd:COMMAND. May be repeated: all must pass
    #[arg(long)]
    check: Vec<String>,
    /// pause between checks
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = positive)]
    check_interval: Duration,
    /// time limit of a check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = positive)]
    check_timeout: Duration,
    /// passed checks in a row after which the instance is registered
    #[arg(long, value_name = "N", default_value = "2")]
    rise: NonZero<u32>,
    /// failed checks in a row after which it is withdrawn
    #[arg(long, value_name = "N", default_value = "3")]
    fall: NonZero<u32>,
    /// CA certificates for checks over TLS [default: the system's]
    #[arg(long, value_name = "FILE")]
    check_cacert: Option<PathBuf>,
    /// do not verify the instance's certificate in checks
    #[arg(long)]
    check_insecure: bool,
    /// time for clients to notice the withdrawal, before the command is stopped
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration)]
    drain: Duration,
    /// time that the command's processes have to stop, before they are killed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    stop_timeout: Duration,
    /// signal that stops the command, such as USR1 for HAProxy; it also asks this command to stop
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = signals::parse_stop)]
    stop_signal: Signal,
    /// command that is the instance; signals are passed on to it, and its exit status is returned
    #[arg(last = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn positive(text: &str) -> Result<Duration, String> {
    Some(duration(text)?).filter(|it| !it.is_zero()).ok_or_else(|| "it must be above 0".into())
}

fn seconds(text: &str) -> Result<Duration, String> {
    let time = text.parse().map(Duration::from_secs).or_else(|_| duration(text)).ok();
    let is_sensible = |it: &Duration| it.subsec_nanos() == 0 && (1..=86400).contains(&it.as_secs());
    time.filter(is_sensible).ok_or_else(|| "write whole seconds, from 1 to 86400".into())
}

fn label(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.map(|(name, value)| (name.into(), value.into())).ok_or_else(|| "write NAME=VALUE".into())
}

impl Arguments {
    /// The key and the value, in SkyDNS's format.
    fn record(&self) -> Result<(Bytes, Bytes), String> {
        if matches!(self.address.host, Host::Ip(ip) if ip.is_unspecified()) {
            return Err(format!("clients cannot reach {}; name this host's address", self.address));
        }
        let usual = || self.address.to_string();
        let name = self.name.child(&self.id.clone().unwrap_or_else(usual))?;
        let key =
            format!("{}/{}", self.prefix.trim_end_matches('/'), name.path().trim_end_matches('/'));
        let mut value = json!({ "host": self.address.host.to_string(), "port": self.address.port });
        for (field, number) in [("weight", self.weight), ("priority", self.priority)] {
            number.inspect(|number| value[field] = number.get().into());
        }
        for (name, text) in &self.label {
            value["labels"][name] = text.as_str().into();
        }
        Ok((key.into(), value.to_string().into()))
    }

    /// Runs the checks for ever, and says whether the instance is healthy.
    async fn follow_health(
        &self,
        checks: &[Check],
        dialer: &Dialer,
        healthy: &watch::Sender<bool>,
    ) {
        let mut health = Health::new(self.rise.get(), self.fall.get());
        let mut logged = None;
        healthy.send_replace(checks.is_empty());
        while !checks.is_empty() {
            let results =
                join_all(checks.iter().map(|it| it.run(dialer, self.check_timeout))).await;
            let failed = (1..).zip(results).find_map(|(n, it)| Some((n, it.err()?)));
            match &failed {
                Some((check, error)) if failed != logged => warn!(check, error, "a check failed"),
                None if logged.is_some() => info!("all checks passed"),
                _ => {}
            }
            if let Some(is_healthy) = health.handle(failed.is_none()) {
                healthy.send_replace(is_healthy);
            }
            logged = failed;
            sleep(self.check_interval).await;
        }
        std::future::pending().await
    }
}

pub(super) async fn run(args: Arguments, session: &Session) -> Result<(), Failure> {
    let (key, value) = args.record().map_err(Failure::new)?;
    let parse = |(number, text): (u32, &String)| {
        let wrong = |why| Failure::new(format!("--check number {number}: {why}"));
        Check::parse(text, &args.address).map_err(wrong)
    };
    let checks = (1..).zip(&args.check).map(parse).collect::<Result<Vec<_>, _>>()?;
    let dialer = check::dialer(args.check_cacert.as_deref(), args.check_insecure);
    let dialer = dialer.map_err(Failure::new)?;
    let mut holder = KeyHolder::new(Link::new(session).await?, key, value, args.ttl);
    let service = Service::start(&args.command, args.stop_signal).await;
    let mut service =
        service.map_err(|it| Failure::new(format!("cannot start the command: {it}")))?;
    tokio::spawn(quorate_io_tokio::keep_task_running("reaper", shell::reap_orphans));

    let (healthy, wanted) = watch::channel(false);
    let outcome = tokio::select! {
        biased;
        _ = service.next() => Ok(()),
        failure = holder.hold(wanted) => Err(failure),
        () = args.follow_health(&checks, &dialer, &healthy) => Ok(()),
    };
    let drain = tokio::select! {
        biased;
        () = service.stop_requested() => Duration::ZERO,
        withdrawn = timeout(session.within().unwrap_or(Duration::MAX), holder.withdraw()) => {
            if withdrawn.is_err() {
                warn!("could not withdraw the instance; trying again until the end");
            }
            args.drain
        }
    };
    let stop = async {
        let _ = timeout(drain, service.drain()).await;
        service.stop(args.stop_timeout).await
    };
    let retry = async {
        holder.withdraw().await;
        std::future::pending().await
    };
    let code = tokio::select! {
        biased;
        code = stop => code,
        code = retry => code,
    };
    outcome?;
    if code == 0 { Ok(()) } else { Err(Failure { code, ..Failure::already_reported() }) }
}
