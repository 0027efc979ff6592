//! Finds out which members run etcd in the cluster that this member is joining.

use futures_util::future::join_all;
use quorate_core::ids::MemberId;
use quorate_core::membership::check_etcd_version;

use super::{Bootstrap, BootstrapError};
use crate::address::Url;
use crate::transport::Dialer;
use crate::transport::peers::{Versions, versions_of};
use crate::version::minor;

/// Versions of etcd clusters that this member can join.
const ETCD_VERSIONS: [&str; 2] = ["3.6", "3.7"];

/// Finds out which members run etcd, and checks that this member supports their version. If any
/// member runs etcd, those that do not answer are assumed to run etcd as well.
pub(super) async fn find_etcd(
    dialer: &Dialer,
    found: Bootstrap,
) -> Result<Bootstrap, BootstrapError> {
    let others = found.peers.iter().filter(|peer| peer.id != found.member);
    let requests = others.map(async |peer| {
        let url = peer.peer_urls.first().and_then(|url| Url::parse(url).ok());
        let versions = match &url {
            Some(url) => versions_of(dialer, url).await,
            None => None,
        };
        (peer.id, versions)
    });
    let answers: Vec<(MemberId, Option<Versions>)> = join_all(requests).await;
    let all_versions = answers.iter().filter_map(|(_, versions)| versions.as_ref());
    let Some(first) = all_versions.clone().find(|versions| versions.is_etcds()) else {
        return Ok(found);
    };
    if !ETCD_VERSIONS.contains(&minor(first.of_cluster())) {
        return Err(BootstrapError::OtherVersion(first.of_cluster().to_owned()));
    }
    if let Some(old) =
        all_versions.clone().find(|it| it.is_etcds() && check_etcd_version(&it.server).is_err())
    {
        return Err(BootstrapError::OtherVersion(old.server.clone()));
    }
    let is_etcd = |versions: &Option<Versions>| versions.as_ref().is_none_or(Versions::is_etcds);
    let members = answers.iter().filter(|(_, versions)| is_etcd(versions));
    let etcd_members = members.map(|(member, _)| *member).collect();
    Ok(Bootstrap { etcd_members, ..found })
}

#[cfg(test)]
mod tests;
