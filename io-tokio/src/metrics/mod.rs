//! The server's metrics, under etcd's names.
//!
//! A *view* is an immutable snapshot of the applied state. Its *facts* are all of it but the keys.
//!
//! ```text
//! counters   updated when something happens                     etcd_server_proposals_failed_total
//! facts      read from the newest view when the page is read    etcd_server_has_leader
//! process    read from the system when the page is read         process_resident_memory_bytes
//! ```
//!
//! Invariants
//! - Names are exactly etcd's. The metrics library appends `_total` to every counter, but etcd has
//!   counters without it and gauges with it. So [`Count`] is a counter that prints its bare name.
//! - Updating a counter is one atomic addition: no lock, no lookup.
//!
//! Deliberately absent: metrics of the Go runtime, which does not exist here.
//!
//! See etcd v3.7.1 `server/etcdserver/metrics.go`, `server/storage/metrics.go`,
//! `server/etcdserver/api/rafthttp/metrics.go`

#[doc(hidden)]
// Deprecated aliases.
pub use crate::renamed::in_metrics::*;

mod backup;
mod certificates;
mod clients;
mod count;
mod disk;
mod facts;
mod grpc;
mod lease_ttls;
mod limits;
mod named;
mod network;
mod process;
mod silent;
mod slowest_calls;
mod timing;
mod work;

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};
use quorate_core::View;
use quorate_core::input::Role;
use quorate_core::member::Facts;
use quorate_proto::usage::LimitStatus;

pub use clients::Clients;
pub use count::{Count, Traffic};
pub use disk::Disk;
use facts::FactGauges;

use crate::mutex::Mutex;
pub use grpc::{CallKind, Calls, METHODS, Method};
pub use network::{Network, Transfer};
pub(crate) use process::{files_max, memory, own_memory};
pub(crate) use slowest_calls::{SlowestCalls, Waits};
pub use timing::Timing;
pub use work::{Op, Work};

/// The HTTP content type of the metrics page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Labels of the few series that have them.
type Labels = Vec<(&'static str, String)>;

/// All metrics of the server.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    facts: FactGauges,
    role: Mutex<Role>,
    /// Calls by method and outcome.
    pub calls: Calls,
    /// Calls by the API version that clients report.
    pub clients: Clients,
    /// Connections to the other members.
    pub network: Network,
    /// Bytes on clients' HTTP/2 connections, inside TLS.
    pub traffic: Traffic,
    /// The log and the store.
    pub disk: Disk,
    pub(crate) compression_ratio: Gauge<f64, AtomicU64>,
    pub(crate) backup: backup::Backup,
    pub(crate) certificates: certificates::Certificates,
    pub(crate) other_cluster: Gauge,
    /// Durations of requests.
    pub work: Work,
    /// Leader changes that this member has seen.
    pub leader_changes: Count,
    /// Proposals that failed.
    pub proposals_failed: Count,
    /// Ranges read here, outside applied transactions.
    pub ranges: Count,
    /// Transactions of more than one operation that only read.
    pub read_txns: Count,
    /// Successful requests of `/health`.
    pub health_successes: Count,
    /// Failed requests of `/health`.
    pub health_failures: Count,
    health_checks: Family<Labels, Count>,
    health_check: Family<Labels, Gauge>,
    stream_failures: Family<Labels, Count>,
    /// Learners that were promoted on request to this member.
    pub promotions: Count,
    promotion_failures: Family<Labels, Count>,
    /// Heartbeats dropped because their queue was full.
    pub heartbeats_lost: Count,
    limits: limits::LimitMetrics,
    pub(crate) audit_dropped: Count,
    pub(crate) limit_refusals: Count,
    pub(crate) limit_delays: Count,
    /// The quota that the flag sets, and the one in force.
    pub(crate) quota_backend_bytes: u64,
    quota: Gauge,
    features: Family<Labels, Gauge>,
    pages: Family<Labels, Count>,
}

/// A registry with shorter methods to add metrics.
struct RegistryBuilder(Registry);

impl RegistryBuilder {
    fn put<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        self.0.register_collector(Box::new(named::NamedMetric {
            name: name.to_owned(),
            help: format!("{help}."),
            metric: Box::new(metric.clone()),
        }));
        metric
    }

    fn count(&mut self, name: &str, help: &str) -> Count {
        self.put(name, help, Count::default())
    }

    fn gauge(&mut self, name: &str, help: &str) -> Gauge {
        self.put(name, help, Gauge::default())
    }

    fn family<M>(&mut self, name: &str, help: &str) -> Family<Labels, M>
    where
        Family<Labels, M>: Metric + Clone + Default,
    {
        self.put(name, help, Family::default())
    }
}

fn traffic(on: &mut RegistryBuilder) -> Traffic {
    Traffic {
        received: on.count(
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes received from clients, HTTP/2 framing included",
        ),
        sent: on.count(
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes sent to clients, HTTP/2 framing included",
        ),
    }
}

impl Metrics {
    /// Creates all metrics, with counters at zero.
    pub fn new(quota_backend_bytes: u64) -> Self {
        let mut registry = RegistryBuilder(Registry::default());
        let calls = Calls::default();
        let clients = Clients::default();
        let work = Work::new(&mut registry);
        registry.0.register_collector(Box::new(calls.clone()));
        registry.0.register_collector(Box::new(clients.clone()));
        registry.0.register_collector(Box::new(process::Process::default()));
        put_constants(&mut registry);
        silent::put(&mut registry);
        let on = &mut registry;
        Self {
            calls,
            clients,
            limits: limits::LimitMetrics::new(on),
            network: Network::new(on),
            traffic: traffic(on),
            disk: Disk::new(on),
            compression_ratio: on.put(
                "quorate_store_compression_ratio",
                "Disk space of the store's records, over their size",
                Gauge::default(),
            ),
            backup: backup::Backup::new(on),
            certificates: certificates::Certificates::new(on),
            other_cluster: on.gauge("quorate_other_cluster", "1 if --join meets another cluster"),
            work,
            leader_changes: on.count(
                "etcd_server_leader_changes_seen_total",
                "Leader changes this member has seen",
            ),
            proposals_failed: on
                .count("etcd_server_proposals_failed_total", "Proposals that failed"),
            ranges: Count::default(),
            read_txns: Count::default(),
            health_successes: on.count("etcd_server_health_success", "Successful health checks"),
            health_failures: on.count("etcd_server_health_failures", "Failed health checks"),
            health_checks: on.family("etcd_server_healthchecks_total", "Health checks run"),
            health_check: on.family(
                "etcd_server_healthcheck",
                "1 if the last run of this check succeeded, else 0",
            ),
            stream_failures: on
                .family("etcd_network_server_stream_failures_total", "Client streams that broke"),
            promotions: on.count(
                "etcd_server_learner_promote_successes",
                "Learners promoted to voters on request to this member",
            ),
            promotion_failures: on
                .family("etcd_server_learner_promote_failures", "Failed promotions of learners"),
            heartbeats_lost: on.count(
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats dropped because their queue was full",
            ),
            audit_dropped: on
                .count("quorate_audit_dropped_lines_total", "Lines that the audit log lost"),
            features: on
                .family("etcd_server_feature_enabled", "1 if the feature is enabled, else 0"),
            pages: on
                .family("promhttp_metric_handler_requests_total", "Requests for this metrics page"),
            limit_refusals: on.count("quorate_limit_refusals_total", "Calls that a limit refused"),
            limit_delays: on.count("quorate_limit_delays_total", "Calls that a limit made wait"),
            quota_backend_bytes,
            quota: on.gauge("etcd_server_quota_backend_bytes", "Storage quota in bytes"),
            facts: FactGauges::new(on),
            role: Mutex::default(),
            registry: registry.0,
        }
    }

    /// The quota in force; 0 for none.
    pub(crate) fn quota_bytes(&self, facts: &Facts) -> u64 {
        facts.limits().quota_bytes().unwrap_or(self.quota_backend_bytes)
    }

    pub(crate) fn note_unfit(&self, is_unfit: bool) {
        self.facts.unfit.set(i64::from(is_unfit));
    }

    /// Sets whether one of etcd's feature gates is enabled.
    pub fn note_feature(&self, name: &str, stage: &str, is_on: bool) {
        let labels = vec![("name", name.to_owned()), ("stage", stage.to_owned())];
        self.features.get_or_create(&labels).set(i64::from(is_on));
    }

    /// Counts the result of a check of `/livez` or `/readyz`.
    pub fn note_check(&self, page: &'static str, name: &str, is_good: bool) {
        let status = if is_good { "success" } else { "error" };
        let [name, status, page] = [("name", name), ("status", status), ("type", page)]
            .map(|(of, is)| (of, is.to_owned()));
        let of = vec![name.clone(), page.clone()];
        self.health_check.get_or_create(&of).set(i64::from(is_good));
        self.health_checks.get_or_create(&vec![name, status, page]).add(1);
    }

    /// Counts a client's stream that broke while this member received or sent.
    pub fn note_stream_failure(&self, while_: &'static str, api: &'static str) {
        let labels = vec![("API", api.to_owned()), ("Type", while_.to_owned())];
        self.stream_failures.get_or_create(&labels).add(1);
    }

    /// Counts a failed promotion of a learner.
    pub fn note_promotion_failure(&self, reason: &str) {
        self.promotion_failures.get_or_create(&vec![("Reason", reason.to_owned())]).add(1);
    }

    /// Notes the present leader; counts a leader change if it is new.
    pub fn observe_role(&self, role: Role) {
        let mut seen = self.role.lock();
        if role.leader.is_some() && (role.leader, role.term) != (seen.leader, seen.term) {
            self.leader_changes.add(1);
            *seen = role;
        }
    }

    /// Formats only the metrics that are meaningful before a member is open. Zeros in the others
    /// would raise false alerts.
    pub(crate) fn text_without_member(&self) -> String {
        const PARTS: [&str; 6] =
            ["process_", "_leader", "_version", "_build_info", "_certificate_", "_tls_"];
        let mut text = String::new();
        encode_registry(&mut text, &self.registry).expect("a string takes all that is written");
        let is_true = |line: &&str| {
            let series = line.trim_start_matches("# HELP ").trim_start_matches("# TYPE ");
            let name = series.split([' ', '{']).next().unwrap_or_default();
            PARTS.iter().any(|part| name.contains(part))
        };
        text.split_inclusive('\n').filter(is_true).collect()
    }

    /// Like `text`, with the use of that member's limits.
    pub(crate) fn page(&self, view: &View, limits: Vec<LimitStatus>) -> String {
        self.limits.set(limits);
        self.text(view)
    }

    /// Formats all metrics, with the facts of that view.
    pub fn text(&self, view: &View) -> String {
        self.observe_role(view.facts().role);
        self.quota.set(to_gauge_value(self.quota_bytes(view.facts())));
        self.facts.set(view, self.ranges.get(), self.read_txns.get());
        self.pages.get_or_create(&vec![("code", "200".to_owned())]).add(1);
        let mut text = String::with_capacity(64 << 10);
        encode_registry(&mut text, &self.registry).expect("a string takes all that is written");
        text
    }
}

/// Adds the metrics whose values never change.
fn put_constants(registry: &mut RegistryBuilder) {
    let mut info = |name, help, label, value: &str| {
        let family: Family<Labels, Gauge> = Family::default();
        family.get_or_create(&vec![(label, value.to_owned())]).set(1);
        registry.put(name, help, family);
    };
    let help = "The etcd version this server is compatible with";
    info("etcd_server_version", help, "server_version", crate::version::ETCD);
    info("quorate_version", "The version of Quorate", "version", crate::version::QUORATE);
    let help = "The commit that this program was built from";
    info("quorate_build_info", help, "commit", crate::version::commit());
    let help = "The language this server is written in, in place of a Go version";
    info("etcd_server_go_version", help, "server_go_version", crate::version::LANGUAGE);
    let in_flight = "Requests for metrics being answered now";
    registry.gauge("promhttp_metric_handler_requests_in_flight", in_flight).set(1);
}

/// Converts a value to the type of gauges.
pub(crate) fn to_gauge_value(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
