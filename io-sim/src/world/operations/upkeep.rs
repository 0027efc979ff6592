//! Regular work around a cluster: machines report the size of their stores, and an operator clears
//! alarms that no member clears, compares hashes of the history, and revokes leases that would
//! outlive the run.
//!
//! The operator reads a member's view, the immutable picture of its keys and of its "facts"
//! (leader, members, alarms). A fenced member has found its state damaged, and serves nothing until
//! it is repaired.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_core::history::ReadError;
use quorate_core::ids::MemberId;
use quorate_core::schema::{RowKey, record};
use quorate_core::storage::{StateRead, Table};
use quorate_core::{Request, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;

use crate::world::client::CallPurpose;
use crate::world::driver::{Event, MILLISECOND, Phase, World};
use crate::world::factory::Factory;
use crate::world::observe::{CallId, Observation, Observer, Operation, Verdict};
use crate::world::queue::Class;
use crate::world::table::Content;

impl<F: Factory, O: Observer> World<F, O> {
    /// Does the work that is due, and schedules the next time.
    pub(crate) fn keep_up(&mut self) {
        if self.phase == Phase::Done {
            return;
        }
        let at = self.now() + self.plan.shape.upkeep_ms * MILLISECOND;
        self.queue.push(at, Class::Client, Event::Upkeep);
        for node in 0..self.nodes.len() {
            self.report_size(node);
            self.do_background_work(node);
        }
        if let Phase::Idling(_) = self.phase {
            // A late call may have raised the alarm CORRUPT, which stops the members' background
            // work.
            return self.clear_alarms(|kind| kind == pb::AlarmType::Corrupt);
        }
        self.compare_hashes();
        self.clear_alarms(|_| true);
        if self.phase.is_last_wait() && self.has_leases() && !self.calm.has_begun() {
            let long = self.clients.long_leases.iter().copied().collect::<Vec<_>>();
            for id in long {
                self.order(Request::LeaseRevoke(pb::LeaseRevokeRequest { id }));
            }
        }
    }

    /// Sends a request to the leader. The next round repeats what had no effect.
    pub(crate) fn order(&mut self, request: Request) {
        let Some(leader) = self.leader() else { return };
        self.next_call();
        let client = self.clients.operator_number();
        self.call(client, leader, CallPurpose::Upkeep, Operation::Request(request));
    }

    /// Notes what a client's call may leave for the operator to clean up.
    pub(crate) fn note_for_operator(&mut self, operation: &Operation) {
        match operation {
            Operation::Request(Request::LeaseGrant(grant))
                if grant.ttl > self.plan.shape.lease_ttl.cast_signed() =>
            {
                self.clients.long_leases.insert(grant.id);
            }
            Operation::Request(Request::Alarm(alarm))
                if alarm.action() == AlarmAction::Activate =>
            {
                self.rest.has_asked_for_alarm = true;
                if alarm.alarm() == pb::AlarmType::Corrupt {
                    self.clients.alarmed.insert(alarm.member_id);
                }
            }
            _ => {}
        }
    }

    fn clear_alarms(&mut self, is_selected: fn(pb::AlarmType) -> bool) {
        let view = self.leader().and_then(|leader| self.nodes[leader].view.as_ref());
        let Some(view) = view else { return };
        let alarms = view.facts().alarms.iter().filter(|alarm| self.needs_operator(alarm));
        let alarms = alarms.filter(|alarm| is_selected(alarm.alarm()));
        let (raised, revision): (Vec<_>, _) =
            (alarms.copied().collect(), view.kv().revision().get());
        // As the manual says for a store that has reached its quota.
        let has_quota = self.plan.shape.quota_bytes > 0;
        if has_quota && raised.iter().any(|it| it.alarm() == pb::AlarmType::Nospace) {
            self.order(Request::Compact(pb::CompactionRequest { revision, physical: false }));
        }
        for pb::AlarmMember { member_id, alarm } in raised {
            let action = AlarmAction::Deactivate.into();
            self.order(Request::Alarm(pb::AlarmRequest { action, member_id, alarm }));
        }
    }

    /// Whether the manual tells the operator to disarm an alarm. The leader ends the alarm of full
    /// disks, which has the cluster's ID. A member ends its own alarm CORRUPT after its repair,
    /// unless it crashes in between or is removed. Digests without a majority raise it for ID 0.
    pub(crate) fn needs_operator(&self, alarm: &pb::AlarmMember) -> bool {
        if alarm.alarm() != pb::AlarmType::Corrupt {
            return alarm.member_id != self.cluster.get();
        }
        let has_forgotten_repair = |node: usize| {
            let member = &self.nodes[node];
            self.altered_in.get(node).is_some_and(|boot| *boot != member.boot)
                && member.repairs == 0
                && member.view.as_ref().is_some_and(|view| !view.facts().is_fenced)
        };
        let member = MemberId(alarm.member_id);
        self.clients.alarmed.contains(&alarm.member_id)
            || member == MemberId(0) && !self.altered_in.is_empty()
            || self.member_list.removed.contains(&member)
            || self.machine_of(member).is_some_and(has_forgotten_repair)
    }

    /// Takes the hash of the history that all running members have, as `HashKV` does.
    fn compare_hashes(&mut self) {
        let views = |node: usize| {
            let view = self.nodes[node].view.clone()?;
            (!view.facts().is_fenced).then_some((self.nodes[node].id(), view))
        };
        let views: Vec<_> = (0..self.nodes.len()).filter_map(views).collect();
        let common = views.iter().map(|(_, view)| view.kv().revision().get()).min().unwrap_or(0);
        for (member, view) in &views {
            for revision in [common, view.kv().compacted().get()] {
                if revision > 0
                    && let Err(what) = self.report_hash(*member, view, revision)
                {
                    let what = format!("the hash of member {member} at {revision}: {what}");
                    self.object(Verdict::Correctness, "agreement", what);
                }
            }
        }
    }

    /// Whether some key that exists at `revision` was last written before it. If there is none, the
    /// hash also covers what compaction has not removed yet, as in etcd.
    fn has_keys(&self, view: &View, revision: i64) -> Result<bool, String> {
        let all = pb::RangeRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            limit: 1,
            revision,
            max_mod_revision: revision - 1,
            ..pb::RangeRequest::default()
        };
        let found = self.factory.range(view, &all).map_err(|error| format!("{error:?}"))?;
        Ok(!found.kvs.is_empty())
    }

    fn report_hash(&mut self, member: MemberId, view: &View, revision: i64) -> Result<(), String> {
        let compacted = view.kv().compacted();
        match view.kv().hash(revision) {
            // A compaction to exactly that revision leaves its own hash, which also covers a
            // deletion there, as in etcd.
            Ok(hash) if hash.compact_revision < compacted && revision <= compacted.get() => {}
            Ok(hash)
                if (hash.compact_revision, hash.hash_revision.get()) != (compacted, revision) =>
            {
                return Err(format!("{hash:?} covers other revisions"));
            }
            Ok(hash) if self.has_keys(view, revision)? => {
                self.tell(&Observation::Hashed { member, hash });
            }
            Ok(_) => {}
            Err(ReadError::Refused(refusal)) => {
                let kept = (compacted.get(), view.kv().revision().get());
                self.tell(&Observation::HashRefused { member, revision, kept, refusal });
            }
            Err(ReadError::Fault(fault)) => return Err(fault.what),
        }
        Ok(())
    }

    /// If `call` is a physical compaction whose client still waits, reports to the oracles which
    /// records up to its revision are still in the member's store.
    pub(crate) fn tell_compacted(&mut self, node: usize, call: CallId) {
        let Some(revision) = self.clients.calls.get(&call).and_then(|open| open.compacts) else {
            return;
        };
        let records = records_until(self.nodes[node].disk.store.durable(), revision);
        let member = self.nodes[node].id();
        self.tell(&Observation::Compacted { member, call, revision, records });
    }
}

/// Row and key of each record up to a revision.
pub(crate) fn records_until(content: &Content, revision: i64) -> Vec<(RowKey, Bytes)> {
    let mut records = Vec::new();
    let scanned = content.scan(Table::Key, b"", b"", &mut |row, value| {
        let (Ok(row), Ok(key)) = (RowKey::parse(row), record::load_key(value)) else {
            return ControlFlow::Continue(());
        };
        if row.at.main > revision {
            return ControlFlow::Break(());
        }
        records.push((row, Bytes::copy_from_slice(key)));
        ControlFlow::Continue(())
    });
    scanned.expect("memory can be read");
    records
}

/// The first of the records up to a revision that no read or watch from there on needs. Watches
/// need all of that revision; reads need the newest of each key, unless that deletes it.
pub fn superfluous(revision: i64, records: &[(RowKey, Bytes)]) -> Option<&(RowKey, Bytes)> {
    let newest: BTreeMap<&Bytes, RowKey> = records.iter().map(|(row, key)| (key, *row)).collect();
    let mut older = records.iter().filter(|(row, _)| row.at.main < revision);
    older.find(|(row, key)| newest[key] != *row || row.is_tombstone)
}

#[cfg(test)]
mod tests {
    use quorate_core::member::Note;
    use quorate_core::time::Time;

    use super::*;
    use crate::world::driver::SECOND;
    use crate::world::factory::Core;
    use crate::world::observe::Violation;
    use crate::world::plan::{Fault, TimedFault};
    use crate::world::shell_observation::ShellObservation;
    use crate::world::{Plan, Schedule, Shape, Wanted};

    /// Each change of an alarm, and each call about one.
    struct Alarms(Vec<&'static str>);

    impl Observer for Alarms {
        fn observe(&mut self, _: Time, seen: &Observation) -> Result<(), Violation> {
            if let Observation::Called {
                operation: Operation::Request(Request::Alarm(_)), ..
            } = seen
            {
                self.0.push("call");
            }
            Ok(())
        }

        fn observe_shell(&mut self, _: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
            if let ShellObservation::Noted { note: Note::Alarm { raised, .. }, .. } = seen {
                self.0.push(if *raised { "raised" } else { "ended" });
            }
            Ok(())
        }
    }

    #[test]
    fn operator_leaves_the_alarm_of_full_disks_to_the_leader() {
        let shape = Shape { nodes: 1, seconds: 12, upkeep_ms: 2_000, ..Shape::R3 };
        let fault = Fault::FillDisk { node: 0, rest: 6 * SECOND };
        let faults = vec![TimedFault { at: 3 * SECOND, fault }];
        let plan = Plan { faults, client_calls: Vec::new(), ..Plan::calm(1, shape) };
        let schedule = Schedule { plan, setup: Vec::new() };
        let report = schedule.run(Core::default(), Alarms(Vec::new()), Wanted::default());
        assert_eq!((report.violation, report.observer.0), (None, vec!["raised", "ended"]));
    }
}
