//! Every flag, declared once.

use crate::units::parse_integer;

/// A type that a flag's value is parsed into.
pub(super) trait FlagValue: Sized {
    /// Whether the flag may be given without a value.
    const IS_BOOLEAN: bool = false;
    /// Whether the value is a duration.
    const IS_DURATION: bool = false;
    /// Whether the value is a number.
    const IS_NUMBER: bool = false;

    /// Parses a value; the error says what was expected.
    fn read(word: &str) -> Result<Self, &'static str>;

    /// Takes the value of one more occurrence of the flag.
    fn update(&mut self, next: Self) {
        *self = next;
    }
}

impl FlagValue for Vec<String> {
    fn read(word: &str) -> Result<Self, &'static str> {
        let items = word.split(',').map(str::trim).filter(|item| !item.is_empty());
        Ok(items.map(str::to_owned).collect())
    }

    fn update(&mut self, next: Self) {
        self.extend(next);
    }
}

impl FlagValue for String {
    fn read(word: &str) -> Result<Self, &'static str> {
        Ok(word.to_owned())
    }
}

impl FlagValue for bool {
    const IS_BOOLEAN: bool = true;

    fn read(word: &str) -> Result<Self, &'static str> {
        match word {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            _ => Err("true or false"),
        }
    }
}

/// Parses a number without a sign.
fn unsigned<T: TryFrom<i128>>(word: &str) -> Option<T> {
    let number = parse_integer(word).filter(|_| !word.starts_with(['+', '-']))?;
    T::try_from(number).ok()
}

impl FlagValue for u64 {
    const IS_NUMBER: bool = true;

    fn read(word: &str) -> Result<Self, &'static str> {
        unsigned(word).ok_or("a whole number, zero or more")
    }
}

impl FlagValue for u32 {
    const IS_NUMBER: bool = true;

    fn read(word: &str) -> Result<Self, &'static str> {
        unsigned(word).ok_or("a whole number from 0 to 4294967295")
    }
}

impl FlagValue for i32 {
    const IS_NUMBER: bool = true;

    fn read(word: &str) -> Result<Self, &'static str> {
        let number = parse_integer(word).and_then(|number| Self::try_from(number).ok());
        number.ok_or("a whole number from -2147483648 to 2147483647")
    }
}

impl FlagValue for i64 {
    const IS_NUMBER: bool = true;

    fn read(word: &str) -> Result<Self, &'static str> {
        let number = parse_integer(word).and_then(|number| Self::try_from(number).ok());
        number.ok_or("a whole number")
    }
}

impl FlagValue for std::time::Duration {
    const IS_DURATION: bool = true;

    /// A negative duration means zero: etcd treats both alike.
    fn read(word: &str) -> Result<Self, &'static str> {
        let positive = word.strip_prefix('-').filter(|rest| !rest.starts_with('+'));
        let duration = super::parse_duration(positive.unwrap_or(word));
        let duration = duration.ok_or("a duration such as 100ms or 1h30m")?;
        Ok(if positive.is_some() { Self::ZERO } else { duration })
    }
}

/// A heading of the help text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Settings of one member.
    Member,
    /// How the cluster forms and keeps its history.
    Clustering,
    /// TLS, and which hosts and origins are accepted.
    Security,
    /// Tokens and passwords.
    Auth,
    /// Periodic checks and warnings.
    Maintenance,
    /// Logs and metrics.
    Logging,
    /// CPU profiles.
    Profiling,
    /// Distributed tracing.
    Tracing,
    /// Everything else.
    Other,
}

impl Section {
    /// All sections, in the order of the help text.
    pub const ALL: [Self; 9] = [
        Self::Member,
        Self::Clustering,
        Self::Security,
        Self::Auth,
        Self::Maintenance,
        Self::Logging,
        Self::Profiling,
        Self::Tracing,
        Self::Other,
    ];
}

/// The declaration of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flag {
    /// Its name, without dashes.
    pub name: &'static str,
    /// Its default value.
    pub default: &'static str,
    /// Whether it may be given without a value.
    pub is_boolean: bool,
    /// Whether its value is a duration.
    pub is_duration: bool,
    /// Whether its value is a number.
    pub is_number: bool,
    /// Its section in the help text.
    pub section: Section,
    /// Its description in the help text.
    pub help: &'static str,
}

impl Flag {
    /// The environment variable that sets it.
    pub fn variable(&self) -> String {
        variable(self.name)
    }
}

/// The environment variable that sets the flag `name`.
pub(super) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

macro_rules! flags {
    ($($section:ident { $($name:literal => $field:ident: $kind:ty = $default:literal,
        $help:literal;)* })*) => {
        /// The parsed values of all flags. [`Settings`](super::Settings) are made from them.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Flags {
            $($(#[doc = $help] pub $field: $kind,)*)*
            pub(super) given: std::collections::BTreeSet<&'static str>,
        }

        /// All flags, in the order of the help text.
        pub(super) const TABLE: &[Flag] = &[$($(Flag {
            name: $name,
            default: $default,
            is_boolean: <$kind as FlagValue>::IS_BOOLEAN,
            is_duration: <$kind as FlagValue>::IS_DURATION,
            is_number: <$kind as FlagValue>::IS_NUMBER,
            section: Section::$section,
            help: $help,
        },)*)*];

        impl Default for Flags {
            fn default() -> Self {
                Self {
                    $($($field: <$kind as FlagValue>::read($default)
                        .expect("the table's defaults are readable"),)*)*
                    given: std::collections::BTreeSet::new(),
                }
            }
        }

        impl Flags {
            /// Sets a flag to a parsed value; the error says what was expected.
            pub(super) fn set(&mut self, flag: &Flag, word: &str) -> Result<(), &'static str> {
                match flag.name {
                    $($($name => self.$field.update(FlagValue::read(word)?),)*)*
                    _ => return Err("a flag of the table"),
                }
                self.given.insert(flag.name);
                Ok(())
            }
        }
    };
}

flags! {
    Member {
        "name" => name: String = "default",
            "Human-readable name of this member.";
        "data-dir" => data_dir: String = "",
            "Data directory of this member; named after the member if empty.";
        "wal-dir" => wal_dir: String = "",
            "Directory of the Raft log; below --data-dir if empty.";
        "snapshot-count" => snapshot_count: u64 = "10000",
            "Applied entries between snapshots.";
        "snapshot-catchup-entries" => snapshot_catchup_entries: u64 = "5000",
            "Log entries kept before each snapshot, for slow followers.";
        "heartbeat-interval" => heartbeat_interval: u64 = "100",
            "Interval of the leader's heartbeats in milliseconds.";
        "election-timeout" => election_timeout: u64 = "1000",
            "Milliseconds without a leader before an election starts.";
        "listen-peer-urls" => listen_peer_urls: String = "http://localhost:2380",
            "URLs to listen on for the other members.";
        "listen-client-urls" => listen_client_urls: String = "http://localhost:2379",
            "URLs to listen on for clients: gRPC and HTTP.";
        "listen-client-http-urls" => listen_client_http_urls: String = "",
            "URLs to listen on for HTTP clients; --listen-client-urls then serves only gRPC.";
        "listen-metrics-urls" => listen_metrics_urls: String = "",
            "More URLs to listen on for metrics and health checks.";
        "console" => console: bool = "false",
            "Serve the read-only web console at /console/ on --listen-metrics-urls.";
        "console-discover-url" => console_discover_url: String = "",
            "URL of the --listen-http of quorate discover; the console shows what its DNS serves.";
        "quota-backend-bytes" => quota_backend_bytes: i64 = "0",
            "Size limit of the store in bytes; 0 for 2 GiB, negative for no limit.";
        "memory-limit-bytes" => memory_limit_bytes: u64 = "0",
            "Memory limit in bytes; near it, writes and large reads are refused; 0 for no limit.";
        "max-txn-ops" => max_txn_ops: u64 = "128",
            "Maximum number of operations in one transaction.";
        "max-request-bytes" => max_request_bytes: u64 = "1572864",
            "Maximum size of a client request in bytes.";
        "max-concurrent-streams" => max_concurrent_streams: u32 = "4294967295",
            "Maximum number of concurrent streams on one client connection.";
        "enable-grpc-gateway" => enable_grpc_gateway: bool = "true",
            "Also serve the client API as JSON over HTTP, at /v3/.";
        "grpc-keepalive-min-time" => grpc_keepalive_min_time: std::time::Duration = "5s",
            "Minimum interval at which a client may send pings; 0s for 5 minutes.";
        "grpc-keepalive-interval" => grpc_keepalive_interval: std::time::Duration = "2h0m0s",
            "Interval of keep-alive pings to idle clients; 0s for 2 hours.";
        "grpc-keepalive-timeout" => grpc_keepalive_timeout: std::time::Duration = "20s",
            "Time to wait for a ping's answer before closing the connection; 0s for 20 seconds.";
    }
    Clustering {
        "join" => join: String = "",
            "Hosts of the cluster, separated by commas; this machine joins or founds it by itself.";
        "initial-voters" => initial_voters: u32 = "0",
            "With --join: voters at first; 0 for one per address, or 3 for one shared name.";
        "replace-after" => replace_after: std::time::Duration = "5m0s",
            "With --join: time after which a spare replaces a voter that is silent or sick.";
        "initial-advertise-peer-urls" => initial_advertise_peer_urls: String
            = "http://localhost:2380",
            "Peer URLs of this member, as the other members reach them.";
        "advertise-client-urls" => advertise_client_urls: String = "http://localhost:2379",
            "Client URLs of this member, as clients reach them.";
        "initial-cluster" => initial_cluster: String = "default=http://localhost:2380",
            "Initial members, as name=URL, separated by commas.";
        "initial-cluster-state" => initial_cluster_state: String = "new",
            "'new' to start a new cluster, 'existing' to join a running one.";
        "initial-cluster-token" => initial_cluster_token: String = "etcd-cluster",
            "Name of the new cluster; tells clusters with equal URLs apart.";
        "discovery-token" => discovery_token: String = "",
            "Name of the cluster in the discovery service, which is a running etcd.";
        "discovery-endpoints" => discovery_endpoints: String = "",
            "Endpoints of the discovery service, separated by commas; replaces --initial-cluster.";
        "discovery-dial-timeout" => discovery_dial_timeout: std::time::Duration = "2s",
            "Time to wait for a connection to the discovery service.";
        "discovery-request-timeout" => discovery_request_timeout: std::time::Duration = "5s",
            "Time to wait for each answer of the discovery service.";
        "discovery-keepalive-time" => discovery_keepalive_time: std::time::Duration = "2s",
            "Interval of keep-alive pings to the discovery service.";
        "discovery-keepalive-timeout" => discovery_keepalive_timeout: std::time::Duration = "6s",
            "Time to wait for a ping's answer before closing the connection.";
        "discovery-insecure-transport" => discovery_insecure_transport: bool = "true",
            "Use TLS for the discovery service only if an endpoint or another flag asks for it.";
        "discovery-insecure-skip-tls-verify" => discovery_insecure_skip_tls_verify: bool = "false",
            "Do not verify the discovery service's certificate (only for tests).";
        "discovery-cert" => discovery_cert: String = "",
            "Client certificate file for the discovery service (PEM).";
        "discovery-key" => discovery_key: String = "",
            "Private key file for --discovery-cert.";
        "discovery-cacert" => discovery_cacert: String = "",
            "CA certificate file to verify the discovery service.";
        "discovery-user" => discovery_user: String = "",
            "User name, or name:password, for the discovery service.";
        "discovery-password" => discovery_password: String = "",
            "Password for the discovery service, if --discovery-user has none.";
        "discovery-srv" => discovery_srv: String = "",
            "Domain whose SRV records name the members; replaces --initial-cluster.";
        "discovery-srv-name" => discovery_srv_name: String = "",
            "Suffix of the SRV service names, for a domain with several clusters.";
        "strict-reconfig-check" => strict_reconfig_check: bool = "true",
            "Refuse membership changes that could cost the cluster its quorum.";
        "max-learners" => max_learners: i64 = "1",
            "Maximum number of learners in the cluster.";
        "learner-serves-watches" => learner_serves_watches: bool = "false",
            "While this member is a learner, serve watches and logins too, as a read replica.";
        "fast-failover" => fast_failover: bool = "true",
            "Replace a leader as soon as a majority finds it gone, before the election timeout.";
        "send-clients-away" => send_clients_away: bool = "true",
            "While this member is cut off or its disk fails, send clients to the other members.";
        "leader-priority" => leader_priority: i32 = "0",
            "Leadership moves to the healthy voter with the highest number; it may be negative.";
        "batch-appends" => batch_appends: bool = "true",
            "Under load, let followers for which nobody waits get entries up to 5 ms later.";
        "force-new-cluster" => force_new_cluster: bool = "false",
            "Recover from a lost quorum: remove all other members and continue alone.";
        "auto-compaction-mode" => auto_compaction_mode: String = "periodic",
            "'periodic' keeps the history of a time span, 'revision' a number of revisions.";
        "auto-compaction-retention" => auto_compaction_retention: String = "0",
            "History to keep: hours or a duration if periodic, else revisions; 0 turns it off.";
    }
    Security {
        "secret-file" => secret_file: String = "",
            "File of `quorate secret new`; turns on mutual TLS for members and clients.";
        "certificate-hosts" => certificate_hosts: String = "",
            "With --secret-file: more names and addresses that clients use, separated by commas.";
        "certificate-lifetime" => certificate_lifetime: std::time::Duration = "2160h0m0s",
            "With --secret-file: lifetime of this member's certificates; renewed at half of it.";
        "cert-file" => cert_file: String = "",
            "Server certificate file for clients (PEM); may include the issuers' certificates.";
        "key-file" => key_file: String = "",
            "Private key file for --cert-file.";
        "client-cert-auth" => client_cert_auth: bool = "false",
            "Require client certificates; the common name is the user name.";
        "trusted-ca-file" => trusted_ca_file: String = "",
            "CA certificate file to verify clients; if set, every client needs a certificate.";
        "client-crl-file" => client_crl_file: String = "",
            "File of revoked client certificates (DER or PEM).";
        "client-cert-allowed-cn" => client_cert_allowed_cn: String = "",
            "Accepted common names in client certificates, separated by commas; all if empty.";
        "client-cert-allowed-hostname" => client_cert_allowed_hostname: String = "",
            "Accepted host names in client certificates, separated by commas; all if empty.";
        "client-cert-file" => client_cert_file: String = "",
            "Accepted and ignored: this member does not connect to its own client port.";
        "client-key-file" => client_key_file: String = "",
            "Accepted and ignored: this member does not connect to its own client port.";
        "auto-tls" => auto_tls: bool = "false",
            "Serve clients with a generated self-signed certificate.";
        "peer-cert-file" => peer_cert_file: String = "",
            "Certificate file for other members (PEM); may include the issuers' certificates.";
        "peer-key-file" => peer_key_file: String = "",
            "Private key file for --peer-cert-file.";
        "peer-client-cert-auth" => peer_client_cert_auth: bool = "false",
            "Require a certificate from members that connect.";
        "peer-trusted-ca-file" => peer_trusted_ca_file: String = "",
            "CA certificate file to verify members; if set, every member needs a certificate.";
        "peer-crl-file" => peer_crl_file: String = "",
            "File of revoked member certificates (DER or PEM).";
        "peer-cert-allowed-cn" => peer_cert_allowed_cn: String = "",
            "Accepted common names in member certificates, separated by commas; all if empty.";
        "peer-cert-allowed-hostname" => peer_cert_allowed_hostname: String = "",
            "Accepted host names in member certificates, separated by commas; all if empty.";
        "peer-client-cert-file" => peer_client_cert_file: String = "",
            "Certificate file for connections to other members; --peer-cert-file if empty.";
        "peer-client-key-file" => peer_client_key_file: String = "",
            "Private key file for --peer-client-cert-file.";
        "peer-auto-tls" => peer_auto_tls: bool = "false",
            "Use a generated self-signed certificate between members, and do not verify theirs.";
        "peer-skip-client-san-verification" => peer_skip_client_san_verification: bool = "false",
            "Accept members from addresses that their certificates do not name.";
        "self-signed-cert-validity" => self_signed_cert_validity: u32 = "1",
            "Lifetime of generated certificates, in years.";
        "cors" => cors: String = "*",
            "Origins allowed to read HTTP answers in a browser (CORS), separated by commas.";
        "host-whitelist" => host_whitelist: String = "*",
            "Host names accepted in plain HTTP requests, separated by commas; the console accepts \
             them too.";
        "cipher-suites" => cipher_suites: String = "",
            "TLS 1.2 cipher suites, separated by commas; all safe ones if empty.";
        "tls-min-version" => tls_min_version: String = "TLS1.2",
            "Minimum TLS version: TLS1.2 or TLS1.3.";
        "tls-max-version" => tls_max_version: String = "",
            "Maximum TLS version: TLS1.2 or TLS1.3; the newest if empty.";
    }
    Auth {
        "auth-token" => auth_token: String = "simple",
            "Kind of auth token: 'simple', or 'jwt' with options, as in \
             jwt,sign-method=ES256,pub-key=FILE,priv-key=FILE,ttl=10m.";
        "auth-token-ttl" => auth_token_ttl: u64 = "300",
            "Seconds after its last use at which a simple token expires.";
        "bcrypt-cost" => bcrypt_cost: u64 = "10",
            "Cost of password hashing, 4 to 31; higher is slower and safer.";
    }
    Maintenance {
        "watch-progress-notify-interval" => watch_progress_notify_interval: std::time::Duration
            = "0s",
            "Interval of progress notifications on idle watches, at least 100ms; 0s for 10 \
             minutes.";
        "warning-apply-duration" => warning_apply_duration: std::time::Duration = "100ms",
            "Log a warning when applying or reading takes longer.";
        "warning-unary-request-duration" => warning_unary_request_duration: std::time::Duration
            = "300ms",
            "Log a warning when a key-value request takes longer.";
        "corrupt-check-time" => corrupt_check_time: std::time::Duration = "0s",
            "Interval at which all stored data is read and verified; 0s for once a day.";
        "compact-hash-check-time" => compact_hash_check_time: std::time::Duration = "1m0s",
            "Accepted and ignored: members compare their states every second.";
        "downgrade-check-time" => downgrade_check_time: std::time::Duration = "5s",
            "Accepted and ignored: every change to a downgrade is handled at once.";
        "backup-url" => backup_url: String = "",
            "Back up every change within a second to file:///DIRECTORY or s3://BUCKET/PREFIX; set \
             it on all members.";
        "backup-key-file" => backup_key_file: String = "",
            "File of 32 or more random bytes: the key that encrypts and authenticates the backup.";
        "backup-retention" => backup_retention: std::time::Duration = "48h",
            "Time for which each state can be restored from the backup.";
        "restore-from" => restore_from: String = "",
            "With --join: URL of a backup from which machines found the cluster if none has data.";
        "restore-at" => restore_at: String = "",
            "Time of the state to restore, such as 2026-03-01T09:41:00Z; the newest if empty.";
        "restore-timeline" => restore_timeline: String = "",
            "Timeline to restore, if several could be meant; ID:LATER gives up a later one.";
        "record" => record: String = "",
            "Directory for a recording of what enters this member's state, with users' data; \
             'quorate-sim replay --recording' runs it again.";
        "record-max-bytes" => record_max_bytes: u64 = "2147483648",
            "Maximum size of the recording; the oldest parts are removed.";
        "record-hash-values" => record_hash_values: bool = "false",
            "Record only the length and a hash of each value. Keys and credentials stay.";
        "feature-gates" => feature_gates: String = "",
            "etcd feature gates, as Name=true,Name=false; corruption checks are always on, the \
             others have no effect.";
    }
    Logging {
        "logger" => logger: String = "zap",
            "Logger; only 'zap' is supported.";
        "log-outputs" => log_outputs: String = "default",
            "Log destinations, separated by commas: 'default', 'stdout', 'stderr' or file paths.";
        "log-level" => log_level: String = "info",
            "Lowest level to log: debug, info, warn, error, panic or fatal.";
        "log-format" => log_format: String = "json",
            "Log format: 'json' or 'console'.";
        "enable-log-rotation" => enable_log_rotation: bool = "false",
            "Rotate the log file when it is full; needs exactly one file in --log-outputs.";
        "log-rotation-config-json" => log_rotation_config_json: String
            = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \
               \"compress\": false}",
            "Log rotation: size in megabytes, age in days, files to keep, local time in file \
             names, compression.";
        "audit-log" => audit_log: String = "",
            "File, 'stdout' or 'stderr' for a JSON line about each change of users, roles, members \
             and limits; a file is always rotated by --log-rotation-config-json.";
        "audit-write-prefix" => audit_write_prefix: Vec<String> = "",
            "With --audit-log: also record writes below this prefix, or '*' for all; repeat it, \
             or use commas.";
        "audit-read-prefix" => audit_read_prefix: Vec<String> = "",
            "With --audit-log: also record reads and watches below this prefix, or '*' for all; \
             repeat it, or use commas.";
        "metrics" => metrics: String = "basic",
            "Detail of metrics: 'basic', or 'extensive' for latency histograms of each method.";
    }
    Profiling {
        "enable-pprof" => enable_pprof: bool = "false",
            "Serve CPU profiles at /debug/pprof/ on --listen-client-urls.";
    }
    Tracing {
        "enable-distributed-tracing" => enable_distributed_tracing: bool = "false",
            "Export a trace span of each request to an OpenTelemetry collector, over gRPC.";
        "distributed-tracing-address" => distributed_tracing_address: String = "localhost:4317",
            "Host and port of the OpenTelemetry collector.";
        "distributed-tracing-service-name" => distributed_tracing_service_name: String = "etcd",
            "Service name in traces; the same for all members.";
        "distributed-tracing-instance-id" => distributed_tracing_instance_id: String = "",
            "Instance id in traces; unique to this member.";
        "distributed-tracing-sampling-rate" => distributed_tracing_sampling_rate: i64 = "0",
            "Requests sampled per million, unless the caller decides.";
    }
    Other {
        "config-file" => config_file: String = "",
            "YAML file with all settings; other flags and the environment are then ignored.";
        "version" => version: bool = "false",
            "Print the version and exit.";
        "help" => help: bool = "false",
            "Print this help and exit.";
    }
}

impl Flags {
    /// Whether the flag `name` was set explicitly.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains(name)
    }
}
