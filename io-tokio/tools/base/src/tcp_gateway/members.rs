//! Follows the cluster's member list, and keeps it in a file for the next start.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use quorate_io_tokio::address::{Address, Url};
use quorate_io_tokio::resolver;
use quorate_proto::etcdserverpb::{Member, MemberListRequest};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::{info, warn};

use super::pool::Pool;
use super::roster::Listing;
use crate::client::{CallError, Calls as _, Client, is_transient};
use crate::command_line::part_file::PartFile;

/// Interval at which the members are listed.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit of a list, with the login.
const LIST_WITHIN: Duration = Duration::from_secs(3);
/// Most URLs that are taken from a list.
const URLS_MAX: usize = 64;

/// The source of member lists.
pub(super) struct Members {
    pub(super) client: Client,
    /// The gateway's own addresses.
    pub(super) listen: Vec<SocketAddr>,
    pub(super) state_file: Option<PathBuf>,
    /// The flags that name the cluster. A file that was written with others is ignored.
    pub(super) given: String,
    /// Pause after the cluster has refused the gateway's user.
    pub(super) refusal_pause: Duration,
}

/// The content of the state file.
#[derive(Default, Deserialize, PartialEq, Serialize)]
struct Saved {
    given: String,
    cluster: u64,
    endpoints: Vec<String>,
}

impl Members {
    /// Reads the list that an earlier process has saved.
    pub(super) fn load(&self) -> Option<Listing> {
        let path = self.state_file.as_ref().filter(|path| path.exists())?;
        let saved = std::fs::read(path).and_then(|it| Ok(serde_json::from_slice::<Saved>(&it)?));
        let saved = saved.inspect_err(|error| warn!(%error, "cannot read the state file")).ok()?;
        let urls = saved.endpoints.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let listing = Listing { cluster: saved.cluster, members: Vec::new(), urls };
        (saved.given == self.given).then_some(listing)
    }

    async fn save(&self, saved: &Saved) {
        let Some(path) = self.state_file.clone() else { return };
        let bytes = serde_json::to_vec(saved).expect("texts and numbers can be encoded");
        let write = move || {
            let mut file = PartFile::create(&path)?;
            file.write(&bytes)?;
            file.complete()
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(error, "cannot write the state file; a restart will not know the new members");
        }
    }

    /// Updates the pool, forever.
    pub(super) async fn follow(&self, pool: &RefCell<Pool>) {
        let mut saved = Saved::default();
        loop {
            let fit = pool.borrow().fit();
            if !fit.is_empty() {
                let source = &fit[rand::random_range(0..fit.len())];
                let followed = self.follow_at(source, pool, &mut saved).await;
                if let Some(error) = followed.err().filter(|error| !is_transient(error)) {
                    warn!(%error, "cannot follow the member list; set --user, or a user's --cert");
                    sleep(self.refusal_pause).await;
                }
            }
            sleep(LIST_INTERVAL).await;
        }
    }

    /// Takes lists from one member while it serves.
    async fn follow_at(
        &self,
        source: &Url,
        pool: &RefCell<Pool>,
        saved: &mut Saved,
    ) -> Result<(), CallError> {
        let client = self.client.at(&source.to_string());
        while pool.borrow().fit().contains(source) {
            let listing = self.list(&client, source).await?;
            if pool.borrow().roster().cluster != Some(listing.cluster) {
                break;
            }
            pool.borrow_mut().handle_listing(&listing);
            let endpoints = pool.borrow().roster().current().map(Url::to_string).collect();
            let current = Saved { given: self.given.clone(), cluster: listing.cluster, endpoints };
            if current != *saved {
                self.save(&current).await;
                info!(endpoints = current.endpoints.join(","), "following the cluster's members");
                *saved = current;
            }
            sleep(LIST_INTERVAL).await;
        }
        Ok(())
    }

    async fn list(&self, client: &Client, source: &Url) -> Result<Listing, CallError> {
        let request = MemberListRequest { linearizable: true };
        let list = client.send_once(Some(LIST_WITHIN), &request).await?;
        let mut urls = BTreeSet::new();
        for url in member_urls(&list.members, source) {
            if !self.is_gateway(&url.place).await {
                urls.insert(url);
            }
        }
        let cluster = list.header.map_or(0, |header| header.cluster_id);
        Ok(Listing { cluster, members: list.members.iter().map(|it| it.id).collect(), urls })
    }

    /// Whether a connection to this address would come back to the gateway.
    async fn is_gateway(&self, place: &Address) -> bool {
        let Address::Port { host, port } = place else { return false };
        let Some(own) = self.listen.iter().find(|own| own.port() == *port) else { return false };
        let found = resolver::resolve(host, *port).await;
        found.into_iter().flatten().any(|address| {
            // Only an address of this machine can be bound.
            self.listen.contains(&address)
                || (own.ip().is_unspecified() && UdpSocket::bind((address.ip(), 0)).is_ok())
        })
    }
}

/// The advertised URLs that can lead from here to one member, with the protocol of `source`.
fn member_urls(members: &[Member], source: &Url) -> Vec<Url> {
    let all = || members.iter().flat_map(|member| &member.client_ur_ls).take(URLS_MAX);
    // An address of several members is that of a load balancer, or of another gateway.
    let unique = all().filter(|url| all().filter(|other| other == url).count() == 1);
    let is_suitable = |url: &Url| {
        let Address::Port { host, .. } = &url.place else { return false };
        !["", "0.0.0.0", "::"].contains(&host.as_str())
            && url.is_secure == source.is_secure
            && (source.place.is_local() || !url.place.is_local())
    };
    unique.filter_map(|url| Url::parse(url).ok()).filter(is_suitable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_that_lead_elsewhere_are_left_out() {
        let member = |urls: &str| Member {
            client_ur_ls: urls.split(' ').map(String::from).collect(),
            ..Member::default()
        };
        let members = [
            member("http://a:1 https://a:2 http://shared:1 unix://a"),
            member("http://localhost:1 http://0.0.0.0:1 http://shared:1"),
        ];
        let both = [Url::http("a", 1), Url::http("localhost", 1)];
        assert_eq!(member_urls(&members, &both[0]), both[..1]);
        assert_eq!(member_urls(&members, &both[1]), both);
    }
}
