//! The state and the counters after each committed entry, according to the reference model.

use quorate_core::counters::Counters;
use quorate_proto::etcdserverpb::{self as pb, response_op::Response};

use crate::history::{Logged, Reply};
use crate::model::{Compaction, Model, Settings};

/// The names of the counters to which an entry adds the same amount on every member.
pub(super) const COUNTED: [&str; 10] = [
    "puts",
    "deletes",
    "ranges",
    "txns",
    "put_bytes",
    "events",
    "leases_granted",
    "leases_revoked",
    "lease_ttls.seconds",
    "the sum of the exponents in lease_ttls.buckets",
];

/// The values of the counters in [`COUNTED`].
pub(super) fn counts(counters: &Counters) -> [u64; COUNTED.len()] {
    let Counters { puts, deletes, ranges, txns, put_bytes, events, lease_ttls, .. } = *counters;
    let exponents = (1..).zip(lease_ttls.buckets).map(|(place, count)| place * count).sum();
    let granted = counters.leases_granted;
    let revoked = counters.leases_revoked;
    [
        puts,
        deletes,
        ranges,
        txns,
        put_bytes,
        events,
        granted,
        revoked,
        lease_ttls.seconds,
        exponents,
    ]
}

/// The state after an entry, and the counts of a member that has applied all entries up to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Totals {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) leases: usize,
    pub(super) counts: [u64; COUNTED.len()],
}

/// The totals after each entry that concerns keys or leases.
#[derive(Debug)]
pub(super) struct TotalsByEntry {
    model: Model,
    counters: Counters,
    /// One element for the empty store, and one for each entry.
    totals: Vec<(u64, Totals)>,
}

impl TotalsByEntry {
    pub(super) fn new(settings: Settings) -> Self {
        let model = Model::new(settings);
        let counters = Counters::default();
        let mut this = Self { model, counters, totals: Vec::new() };
        this.note(0);
        this
    }

    /// Applies the entries of the log that are new.
    pub(super) fn follow(&mut self, log: &[Logged]) {
        for entry in &log[self.totals.len() - 1..] {
            let verdict = self.model.evaluate(&entry.call, Compaction::Checked);
            verdict.reply.iter().for_each(|reply| self.count(reply));
            self.counters.events += verdict.effect.events.len() as u64;
            let puts =
                verdict.effect.events.iter().flat_map(|it| &it.kv).filter(|it| it.version > 0);
            self.counters.put_bytes +=
                puts.map(|kv| (kv.key.len() + kv.value.len()) as u64).sum::<u64>();
            self.model.commit(verdict.effect);
            self.note(entry.index);
        }
    }

    /// The totals after an entry.
    pub(super) fn at(&self, index: u64) -> &Totals {
        &self.totals[self.totals.partition_point(|(at, _)| *at <= index) - 1].1
    }

    fn note(&mut self, index: u64) {
        let revision = self.model.revision();
        let compacted = self.model.compacted();
        let leases = self.model.lease_ids().count();
        let counts = counts(&self.counters);
        self.totals.push((index, Totals { revision, compacted, leases, counts }));
    }

    fn count(&mut self, reply: &Reply) {
        match reply {
            Reply::Put(_) => self.counters.puts += 1,
            Reply::DeleteRange(_) => self.counters.deletes += 1,
            Reply::Txn(txn) => self.count_txn(txn),
            Reply::LeaseGrant(grant) => {
                let ttls = &mut self.counters.lease_ttls;
                let ttl = grant.ttl.unsigned_abs();
                let last = ttls.buckets.len() - 1;
                ttls.buckets[(0..last).find(|place| ttl <= 1 << place).unwrap_or(last)] += 1;
                ttls.seconds += ttl;
                self.counters.leases_granted += 1;
            }
            Reply::LeaseRevoke(_) => self.counters.leases_revoked += 1,
            _ => {}
        }
    }

    fn count_txn(&mut self, txn: &pb::TxnResponse) {
        self.counters.txns += u64::from(txn.responses.len() > 1);
        for response in txn.responses.iter().flat_map(|it| &it.response) {
            match response {
                Response::ResponsePut(_) => self.counters.puts += 1,
                Response::ResponseDeleteRange(_) => self.counters.deletes += 1,
                Response::ResponseRange(_) => self.counters.ranges += 1,
                Response::ResponseTxn(nested) => self.count_txn(nested),
            }
        }
    }
}
