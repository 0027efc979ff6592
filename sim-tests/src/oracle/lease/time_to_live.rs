//! Checks the remaining time that a member reports in a `LeaseTimeToLive` response.
//!
//! The oracle knows real time, but the leader counts on a clock that may drift. `pace.shortest`
//! shortens a duration by the greatest drift allowed, and `pace.longest` lengthens it. Each bound
//! allows for drift twice: once to turn the TTL into a deadline in real time, and once to turn the
//! real time until that deadline back into what the leader's clock reports.

use quorate_core::time::{Duration, Time};
use quorate_proto::etcdserverpb as pb;

use super::{Leadership, Lease, LeaseCall, LeaseRecord};

impl Lease {
    pub(super) fn check_time_to_live(
        &self,
        at: Time,
        asked: &LeaseCall,
        answer: &pb::LeaseTimeToLiveResponse,
    ) -> Result<(), String> {
        let lease = asked.lease;
        let ttl = answer.ttl;
        let granted = answer.granted_ttl;
        if answer.id != lease {
            return Err(format!("asked about lease {lease}, answered about {}", answer.id));
        }
        if granted == 0 {
            let is_right = ttl == -1 && answer.keys.is_empty();
            return is_right
                .then_some(())
                .ok_or_else(|| format!("lease {lease} is gone, yet has {ttl} s or keys"));
        }
        let Some(record) = self.records.get(&lease) else {
            return Err(format!("lease {lease} has {ttl} s left, but was never granted"));
        };
        let left = Duration::from_secs(u64::try_from(ttl).unwrap_or(0));
        let most = record.ttl + self.extension_max();
        // An ID may be granted again, so `number` counts the grants. The bounds hold only if the ID
        // still names the lease that it named when the call was made.
        let is_same = asked.number == Some(record.number);
        if is_same && left > most {
            return Err(format!("lease {lease} of {granted} s has {ttl} s left"));
        }
        if is_same && !record.is_over {
            self.check_least(at, asked, record, left)?;
            self.check_most(at, asked, record, left)?;
        }
        Ok(())
    }

    /// At least the rest of the last acknowledged renewal before the call must be left.
    ///
    /// `promised` is the time at which that renewal, or the grant, was called. It proves nothing if
    /// the lease `is_mixed_up`: an expiry or checkpoint that was meant for an earlier lease with
    /// the same ID may have been applied to this one.
    fn check_least(
        &self,
        at: Time,
        asked: &LeaseCall,
        record: &LeaseRecord,
        left: Duration,
    ) -> Result<(), String> {
        let Some(promised) = asked.promised.filter(|_| !record.is_mixed_up) else {
            return Ok(());
        };
        let promised_left = (promised + self.pace.shortest(record.ttl)).since(at);
        // The response has whole seconds, so it may be up to one second too low.
        if self.pace.shortest(promised_left) < left + Duration::from_secs(1) {
            return Ok(());
        }
        let lease = asked.lease;
        let left = left.as_secs();
        let promised_left = promised_left.as_millis();
        Err(format!("lease {lease} has {left} s left, renewed for {promised_left} ms"))
    }

    /// At most the rest of the last possible renewal, or of a checkpoint, may be left. A checkpoint
    /// is a log entry that records the remaining time of a lease.
    fn check_most(
        &self,
        at: Time,
        asked: &LeaseCall,
        record: &LeaseRecord,
        left: Duration,
    ) -> Result<(), String> {
        // No bound is known while a renewal is in flight, or before the leader is known to have
        // started its lease timers. `since` is the latest time at which it can have done so.
        let leadership = self.leadership.filter(|_| !self.is_being_renewed(asked.lease));
        let Some(Leadership { term, since: Some(since), .. }) = leadership else { return Ok(()) };
        // The countdown began at `last` at the latest, with at most `given` left. A leader that
        // wakes from a pause restarts its timers, and ignores checkpoints that it proposed before.
        // So only those of earlier terms count, and those proposed from `since` on.
        let (last, given) = self.most_left(record, |it| it.term < term || it.proposed >= since);
        // The countdown may have begun again when the leader started its timers, or when the clock
        // of a leader or of the called member last stood still.
        let last = last.max(since).max(self.last_frozen_at(at, Some(asked.member)));
        // `last + whole` is the latest deadline. The most is left if the member answered at once,
        // so the rest is measured from the time of the call.
        let whole = self.pace.longest(given);
        let most = self.pace.longest((last + whole).since(asked.at));
        if left <= most {
            return Ok(());
        }
        let lease = asked.lease;
        let left = left.as_secs();
        let most = most.as_millis();
        Err(format!("lease {lease} has {left} s left, {most} ms after the last possible renewal"))
    }
}
