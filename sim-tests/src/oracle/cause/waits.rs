//! Conditions that must end once no fault prolongs them: a member's lag, a member that sends its
//! clients away (is "unfit") or awaits a repair (is "fenced"), alarms, and the vote of a member
//! that does not work.

use std::collections::BTreeMap;

use quorate_core::ids::{LogIndex, MemberId};
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::{Duration, Time};

use super::CheckResult;
use super::table::{Effect, RECOVERY_MAX, REPAIR_MAX, REPLACEMENT_MAX, REPORT_MAX, SNAPSHOT_MAX};
use super::truth::{GroundTruth, Member};

/// Any work may have to queue behind the messages and syncs of this many calls.
const QUEUED_CALLS_MAX: u32 = 4;

/// The time since the simulator's last event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Elapsed {
    pub(super) now: Time,
    /// Since when no message, sync or pass of an event loop was under way; `now` if one is.
    pub(super) idle_since: Time,
}

impl Elapsed {
    /// Whether work at this member is late, given that no fault has hindered it since `due`. The
    /// messages and syncs of such work follow each other without a gap. So if the whole simulation
    /// is idle, the work must be waiting for a timer.
    pub(super) fn is_late(self, truth: &GroundTruth, member: MemberId, due: Time) -> bool {
        if self.idle_since < self.now {
            return due < self.now;
        }
        let due = due.max(truth.at(member, Effect::Backlog));
        self.now.since(due) > QUEUED_CALLS_MAX * truth.timing.response_max
    }

    pub(super) fn ms_since(self, time: Time) -> u128 {
        self.now.since(time).as_millis()
    }
}

/// A member that lacks committed entries.
#[derive(Clone, Copy, Debug)]
struct Lag {
    /// The commit index that the member must reach, and since when it has been committed.
    target: (LogIndex, Time),
    /// The member's applied index, and since when it has not changed.
    stuck: (LogIndex, Time),
}

#[derive(Debug, Default)]
pub(super) struct Waits {
    lags: BTreeMap<MemberId, Lag>,
}

impl Waits {
    pub(super) fn check(&mut self, truth: &GroundTruth, elapsed: Elapsed) -> CheckResult {
        let Some((_, leader)) = truth.leading() else { return Ok(()) };
        for id in leader.list.iter().map(|member| MemberId(member.id)) {
            let member = truth.members.get(&id);
            member.map_or(Ok(()), |member| check_recovery(truth, elapsed, id, member))?;
            let applied = member.map_or(LogIndex(0), |member| member.applied);
            if applied >= leader.committed {
                self.lags.remove(&id);
                continue;
            }
            let since = elapsed.idle_since;
            let new = Lag { target: (leader.committed, since), stuck: (applied, since) };
            let lag = self.lags.entry(id).or_insert(new);
            if applied >= lag.target.0 {
                lag.target = new.target;
            }
            if applied != lag.stuck.0 {
                lag.stuck = new.stuck;
            }
            check_lag(truth, elapsed, id, *lag)?;
            check_vote(truth, elapsed, id, lag.stuck.1)?;
        }
        check_disk_alarm(truth, elapsed, leader)
    }
}

fn check_lag(truth: &GroundTruth, elapsed: Elapsed, id: MemberId, lag: Lag) -> CheckResult {
    let (index, since) = lag.target;
    let mut deadline = since.max(truth.following(id, Effect::Delay));
    if truth.at(id, Effect::Batch) >= since {
        // Batches may fill a tiny window of appends, again and again.
        let is_narrow = truth.is_tiny(TightLimit::AppendsInFlight);
        deadline = deadline.max(if is_narrow { elapsed.idle_since } else { lag.stuck.1 });
        deadline += batch_delay(truth);
    }
    if !elapsed.is_late(truth, id, deadline) {
        return Ok(());
    }
    let ms = elapsed.ms_since(since);
    Err(format!("member {id} lacks entry {index}, which was committed {ms} ms ago"))
}

pub(super) fn batch_delay(truth: &GroundTruth) -> Duration {
    match truth.config.append_delay {
        Duration::ZERO => Duration::ZERO,
        delay => truth.timers.pace.longest(delay) + truth.timers.lead_time,
    }
}

fn check_recovery(
    truth: &GroundTruth,
    elapsed: Elapsed,
    id: MemberId,
    member: &Member,
) -> CheckResult {
    if let Some(since) = member.unfit_since {
        let hindered = truth.serving(id, &[Effect::Delay, Effect::Backlog]);
        if elapsed.now > since.max(hindered) + truth.timers.longest(RECOVERY_MAX) {
            let ms = elapsed.ms_since(since);
            return Err(format!("member {id} has sent its clients away for {ms} ms"));
        }
    }
    // The leader confirms its role with a quorum before it sends a snapshot.
    let snapshot_hindered_until = || {
        let quorum = truth.of_quorum(|voter| truth.following(voter, Effect::Delay));
        quorum.max(truth.following(id, Effect::SlowRepair))
    };
    if let Some(since) = member.awaits_snapshot_since
        && elapsed.now > since.max(snapshot_hindered_until()) + truth.timers.longest(SNAPSHOT_MAX)
    {
        return Err(format!(
            "member {id} has needed a snapshot for {} ms",
            elapsed.ms_since(since)
        ));
    }
    if let Some(since) = member.fenced_since {
        let hindered = snapshot_hindered_until();
        if elapsed.now > since.max(hindered) + truth.timers.longest(REPAIR_MAX) {
            return Err(format!(
                "member {id} is not repaired after {} ms",
                elapsed.ms_since(since)
            ));
        }
    }
    Ok(())
}

/// With `--join`, a voter that applies nothing must be replaced in time, whatever the cause, if a
/// healthy spare (a learner that waits for a vote) is available.
fn check_vote(
    truth: &GroundTruth,
    elapsed: Elapsed,
    id: MemberId,
    stuck_since: Time,
) -> CheckResult {
    let Some(((leader_id, leader), replace_after)) =
        truth.leading().zip(truth.timing.replace_after)
    else {
        return Ok(());
    };
    let allowed = truth.timers.pace.longest(replace_after) + truth.timers.longest(REPLACEMENT_MAX);
    let is_kept = leader.voters.contains(&id) && leader.roster.contains(id);
    if !is_kept || elapsed.now <= stuck_since + allowed {
        return Ok(());
    }
    let hindered = |member| truth.following(member, Effect::Delay);
    let spares = leader.list.iter().filter(|member| {
        member.is_learner
            && leader.roster.contains(MemberId(member.id))
            && !leader.roster.is_retired(&member.name)
    });
    let spare = spares.map(|spare| hindered(MemberId(spare.id))).min().unwrap_or(Time::FAR);
    let since = spare.max(truth.of_quorum(hindered)).max(truth.at(leader_id, Effect::KeptVoter));
    if elapsed.now <= since + allowed {
        return Ok(());
    }
    let ms = elapsed.ms_since(stuck_since);
    Err(format!("member {id} has applied nothing for {ms} ms, and keeps its vote beside a spare"))
}

fn check_disk_alarm(truth: &GroundTruth, elapsed: Elapsed, leader: &Member) -> CheckResult {
    let Some(since) = leader.disk_alarm_since else { return Ok(()) };
    if elapsed.now <= since.max(truth.short_of_space()) + truth.timers.longest(REPORT_MAX) {
        return Ok(());
    }
    Err(format!("the alarm of full disks has lasted for {} ms", elapsed.ms_since(since)))
}
