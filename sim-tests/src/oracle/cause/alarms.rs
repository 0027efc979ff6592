//! Checks that a member has a cause when it raises an alarm, stops serving because its data is
//! corrupt (is "fenced"), or sends its clients away (is "unfit").
//!
//! A fault excuses such an outcome for a limited time: until then, the outcome is no violation.
//! `GroundTruth::at` returns the end of that time.

use std::collections::BTreeSet;

use prost::Message as _;
use quorate_core::Request;
use quorate_core::ids::{MemberId, RequestId};
use quorate_core::member::Note;
use quorate_core::time::Time;
use quorate_io_sim::world::observe::{Observation, Operation};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};

use super::CheckResult;
use super::table::{Effect, RECOVERY_MAX, REPORT_MAX};
use super::truth::GroundTruth;

#[derive(Debug, Default)]
pub(super) struct Alarms {
    /// The member and the kind of each alarm that a client has asked for.
    requested: BTreeSet<(u64, i32)>,
    /// The alarm proposals that were checked already. A member repeats them after an election.
    proposed: BTreeSet<RequestId>,
}

impl Alarms {
    pub(super) fn observe(
        &mut self,
        truth: &GroundTruth,
        now: Time,
        seen: &Observation,
    ) -> CheckResult {
        let is_raising = |alarm: &AlarmRequest| alarm.action() == AlarmAction::Activate;
        match seen {
            Observation::Called {
                operation: Operation::Request(Request::Alarm(alarm)), ..
            } => {
                self.requested.extend(is_raising(alarm).then_some((alarm.member_id, alarm.alarm)));
                Ok(())
            }
            Observation::Proposed { member, id, call: None, data, .. } => {
                let entry = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
                let Some(alarm) = entry.alarm.filter(|alarm| is_raising(alarm)) else {
                    return Ok(());
                };
                let is_requested = self.requested.contains(&(alarm.member_id, alarm.alarm));
                if is_requested || !self.proposed.insert(*id) {
                    return Ok(());
                }
                check_alarm(truth, now, *member, &alarm)
            }
            _ => Ok(()),
        }
    }
}

fn check_alarm(
    truth: &GroundTruth,
    now: Time,
    proposer: MemberId,
    alarm: &AlarmRequest,
) -> CheckResult {
    let subject = MemberId(alarm.member_id);
    let kind = alarm.alarm();
    // A proposal waits for a leader until it times out.
    let waited = truth.timers.pace.longest(truth.config.write_timeout());
    let excused_until = match kind {
        AlarmType::Corrupt => truth.at(subject, Effect::Fence),
        _ if subject == proposer => truth.at(proposer, Effect::QuotaAlarm),
        _ if !truth.has_had_full_disk => Time::ZERO,
        _ => truth.short_of_space() + truth.timers.longest(REPORT_MAX),
    };
    let hindered = truth.at(proposer, Effect::Delay).max(truth.at(proposer, Effect::NoLeader));
    let may_have_waited = excused_until > Time::ZERO && hindered >= excused_until;
    if now <= excused_until || (may_have_waited && now <= excused_until + waited) {
        return Ok(());
    }
    Err(format!("member {proposer} raises the alarm {kind:?} for {subject}"))
}

/// Checks that a member which reports itself as corrupt or unfit has a cause for that.
pub(super) fn check_note(truth: &GroundTruth, now: Time, id: MemberId, note: &Note) -> CheckResult {
    match note {
        Note::Fenced { why } if truth.at(id, Effect::Fence) < now => {
            Err(format!("member {id} finds its data corrupt ({why})"))
        }
        Note::Fitness { unfit: Some(unfit), .. } => {
            let hindered = truth.serving(id, &[Effect::Delay, Effect::Backlog]);
            if now <= hindered + truth.timers.longest(RECOVERY_MAX) {
                return Ok(());
            }
            Err(format!("member {id} sends its clients away ({unfit:?})"))
        }
        _ => Ok(()),
    }
}
