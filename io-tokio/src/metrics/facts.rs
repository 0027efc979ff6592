//! Metrics that are set on each request from the newest *view*, an immutable snapshot of the
//! applied state. Its *facts* are all of it but the keys. A *barrier* is Raft's ReadIndex.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use quorate_core::View;
use quorate_core::counters::Counters;
use quorate_core::member::MemberKind;

use super::lease_ttls::LeaseTtlHistogram;
use super::{Count, Labels, RegistryBuilder, to_gauge_value};

/// Gauges with values from the newest view.
#[derive(Debug)]
pub(super) struct FactGauges {
    has_leader: Gauge,
    is_leader: Gauge,
    is_learner: Gauge,
    committed: Gauge,
    applied: Gauge,
    pending: Gauge,
    disk_low: Gauge,
    /// 1 while the member cannot serve. It is set by events of the Raft loop, not from the view.
    pub(super) unfit: Gauge,
    voters: Gauge,
    voters_wanted: Gauge,
    db_size: Gauge,
    db_in_use: Gauge,
    revision: Gauge,
    compacted: Gauge,
    keys: Gauge,
    put_bytes: Gauge,
    watchers: Gauge,
    streams: Gauge,
    behind: Gauge,
    auth_revision: Gauge,
    server_id: Family<Labels, Gauge>,
    cluster_version: Family<Labels, Gauge>,
    alarms: Family<Labels, Gauge>,
    counters: CoreCounters,
}

/// Counters with values from the core.
#[derive(Debug)]
struct CoreCounters {
    puts: Count,
    deletes: Count,
    ranges: Count,
    txns: Count,
    granted: Count,
    ttls: LeaseTtlHistogram,
    renewed: Count,
    revoked: Count,
    expired: Count,
    compacted: Count,
    barriers_slow: Count,
    barriers_failed: Count,
}

impl FactGauges {
    pub(super) fn new(on: &mut RegistryBuilder) -> Self {
        Self {
            has_leader: on.gauge("etcd_server_has_leader", "1 if the cluster has a leader, else 0"),
            is_leader: on.gauge("etcd_server_is_leader", "1 if this member is the leader"),
            is_learner: on.gauge("etcd_server_is_learner", "1 if this member is a learner"),
            committed: on.gauge(
                "etcd_server_proposals_committed_total",
                "Index of the last committed entry",
            ),
            applied: on
                .gauge("etcd_server_proposals_applied_total", "Index of the last applied entry"),
            pending: on.gauge("etcd_server_proposals_pending", "Proposals waiting to be committed"),
            disk_low: on.gauge("quorate_disk_low", "1 while this member's disk is nearly full"),
            unfit: on.gauge("quorate_unfit", "1 while this member sends its clients away"),
            voters: on.gauge("quorate_voters", "Members that vote"),
            voters_wanted: on.gauge("quorate_voters_wanted", "Voters that --join keeps, else 0"),
            db_size: on
                .gauge("etcd_mvcc_db_total_size_in_bytes", "Disk space of the store in bytes"),
            db_in_use: on.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of live data"),
            revision: on.gauge("etcd_debugging_mvcc_current_revision", "The current revision"),
            compacted: on.gauge("etcd_debugging_mvcc_compact_revision", "The compacted revision"),
            keys: on.gauge("etcd_debugging_mvcc_keys_total", "Keys that exist"),
            put_bytes: on.gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Bytes of keys and values put since the start",
            ),
            watchers: on.gauge("etcd_debugging_mvcc_watcher_total", "Watchers"),
            streams: on.gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams"),
            behind: on.gauge(
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watchers that are behind and read past events from the store",
            ),
            auth_revision: on.gauge("etcd_debugging_auth_revision", "Revision of users and roles"),
            server_id: on.family("etcd_server_id", "The ID of this member"),
            cluster_version: on.family("etcd_cluster_version", "The cluster's version"),
            alarms: on.family("etcd_debugging_server_alarms", "Active alarms, 1 each"),
            counters: CoreCounters::new(on),
        }
    }

    /// Sets all values. `reads` and `read_txns` count reads that were not applied as entries.
    pub(super) fn set(&self, view: &View, reads: u64, read_txns: u64) {
        let facts = view.facts();
        self.has_leader.set(i64::from(facts.role.leader.is_some()));
        self.is_leader.set(i64::from(facts.role.is_leader));
        self.is_learner.set(i64::from(facts.kind() == MemberKind::Learner));
        self.committed.set(to_gauge_value(facts.committed.get()));
        self.applied.set(to_gauge_value(facts.applied.get()));
        self.pending.set(to_gauge_value(facts.pending as u64));
        self.voters.set(to_gauge_value(facts.voters().count() as u64));
        self.voters_wanted
            .set(to_gauge_value(quorate_core::autopilot::voters_wanted(facts) as u64));
        self.disk_low.set(i64::from(facts.is_disk_low));
        self.db_size.set(to_gauge_value(facts.db_size));
        self.db_in_use.set(to_gauge_value(facts.db_size_in_use));
        self.revision.set(view.kv().revision().get());
        self.compacted.set(view.kv().compacted().get());
        self.keys.set(to_gauge_value(view.kv().keys_live()));
        self.put_bytes.set(to_gauge_value(facts.counters.put_bytes));
        self.watchers.set(to_gauge_value(facts.watchers as u64));
        self.streams.set(to_gauge_value(facts.streams as u64));
        self.behind.set(to_gauge_value(facts.watchers_behind as u64));
        self.auth_revision.set(to_gauge_value(facts.auth.auth_store.revision()));
        self.server_id.clear();
        self.server_id.get_or_create(&vec![("server_id", facts.member.to_string())]).set(1);
        self.cluster_version.clear();
        if !facts.cluster_version.is_empty() {
            let minor = crate::version::minor(&facts.cluster_version).to_owned();
            self.cluster_version.get_or_create(&vec![("cluster_version", minor)]).set(1);
        }
        self.alarms.clear();
        for alarm in facts.alarms.iter() {
            let labels = vec![
                ("server_id", format!("{:x}", alarm.member_id)),
                ("alarm_type", alarm.alarm().as_str_name().to_owned()),
            ];
            self.alarms.get_or_create(&labels).set(1);
        }
        self.counters.set(&facts.counters, reads, read_txns);
    }
}

impl CoreCounters {
    fn new(on: &mut RegistryBuilder) -> Self {
        Self {
            puts: on.count("etcd_mvcc_put_total", "Puts applied, in transactions too"),
            deletes: on
                .count("etcd_mvcc_delete_total", "Delete requests applied, in transactions too"),
            ranges: on.count("etcd_mvcc_range_total", "Ranges read, in transactions too"),
            txns: on.count("etcd_mvcc_txn_total", "Transactions of more than one operation"),
            granted: on.count("etcd_debugging_lease_granted_total", "Leases granted"),
            ttls: on.put(
                "etcd_debugging_lease_ttl_total",
                "Granted TTL of leases in seconds",
                LeaseTtlHistogram::default(),
            ),
            renewed: on.count("etcd_debugging_lease_renewed_total", "Leases renewed by the leader"),
            revoked: on.count("etcd_debugging_lease_revoked_total", "Leases revoked"),
            expired: on.count("etcd_debugging_server_lease_expired_total", "Leases that expired"),
            compacted: on
                .count("etcd_debugging_mvcc_db_compaction_keys_total", "Revisions compacted"),
            barriers_slow: on.count(
                "etcd_server_slow_read_indexes_total",
                "ReadIndex requests that were repeated",
            ),
            barriers_failed: on.count(
                "etcd_server_read_indexes_failed_total",
                "Reads whose ReadIndex request failed",
            ),
        }
    }

    fn set(&self, counters: &Counters, reads: u64, read_txns: u64) {
        self.ttls.set(counters.lease_ttls);
        for (count, value) in [
            (&self.puts, counters.puts),
            (&self.deletes, counters.deletes),
            (&self.ranges, counters.ranges + reads),
            (&self.txns, counters.txns + read_txns),
            (&self.granted, counters.leases_granted),
            (&self.renewed, counters.leases_renewed),
            (&self.revoked, counters.leases_revoked),
            (&self.expired, counters.leases_expired),
            (&self.compacted, counters.rows_compacted),
            (&self.barriers_slow, counters.barriers_slow),
            (&self.barriers_failed, counters.barriers_failed),
        ] {
            count.raise(value);
        }
    }
}
