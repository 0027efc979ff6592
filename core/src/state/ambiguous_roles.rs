//! Reports *ambiguous* roles: those whose permissions other members may hold in another order.
//!
//! That depends on the auth store and on the *apply rules*, the version of the logic that applies
//! entries. Both are read from `Facts`, the part of the member's state that is not about keys.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use crate::member::{ApplyRules, Facts, Note};

/// Remembers the ambiguous roles, so that each is reported only once.
#[derive(Debug, Default)]
pub(super) struct AmbiguousRoles {
    /// The auth revision and the rules at the last check.
    checked: (u64, ApplyRules),
    noted: BTreeSet<String>,
}

impl AmbiguousRoles {
    /// Returns a note for each role that has become ambiguous.
    pub(super) fn check(&mut self, facts: &Facts) -> Vec<Note> {
        let auth_store = &facts.auth.auth_store;
        let rules = facts.apply_rules;
        let inputs = (auth_store.revision(), rules);
        if core::mem::replace(&mut self.checked, inputs) == inputs {
            return Vec::new();
        }
        let roles = auth_store.ambiguous_roles(rules).map(String::from).collect();
        let before = core::mem::replace(&mut self.noted, roles);
        self.noted.difference(&before).cloned().map(|role| Note::AmbiguousRole { role }).collect()
    }

    pub(super) fn check_invariants(&self, facts: &Facts) {
        let auth_store = &facts.auth.auth_store;
        let rules = facts.apply_rules;
        let is_current = self.checked == (auth_store.revision(), rules)
            && auth_store.ambiguous_roles(rules).eq(&self.noted);
        assert!(is_current, "the ambiguous roles are outdated: {self:?}");
    }
}
