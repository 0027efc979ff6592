//! Lines of the log about start and end of a server, in etcd's words: scripts wait for them.
//!
//! See etcd v3.7.1 `server/embed/etcd.go`, `server/embed/serve.go`, `server/etcdmain/etcd.go`

use tracing::{info, warn};

use crate::cli::settings::Settings;
use crate::logging::list;
use crate::transport::bind::Bound;
use crate::units::show_duration;
use crate::{bootstrap, version};

/// A higher `--max-request-bytes` is allowed, with a warning.
const REQUEST_BYTES_RECOMMENDED: u64 = 10 << 20;

/// Logs the settings, and whether this member has started before.
pub(crate) fn log_start(settings: &Settings) {
    if settings.request_bytes_max > REQUEST_BYTES_RECOMMENDED {
        warn!(
            "max-request-bytes" = settings.request_bytes_max,
            "recommended-request-bytes" = REQUEST_BYTES_RECOMMENDED,
            "exceeded recommended request limit"
        );
    }
    let data_dir = settings.data_dir.display();
    let member_dir = settings.data_dir.join("member");
    let is_initialised = member_dir.is_dir();
    if is_initialised {
        info!("data-dir" = %data_dir, "dir-type" = "member", "server has already been initialized");
    } else {
        info!("data-dir" = %data_dir, "dir-type" = "empty", "Initialize and start etcd server");
    }
    let wal_dir = match settings.wal_dir == member_dir.join("wal") {
        true => String::new(),
        false => settings.wal_dir.display().to_string(),
    };
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    info!(
        "etcd-version" = version::ETCD,
        "quorate-version" = version::QUORATE,
        "git-sha" = version::commit(),
        "go-version" = version::LANGUAGE,
        "go-os" = version::system(),
        "go-arch" = version::architecture(),
        "max-cpu-set" = processors,
        "max-cpu-available" = processors,
        "member-initialized" = is_initialised,
        name = settings.name,
        "data-dir" = %data_dir,
        "wal-dir" = wal_dir,
        "member-dir" = %member_dir.display(),
        "force-new-cluster" = settings.is_forced_alone,
        "heartbeat-interval" = show_duration(settings.heartbeat_interval),
        "election-timeout" = show_duration(settings.election_timeout),
        "snapshot-count" = settings.snapshot_count,
        "snapshot-catchup-entries" = settings.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = list(&settings.advertise_peer),
        "listen-peer-urls" = list(&settings.listen_peer),
        "advertise-client-urls" = list(&settings.advertise_client),
        "listen-client-urls" = list(&settings.listen_client),
        "listen-client-http-urls" = list(&settings.listen_client_http),
        "listen-metrics-urls" = list(&settings.listen_metrics),
        cors = list(settings.access.origins.to_string().split(',')),
        "host-whitelist" = list(settings.access.hosts.to_string().split(',')),
        "initial-cluster" = bootstrap::show(&settings.initial_cluster),
        "initial-cluster-state" = if settings.is_new_cluster { "new" } else { "existing" },
        "initial-cluster-token" = settings.token,
        "quota-backend-bytes" = settings.quota_backend_bytes,
        "max-request-bytes" = settings.request_bytes_max,
        "max-concurrent-streams" = settings.streams_max,
        "max-learners" = settings.learners_max,
        "starting an etcd server"
    );
}

/// Logs that a port serves clients from now on.
pub(super) fn log_ready(bound: &Bound, traffic: &str) {
    info!("ready to serve client requests");
    if bound.policy().takes_plain() {
        info!(
            traffic,
            address = %bound.address,
            "serving client traffic insecurely; this is strongly discouraged!"
        );
    }
    if bound.policy().takes_secure() {
        info!(traffic, address = %bound.address, "serving client traffic securely");
    }
}

/// Logs that the server is `closing`, or is `closed`.
pub(crate) fn log_end(settings: &Settings, what: &str) {
    info!(
        name = settings.name,
        "data-dir" = %settings.data_dir.display(),
        "advertise-peer-urls" = list(&settings.advertise_peer),
        "advertise-client-urls" = list(&settings.advertise_client),
        "{what} etcd server"
    );
}
