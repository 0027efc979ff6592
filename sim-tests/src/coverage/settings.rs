//! The settings with which simulated members run.
//!
//! A setting counts as varied if it had two values. The names come from the `Debug` text of each
//! type, so they include every field.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use quorate_core::backup;
use quorate_core::config::AutoCompaction;
use quorate_core::member::{ApplyRules, Config};
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::Duration;

/// The values that each setting had: `Config.txn_ops_max`, `Config.tight_limits.bit 3`.
#[derive(Debug, Default)]
pub(super) struct Settings(BTreeMap<String, BTreeSet<String>>);

impl Settings {
    /// Knows all names, and no value.
    pub(super) fn new() -> Self {
        let mut this = Self::default();
        this.note_config(&Config::default());
        let retention = Duration::ZERO;
        this.note_backup(&backup::Settings { key: 0, retention, segment_bytes: 0, seed: 0 });
        this.0.values_mut().for_each(BTreeSet::clear);
        this
    }

    pub(super) fn note_config(&mut self, config: &Config) {
        self.note_fields("Config", config);
        // Each variant and each bit is a setting of its own, which is on or off.
        let (is_periodic, is_by_revisions) = match config.auto_compaction {
            AutoCompaction::Off => (false, false),
            AutoCompaction::Periodic(_) => (true, false),
            AutoCompaction::Revisions(_) => (false, true),
        };
        self.note("Config.auto_compaction.Periodic".into(), &is_periodic);
        self.note("Config.auto_compaction.Revisions".into(), &is_by_revisions);
        for rules in (1..).map_while(ApplyRules::from_number) {
            self.note(format!("Config.rules_known.{rules:?}"), &(config.rules_known == rules));
        }
        for bit in 0..TightLimit::COUNT {
            let is_tight = config.tight_limits.0 >> bit & 1;
            self.note(format!("Config.tight_limits.bit {bit}"), &is_tight);
        }
    }

    pub(super) fn note_backup(&mut self, settings: &backup::Settings) {
        self.note_fields("Backup", settings);
    }

    fn note(&mut self, name: String, value: &dyn Debug) {
        let values = self.0.entry(name).or_default();
        if values.len() < 2 {
            values.insert(format!("{value:?}"));
        }
    }

    fn note_fields(&mut self, of: &str, settings: &dyn Debug) {
        // A field begins a line that is indented once. Further lines belong to its value.
        let text = format!("{settings:#?}").replace("\n        ", "");
        for line in text.lines().filter_map(|line| line.strip_prefix("    ")) {
            if let Some((field, value)) = line.split_once(':') {
                self.note(format!("{of}.{field}"), &value);
            }
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().cloned()
    }

    /// The names of the settings that had several values.
    pub(super) fn varied(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|(_, values)| values.len() > 1).map(|(name, _)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_is_varied_once_it_had_two_values() {
        let mut settings = Settings::new();
        let mut config = Config::default();
        config.learners_max = 5;
        settings.note_config(&config);
        config.auto_compaction = AutoCompaction::Revisions(1);
        config.client_urls.push("http://a".into());
        settings.note_config(&config);
        let expected =
            ["Config.auto_compaction", "Config.auto_compaction.Revisions", "Config.client_urls"];
        assert_eq!(settings.varied().collect::<Vec<_>>(), expected);
        let names: Vec<_> = settings.names().collect();
        assert!(names.contains(&"Config.learners_max".into()));
        assert!(names.contains(&"Backup.key".into()));
    }
}
