//! Decides when a slow store may delay a member's entries: only while the entries that the store
//! has not synced reach the member's bound. Below that bound, no client waits for the store.

use std::collections::VecDeque;

use quorate_core::ids::LogIndex;
use quorate_core::member::Config;
use quorate_core::storage::Entry;
use quorate_core::time::Time;

/// How far one member's store is behind its committed entries.
#[derive(Debug, Default)]
pub(super) struct StoreLag {
    /// The last index and the bytes of each batch of entries that the store has not synced.
    batches: VecDeque<(LogIndex, u64)>,
    bytes: u64,
    slow_until: Time,
}

impl StoreLag {
    pub(super) fn on_committed(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
        self.batches.push_back((last.index, bytes));
        self.bytes += bytes;
    }

    pub(super) fn on_synced(&mut self, index: LogIndex) {
        while let Some((_, bytes)) = self.batches.pop_front_if(|(last, _)| *last <= index) {
            self.bytes -= bytes;
        }
    }

    pub(super) fn on_slow(&mut self, until: Time) {
        self.slow_until = self.slow_until.max(until);
    }

    /// The time until which further entries may wait for the store, if they may wait now.
    pub(super) fn delays_until(&self, now: Time, config: &Config) -> Option<Time> {
        let bytes_max = config.store_lag_bytes_max.max(config.log_bytes_max);
        // A sync also covers later batches that asked for none. The member counts those as unsynced
        // until its next request, which is due after so many bytes.
        let uncounted_max = config.log_bytes_max / 8;
        let is_at_bound = self.bytes + uncounted_max >= bytes_max;
        (is_at_bound && now <= self.slow_until).then_some(self.slow_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_store_at_the_bound_delays_entries() {
        let mut config = Config::default();
        config.store_lag_bytes_max = 100;
        config.log_bytes_max = 80;
        let entry = |index, bytes| Entry {
            index: LogIndex(index),
            data: vec![0; bytes].into(),
            ..Entry::default()
        };
        let mut lag = StoreLag::default();
        lag.on_slow(Time(50));
        lag.on_committed(&[entry(1, 60), entry(2, 29)]);
        assert_eq!(lag.delays_until(Time(10), &config), None);
        lag.on_committed(&[entry(3, 1)]);
        assert_eq!(lag.delays_until(Time(10), &config), Some(Time(50)));
        assert_eq!(lag.delays_until(Time(51), &config), None);
        lag.on_synced(LogIndex(2));
        assert_eq!(lag.delays_until(Time(10), &config), None);
    }
}
