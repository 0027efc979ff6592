//! Warns of roles whose permissions other members may hold in another order.

use std::collections::BTreeSet;

use quorate_core::ApplyRules;
use quorate_core::view::Facts;
use tracing::warn;

/// Warns once of each such role.
#[derive(Debug, Default)]
pub(crate) struct AmbiguousRoles {
    /// The auth revision and the rules at the last look.
    seen: (u64, ApplyRules),
    logged: BTreeSet<String>,
}

impl AmbiguousRoles {
    /// Looks at the newest facts.
    pub(crate) fn observe(&mut self, facts: &Facts) {
        let (auth_store, rules) = (&facts.auth.auth_store, facts.apply_rules);
        let now = (auth_store.revision(), rules);
        if std::mem::replace(&mut self.seen, now) == now {
            return;
        }
        let roles: BTreeSet<_> = auth_store.ambiguous_roles(rules).map(str::to_owned).collect();
        for role in roles.difference(&self.logged) {
            warn!(
                "role-name" = role.as_str(),
                advice = "revoke the permissions that begin with the same key, and grant them \
                          through roles of at most 12 permissions",
                "a role may differ on members of etcd or of an earlier release: it has more than \
                 12 permissions, and some begin with the same key"
            );
        }
        self.logged = roles;
    }
}
