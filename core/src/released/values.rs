//! The configuration, the rules, facts and views.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

use once_cell::race::OnceBox;
use quorate_proto::etcdserverpb as pb;

use crate::auth::AuthView;
use crate::config::{AutoCompaction, Peer};
use crate::counters::Counters;
use crate::ids::{ClusterId, LogIndex, MemberId};
use crate::input::{Memory, Role};
use crate::member;
use crate::mvcc::KvView;
use crate::start::{HistoryId, Opened};
use crate::storage::LogContents;
use crate::tight_limits::TightLimits;
use crate::time::Duration;
use crate::view::View;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub enum ApplyRules {
    #[default]
    First = 1,
    Etcd = 2,
    GrantIndexes = 3,
}

#[derive(Clone, Debug)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub struct Config {
    pub member: MemberId,
    pub cluster: ClusterId,
    pub name: String,
    pub client_urls: Vec<String>,
    pub bootstrap: Vec<Peer>,
    pub seed: u64,
    pub boot: u64,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub note_interval: Duration,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub log_bytes_max: u64,
    pub request_bytes_max: u64,
    pub txn_ops_max: usize,
    pub answer_bytes_max: usize,
    pub quota_backend_bytes: u64,
    pub auto_compaction: AutoCompaction,
    pub watch_progress_interval: Duration,
    pub learners_max: usize,
    pub is_reconfig_strict: bool,
    pub token_ttl: Duration,
    pub lease_checkpoint_interval: Duration,
    pub has_served: bool,
    pub etcd_members: Vec<MemberId>,
    pub log_is_from_etcd: bool,
    pub newcomers_need_snapshot: bool,
    pub rules_known: ApplyRules,
    pub tight_limits: TightLimits,
}

#[derive(Clone, Debug, Default, PartialEq)]
#[deprecated(note = "use the type of this name in `quorate_core::member`")]
pub struct Facts {
    pub member: MemberId,
    pub cluster: ClusterId,
    pub applied: LogIndex,
    pub committed: LogIndex,
    pub role: Role,
    pub members: Arc<[pb::Member]>,
    pub removed: Arc<[MemberId]>,
    pub auth: AuthView,
    pub alarms: Arc<[pb::AlarmMember]>,
    pub cluster_version: Arc<str>,
    pub downgrade: Option<Arc<str>>,
    pub apply_rules: ApplyRules,
    pub is_published: bool,
    pub is_fenced: bool,
    pub is_disk_low: bool,
    pub is_paused: bool,
    pub is_single_member: bool,
    pub memory: Memory,
    pub db_size: u64,
    pub db_size_in_use: u64,
    pub pending: usize,
    pub leases: usize,
    pub watchers: usize,
    pub streams: usize,
    pub watchers_behind: usize,
    pub counters: Counters,
}

impl ApplyRules {
    pub const NEWEST: Self = Self::GrantIndexes;

    pub const fn number(self) -> u64 {
        self as u64
    }

    pub const fn from_number(number: u64) -> Option<Self> {
        match number {
            1 => Some(Self::First),
            2 => Some(Self::Etcd),
            3 => Some(Self::GrantIndexes),
            _ => None,
        }
    }
}

impl From<ApplyRules> for member::ApplyRules {
    fn from(rules: ApplyRules) -> Self {
        Self::from_number(rules.number()).expect("no rules are ever removed")
    }
}

impl From<member::ApplyRules> for ApplyRules {
    fn from(rules: member::ApplyRules) -> Self {
        Self::from_number(rules.number()).unwrap_or(Self::NEWEST)
    }
}

/// Copies the fields of a struct. The first one has rules, and is converted.
macro_rules! both_ways {
    ($name:ident: $rules:ident; $($field:ident)*) => {
        impl From<&$name> for member::$name {
            fn from(it: &$name) -> Self {
                Self { $rules: it.$rules.into(), $($field: it.$field.clone(),)* ..Self::default() }
            }
        }

        impl From<&member::$name> for $name {
            fn from(it: &member::$name) -> Self {
                Self { $rules: it.$rules.into(), $($field: it.$field.clone(),)* }
            }
        }
    };
}

both_ways! {
    Config: rules_known;
    member cluster name client_urls bootstrap seed boot heartbeat_interval election_timeout
    note_interval snapshot_count snapshot_catchup_entries log_bytes_max request_bytes_max
    txn_ops_max answer_bytes_max quota_backend_bytes auto_compaction watch_progress_interval
    learners_max is_reconfig_strict token_ttl lease_checkpoint_interval has_served etcd_members
    log_is_from_etcd newcomers_need_snapshot tight_limits
}

both_ways! {
    Facts: apply_rules;
    member cluster applied committed role members removed auth alarms cluster_version downgrade
    is_published is_fenced is_disk_low is_paused is_single_member memory db_size db_size_in_use
    pending leases watchers streams watchers_behind counters
}

impl Default for Config {
    fn default() -> Self {
        Self::from(&member::Config::default())
    }
}

impl Config {
    pub fn election_ticks(&self) -> usize {
        member::Config::from(self).election_ticks()
    }

    pub fn request_timeout(&self) -> Duration {
        member::Config::from(self).request_timeout()
    }

    pub fn lease_ttl_min(&self) -> i64 {
        member::Config::from(self).lease_ttl_min()
    }
}

impl Facts {
    pub fn suffices(&self, is_serializable: bool) -> bool {
        is_serializable || self.is_single_member
    }
}

impl Opened {
    #[doc(hidden)]
    #[deprecated(note = "use `Opened::of`")]
    pub fn new(config: &Config, log: &LogContents, stored: HistoryId, peers: Vec<Peer>) -> Self {
        Self::of(&config.into(), log, stored, peers)
    }
}

#[deprecated(note = "use the methods `View::kv` and `View::facts`")]
pub struct ViewData {
    pub kv: KvView,
    pub facts: Arc<Facts>,
}

/// Only a view whose released fields are read pays for them.
pub(crate) type ViewCache = OnceBox<ViewData>;

#[doc(hidden)]
impl Deref for View {
    type Target = ViewData;

    fn deref(&self) -> &ViewData {
        self.content.released.get_or_init(|| {
            Box::new(ViewData { kv: self.kv().clone(), facts: Arc::new((&**self.facts()).into()) })
        })
    }
}

#[doc(hidden)]
impl View {
    #[deprecated(note = "use `View::of`")]
    pub fn new(kv: KvView, facts: impl Into<Arc<Facts>>) -> Self {
        Self::of(kv, member::Facts::from(&*facts.into()))
    }

    #[deprecated(note = "use the fact `history`")]
    pub const fn history(&self) -> HistoryId {
        self.released_history
    }
}
