//! The state of a cluster at rest, as `docs/internals/simulator.md` describes it.
//!
//! Each check reads the disks and the settings, and describes the first duty that is left.

use prost::Message as _;
use quorate_core::config::AutoCompaction;
use quorate_core::ids::LogIndex;
use quorate_core::input::Memory;
use quorate_core::member::Facts;
use quorate_core::schema::meta::{FINISHED_COMPACT, SCHEDULED_COMPACT, load_revision};
use quorate_core::storage::Table;
use quorate_core::tight_limits::TightLimit;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::leasepb::Lease;

use crate::world::driver::{MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::liveness_checks::TIMEOUT;
use crate::world::node::Node;
use crate::world::observe::Observer;
use crate::world::plan::Setup;

/// A lease with this TTL outlives each run.
const LASTING_TTL: i64 = 3_600;

/// The leases in a member's store.
pub(super) fn leases_of<F: Factory>(member: &Node<F>) -> impl Iterator<Item = Lease> {
    let rows = member.disk.store.snapshot().rows_of(Table::Lease);
    rows.into_iter().filter_map(|row| Lease::decode(row.value?).ok())
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Checks that no duty is left. Cheap checks come first.
    pub(crate) fn check_duties(&mut self) -> Result<(), String> {
        self.check_leader()?;
        self.check_equal()?;
        self.check_each(|member| self.check_leases(member))?;
        self.check_each(|member| self.check_status(member))?;
        self.check_backed_up()?;
        if self.join.is_some() {
            self.check_size().map_err(|what| format!("the cluster lacks its size: {what}"))?;
        }
        self.check_compacted(i64::MAX)?;
        self.check_each(check_store)?;
        self.check_each(check_log)?;
        if let Some(node) = self.leader() {
            self.backups.check_tended(self.now(), node, &self.nodes[node], self.rest.is_copy)?;
        }
        self.check_same_rows()
    }

    /// It reads all records, so it runs only once the duties are done.
    pub(super) fn check_usage(&self) -> Result<(), String> {
        self.check_each(|member| {
            let view = member.view.as_ref().ok_or("does not run")?;
            super::usage::check(view, &member.disk.store.snapshot())
        })
    }

    fn check_each(&self, check: impl Fn(&Node<F>) -> Result<(), String>) -> Result<(), String> {
        self.surviving_members().map(|node| &self.nodes[node]).try_for_each(|member| {
            check(member).map_err(|what| format!("member {} {what}", member.id()))
        })
    }

    fn is_awaited(&self, lease: &Lease) -> bool {
        lease.ttl
            <= self.plan.shape.lease_ttl.cast_signed().max(self.leader_config().lease_ttl_min())
    }

    fn check_leases(&self, member: &Node<F>) -> Result<(), String> {
        match leases_of(member).find(|lease| self.is_awaited(lease)) {
            Some(Lease { id, ttl, .. }) => Err(format!("keeps lease {id} beyond its TTL of {ttl}")),
            None => Ok(()),
        }
    }

    /// The long leases that allow no rest: they get checkpoints all the time, or could end in one
    /// cluster while a restart has extended them in the other.
    pub(super) fn restless_leases(&self) -> Vec<i64> {
        let has_checkpoints = self.plan.fault_profile.checkpoint_ms * MILLISECOND < TIMEOUT;
        let all = self.leader().into_iter().flat_map(|node| leases_of(&self.nodes[node]));
        let long = all.filter(|lease| !self.is_awaited(lease));
        long.filter(|lease| has_checkpoints || lease.ttl < LASTING_TTL)
            .map(|lease| lease.id)
            .collect()
    }

    /// The most revisions that members keep, unless they compact too rarely for a run to wait.
    pub(super) fn revisions_kept(&self) -> Option<i64> {
        let config = self.leader_config();
        let looks_often =
            config.tight_limits.bound(TightLimit::CompactedKeys, usize::MAX) < usize::MAX;
        match config.auto_compaction {
            AutoCompaction::Off => Some(i64::MAX),
            AutoCompaction::Periodic(_) => self.compaction_time().map(|_| 0),
            AutoCompaction::Revisions(kept) => looks_often.then_some(kept),
        }
    }

    fn check_status(&self, member: &Node<F>) -> Result<(), String> {
        let view = member.view.as_ref().ok_or("does not run")?;
        let history = view.kv().revision().get() - view.kv().compacted().get().max(0);
        if let Some(kept) = self.revisions_kept().filter(|kept| history > *kept) {
            return Err(format!("keeps {history} old revisions instead of {kept}"));
        }
        if let Some(alarm) = view.facts().alarms.iter().find(|alarm| !self.may_stay(alarm)) {
            return Err(format!("keeps the alarm {alarm:?} without a reason"));
        }
        if member.backlog.len() > 0 {
            return Err(format!(
                "keeps {} segments of the backup on its disk",
                member.backlog.len()
            ));
        }
        check_health(view.facts())
    }

    /// Only an operator ends an alarm that a client or a quota has raised.
    fn may_stay(&self, alarm: &pb::AlarmMember) -> bool {
        let sets_quota = |part: &Setup| matches!(part, Setup::SetQuota { .. });
        let has_quota = self.plan.shape.quota_bytes > 0 || self.setup.iter().any(sets_quota);
        alarm.alarm() != pb::AlarmType::Corrupt
            && self.needs_operator(alarm)
            && (has_quota || self.rest.has_asked_for_alarm)
    }
}

fn check_health(facts: &Facts) -> Result<(), String> {
    let defects = [
        (!facts.is_published, "is not published"),
        (facts.cluster_version.is_empty(), "knows no version of the cluster"),
        (facts.is_fenced, "is not repaired"),
        (facts.is_disk_low || facts.is_paused, "reports a full disk"),
        (facts.memory != Memory::Enough, "reports a lack of memory"),
        (facts.is_electing, "reports an election"),
        (facts.committed > facts.applied, "has entries to apply"),
        (facts.pending > 0, "has pending proposals"),
    ];
    defects.into_iter().find(|(has, _)| *has).map_or(Ok(()), |(_, what)| Err(what.into()))
}

fn check_store<F: Factory>(member: &Node<F>) -> Result<(), String> {
    let store = member.disk.store.snapshot();
    let load = |name| load_revision(&store, name).map_err(|fault| fault.what);
    match load(SCHEDULED_COMPACT)? {
        Some(revision) if load(FINISHED_COMPACT)? != Some(revision) => {
            Err(format!("never finishes the compaction to {revision}"))
        }
        _ => Ok(()),
    }
}

/// A log has what the last cut has kept, and less than makes the next cut due.
fn check_log<F: Factory>(member: &Node<F>) -> Result<(), String> {
    if member.disk.log.last() > member.applied.index {
        return Err("has entries in its log that it never applies".into());
    }
    let Some(from) = member.cuts_log_from else { return Ok(()) };
    let config = &member.config;
    let log = member.disk.log.synced();
    // A restart must not put off a cut that the number of entries makes due.
    let last_due = LogIndex(from.0 - from.0 % config.snapshot_count.max(1));
    // A cut needs the members at its entry, and a store has only those since the last change.
    let (entries, _) = log.size_after(last_due.max(log.last_change(from)));
    let (_, bytes) = log.size_after(from);
    let entries_max = config.snapshot_catchup_entries.saturating_add(config.snapshot_count);
    if entries > entries_max {
        return Err(format!("has {entries} entries in its log, and may keep {entries_max}"));
    }
    let bytes_max = config.log_bytes_max.saturating_add(config.log_bytes_max / 8);
    if bytes > bytes_max {
        return Err(format!("has {bytes} bytes in its log, and may keep {bytes_max}"));
    }
    Ok(())
}
