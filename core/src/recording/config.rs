//! The protobuf form of a member's configuration in a recording of its inputs.

use alloc::string::String;
use alloc::vec::Vec;
use core::convert::identity;

use prost::Message;

use crate::config::{AutoCompaction, Peer};
use crate::ids::{ClusterId, MemberId};
use crate::member::{ApplyRules, Config};
use crate::tight_limits::TightLimits;
use crate::time::Duration;

macro_rules! record {
    ($($field:ident: $kind:tt = $tag:tt, $to:expr, $from:expr;)*) => {
        /// The stored form of a [`Config`].
        #[derive(Clone, PartialEq, Message)]
        pub struct ConfigRecord {
            $(#[prost($kind, tag = $tag)] $field: record!(@ $kind),)*
            #[prost(string, repeated, tag = "40")]
            client_urls: Vec<String>,
            #[prost(message, repeated, tag = "41")]
            bootstrap: Vec<PeerRecord>,
            #[prost(uint64, repeated, tag = "42")]
            etcd_members: Vec<u64>,
            #[prost(oneof = "Compaction", tags = "43, 44")]
            auto_compaction: Option<Compaction>,
            #[prost(sint32, optional, tag = "45")]
            leader_priority: Option<i32>,
        }

        impl From<&Config> for ConfigRecord {
            fn from(config: &Config) -> Self {
                Self {
                    $($field: $to(&config.$field),)*
                    client_urls: config.client_urls.clone(),
                    leader_priority: config.leader_priority,
                    bootstrap: config.bootstrap.iter().map(PeerRecord::from).collect(),
                    etcd_members: config.etcd_members.iter().map(|id| id.get()).collect(),
                    auto_compaction: match config.auto_compaction {
                        AutoCompaction::Off => None,
                        AutoCompaction::Periodic(time) => Some(Compaction::Nanos(nanos(&time))),
                        AutoCompaction::Revisions(kept) => Some(Compaction::Revisions(kept)),
                    },
                }
            }
        }

        impl From<ConfigRecord> for Config {
            fn from(record: ConfigRecord) -> Self {
                Self {
                    $($field: $from(record.$field),)*
                    client_urls: record.client_urls,
                    leader_priority: record.leader_priority,
                    bootstrap: record.bootstrap.into_iter().map(Peer::from).collect(),
                    etcd_members: record.etcd_members.into_iter().map(MemberId).collect(),
                    auto_compaction: match record.auto_compaction {
                        None => AutoCompaction::Off,
                        Some(Compaction::Nanos(time)) => {
                            AutoCompaction::Periodic(Duration::from_nanos(time))
                        }
                        Some(Compaction::Revisions(kept)) => AutoCompaction::Revisions(kept),
                    },
                }
            }
        }
    };
    (@ uint64) => { u64 };
    (@ bool) => { bool };
    (@ string) => { String };
}

record! {
    member: uint64 = "1", member_number, MemberId;
    cluster: uint64 = "2", cluster_number, ClusterId;
    name: string = "3", String::clone, identity;
    seed: uint64 = "4", u64::clone, identity;
    boot: uint64 = "5", u64::clone, identity;
    heartbeat_interval: uint64 = "6", nanos, Duration::from_nanos;
    election_timeout: uint64 = "7", nanos, Duration::from_nanos;
    note_interval: uint64 = "8", nanos, Duration::from_nanos;
    snapshot_count: uint64 = "9", u64::clone, identity;
    snapshot_catchup_entries: uint64 = "10", u64::clone, identity;
    log_bytes_max: uint64 = "11", u64::clone, identity;
    request_bytes_max: uint64 = "12", u64::clone, identity;
    txn_ops_max: uint64 = "13", wide, narrow;
    answer_bytes_max: uint64 = "14", wide, narrow;
    quota_backend_bytes: uint64 = "15", u64::clone, identity;
    watch_progress_interval: uint64 = "16", nanos, Duration::from_nanos;
    learners_max: uint64 = "17", wide, narrow;
    is_reconfig_strict: bool = "18", bool::clone, identity;
    token_ttl: uint64 = "19", nanos, Duration::from_nanos;
    lease_checkpoint_interval: uint64 = "20", nanos, Duration::from_nanos;
    has_served: bool = "21", bool::clone, identity;
    newcomers_need_snapshot: bool = "22", bool::clone, identity;
    rules_known: uint64 = "23", rules_number, rules;
    tight_limits: uint64 = "24", limits_number, TightLimits;
    log_is_from_etcd: bool = "25", bool::clone, identity;
    stands_first: bool = "26", bool::clone, identity;
    has_backup: bool = "27", bool::clone, identity;
    learner_serves_watches: bool = "28", bool::clone, identity;
    has_fast_failover: bool = "29", bool::clone, identity;
    append_delay: uint64 = "30", nanos, Duration::from_nanos;
    shared_log_bytes_max: uint64 = "31", u64::clone, identity;
    sends_clients_away: bool = "32", bool::clone, identity;
    keeps_lease_time: bool = "33", bool::clone, identity;
    knows_limits: bool = "34", bool::clone, identity;
    expires_proposals: bool = "35", bool::clone, identity;
    notes_deletions: bool = "36", bool::clone, identity;
    reads_history_apart: bool = "37", bool::clone, identity;
    store_lag_bytes_max: uint64 = "38", u64::clone, identity;
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Compaction {
    #[prost(uint64, tag = "43")]
    Nanos(u64),
    #[prost(int64, tag = "44")]
    Revisions(i64),
}

#[derive(Clone, PartialEq, Message)]
struct PeerRecord {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
}

impl From<&Peer> for PeerRecord {
    fn from(peer: &Peer) -> Self {
        let Peer { id, name, peer_urls } = peer.clone();
        Self { id: id.get(), name, peer_urls }
    }
}

impl From<PeerRecord> for Peer {
    fn from(PeerRecord { id, name, peer_urls }: PeerRecord) -> Self {
        Self { id: MemberId(id), name, peer_urls }
    }
}

fn member_number(id: &MemberId) -> u64 {
    id.get()
}

fn cluster_number(id: &ClusterId) -> u64 {
    id.get()
}

fn rules_number(rules: &ApplyRules) -> u64 {
    rules.number()
}

fn limits_number(limits: &TightLimits) -> u64 {
    limits.0
}

fn nanos(duration: &Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn wide(number: &usize) -> u64 {
    *number as u64
}

fn narrow(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// If a recording names newer rules for applying entries than this release knows, it is replayed by
/// the newest known rules.
fn rules(number: u64) -> ApplyRules {
    if number == 0 {
        return ApplyRules::Etcd;
    }
    ApplyRules::from_number(number).unwrap_or(ApplyRules::NEWEST)
}
