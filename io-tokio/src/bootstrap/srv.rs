//! Members of a new cluster, from DNS SRV records.
//!
//! Records name hosts and ports, not members. The record that resolves to this member's advertised
//! address gets its name. The others are numbered, since members are identified by their URLs.
//!
//! See etcd v3.7.1 `client/pkg/srv/srv.go` (GetCluster), `server/embed/config.go`
//! (GetDNSClusterNames)

use tracing::{info, warn};

use super::{BootstrapError, resolve};
use crate::address::{Url, parse_members};
use crate::cli::SrvNames;
use crate::cli::settings::Settings;
use crate::srv;

/// Returns the members from the records of both services, with and without TLS.
pub(super) async fn members(
    settings: &Settings,
    names: &SrvNames,
) -> Result<Vec<(String, Vec<Url>)>, BootstrapError> {
    let mut listed = Vec::new();
    let mut reasons = Vec::new();
    for is_secure in [true, false] {
        let service = srv::service("etcd-server", is_secure, &names.service_name);
        match srv::look_up(&service, is_secure, &names.domain).await {
            Ok(found) => listed.extend(name(settings, found.iter().map(|target| &target.url))),
            Err(why) => {
                reasons.push(format!("error querying DNS SRV records for _{service} {why}"))
            }
        }
    }
    if !reasons.is_empty() {
        warn!(reason = reasons.join("; "), "failed to resolve during SRV discovery");
    }
    if listed.is_empty() {
        return Err(BootstrapError::NoRecords(reasons.join("; ")));
    }
    for node in &listed {
        info!(node, "got bootstrap from DNS for etcd-server");
    }
    let members = parse_members(&listed.join(","));
    let members = members.map_err(|error| BootstrapError::NoRecords(error.to_string()))?;
    if members.iter().all(|(name, _)| *name != settings.name) {
        return Err(BootstrapError::NotInRecords(settings.name.clone()));
    }
    Ok(members)
}

/// Names each URL, in the form of `--initial-cluster`.
fn name<'a>(settings: &Settings, urls: impl Iterator<Item = &'a Url>) -> Vec<String> {
    let own = |url: &Url| {
        let at = resolve(url);
        settings
            .advertise_peer
            .iter()
            .find(|own| *own == url || (at.is_some() && resolve(own) == at))
    };
    let mut others = 0..;
    let named = urls.filter_map(|url| match own(url) {
        Some(own) if own.is_secure != url.is_secure => {
            warn!(%url, expected = %own, "ignored an SRV record: its scheme is not this member's");
            None
        }
        Some(_) => Some(format!("{}={url}", settings.name)),
        None => others.next().map(|number: u32| format!("{number}={url}")),
    });
    named.collect()
}
