//! An unfit member (one that cannot serve while others may) sends away the clients that can move to
//! another member, within the times of `docs/failover.md`.
//!
//! - A call that its client would retry is admitted only after a refusal, and after the client has
//!   tried another member if it has one.
//! - If such a call has a deadline and no other member to go to, it is admitted within
//!   [`ADMISSION_MAX`] of its first attempt.
//! - Any other call is not refused, unless the disk is nearly full.
//! - A watch is kept for at least [`WATCH_STAY_MIN`] after the member has become unfit. A watch
//!   that its client would resume is ended by [`WATCH_STAY_MAX`].

use std::collections::BTreeMap;

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::member::{Note, Unfit};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{CallId, Observation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use crate::oracle::liveness::Pace;

/// The time for five rounds of attempts, doubled because the count restarts on a new connection.
const ADMISSION_MAX: Duration = Duration::from_secs(2);
/// A member need not recognise an attempt as a retry if it follows the previous one later than
/// this.
const RETURN_MAX: Duration = Duration::from_millis(100);
const WATCH_STAY_MIN: Duration = Duration::from_millis(2_500);
const WATCH_STAY_MAX: Duration = Duration::from_millis(3_200);
/// The shortest time for which an unfit member keeps a watch that its client may not resume.
const LONG_STAY_MIN: Duration = Duration::from_secs(16);

type CheckResult = Result<(), String>;

/// The attempts of one call.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    /// The member of the first attempt; `None` once the call has tried another member.
    only_member: Option<MemberId>,
    /// Whether the client could have chosen another member at each attempt.
    had_choice: bool,
    /// The start of the current series of attempts with gaps of at most `RETURN_MAX`.
    since: Time,
    last_at: Time,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    pace: Pace,
    unfit: BTreeMap<MemberId, (Unfit, Time)>,
    /// The calls that were ever refused, by the ID of their first attempt.
    refused: BTreeMap<CallId, Attempts>,
    /// The watches that would resume, each with its member and the earliest time at which that
    /// member could have ended it.
    resuming: BTreeMap<StreamId, (MemberId, Time)>,
}

impl Clients {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    pub(super) fn observe(&mut self, now: Time, seen: &Observation) -> CheckResult {
        match seen {
            Observation::Sent(sent) => return self.check_watches(now, sent.from),
            Observation::Stopped { member, .. } => {
                self.unfit.remove(member);
                self.resuming.retain(|_, (at, _)| at != member);
            }
            Observation::Resumed { member } => {
                self.resuming.values_mut().filter(|it| it.0 == *member).for_each(|it| it.1 = now);
            }
            Observation::StreamEnded { stream, .. } => _ = self.resuming.remove(stream),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn observe_shell(&mut self, now: Time, seen: &ShellObservation<'_>) -> CheckResult {
        match *seen {
            ShellObservation::Noted { member, note: Note::Fitness { unfit, .. } } => {
                let since = self.unfit.remove(&member).map_or(now, |(_, since)| since);
                self.unfit.extend(unfit.map(|why| (member, (why, since))));
            }
            ShellObservation::Screened { member, call, repeats: false, is_admitted, .. } => {
                let is_disk_full =
                    self.unfit.get(&member).is_some_and(|it| it.0 == Unfit::DiskFull);
                if !is_admitted && !is_disk_full {
                    return Err(format!(
                        "member {member} refuses call {}, which then fails",
                        call.0
                    ));
                }
            }
            ShellObservation::Screened { member, first, has_choice, is_admitted: true, .. } => {
                return self.check_admission(member, first, has_choice);
            }
            ShellObservation::Screened { member, first, has_choice, has_deadline, .. } => {
                let attempts = self.note_refusal(now, member, first, has_choice);
                return if has_deadline {
                    self.check_refusal(now, first, attempts)
                } else {
                    Ok(())
                };
            }
            ShellObservation::WatchesAdmitted { member, stream, resumes: true, .. } => {
                self.resuming.insert(stream, (member, now));
            }
            ShellObservation::WatchesSentAway { member, stream, repeats, .. } => {
                self.resuming.remove(&stream);
                return self.check_end(now, member, stream, repeats);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_admission(&self, member: MemberId, first: CallId, has_choice: bool) -> CheckResult {
        let before = self.refused.get(&first).copied();
        let Some((why, _)) = self.unfit.get(&member) else { return Ok(()) };
        let Some(Attempts { only_member, had_choice, .. }) = before else {
            return Err(format!("member {member} keeps the new call {}: {why:?}", first.0));
        };
        if only_member == Some(member) && had_choice && has_choice {
            return Err(format!(
                "member {member} keeps call {}, which has tried no other",
                first.0
            ));
        }
        Ok(())
    }

    fn note_refusal(
        &mut self,
        now: Time,
        refused_by: MemberId,
        first: CallId,
        has_choice: bool,
    ) -> Attempts {
        let new =
            Attempts { only_member: Some(refused_by), had_choice: true, since: now, last_at: now };
        let attempts = self.refused.entry(first).or_insert(new);
        attempts.only_member.take_if(|member| *member != refused_by);
        attempts.had_choice &= has_choice;
        if now.since(std::mem::replace(&mut attempts.last_at, now)) > RETURN_MAX {
            attempts.since = now;
        }
        *attempts
    }

    fn check_refusal(&self, now: Time, first: CallId, attempts: Attempts) -> CheckResult {
        let Some(member) = attempts.only_member else { return Ok(()) };
        let since = self.unfit.get(&member).map_or(now, |it| it.1).max(attempts.since);
        if now.since(since) <= self.pace.longest(ADMISSION_MAX) {
            return Ok(());
        }
        let ms = now.since(since).as_millis();
        Err(format!("member {member} has refused call {} for {ms} ms", first.0))
    }

    fn check_end(
        &self,
        now: Time,
        member: MemberId,
        stream: StreamId,
        repeats: bool,
    ) -> CheckResult {
        let unfit = self.unfit.get(&member);
        let is_disk_full = unfit.is_some_and(|it| it.0 == Unfit::DiskFull);
        let stay_min = if repeats || is_disk_full { WATCH_STAY_MIN } else { LONG_STAY_MIN };
        let unfit_for = unfit.map_or(Duration::ZERO, |it| now.since(it.1));
        if unfit_for >= self.pace.shortest(stay_min) * 19 / 20 {
            return Ok(());
        }
        let ms = unfit_for.as_millis();
        Err(format!("member {member} ends stream {} after trouble of only {ms} ms", stream.0))
    }

    /// Checks that an unfit member has ended its watches in time. This is called when the member
    /// sends a message, which shows that its event loop has run within an election timeout.
    fn check_watches(&self, now: Time, member: MemberId) -> CheckResult {
        let Some(&(_, unfit_since)) = self.unfit.get(&member) else { return Ok(()) };
        let stay_max = self.pace.longest(WATCH_STAY_MAX + self.pace.election_timeout);
        let is_late = |(_, (at, since)): &(&StreamId, &(MemberId, Time))| {
            *at == member && now.since(unfit_since.max(*since)) > stay_max
        };
        let Some((stream, _)) = self.resuming.iter().find(is_late) else { return Ok(()) };
        let ms = now.since(unfit_since).as_millis();
        Err(format!("member {member} is unfit for {ms} ms, and keeps stream {}", stream.0))
    }
}
