//! Flags that find members in DNS, for the tools that forward to members.

use std::sync::Arc;

use clap::Args;
use quorate_io_tokio::srv::{Target, clients};
use quorate_io_tokio::tls::{Keyring, Security, Source};
use quorate_io_tokio::transport::Dialer;
use tracing::{info, warn};

/// The flags that find members in DNS.
#[derive(Args, Debug)]
pub(crate) struct Domain {
    /// domain whose SRV records name the members
    #[arg(long, default_value = "")]
    discovery_srv: String,
    /// service name of the cluster, if the domain has several
    #[arg(long, default_value = "")]
    discovery_srv_name: String,
    /// accept members from DNS without verifying the domain's certificate
    #[arg(long)]
    insecure_discovery: bool,
}

impl Domain {
    /// Returns the members from DNS. Unless `--insecure-discovery` is given, only those with a
    /// certificate of the domain.
    pub(crate) async fn members(&self, trusted_ca: Source) -> Result<Vec<Target>, String> {
        let domain = &self.discovery_srv;
        if domain.is_empty() {
            return Ok(Vec::new());
        }
        let found = clients(domain, &self.discovery_srv_name).await?;
        let urls: Vec<_> = found.iter().map(|target| target.url.to_string()).collect();
        info!(srv_server = domain, endpoints = urls.join(","), "discovered cluster from SRV");
        if self.insecure_discovery {
            return Ok(found);
        }
        let is_named = !trusted_ca.path.as_os_str().is_empty();
        let trusted_ca = is_named.then_some(trusted_ca);
        let keyring = Keyring::open("members", Security { trusted_ca, ..Security::default() })?;
        let dialer = Dialer::new(Arc::new(keyring)).expecting(domain.clone());
        let mut good = Vec::new();
        let mut reasons = Vec::new();
        for target in found {
            match dialer.check(&target.url).await {
                Ok(()) => good.push(target),
                Err(why) => reasons.push(why),
            }
        }
        if !reasons.is_empty() {
            warn!(reason = reasons.join(","), "failed to validate discovered endpoints");
        }
        Ok(good)
    }
}
