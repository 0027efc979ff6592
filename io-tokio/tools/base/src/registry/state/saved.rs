//! The state with which a registry goes on in another process.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_proto::mvccpb::KeyValue;

use super::preservation::Loss;
use super::{Change, Detection, Maintenance, Registry, Update};

/// The keys of services and of maintenance. Others are left out: they may be secrets.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SavedRegistry {
    #[prost(int64, tag = "1")]
    revision: i64,
    #[prost(message, repeated, tag = "2")]
    pub(super) keys: Vec<KeyValue>,
    /// Only read: the missing keys of a release that had one end for all, in seconds.
    #[prost(message, repeated, tag = "3")]
    preserved: Vec<KeyValue>,
    #[prost(uint64, tag = "4")]
    preserved_until: u64,
    #[prost(message, repeated, tag = "5")]
    missing: Vec<SavedLoss>,
}

/// A missing key and its `Loss`, with times in seconds.
#[derive(Clone, PartialEq, prost::Message)]
struct SavedLoss {
    #[prost(message, required, tag = "1")]
    kv: KeyValue,
    #[prost(uint64, tag = "2")]
    since: u64,
    #[prost(uint64, tag = "3")]
    until: u64,
    #[prost(bool, tag = "4")]
    is_certain: bool,
}

impl Registry {
    pub(crate) fn save(&self) -> SavedRegistry {
        let is_saved = |key: &[u8]| {
            self.source(key).is_some() || key.starts_with(Maintenance::PREFIX.as_bytes())
        };
        let keys = self.keys.iter().filter(|(key, _)| is_saved(key));
        let missing = self.preservation.missing().map(|(key, entry, loss)| SavedLoss {
            kv: entry.key_value(key),
            since: loss.since.as_secs(),
            until: loss.until.as_secs(),
            is_certain: loss.is_certain,
        });
        SavedRegistry {
            revision: self.revision,
            keys: keys.map(|(key, entry)| entry.key_value(key)).collect(),
            missing: missing.collect(),
            ..SavedRegistry::default()
        }
    }

    /// Fills an empty registry with what an earlier one saved.
    pub(crate) fn load(&mut self, now: Duration, saved: SavedRegistry) {
        let SavedRegistry { revision, keys, preserved, preserved_until: until, missing } = saved;
        let changes = keys.into_iter().map(Change::Put).collect();
        // At the time zero, because none of these keys is new.
        let update = Update { revision, changes, detection: Detection::AfterRestart };
        self.apply(Duration::ZERO, update, &BTreeMap::new());
        let older = |kv| SavedLoss { kv, since: now.as_secs(), until, is_certain: true };
        let latest = now.saturating_add(self.preservation.policy.duration);
        for lost in preserved.into_iter().map(older).chain(missing) {
            let [since, until] = [lost.since, lost.until].map(Duration::from_secs);
            let since = since.min(now);
            let until = until.min(latest);
            let loss = Loss { since, until, is_certain: lost.is_certain };
            let (entry, _) = self.parse(&lost.kv);
            self.preservation.handle_departure(lost.kv.key, entry, Some(loss), &mut self.catalog);
        }
        self.handle_time(now);
    }
}
