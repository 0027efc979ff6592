//! Applies entries with [`Limits`]. `state/limits.rs` proposes them.

use alloc::sync::Arc;

use super::{Outcome, ReplicatedState};
use crate::member::Limits;
use crate::schema::own_fields::OwnFields;
use crate::schema::{extension, meta};

impl ReplicatedState {
    /// Takes a change unless another one has come first, and a repetition if it is newer.
    pub(super) fn apply_limits(&mut self, fields: &mut OwnFields, outcome: &mut Outcome) {
        if !self.knows_limits {
            return;
        }
        let index = self.progress.metadata.index.get();
        let changed = fields.changed_limits.take().filter(|it| it.version >= self.limits.version);
        // A member that has missed a change may take one that others do not. With the index as its
        // version, two different results never have the same.
        let changed =
            changed.map(|it| Limits { version: index.max(it.version.saturating_add(1)), ..it });
        let Some(limits) = changed.or_else(|| fields.repeated_limits.take()) else { return };
        outcome.limits_version = Some(limits.version);
        outcome.has_new_facts = true;
        if limits.version > self.limits.version {
            self.write_setting(extension::row(meta::LIMITS, &limits), outcome);
            self.limits = Arc::new(limits);
        }
    }
}
