//! Decides which endpoints belong to the gateway's cluster. It does no I/O.
//!
//! | Endpoint | Is probed | Gets connections |
//! |---|---|---|
//! | given by flags | always | unless it answers for another cluster |
//! | given, but its member has left | always | while it answers for the cluster |
//! | from the member list | while it is listed | while it answers for the cluster |
//!
//! A restore gives a cluster a new ID. So the gateway's cluster is the one that answers at the most
//! endpoints, not counting those whose member has left.

use std::collections::{BTreeMap, BTreeSet};

use quorate_io_tokio::address::Url;
use quorate_io_tokio::srv::Target;

use crate::client::probe::Identity;

/// A member list.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) cluster: u64,
    pub(super) members: Vec<u64>,
    pub(super) urls: BTreeSet<Url>,
}

/// All endpoints that the gateway knows.
#[derive(Debug)]
pub(super) struct Roster {
    pub(super) cluster: Option<u64>,
    pub(super) entries: BTreeMap<Url, Entry>,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) priority: u16,
    pub(super) weight: u16,
    is_given: bool,
    is_listed: bool,
    has_left: bool,
    /// Who answers there now.
    present: Option<Identity>,
    /// Who last answered there for the gateway's cluster of that time.
    accepted: Option<Identity>,
}

impl Roster {
    pub(super) fn new(given: Vec<Target>) -> Self {
        let entry = |Target { url, priority, weight }| {
            (url, Entry { priority, weight, is_given: true, ..Entry::default() })
        };
        Self { cluster: None, entries: given.into_iter().map(entry).collect() }
    }

    /// Takes who answers at each endpoint.
    pub(super) fn handle_identities(&mut self, identity_at: impl Fn(&Url) -> Option<Identity>) {
        let mut counts = BTreeMap::<u64, usize>::new();
        for (url, entry) in &mut self.entries {
            entry.present = identity_at(url);
            let may_vote_for_other_cluster =
                !entry.has_left && (entry.is_given || entry.accepted.is_some());
            let counted = entry
                .present
                .filter(|it| may_vote_for_other_cluster || Some(it.cluster) == self.cluster);
            if let Some(identity) = counted {
                *counts.entry(identity.cluster).or_default() += 1;
            }
        }
        // A tie keeps the present cluster.
        let most = counts.into_iter().max_by_key(|&(id, count)| (count, Some(id) == self.cluster));
        self.cluster = most.map(|(id, _)| id).or(self.cluster);
        for entry in self.entries.values_mut() {
            let own = entry.present.filter(|it| Some(it.cluster) == self.cluster);
            entry.accepted = own.or(entry.accepted);
        }
    }

    /// Takes a member list, unless it is of another cluster.
    pub(super) fn handle_listing(&mut self, listing: &Listing) {
        if *self.cluster.get_or_insert(listing.cluster) != listing.cluster {
            return;
        }
        self.entries.retain(|url, entry| entry.is_given || listing.urls.contains(url));
        let priority = self.entries.values().map(|entry| entry.priority).max().unwrap_or(0);
        for url in &listing.urls {
            self.entries.entry(url.clone()).or_insert(Entry { priority, ..Entry::default() });
        }
        for (url, entry) in &mut self.entries {
            entry.is_listed = listing.urls.contains(url);
            entry.has_left = match entry.accepted {
                _ if entry.is_listed => false,
                Some(it) if it.cluster != listing.cluster => entry.has_left,
                // A member may be given by another address than it advertises.
                Some(it) => !listing.members.contains(&it.member),
                None => true,
            };
        }
    }

    /// Whether another cluster answers there.
    pub(super) fn is_foreign(&self, url: &Url) -> bool {
        self.entries[url].present.is_some_and(|it| Some(it.cluster) != self.cluster)
    }

    /// Whether it may get connections.
    pub(super) fn is_usable(&self, url: &Url) -> bool {
        let entry = &self.entries[url];
        let is_given_member = entry.is_given && !entry.has_left;
        !self.is_foreign(url) && (entry.present.is_some() || is_given_member)
    }

    /// Whether the member that answers there also answers at a URL of its own. The endpoint may
    /// then be a load balancer, whose probe says nothing about the members of other connections.
    pub(super) fn may_be_load_balancer(&self, url: &Url) -> bool {
        let entry = &self.entries[url];
        // A weight says that DNS names single members.
        if entry.is_listed || entry.weight > 0 || entry.present.is_none() {
            return false;
        }
        self.entries.values().any(|other| other.is_listed && other.present == entry.present)
    }

    /// The endpoints of the present members.
    pub(super) fn current(&self) -> impl Iterator<Item = &Url> {
        self.entries.iter().filter(|(_, entry)| !entry.has_left).map(|(url, _)| url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(port: u16) -> Url {
        Url::http("h", port)
    }

    fn given(ports: &[u16]) -> Roster {
        Roster::new(ports.iter().map(|port| Target::alone(url(*port))).collect())
    }

    /// Lists members of cluster 7, whose IDs are their ports.
    fn list(roster: &mut Roster, ports: &[u16]) {
        let (members, urls) = ports.iter().map(|port| (u64::from(*port), url(*port))).unzip();
        roster.handle_listing(&Listing { cluster: 7, members, urls });
    }

    /// The usable ports, when these clusters answer at these ports.
    fn usable(roster: &mut Roster, answers: &[(u16, u64)]) -> Vec<u16> {
        roster.handle_identities(|at| {
            let &(port, cluster) = answers.iter().find(|(port, _)| url(*port) == *at)?;
            Some(Identity { cluster, member: port.into() })
        });
        let known = (0..9).filter(|port| roster.entries.contains_key(&url(*port)));
        known.filter(|port| roster.is_usable(&url(*port))).collect()
    }

    #[test]
    fn listed_endpoint_is_used_only_if_it_answers_for_the_cluster() {
        let mut roster = given(&[1]);
        list(&mut roster, &[1, 2, 3, 4]);
        assert_eq!(usable(&mut roster, &[(2, 8), (3, 8)]), [1]);
        assert_eq!(usable(&mut roster, &[(1, 7), (2, 7), (3, 8)]), [1, 2]);
    }

    #[test]
    fn load_balancer_is_a_detour_while_its_member_answers_directly() {
        let mut roster = given(&[8]);
        list(&mut roster, &[1, 2]);
        let mut may_be_load_balancer = |reachable: &[u16]| {
            let answers = |at: &Url| reachable.iter().any(|port| url(*port) == *at);
            let member = |at: &Url| if *at == url(2) { 2 } else { 1 };
            let identity = |at: &Url| Identity { cluster: 7, member: member(at) };
            roster.handle_identities(|at| answers(at).then(|| identity(at)));
            [1, 2, 8].map(|port| roster.may_be_load_balancer(&url(port)))
        };
        assert_eq!(may_be_load_balancer(&[1, 2, 8]), [false, false, true]);
        assert_eq!(may_be_load_balancer(&[2, 8]), [false; 3]);
    }

    #[test]
    fn other_cluster_at_a_former_address_is_never_used() {
        let mut roster = given(&[1]);
        assert_eq!(usable(&mut roster, &[(1, 7)]), [1]);
        list(&mut roster, &[2]);
        assert_eq!(usable(&mut roster, &[(1, 8), (2, 7)]), [2]);
        assert!(usable(&mut roster, &[(1, 8)]).is_empty());
    }

    #[test]
    fn restored_cluster_at_the_same_addresses_is_used() {
        let mut roster = given(&[1, 2]);
        list(&mut roster, &[1, 2]);
        assert_eq!(usable(&mut roster, &[(1, 8), (2, 7)]), [2]);
        assert_eq!(usable(&mut roster, &[(1, 8), (2, 8)]), [1, 2]);
    }
}
