//! Probes the endpoints, and selects the member for each connection.
//!
//! Among the members that are doing best, those with the lowest priority number take turns. If some
//! have weights, they are selected at random by weight, and those without weight rarely. If no
//! member serves, those with the newest data come first: they still answer serializable reads.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_io_tokio::address::{Address, Url};
use tracing::{info, warn};

use super::roster::{Listing, Roster};
use crate::client::connections::EndpointHandle;
use crate::client::fitness::Condition;
use crate::client::probe::{Probe, Settings};

/// One in so many connections goes to a member without weight, if others have weights.
const WEIGHTLESS_ONE_OF: u32 = 100;

/// All endpoints.
pub(super) struct Pool {
    roster: Roster,
    /// One for each entry of the roster.
    remotes: BTreeMap<Url, Remote>,
    settings: Settings,
    turn: usize,
}

struct Remote {
    probe: Probe,
    /// The condition that was last logged, and whether another cluster answered.
    logged: Option<(Condition, bool)>,
}

/// An endpoint for a new connection.
pub(super) struct Candidate {
    pub(super) place: Address,
    pub(super) endpoint_handle: EndpointHandle,
}

impl Pool {
    pub(super) fn new(roster: Roster, settings: Settings) -> Self {
        let mut pool = Self { roster, remotes: BTreeMap::new(), settings, turn: 0 };
        pool.update_probes();
        pool
    }

    pub(super) fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(super) fn handle_listing(&mut self, listing: &Listing) {
        self.roster.handle_listing(listing);
        self.update_probes();
    }

    fn update_probes(&mut self) {
        self.remotes.retain(|url, _| self.roster.entries.contains_key(url));
        for url in self.roster.entries.keys() {
            self.remotes.entry(url.clone()).or_insert_with(|| Remote {
                probe: Probe::start(url.clone(), self.settings.clone()),
                logged: None,
            });
        }
    }

    /// Takes the probes' reports, and closes the connections that their members cannot move.
    pub(super) fn on_tick(&mut self) {
        self.remotes.values_mut().for_each(|remote| remote.probe.on_tick());
        self.roster.handle_identities(|url| self.remotes[url].probe.report.identity);
        let best = self.usable().map(|url| self.condition(url)).max().unwrap_or_default();
        let endpoint_count = self.remotes.len();
        for (url, remote) in &mut self.remotes {
            let is_foreign = self.roster.is_foreign(url);
            remote.probe.compare(endpoint_count, best);
            if is_foreign {
                remote.probe.reset_connections();
            }
            remote.log_change(&url.place, is_foreign);
        }
    }

    fn usable(&self) -> impl Iterator<Item = &Url> {
        self.remotes.keys().filter(|url| self.roster.is_usable(url))
    }

    fn condition(&self, url: &Url) -> Condition {
        self.remotes[url].probe.fitness.condition()
    }

    /// The endpoints that serve.
    pub(super) fn fit(&self) -> Vec<Url> {
        self.usable().filter(|url| self.condition(url) == Condition::Fit).cloned().collect()
    }

    /// Whether the probe of a member has neither succeeded nor failed.
    pub(super) fn is_undecided(&self) -> bool {
        let mut probes = self.roster.current().map(|url| &self.remotes[url].probe);
        probes.any(|probe| probe.fitness.is_undecided() && probe.report.error.is_none())
    }

    /// The endpoints for the next connection, in the order in which they are tried.
    pub(super) fn candidates(&mut self) -> Vec<Candidate> {
        self.turn = self.turn.wrapping_add(1);
        let rank = |url: &Url| {
            let condition = self.condition(url);
            let priority = self.roster.entries[url].priority;
            let revision = self.remotes[url].probe.report.gateway_report.revision;
            let revision = (condition == Condition::Unfit).then_some(revision);
            (Reverse((condition, revision)), priority, self.roster.may_be_load_balancer(url))
        };
        let mut urls: Vec<_> = self.usable().collect();
        urls.sort_by_key(|url| rank(url));
        if let Some(best) = urls.chunk_by_mut(|one, next| rank(one) == rank(next)).next() {
            let weights: Vec<_> = best.iter().map(|url| self.roster.entries[url].weight).collect();
            best.rotate_left(pick(&weights, self.turn));
        }
        let candidate = |url: &Url| Candidate {
            place: url.place.clone(),
            endpoint_handle: self.remotes[url].probe.endpoint_handle(),
        };
        urls.into_iter().map(candidate).collect()
    }
}

impl Remote {
    fn log_change(&mut self, address: &Address, is_foreign: bool) {
        let Probe { fitness, report, .. } = &self.probe;
        let state = Some((fitness.condition(), is_foreign));
        if fitness.is_undecided() || std::mem::replace(&mut self.logged, state) == state {
            return;
        }
        let error = report.error.as_deref().unwrap_or("it does not answer");
        let error = match fitness.condition() {
            _ if is_foreign => "it belongs to another cluster",
            Condition::Learner => "it is a learner",
            Condition::Silent => error,
            Condition::Unfit => "it cannot serve",
            Condition::Running => {
                warn!(
                    %address, error,
                    "cannot ask the endpoint for its health or its members, and only sees whether \
                     it runs; set --cacert, --cert and --key, or --secret-file"
                );
                return info!(%address, "activated");
            }
            Condition::Fit => return info!(%address, "activated"),
        };
        warn!(%address, error, "deactivated endpoint");
    }
}

/// Selects the index of one weight. There is at least one.
fn pick(weights: &[u16], turn: usize) -> usize {
    let weightless: Vec<_> = (0..weights.len()).filter(|index| weights[*index] == 0).collect();
    let total: u32 = weights.iter().copied().map(u32::from).sum();
    if total == 0 || (!weightless.is_empty() && rand::random_ratio(1, WEIGHTLESS_ONE_OF)) {
        return weightless[turn % weightless.len()];
    }
    let drawn = rand::random_range(0..total);
    let mut sum = 0;
    let found = weights.iter().position(|weight| {
        sum += u32::from(*weight);
        drawn < sum
    });
    found.expect("the number is below the total")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_without_weight_alternate() {
        assert_eq!([0, 1, 2, 3].map(|turn| pick(&[0, 0], turn)), [0, 1, 0, 1]);
    }

    #[test]
    fn endpoints_are_chosen_by_weight() {
        let mut counts = [0; 3];
        for turn in 0..1_000 {
            counts[pick(&[30, 10, 0], turn)] += 1;
        }
        assert!((600..900).contains(&counts[0]), "{counts:?}");
        assert!((100..400).contains(&counts[1]), "{counts:?}");
        assert!(counts[2] < 100, "{counts:?}");
    }
}
