//! Follows clients' calls about leases, and notes the latest time at which each call may renew one.

use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{CallId, Operation, Outcome};
use quorate_proto::peer::{Ask, ask::Question};

use super::{Lease, LeaseCall};

/// Time for which a renewal may still take effect after its client gave up, or after the leader has
/// answered another copy of the forwarded renewal.
const LATE_RENEWAL_MAX: Duration = Duration::from_secs(12);

impl Lease {
    pub(super) fn note_called(
        &mut self,
        at: Time,
        call: CallId,
        member: MemberId,
        operation: &Operation,
    ) {
        let (lease, renews) = match operation {
            Operation::Request(Request::LeaseKeepAlive(ask)) => (ask.id, true),
            Operation::Request(Request::LeaseTimeToLive(ask)) => (ask.id, false),
            Operation::Request(Request::LeaseGrant(_)) => {
                self.grants.insert(call, at);
                return;
            }
            _ => return,
        };
        let unexpired = self.records.get(&lease).filter(|record| !record.is_over);
        let number = unexpired.map(|record| record.number);
        let promised = unexpired.and_then(|record| record.promised);
        let led_in = self.led_by(member);
        self.asked.insert(call, LeaseCall { lease, at, number, promised, renews, member, led_in });
    }

    pub(super) fn check_returned(
        &mut self,
        at: Time,
        call: CallId,
        outcome: &Outcome,
    ) -> Result<(), String> {
        if let Some(called) = self.grants.remove(&call) {
            return match outcome {
                Outcome::Response(Response::LeaseGrant(grant)) => self.promise(grant.id, called),
                _ => Ok(()),
            };
        }
        let Some(asked) = self.asked.remove(&call) else { return Ok(()) };
        if asked.renews {
            let has_led_throughout =
                asked.led_in.is_some() && self.led_by(asked.member) == asked.led_in;
            // Any other member may have forwarded the renewal, and a copy may still be on its way.
            let is_final = *outcome != Outcome::Unknown && has_led_throughout;
            let last = if is_final { at } else { at + LATE_RENEWAL_MAX };
            if let Some(record) = self.records.get_mut(&asked.lease) {
                record.renewed = record.renewed.max(last);
            }
        }
        match outcome {
            Outcome::Response(Response::LeaseKeepAlive(answer)) if answer.ttl > 0 => {
                self.check_renewal(&asked, answer)
            }
            Outcome::Response(Response::LeaseTimeToLive(answer)) => {
                self.check_time_to_live(at, &asked, answer)
            }
            _ => Ok(()),
        }
    }

    /// A clogged connection can deliver a renewal long after its client has given up.
    pub(super) fn note_forwarded(&mut self, at: Time, from: MemberId, ask: &Ask) {
        if let Some(Question::KeepAlive(renewal)) = &ask.question
            && self.forwarded.insert((from, ask.id))
            && !self.is_being_renewed(renewal.id)
            && let Some(record) = self.records.get_mut(&renewal.id)
        {
            record.renewed = record.renewed.max(at + LATE_RENEWAL_MAX);
        }
    }
}
