//! Checks the remaining time that a member reports in a `LeaseTimeToLive` response.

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

    /// At most the rest of the last possible renewal, or of a checkpoint, may be left.
    fn check_most(
        &self,
        at: Time,
        asked: &LeaseCall,
        record: &LeaseRecord,
        left: Duration,
    ) -> Result<(), String> {
        let leadership = self.leadership.filter(|_| !self.is_being_renewed(asked.lease));
        let Some(Leadership { term, since: Some(since), .. }) = leadership else { return Ok(()) };
        // A leader that wakes from a pause restarts its timers, and ignores checkpoints that it
        // proposed before.
        let (last, given) = self.most_left(record, |it| it.term < term || it.proposed >= since);
        let last = last.max(since).max(self.last_frozen_at(at, Some(asked.member)));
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
