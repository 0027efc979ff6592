//! The initial cluster: derives ids from URLs, and refuses memberships that cannot work.
//!
//! Every initial member computes the same ids from the same flags, without asking the others.
//!
//! Invariants
//! - Members are sorted by id, without duplicates.
//! - This member is among them, with exactly the URLs it advertises.
//!
//! Other ways to start:
//! - `first_start`: lets the core decide between founding and joining, with `questions` to peers.
//! - `lifecycle`: drives the core's state machine for that, and for `lifecycle_runner`.
//! - `restorer`: reads the backup meanwhile, if the core asks for that.
//! - `join`: finds the members that run etcd.
//! - `discovery`: finds the other members at a discovery service, if the flags name none.
//! - `srv`: finds them in DNS.
//! - `force_new_cluster`: makes one member the whole cluster after the others are lost.
//! - `replay`: applies a stopped member's log, for tools and for `force_new_cluster`.
//! - `lifecycle_runner`: lets the core check, while a member runs, whether it has its cluster's
//!   data.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`, `server/config/config.go`

#[doc(hidden)]
pub use crate::released::bootstrap::*;
#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_bootstrap::*;

mod discovery;
mod first_start;
pub mod force_new_cluster;
mod join;
mod lifecycle;
pub mod lifecycle_runner;
mod questions;
pub mod replay;
mod restorer;
mod srv;

pub use crate::ids::{cluster_id, member_id};
pub(crate) use first_start::{Network, first_start};
pub(crate) use restorer::Restorer;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_core::config::Peer;
use quorate_core::ids::{ClusterId, MemberId};
use quorate_core::lifecycle::{Identity, Lifecycle};
use quorate_core::start::Start;

use crate::address::{Address, Url};
use crate::cli::settings::Settings;
use crate::resolver;
use crate::transport::Dialer;
use crate::transport::peers::SharedLifecycle;

/// The initial cluster, as this member sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// This member.
    pub member: MemberId,
    /// The cluster.
    pub cluster: ClusterId,
    /// All members: the initial ones by id, or those of the cluster that is joined.
    pub peers: Vec<Peer>,
    /// Whether this start creates the cluster.
    pub is_new: bool,
    /// Whether this member may have served before.
    pub has_served: bool,
    /// When joining a cluster: its members that run etcd, or that may do so.
    pub etcd_members: Vec<MemberId>,
}

/// The reason why the cluster cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The initial cluster does not include this member's name.
    #[error(
        "couldn't find local name \"{0}\" in the initial cluster configuration; add it to \
         --initial-cluster or change --name"
    )]
    LocalNameMissing(String),
    /// Two members share a URL.
    #[error("initial cluster {0} has duplicate url; give every member peer URLs of its own")]
    DuplicateUrl(String),
    /// `--initial-cluster` lists a URL that this member does not advertise.
    #[error(
        "--initial-cluster lists this member at {0}, but --initial-advertise-peer-urls says {1}; \
         make both name the same URLs"
    )]
    NotAdvertised(String, String),
    /// This member advertises a URL that `--initial-cluster` does not list.
    #[error(
        "--initial-advertise-peer-urls says {0}, but --initial-cluster lists only {1}; make both \
         name the same URLs"
    )]
    NotListed(String, String),
    /// No member of the running cluster answers.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from \
         the given URLs ({0}); check that a member of --initial-cluster runs and can be reached"
    )]
    CannotAsk(String),
    /// The running cluster has more or fewer members.
    #[error(
        "member count is unequal: --initial-cluster names {0}, the running cluster has {1}; run \
         `member add` first if this member is new, then name the members that `member list` shows"
    )]
    CountMismatch(String, String),
    /// Members of the running cluster run an etcd with which this one cannot work.
    #[error(
        "cannot join an etcd cluster of version \"{0}\": upgrade all its members to 3.6.14, 3.7.1 \
         or later first, and wait until `endpoint status` shows that version everywhere"
    )]
    OtherVersion(String),
    /// The running cluster has no such member.
    #[error(
        "error validating peerURLs: no member of the running cluster has {0}; run `member add` \
         first if this member is new, then name the URLs that `member list` shows"
    )]
    NoMatch(String),
    /// The discovery service refuses this member.
    #[error(
        "discovery failed: {0}; do not reuse a discovery token: generate a new one, and write the \
         cluster's size to /_etcd/registry/<token>/_config/size before its members start"
    )]
    Discovery(String),
    /// DNS has no usable records of members.
    #[error("{0}; check the records of --discovery-srv, and --discovery-srv-name")]
    NoRecords(String),
    /// The DNS records do not include this member.
    #[error(
        "cannot find local etcd member \"{0}\" in SRV records; add one that leads to a URL of \
         --initial-advertise-peer-urls, for the service of that URL's scheme"
    )]
    NotInRecords(String),
    /// Two members that registered at the discovery service share a URL.
    #[error("discovery cluster {0} has duplicate url; give every member peer URLs of its own")]
    DuplicateDiscovered(String),
}

impl Bootstrap {
    /// Checks the initial cluster that the flags name, and computes its ids.
    pub fn of(settings: &Settings) -> Result<Self, BootstrapError> {
        let own = check_initial(settings)?;
        Ok(new_cluster(settings, own, &settings.initial_cluster))
    }

    /// Determines the cluster of a member that has no data yet: from the flags, from DNS, from a
    /// discovery service, or from the running cluster. It does not look for a running cluster if
    /// the flags say `new`; opening a member does.
    pub(crate) async fn determine(
        settings: &Settings,
        dialer: &Dialer,
    ) -> Result<Self, BootstrapError> {
        let (settings, named) = describe(settings).await?;
        if settings.is_new_cluster {
            return Ok(named);
        }
        let lifecycle = new_lifecycle(&settings, None);
        let flags = first_start::flags(&settings, named);
        lifecycle.with(|lifecycle, now| lifecycle.start(Start::new(flags, None, now)));
        let outcome = first_start::decide(&settings, &lifecycle, dialer, None).await;
        first_start::conclude(&settings, dialer, outcome).await
    }
}

/// Creates the `Lifecycle`, the state machine that decides which cluster a starting process belongs
/// to. `stored` is the identity of its data directory, if it has one.
pub(crate) fn new_lifecycle(settings: &Settings, stored: Option<Identity>) -> Arc<SharedLifecycle> {
    let mut autopilot = settings.autopilot.clone();
    // A member without --join needs these, too.
    autopilot.name.clone_from(&settings.name);
    autopilot.election_timeout = settings.election_timeout;
    SharedLifecycle::new(Lifecycle::new(autopilot, stored, rand::random()))
}

/// Returns the cluster that the flags, DNS or a discovery service name, and the settings with the
/// members from DNS.
async fn describe(settings: &Settings) -> Result<(Cow<'_, Settings>, Bootstrap), BootstrapError> {
    let settings = with_srv_members(settings).await?;
    let mut named = Bootstrap::of(&settings)?;
    if let Some(service) = settings.discovery.as_ref().filter(|_| settings.is_new_cluster) {
        let discovered =
            discovery::meet(service, named.member, &show(&settings.initial_cluster)).await?;
        check_urls_differ(&discovered)
            .map_err(|_| BootstrapError::DuplicateDiscovered(show(&discovered)))?;
        named = new_cluster(&settings, named.member, &discovered);
    }
    Ok((settings, named))
}

/// Returns the settings, with the members from DNS if the flags ask for them.
async fn with_srv_members(settings: &Settings) -> Result<Cow<'_, Settings>, BootstrapError> {
    let Some(names) = &settings.srv_names else { return Ok(Cow::Borrowed(settings)) };
    let initial_cluster = srv::members(settings, names).await?;
    Ok(Cow::Owned(Settings { initial_cluster, ..settings.clone() }))
}

/// Returns this member's id if the flags agree about this member.
fn check_initial(settings: &Settings) -> Result<MemberId, BootstrapError> {
    let local = settings
        .initial_cluster
        .iter()
        .find(|(name, _)| *name == settings.name)
        .ok_or_else(|| BootstrapError::LocalNameMissing(settings.name.clone()))?;
    check_urls_differ(&settings.initial_cluster)?;
    check_advertised(settings, &local.1)?;
    Ok(member_id(&texts(&local.1), &settings.token))
}

/// Describes a new cluster with these members. `has_served` is true as the safe default: only other
/// members can confirm that this one has never served.
fn new_cluster(settings: &Settings, member: MemberId, members: &[(String, Vec<Url>)]) -> Bootstrap {
    let mut peers = peers_of(settings, members);
    if settings.srv_names.is_some() {
        // All founders must write the same first entries, and each knows only its own name.
        peers.iter_mut().zip(0..).for_each(|(peer, number)| peer.name = u32::to_string(&number));
    }
    let cluster = cluster_id(peers.iter().map(|peer| peer.id));
    Bootstrap { member, cluster, peers, is_new: true, has_served: true, etcd_members: Vec::new() }
}

/// Returns these members, sorted by the IDs that they get as initial members of a new cluster.
pub(crate) fn peers_of(settings: &Settings, members: &[(String, Vec<Url>)]) -> Vec<Peer> {
    let peer = |(name, urls): &(String, Vec<Url>)| {
        let peer_urls = texts(urls);
        Peer { id: member_id(&peer_urls, &settings.token), name: name.clone(), peer_urls }
    };
    let mut peers: Vec<Peer> = members.iter().map(peer).collect();
    peers.sort_by_key(|peer| peer.id);
    peers
}

fn check_urls_differ(members: &[(String, Vec<Url>)]) -> Result<(), BootstrapError> {
    let mut seen = BTreeSet::new();
    if members.iter().flat_map(|(_, urls)| urls).all(|url| seen.insert(url)) {
        return Ok(());
    }
    Err(BootstrapError::DuplicateUrl(show(members)))
}

/// Checks that both flags name the same addresses. Host names may differ if they resolve alike.
fn check_advertised(settings: &Settings, listed: &[Url]) -> Result<(), BootstrapError> {
    let advertised = &settings.advertise_peer;
    if let Some(url) = first_missing(listed, advertised) {
        return Err(BootstrapError::NotAdvertised(url, texts(advertised).join(",")));
    }
    if let Some(url) = first_missing(advertised, listed) {
        let listed: Vec<String> =
            listed.iter().map(|url| format!("{}={url}", settings.name)).collect();
        return Err(BootstrapError::NotListed(url, listed.join(",")));
    }
    Ok(())
}

fn first_missing(wanted: &[Url], present: &[Url]) -> Option<String> {
    let literal = |url: &Url| present.contains(url);
    let resolved = |url: &Url| {
        resolve(url)
            .is_some_and(|one| present.iter().any(|url| resolve(url).as_ref() == Some(&one)))
    };
    wanted.iter().find(|url| !literal(url) && !resolved(url)).map(Url::to_string)
}

fn resolve(url: &Url) -> Option<SocketAddr> {
    match &url.place {
        Address::Port { host, port } => resolver::look_up(host, *port).ok()?.into_iter().min(),
        Address::File(_) => None,
    }
}

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// Formats members as in `--initial-cluster`.
pub fn show(members: &[(String, Vec<Url>)]) -> String {
    let parts: Vec<String> = members
        .iter()
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
        .collect();
    parts.join(",")
}

#[cfg(test)]
mod tests;
