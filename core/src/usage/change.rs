//! Checks an operator's change of the limits.

use alloc::format;
use alloc::string::String;

use quorate_proto::usage::Limit;
use quorate_proto::usage::limits_request::Change;

use super::PREFIX_BYTES_MAX;
use super::network::Network;
use crate::member::{Facts, Limits};

/// The most limits in a cluster. It is small because each call is compared with each limit.
const LIMITS_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 64;

impl Facts {
    /// The stored bytes below a prefix that has a limit on them; 0 for others.
    pub fn stored_bytes(&self, prefix: &[u8]) -> u64 {
        self.prefix_sizes.iter().find(|(sized, _)| *sized == prefix).map_or(0, |(_, bytes)| *bytes)
    }
}

impl Limits {
    /// Equal versions have equal limits.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The limits, in the order of their names.
    pub fn list(&self) -> &[Limit] {
        &self.list
    }

    /// Returns the limits to propose, or `None` if the change is already in force. `unaware` names
    /// the members that are known to run etcd or a release without limits.
    ///
    /// # Errors
    /// The change is invalid, or some members would not enforce it. The text is for the operator.
    pub fn changed(&self, change: &Change, unaware: &[String]) -> Result<Option<Self>, String> {
        let mut next = self.clone();
        match change {
            Change::Set(limit) => {
                check_scope(limit).and_then(|()| check_bounds(limit))?;
                match next.list.binary_search_by(|other| other.name.cmp(&limit.name)) {
                    Ok(place) => next.list[place] = limit.clone(),
                    Err(place) => next.list.insert(place, limit.clone()),
                }
            }
            Change::Remove(name) => next.list.retain(|limit| limit.name != *name),
            Change::QuotaBytes(bytes) => next.quota_bytes = *bytes,
        }
        if next.list.len() > LIMITS_MAX {
            return Err(format!("a cluster has at most {LIMITS_MAX} limits: remove one first"));
        }
        let is_removal = matches!(change, Change::Remove(_) | Change::QuotaBytes(0));
        if !is_removal && !unaware.is_empty() {
            return Err(format!(
                "this cannot hold, because etcd or an earlier release of Quorate runs on {}: \
                 upgrade or replace these members first",
                unaware.join(", ")
            ));
        }
        Ok((next != *self).then_some(next))
    }
}

fn check_scope(limit: &Limit) -> Result<(), String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    if !(1..=NAME_BYTES_MAX).contains(&limit.name.len()) || !limit.name.chars().all(is_plain) {
        return Err(format!(
            "the name of a limit has 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and \
             underscores"
        ));
    }
    let [user, address] = [&limit.user, &limit.address].map(|it| it.as_ref().map(String::len));
    let lengths = [user, address, limit.prefix.as_ref().map(|prefix| prefix.len())];
    if lengths == [None; 3] {
        return Err("say whom the limit concerns: a user, an address or a prefix".into());
    }
    // An empty text from a template would otherwise limit everybody.
    if lengths.iter().flatten().any(|length| !(1..=PREFIX_BYTES_MAX).contains(length)) {
        return Err(format!("a user, an address or a prefix has 1 to {PREFIX_BYTES_MAX} bytes"));
    }
    if let Some(address) = limit.address.as_ref().filter(|it| Network::parse(it).is_none()) {
        return Err(format!(
            "{address:?} is no IP address or network: write it as 10.0.0.7 or 10.0.0.0/24, \
             without a port"
        ));
    }
    Ok(())
}

fn check_bounds(limit: &Limit) -> Result<(), String> {
    let Limit { stored_bytes, calls_per_second, bytes_per_second, watches, leases, .. } = *limit;
    if [stored_bytes, calls_per_second, bytes_per_second, watches, leases] == [None; 5] {
        let bounds = "stored bytes, calls or bytes a second, watches or leases";
        return Err(format!("say what the limit bounds: {bounds}"));
    }
    if stored_bytes.is_some() && (limit.user.is_some() || limit.address.is_some()) {
        let why = "the store does not know who has written a key";
        return Err(format!("a limit on stored bytes takes only a prefix, because {why}"));
    }
    Ok(())
}
