//! Validates the flags together and turns them into settings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::autopilot::Settings as Autopilot;
use quorate_core::config::AutoCompaction;

use super::Called;
use super::audit::audit;
use super::backup::{backup, restore};
use super::consensus::Consensus;
use super::discovery::{Discovery, SrvNames, check_one_source, discovery, srv_names};
use super::features::{Feature, features};
use super::parse::CliError;
use super::security::{
    ListenUrls, SecretCertificates, secure, warn_of_open_clients, warn_of_ports_without_tls,
};
use super::table::{Flags, TABLE};
use crate::address::{Address, Url, parse_members, parse_urls};
use crate::backup::restore::RestoreSettings;
use crate::backup::{Addresses, BackupSettings};
use crate::grpc::SlowThresholds;
use crate::http::{Access, Listed};
use crate::logging::{AuditSettings, LogFormat, LogLevel, LogOutput, Rotation};
use crate::memory::LIMIT_MIN;
use crate::recording::{RECORDING_BYTES_MIN, RecordingSettings};
use crate::spans::{Collector, SAMPLES_MAX};
use crate::tls::Security;
use crate::tokens::TokenKind;
use crate::units::parse_duration;

/// The longest election timeout.
const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// The shortest time between progress notifications.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The default time between progress notifications.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// Values that Go's gRPC server uses for zeros: the shortest interval of a client's pings, the
/// interval of the server's pings, and the time limit of their answers.
const KEEPALIVE_MIN_TIME: Duration = Duration::from_secs(300);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(7_200);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest interval of the server's pings.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The default interval at which all stored data is verified.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The store's default quota.
const QUOTA_BACKEND_BYTES: u64 = 2 << 30;
/// The default lifetime of a token.
const TOKEN_TTL: Duration = Duration::from_secs(300);
/// Bytes by which a gRPC message may exceed the request in it.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;

/// Validated settings: every value of this type can be run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// This member's name.
    pub name: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The directory of its Raft log.
    pub wal_dir: PathBuf,
    /// URLs to listen on for clients.
    pub listen_client: Vec<Url>,
    /// URLs to listen on for HTTP clients, if gRPC clients have their own.
    pub listen_client_http: Vec<Url>,
    /// Client URLs that other members and clients learn.
    pub advertise_client: Vec<Url>,
    /// URLs to listen on for other members.
    pub listen_peer: Vec<Url>,
    /// Peer URLs that other members learn.
    pub advertise_peer: Vec<Url>,
    /// More URLs to listen on for metrics and health checks.
    pub listen_metrics: Vec<Url>,
    /// Whether those URLs serve the web console.
    pub has_console: bool,
    /// Initial members, with their names and peer URLs.
    pub initial_cluster: Vec<(String, Vec<Url>)>,
    /// Whether to start a new cluster instead of joining one.
    pub is_new_cluster: bool,
    /// The token that tells clusters with equal URLs apart.
    pub token: String,
    /// The kind of auth tokens.
    pub token_kind: TokenKind,
    /// Time after its last use at which a simple token expires.
    pub token_ttl: Duration,
    /// Cost of password hashing, 4 to 31.
    pub bcrypt_cost: u32,
    /// Whether to remove all other members and continue alone.
    pub is_forced_alone: bool,
    /// The discovery service that knows the initial members, if one is used.
    pub discovery: Option<Discovery>,
    /// The DNS records that name the initial members, if they are used.
    pub srv_names: Option<SrvNames>,
    /// TLS settings of client and metrics listeners.
    pub client_security: Security,
    /// TLS settings of connections between members, in both directions.
    pub peer_security: Security,
    /// Warnings about the TLS settings.
    pub security_remarks: Vec<String>,
    /// One tick of Raft's clock.
    pub heartbeat_interval: Duration,
    /// Shortest time without a leader before an election.
    pub election_timeout: Duration,
    /// Applied entries between snapshots.
    pub snapshot_count: u64,
    /// Log entries kept before each snapshot, for slow followers.
    pub snapshot_catchup_entries: u64,
    /// Size limit of the store in bytes; 0 for no limit.
    pub quota_backend_bytes: u64,
    /// Memory limit of this process in bytes.
    pub memory_limit: Option<u64>,
    /// Automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Largest request in bytes.
    pub request_bytes_max: u64,
    /// Most operations in one transaction.
    pub txn_ops_max: usize,
    /// Most streams on one connection.
    pub streams_max: u32,
    /// Whether the JSON gateway is served.
    pub has_gateway: bool,
    /// Origins and hosts accepted in HTTP requests.
    pub access: Access,
    /// Whether CPU profiles are served.
    pub has_profiles: bool,
    /// Shortest interval at which a client may send pings.
    pub keepalive_min_time: Duration,
    /// Interval of keep-alive pings to idle clients.
    pub keepalive_interval: Duration,
    /// Time limit of a ping's answer.
    pub keepalive_timeout: Duration,
    /// Durations beyond which requests are logged as slow.
    pub timeout: SlowThresholds,
    /// Interval at which all stored data is read and verified.
    pub scrub_interval: Duration,
    /// The settings of `--record`, which writes the inputs of the state machine to files.
    pub recording: Option<RecordingSettings>,
    /// Interval of progress notifications on idle watches.
    pub watch_progress_interval: Duration,
    /// Most learners in the cluster.
    pub learners_max: usize,
    /// Whether membership changes that could cost the quorum are refused.
    pub is_reconfig_strict: bool,
    /// etcd's features, and whether each is on.
    pub features: Vec<(Feature, bool)>,
    /// Whether metrics have latency histograms of each method.
    pub has_extensive_metrics: bool,
    /// The collector of trace spans, if tracing is on.
    pub collector: Option<Collector>,
    /// The lowest level that is logged.
    pub log_level: LogLevel,
    /// The format of log messages.
    pub log_format: LogFormat,
    /// The destinations of log messages.
    pub log_outputs: Vec<LogOutput>,
    /// When to rotate the log file, if it is rotated.
    pub log_rotation: Option<Rotation>,
    /// The audit log, if there is one.
    pub(crate) audit: Option<AuditSettings>,
    /// The continuous backup, if there is one.
    pub(crate) backup: Option<BackupSettings>,
    /// The backup from which a new cluster begins, if there is one.
    pub(crate) restore: Option<RestoreSettings>,
    /// Whether this member serves watches while it is a learner.
    pub learner_serves_watches: bool,
    /// The `quorate discover` whose list the console shows.
    pub console_discover_url: Option<Url>,
    /// The settings of Quorate's extensions to Raft.
    pub(crate) consensus: Consensus,
    /// The settings of the autopilot, which manages the membership of a cluster with `--join`.
    pub(crate) autopilot: Autopilot,
    /// The certificates that follow from `--secret-file`.
    pub(crate) from_secret: SecretCertificates,
}

impl Settings {
    /// Validates the flags together.
    pub fn of(flags: &Flags, called: Called) -> Result<Self, CliError> {
        let (flags, mut autopilot) = super::join::complete(flags, called)?;
        check(&flags)?;
        check_one_source(&flags)?;
        autopilot.restore = restore(&flags)?.map(|from| from.to_string()).unwrap_or_default();
        let settings = Self::of_complete(&flags, called, autopilot)?;
        Ok(warn_of_ports_without_tls(warn_of_open_clients(settings)))
    }

    fn of_complete(flags: &Flags, called: Called, autopilot: Autopilot) -> Result<Self, CliError> {
        let advertise_peer =
            advertised("initial-advertise-peer-urls", &flags.initial_advertise_peer_urls)?;
        let (data_dir, wal_dir) = folders(flags, called);
        let (keepalive_interval, keepalive_timeout) = keepalive(flags);
        let discovery = discovery(flags)?;
        let listen = all_listening(flags)?;
        let secured = secure(flags, &data_dir, &listen)?;
        let log_outputs = log_outputs(&flags.log_outputs)?;
        Ok(Self {
            name: flags.name.clone(),
            data_dir,
            wal_dir,
            listen_client: listen.client,
            listen_client_http: listen.client_http,
            advertise_client: advertised("advertise-client-urls", &flags.advertise_client_urls)?,
            listen_peer: listen.peer,
            listen_metrics: listen.metrics,
            has_console: flags.console,
            client_security: secured.client,
            peer_security: secured.peer,
            security_remarks: secured.remarks,
            initial_cluster: initial_cluster(flags, &advertise_peer)?,
            advertise_peer,
            is_new_cluster: flags.initial_cluster_state == "new",
            token: discovery.as_ref().map_or(&flags.initial_cluster_token, |it| &it.token).clone(),
            discovery,
            srv_names: srv_names(flags),
            token_kind: token_kind(&flags.auth_token)?,
            token_ttl: or_default(Duration::from_secs(flags.auth_token_ttl), TOKEN_TTL),
            bcrypt_cost: bcrypt_cost(flags.bcrypt_cost),
            is_forced_alone: flags.force_new_cluster,
            heartbeat_interval: Duration::from_millis(flags.heartbeat_interval),
            election_timeout: Duration::from_millis(flags.election_timeout),
            snapshot_count: flags.snapshot_count,
            snapshot_catchup_entries: flags.snapshot_catchup_entries,
            quota_backend_bytes: quota(flags.quota_backend_bytes),
            memory_limit: memory_limit(flags.memory_limit_bytes)?,
            auto_compaction: auto_compaction(flags)?,
            request_bytes_max: flags.max_request_bytes,
            txn_ops_max: usize::try_from(flags.max_txn_ops).unwrap_or(usize::MAX),
            streams_max: flags.max_concurrent_streams,
            has_gateway: flags.enable_grpc_gateway,
            access: access(flags)?,
            has_profiles: flags.enable_pprof || flags.log_level == "debug",
            keepalive_min_time: or_default(flags.grpc_keepalive_min_time, KEEPALIVE_MIN_TIME),
            keepalive_interval,
            keepalive_timeout,
            timeout: slow_thresholds(flags),
            scrub_interval: or_default(flags.corrupt_check_time, SCRUB_INTERVAL),
            recording: recording(flags)?,
            watch_progress_interval: progress_interval(flags.watch_progress_notify_interval),
            learners_max: usize::try_from(flags.max_learners).unwrap_or_default(),
            is_reconfig_strict: flags.strict_reconfig_check,
            features: features(&flags.feature_gates)?,
            has_extensive_metrics: flags.metrics == "extensive",
            collector: collector(flags)?,
            log_level: log_level(&flags.log_level)?,
            log_format: log_format(&flags.log_format)?,
            log_rotation: log_rotation(flags, &log_outputs)?,
            audit: audit(flags, &log_outputs)?,
            log_outputs,
            backup: backup(flags)?,
            restore: restore(flags)?,
            learner_serves_watches: flags.learner_serves_watches,
            console_discover_url: console_discover_url(flags)?,
            consensus: Consensus::of(flags),
            autopilot,
            from_secret: secured.from_secret,
        })
    }

    /// Whether `--join` is given.
    pub(crate) fn has_join(&self) -> bool {
        !self.autopilot.addresses.is_empty()
    }

    /// The addresses by which a backup tells this cluster from its copies.
    pub(crate) fn addresses(&self) -> Addresses {
        let own = self.advertise_peer.iter().map(ToString::to_string).collect();
        Addresses { own, join: self.autopilot.addresses.clone() }
    }

    /// The largest gRPC message that a client may send, in bytes.
    pub fn message_bytes_max(&self) -> usize {
        usize::try_from(self.request_bytes_max)
            .unwrap_or(usize::MAX)
            .saturating_add(MESSAGE_OVERHEAD_BYTES)
    }
}

/// The directories of data and log.
fn folders(flags: &Flags, called: Called) -> (PathBuf, PathBuf) {
    let data_dir = match flags.data_dir.as_str() {
        "" => called.data_dir(&flags.name),
        given => given.to_owned(),
    };
    let wal_dir = match flags.wal_dir.as_str() {
        "" => Path::new(&data_dir).join("member").join("wal"),
        given => PathBuf::from(given),
    };
    (PathBuf::from(data_dir), wal_dir)
}

/// Costs that bcrypt does not support become its default, as in etcd.
fn bcrypt_cost(cost: u64) -> u32 {
    u32::try_from(cost).ok().filter(|cost| (4..=31).contains(cost)).unwrap_or(10)
}

fn check(flags: &Flags) -> Result<(), CliError> {
    check_raft_timing(flags)?;
    check_words(flags)
}

fn check_raft_timing(flags: &Flags) -> Result<(), CliError> {
    let heartbeat = flags.heartbeat_interval;
    let election = flags.election_timeout;
    if heartbeat == 0 {
        return Err(CliError::settings("--heartbeat-interval is 0; set 1 or more milliseconds"));
    }
    if election == 0 {
        return Err(CliError::settings("--election-timeout is 0; set 1 or more milliseconds"));
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(CliError::settings(format!(
            "--election-timeout is {election} ms; set at least 5 times --heartbeat-interval, which \
             is {heartbeat} ms"
        )));
    }
    if election > ELECTION_TIMEOUT_MS_MAX {
        return Err(CliError::settings(format!(
            "--election-timeout is {election} ms; set at most {ELECTION_TIMEOUT_MS_MAX} ms"
        )));
    }
    Ok(())
}

fn check_words(flags: &Flags) -> Result<(), CliError> {
    one_of("initial-cluster-state", &flags.initial_cluster_state, &["new", "existing"])?;
    one_of("auto-compaction-mode", &flags.auto_compaction_mode, &["periodic", "revision"])?;
    one_of("logger", &flags.logger, &["zap"])?;
    if flags.name.is_empty() {
        return Err(CliError::settings("--name is empty; set a name for this member"));
    }
    let is_from_file = !flags.config_file.is_empty();
    let lacks_advertised = !flags.is_given("advertise-client-urls");
    if !is_from_file && flags.is_given("listen-client-urls") && lacks_advertised {
        return Err(CliError::settings(
            "--listen-client-urls needs --advertise-client-urls; set the URLs at which clients \
             reach this member",
        ));
    }
    if flags.console && flags.listen_metrics_urls.is_empty() {
        return Err(CliError::settings(
            "--console needs --listen-metrics-urls; set a URL such as http://localhost:2381",
        ));
    }
    Ok(())
}

fn one_of(flag: &str, word: &str, words: &[&str]) -> Result<(), CliError> {
    if words.contains(&word) {
        return Ok(());
    }
    Err(CliError::settings(format!(
        "invalid value {word:?} for --{flag}; valid values are: {}",
        words.join(", ")
    )))
}

/// Parses the URLs of a flag; without any, the flag's default counts.
fn urls(flag: &str, text: &str) -> Result<Vec<Url>, CliError> {
    let default = || TABLE.iter().find(|known| known.name == flag).map(|known| known.default);
    let text = if text.is_empty() { default().unwrap_or_default() } else { text };
    parse_urls(text).map_err(|error| CliError::settings(format!("invalid --{flag}: {error}")))
}

/// Parses URLs that others connect to.
fn advertised(flag: &str, text: &str) -> Result<Vec<Url>, CliError> {
    let urls = urls(flag, text)?;
    let has_host = |url: &Url| !matches!(&url.place, Address::Port { host, .. } if host.is_empty());
    match urls.iter().find(|url| !has_host(url)) {
        None => Ok(urls),
        Some(url) => Err(CliError::settings(format!(
            "invalid --{flag}: {url} has no host; set the name or IP address of this host"
        ))),
    }
}

/// Parses all URLs to listen on.
fn all_listening(flags: &Flags) -> Result<ListenUrls, CliError> {
    Ok(ListenUrls {
        client: listening("listen-client-urls", &flags.listen_client_urls)?,
        client_http: optional_listening("listen-client-http-urls", &flags.listen_client_http_urls)?,
        peer: listening("listen-peer-urls", &flags.listen_peer_urls)?,
        metrics: optional_listening("listen-metrics-urls", &flags.listen_metrics_urls)?,
    })
}

/// Like `listening`, but accepts an empty list.
fn optional_listening(flag: &str, text: &str) -> Result<Vec<Url>, CliError> {
    if text.is_empty() { Ok(Vec::new()) } else { listening(flag, text) }
}

fn listening(flag: &str, text: &str) -> Result<Vec<Url>, CliError> {
    let urls = urls(flag, text)?;
    if let Some(url) = urls.iter().find(|url| !url.is_bindable()) {
        return Err(CliError::settings(format!(
            "invalid --{flag}: {url} has a host name; set an IP address of this host, or localhost"
        )));
    }
    Ok(urls)
}

/// The members in `--initial-cluster`, sorted by name; only this member if it is not set, or if
/// discovery finds the others.
fn initial_cluster(
    flags: &Flags,
    advertise_peer: &[Url],
) -> Result<Vec<(String, Vec<Url>)>, CliError> {
    let is_discovered = !(flags.discovery_endpoints.is_empty() && flags.discovery_srv.is_empty());
    if is_discovered || !flags.is_given("initial-cluster") {
        return Ok(vec![(flags.name.clone(), advertise_peer.to_vec())]);
    }
    parse_members(&flags.initial_cluster).map_err(|why| {
        CliError::settings(format!(
            "invalid --initial-cluster: {why}; write name=http://host:port,name=http://host:port"
        ))
    })
}

fn console_discover_url(flags: &Flags) -> Result<Option<Url>, CliError> {
    if flags.console_discover_url.is_empty() {
        return Ok(None);
    }
    if !flags.console {
        return Err(CliError::settings("--console-discover-url needs --console; set that too"));
    }
    // `discover` has no TLS, and the dialer would present this member's peer certificate.
    match Url::parse(&flags.console_discover_url) {
        Ok(url) if !url.is_secure => Ok(Some(url)),
        _ => Err(CliError::settings(
            "invalid --console-discover-url; write http://HOST:PORT, with the address in \
             --listen-http of quorate discover",
        )),
    }
}

fn token_kind(word: &str) -> Result<TokenKind, CliError> {
    let kind = TokenKind::parse(word);
    kind.map_err(|error| CliError::settings(format!("--auth-token: {error}")))
}

fn memory_limit(bytes: u64) -> Result<Option<u64>, CliError> {
    match bytes {
        0 => Ok(None),
        LIMIT_MIN.. => Ok(Some(bytes)),
        _ => Err(CliError::settings(format!(
            "--memory-limit-bytes is {bytes}; set {LIMIT_MIN} or more, or 0 for no limit"
        ))),
    }
}

fn recording(flags: &Flags) -> Result<Option<RecordingSettings>, CliError> {
    let bytes_max = flags.record_max_bytes;
    if bytes_max < RECORDING_BYTES_MIN {
        return Err(CliError::settings(format!(
            "--record-max-bytes is {bytes_max}; set {RECORDING_BYTES_MIN} or more"
        )));
    }
    let folder = PathBuf::from(&flags.record);
    let hashes_values = flags.record_hash_values;
    Ok((!flags.record.is_empty()).then_some(RecordingSettings { folder, bytes_max, hashes_values }))
}

/// Converts `--quota-backend-bytes` as etcd does: 0 means the default, and a negative value means
/// no limit, which the settings write as 0.
fn quota(bytes: i64) -> u64 {
    match u64::try_from(bytes) {
        Ok(0) => QUOTA_BACKEND_BYTES,
        Ok(bytes) => bytes,
        Err(_) => 0,
    }
}

fn auto_compaction(flags: &Flags) -> Result<AutoCompaction, CliError> {
    let word = match flags.auto_compaction_retention.as_str() {
        "" => "0",
        word => word,
    };
    let wrong = |expected: &str| {
        CliError::settings(format!("invalid --auto-compaction-retention {word:?}: set {expected}"))
    };
    let number = word.parse::<i64>().ok();
    if number.is_some_and(|number| number < 0) {
        return Err(wrong("0 or more"));
    }
    if flags.auto_compaction_mode == "revision" {
        let kept = number.ok_or_else(|| wrong("a number of revisions"))?;
        return Ok(if kept == 0 { AutoCompaction::Off } else { AutoCompaction::Revisions(kept) });
    }
    let kept = match number {
        Some(hours) => hours.unsigned_abs().checked_mul(3_600).map(Duration::from_secs),
        None => parse_duration(word),
    };
    match kept {
        None => Err(wrong("hours as a number, or a duration such as 30m")),
        Some(Duration::ZERO) => Ok(AutoCompaction::Off),
        Some(kept) => Ok(AutoCompaction::Periodic(kept)),
    }
}

/// The interval and the time limit of pings. As in Go's gRPC server, a zero in either one sets both
/// to their defaults, and pings are at least a second apart.
fn keepalive(flags: &Flags) -> (Duration, Duration) {
    let given = (flags.grpc_keepalive_interval, flags.grpc_keepalive_timeout);
    match given.0.is_zero() || given.1.is_zero() {
        true => (KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT),
        false => (given.0.max(KEEPALIVE_INTERVAL_MIN), given.1),
    }
}

fn or_default(given: Duration, default: Duration) -> Duration {
    if given.is_zero() { default } else { given }
}

fn progress_interval(given: Duration) -> Duration {
    or_default(given, PROGRESS_INTERVAL).max(PROGRESS_INTERVAL_MIN)
}

const fn slow_thresholds(flags: &Flags) -> SlowThresholds {
    let unary = flags.warning_unary_request_duration;
    SlowThresholds { apply: flags.warning_apply_duration, unary }
}

fn access(flags: &Flags) -> Result<Access, CliError> {
    // Browsers write origins in lower case.
    let origins = Listed::parse(&flags.cors.to_ascii_lowercase());
    let hosts = Listed::parse(&flags.host_whitelist);
    let is_origin = |name: &&String| name.starts_with("http://") || name.starts_with("https://");
    let invalid = origins.names().find(|name| !is_origin(name)).cloned();
    match invalid {
        None => Ok(Access { origins, hosts }),
        Some(name) => Err(CliError::settings(format!(
            "invalid --cors: {name:?} is not an origin; write http://host:port or https://host:port"
        ))),
    }
}

fn collector(flags: &Flags) -> Result<Option<Collector>, CliError> {
    if !flags.enable_distributed_tracing {
        return Ok(None);
    }
    let samples = u32::try_from(flags.distributed_tracing_sampling_rate);
    let samples = samples.ok().filter(|samples| *samples <= SAMPLES_MAX);
    Ok(Some(Collector {
        address: flags.distributed_tracing_address.clone(),
        service_name: flags.distributed_tracing_service_name.clone(),
        instance_id: flags.distributed_tracing_instance_id.clone(),
        samples: samples.ok_or_else(|| {
            CliError::settings(format!(
                "--distributed-tracing-sampling-rate must be from 0 to {SAMPLES_MAX}"
            ))
        })?,
    }))
}

fn log_level(word: &str) -> Result<LogLevel, CliError> {
    LogLevel::parse(word).ok_or_else(|| {
        CliError::settings(format!("unknown --log-level {word:?}; set {}", LogLevel::CHOICES))
    })
}

fn log_format(word: &str) -> Result<LogFormat, CliError> {
    match word {
        "json" | "" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        _ => Err(CliError::settings(format!("unknown --log-format {word:?}; set json or console"))),
    }
}

fn log_rotation(flags: &Flags, outputs: &[LogOutput]) -> Result<Option<Rotation>, CliError> {
    if !flags.enable_log_rotation {
        return Ok(None);
    }
    let files = outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count();
    if files != 1 {
        return Err(CliError::settings(
            "--enable-log-rotation needs exactly one file path in --log-outputs",
        ));
    }
    Rotation::parse(&flags.log_rotation_config_json).map(Some).map_err(CliError::settings)
}

fn log_outputs(words: &str) -> Result<Vec<LogOutput>, CliError> {
    let words: BTreeSet<&str> =
        words.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    if words.len() > 1 && words.contains("default") {
        return Err(CliError::settings(
            "--log-outputs cannot combine default with other outputs; write stderr instead of \
             default",
        ));
    }
    let outputs: Vec<LogOutput> = words.into_iter().map(LogOutput::parse).collect();
    if outputs.is_empty() {
        return Err(CliError::settings("--log-outputs is empty; set default, stderr or a path"));
    }
    Ok(outputs)
}
