//! The order of a role's permissions: by their first key, and then as they were granted.
//!
//! The order matters among permissions with the same first key, because a grant replaces only the
//! first of them, and is added otherwise. etcd, and earlier releases with [`ApplyRules::Etcd`],
//! shuffle those when they insert a permission into a role of medium size. While the cluster has
//! these rules:
//!
//! - no member of this release proposes a grant that may shuffle;
//! - other members still may, so [`AuthStore::ambiguous_roles`] names the roles for a warning.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use quorate_proto::authpb::Permission;

use super::AuthStore;
use crate::member::ApplyRules;

/// The sizes of a role's list of permissions, including the new one, at which etcd may shuffle it.
const SHUFFLED: RangeInclusive<usize> = 13..=49;

/// Grants a permission, or changes the kind of one with the same range. Returns the permission's
/// position in `held` if it is new.
pub(super) fn grant(
    held: &mut Vec<Permission>,
    wanted: Permission,
    rules: ApplyRules,
) -> Option<usize> {
    // etcd compares only the first permission that starts at the same key. If that permission has
    // another range end, etcd adds the new one, even if an equal range follows.
    let compared = if rules < ApplyRules::Etcd { usize::MAX } else { 1 };
    let mut from_key = held.iter_mut().filter(|one| one.key == wanted.key).take(compared);
    if let Some(known) = from_key.find(|one| one.range_end == wanted.range_end) {
        known.perm_type = wanted.perm_type;
        return None;
    }
    let place = held.partition_point(|one| one.key <= wanted.key);
    held.insert(place, wanted);
    Some(place)
}

/// Whether etcd may leave these permissions in another order when it grants one more.
pub(super) fn may_shuffle(held: &[Permission], wanted: &Permission) -> bool {
    let mut held = held.to_vec();
    let place = grant(&mut held, wanted.clone(), ApplyRules::Etcd);
    let is_inserted = place.is_some_and(|place| place + 1 < held.len());
    is_inserted && SHUFFLED.contains(&held.len()) && has_shared_key(&held)
}

fn has_shared_key(held: &[Permission]) -> bool {
    held.windows(2).any(|two| two[0].key == two[1].key && two[0] != two[1])
}

impl AuthStore {
    /// The roles whose permissions may have another order on members of etcd or of an earlier
    /// release, so that a later grant may have another effect there.
    pub fn ambiguous_roles(&self, rules: impl Into<ApplyRules>) -> impl Iterator<Item = &str> {
        let rules = rules.into();
        let roles = self.roles.iter().filter(move |(_, role)| {
            let held = &role.key_permission;
            rules == ApplyRules::Etcd && held.len() >= *SHUFFLED.start() && has_shared_key(held)
        });
        roles.map(|(name, _)| name.as_str())
    }
}
