//! Checks leases in a cluster that includes etcd. A deposed leader of etcd goes on acknowledging
//! renewals for a while, and the next leader must not end a lease before these have run out.

use std::collections::BTreeMap;

use quorate_core::ids::Term;
use quorate_core::time::{Duration, Time};

use super::Lease;

/// The number of election timeouts within which a leader notices that no quorum answers. If a
/// leader of etcd renews for longer, because it was paused or its messages were late, no successor
/// can know that.
const DEPOSED_TIMEOUTS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct BesideEtcd {
    /// Whether any member has known of one that runs etcd.
    pub(super) was_known: bool,
    /// When the leader of each term was elected.
    pub(super) elections: BTreeMap<Term, Time>,
    /// For each term that etcd has led: its last renewal after the next election.
    renewals: BTreeMap<Term, Time>,
}

impl Lease {
    /// The most that a new leader may add to a lease.
    pub(super) fn extension_max(&self) -> Duration {
        let timeouts = if self.etcd.was_known { DEPOSED_TIMEOUTS } else { 1 };
        timeouts * self.pace.election_timeout
    }

    pub(super) fn note_etcd_renewal(&mut self, at: Time, term: Term) {
        let longest = self.pace.shortest(DEPOSED_TIMEOUTS * self.pace.election_timeout);
        let next = self.etcd.elections.iter().find(|(later, _)| **later > term);
        if next.is_some_and(|(_, elected)| at <= *elected + longest) {
            self.etcd.renewals.insert(term, at);
        }
    }

    /// Checks a lease whose expiry the leader of `term` proposed at `ended`.
    pub(super) fn check_etcd_renewals(
        &self,
        lease: i64,
        term: Term,
        ended: Time,
    ) -> Result<(), String> {
        let record = &self.records[&lease];
        let renewals =
            self.etcd.renewals.range(..term).filter(|(led, _)| **led >= record.granted_in);
        let Some(renewed) = renewals.map(|(_, at)| *at).max() else { return Ok(()) };
        if record.is_mixed_up || ended >= renewed + self.pace.shortest(record.left_min) {
            return Ok(());
        }
        let ttl = record.ttl.as_secs();
        let lived = ended.since(renewed).as_millis();
        Err(format!("lease {lease} of {ttl} s ended {lived} ms after a deposed etcd renewed it"))
    }
}
