//! The settings without those of later releases.

use std::path::PathBuf;
use std::time::Duration;

use quorate_core::config::AutoCompaction;

pub use crate::address::{Address, Url, UrlError, parse_members, parse_urls};
use crate::cli::{Called, CliError, Discovery, Feature, Flags, Outcome, SrvNames, parse, settings};
use crate::grpc::SlowThresholds;
use crate::http::Access;
use crate::logging::Rotation;
pub use crate::logging::{LogFormat, LogLevel, LogOutput};
use crate::recording::RecordingSettings;
use crate::spans::Collector;
use crate::tls::Security;
use crate::tokens::TokenKind;
pub use crate::units::{parse_duration, parse_duration_with_days, show_bytes, show_duration};

/// Declares the struct, and copies its fields from and to today's.
macro_rules! both_ways {
    ($($field:ident: $type:ty,)*) => {
        #[deprecated(note = "use `cli::settings::Settings`")]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {
            $(pub $field: $type,)*
        }

        impl From<settings::Settings> for Settings {
            fn from(it: settings::Settings) -> Self {
                Self { $($field: it.$field,)* }
            }
        }

        impl From<&Settings> for settings::Settings {
            fn from(it: &Settings) -> Self {
                Self { $($field: it.$field.clone(),)* ..defaults() }
            }
        }
    };
}

both_ways! {
    name: String,
    data_dir: PathBuf,
    wal_dir: PathBuf,
    listen_client: Vec<Url>,
    listen_client_http: Vec<Url>,
    advertise_client: Vec<Url>,
    listen_peer: Vec<Url>,
    advertise_peer: Vec<Url>,
    listen_metrics: Vec<Url>,
    has_console: bool,
    initial_cluster: Vec<(String, Vec<Url>)>,
    is_new_cluster: bool,
    token: String,
    token_kind: TokenKind,
    token_ttl: Duration,
    bcrypt_cost: u32,
    is_forced_alone: bool,
    discovery: Option<Discovery>,
    srv_names: Option<SrvNames>,
    client_security: Security,
    peer_security: Security,
    security_remarks: Vec<String>,
    heartbeat_interval: Duration,
    election_timeout: Duration,
    snapshot_count: u64,
    snapshot_catchup_entries: u64,
    quota_backend_bytes: u64,
    memory_limit: Option<u64>,
    auto_compaction: AutoCompaction,
    request_bytes_max: u64,
    txn_ops_max: usize,
    streams_max: u32,
    has_gateway: bool,
    access: Access,
    has_profiles: bool,
    keepalive_min_time: Duration,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
    timeout: SlowThresholds,
    scrub_interval: Duration,
    recording: Option<RecordingSettings>,
    watch_progress_interval: Duration,
    learners_max: usize,
    is_reconfig_strict: bool,
    features: Vec<(Feature, bool)>,
    has_extensive_metrics: bool,
    collector: Option<Collector>,
    log_level: LogLevel,
    log_format: LogFormat,
    log_outputs: Vec<LogOutput>,
    log_rotation: Option<Rotation>,
}

/// The source of the settings that later releases have added.
fn defaults() -> settings::Settings {
    let Ok(Outcome::Run { flags, .. }) = parse(&[], []) else {
        unreachable!("an empty command line starts a member")
    };
    settings::Settings::of(&flags, Called::Quorate).expect("the defaults are valid")
}

impl Settings {
    pub fn message_bytes_max(&self) -> usize {
        settings::Settings::from(self).message_bytes_max()
    }
}

#[deprecated(note = "use `cli::settings::Settings::of`")]
pub fn understand(flags: &Flags, called: Called) -> Result<Settings, CliError> {
    settings::Settings::of(flags, called).map(Settings::from)
}
