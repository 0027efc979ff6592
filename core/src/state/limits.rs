//! Replicates the [`Limits`], also to members that have missed a change.
//!
//! ```text
//!   follower --Report: another version--> leader --entry: its limits--> members with older ones
//!                                                                  '--> members with newer ones
//!                                                                       repeat theirs in turn
//! ```
//!
//! Limits decide only what a member admits, and never how an entry is applied. So they need no new
//! rules: etcd and earlier releases skip them, and still agree on every write. A member misses a
//! change if it ran such a release then, or gets a snapshot from one.
//!
//! A [`Report`](quorate_proto::peer::Report) cannot get a new field. So the version of the limits
//! is appended to its version string as build metadata, which earlier releases ignore.

use alloc::format;
use alloc::string::String;

use prost::Message as _;

use super::State;
use crate::member::Limits;
use crate::requests::pending::Waiter;
use crate::schema::own_fields::OwnFields;
use crate::upkeep::announce::{CLUSTER_VERSION, attributes};

const METADATA: &str = "+limits.";

/// Takes the version of the limits from a report's version, such as 5 from `3.7.0+limits.5`.
/// `None` if the sender does not know limits.
pub(super) fn parse_reported(version: &str) -> Option<u64> {
    let (_, limits_version) = version.split_once(METADATA)?;
    limits_version.parse().ok()
}

impl State {
    /// Proposes a change. Its sender repeats it until the facts show it.
    pub(super) fn handle_limits(&mut self, limits: Limits) {
        let is_current = limits.version == self.replicated.limits.version;
        if !is_current || !self.may_send_limits() || self.role.leader.is_none() {
            return;
        }
        let id = self.pending.next_id();
        let mut request = attributes(&self.config);
        request.header.get_or_insert_default().id = id.get();
        let fields = OwnFields { changed_limits: Some(limits), ..OwnFields::default() };
        let _ = self.submit(id, fields.append_to(&request.encode_to_vec()), Waiter::Upkeep);
    }

    /// Limits travel with this member's attributes, and must not publish those too early.
    fn may_send_limits(&self) -> bool {
        let config = &self.config;
        let members = &self.replicated.members;
        config.knows_limits
            && !self.integrity.is_fenced()
            && members.has_published(config.member, &config.name, &config.client_urls)
    }

    /// The limits, if this member must repeat them in the log.
    pub(super) fn limits_due(&self) -> Option<&Limits> {
        (self.must_repeat_limits && self.may_send_limits()).then_some(&self.replicated.limits)
    }

    pub(super) fn reported_version(&self) -> String {
        match self.config.knows_limits {
            true => format!("{CLUSTER_VERSION}{METADATA}{}", self.replicated.limits.version),
            false => CLUSTER_VERSION.into(),
        }
    }

    /// Compares a follower's version with this leader's. One repetition is enough for a follower
    /// that is behind: it may only be slow to apply it.
    pub(super) fn compare_limits(&mut self, reported: u64, has_changed: bool) {
        let own = self.replicated.limits.version;
        let is_ahead = reported > own;
        let is_newly_behind = reported < own && has_changed;
        if is_ahead || is_newly_behind {
            self.must_repeat_limits = true;
            self.announcer.on_facts();
        }
    }

    /// Counts the stored bytes below the prefixes that have a limit on them.
    pub(super) fn size_limited_prefixes(&mut self) {
        self.replicated.kv.size_prefixes(self.replicated.limits.sized_prefixes());
        let due = self.compact_at.unwrap_or(self.now);
        if !self.integrity.is_fenced() {
            self.compact_at = self.replicated.kv.is_compacting().then_some(due);
        }
    }
}
