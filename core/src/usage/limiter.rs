//! Decides which calls of one member's clients the limits delay or refuse.
//!
//! A *meter* tracks the use of one limit. A call's *demand* is what it would use, its *ticket* is
//! its state in the limiter, and its *share* of a meter is what is reserved for it while it runs.
//! The *facts* are the member's newest status, which includes the limits.
//!
//! Invariants
//! - A call that waits or is refused uses up nothing, and one of [`Kind::Exempt`] does neither.
//! - A prefix pays only for calls that their users may make, and only for what they did inside it.
//! - No rate refuses a watch that resumes.
//! - A limit that only reports changes no decision.
//! - Watches and leases are counted from before a limit is set, but none is ended for it.
//!
//! Deliberately absent: messages between members. Each one counts its own calls, watches and
//! leases, and begins anew at its start.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_proto::usage::{Limit, LimitStatus};

use super::meter::Meter;
use super::{Client, Decision, Demand, Ending, KeyAccess, Kind, Ticket};
use crate::ids::LeaseId;
use crate::member::Facts;
use crate::time::{Duration, Time};

/// Leases whose client is remembered. Further ones count only for limits that are set already.
const OWNED_LEASES_MAX: usize = 50_000;
/// The memory of all waiting calls. Each limit with a rate has an equal part of it.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// A waiting call asks again at least this often, because a limit may change or get a share back.
const PAUSE_MAX: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The use of all limits at one member. It must always get the newest facts.
#[derive(Debug, Default)]
pub struct Limiter {
    version: u64,
    meters: Vec<Meter>,
    /// The last ID that was given to a meter or a ticket; both count from this one sequence.
    number: u64,
    watches: BTreeMap<u64, (Client, Vec<KeyAccess>)>,
    leases: BTreeMap<LeaseId, Client>,
}

/// The open watches and the leases of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Its watches at this member.
    pub watches: u64,
    /// Its leases that this member has granted.
    pub leases: u64,
}

impl Limiter {
    /// Whether a call must be shown to [`admit`](Self::admit).
    pub fn is_concerned(facts: &Facts, user: &str, demand: &Demand) -> bool {
        let counts = match demand.kind {
            Kind::Exempt => false,
            Kind::Call => !facts.limits.list.is_empty(),
            Kind::Watch | Kind::ResumedWatch | Kind::Grant => true,
        };
        counts && !is_unauthenticated(facts, user)
    }

    /// Decides on a call that arrives, or whose pause is over.
    pub fn admit(
        &mut self,
        now: Time,
        facts: &Facts,
        ticket: &mut Ticket,
        demand: &Demand,
    ) -> Decision {
        self.update_meters(facts);
        self.leave_queue(ticket);
        // Authentication may have been enabled during the pause.
        if is_unauthenticated(facts, &ticket.client.user) {
            return Decision::Admit { reported: None };
        }
        if ticket.number == 0 {
            self.number += 1;
            ticket.number = self.number;
        }
        let is_permitted = demand.is_permitted(facts, &ticket.client);
        let key_accesses = if is_permitted { &demand.key_accesses[..] } else { &[] };
        let rates = self.meters.iter().filter(|meter| meter.has_rate()).count();
        let meters = self.meters.iter_mut();
        let mut meters: Vec<_> =
            meters.filter(|it| it.concerns(&ticket.client, key_accesses)).collect();
        let queue_bytes_max = WAITING_BYTES_MAX / rates.max(1);
        if let Some(decision) = hold_back(now, facts, &mut meters, ticket, demand, queue_bytes_max)
        {
            return decision;
        }
        let mut reported = None;
        for meter in meters {
            if meter.limit.is_report_only {
                reported = meter.forecast(now, facts, ticket, demand).or(reported);
            } else if meter.shortage(now, ticket).is_none() {
                ticket.turn_at(meter.number).inspect(|turn| meter.queue.note_admitted(*turn));
                ticket.shares.push(meter.take(now, facts, demand));
            } else {
                // A resumed watch is admitted without a share. It must not delay the other calls of
                // its client, who did not cause the interruption.
                debug_assert_eq!(demand.kind, Kind::ResumedWatch);
            }
            meter.watches += u64::from(demand.kind.is_watch());
        }
        if demand.kind.is_watch() {
            let key_accesses = key_accesses.iter().map(KeyAccess::shortened).collect();
            self.watches.insert(ticket.number, (ticket.client.clone(), key_accesses));
        }
        Decision::Admit { reported }
    }

    fn leave_queue(&mut self, ticket: &mut Ticket) {
        let Some(number) = ticket.waits_at.take() else { return };
        self.meter(number).into_iter().for_each(|meter| meter.dequeue(ticket));
    }

    /// Counts the bytes of a response, or of a piece of it.
    pub fn charge(&mut self, now: Time, ticket: &mut Ticket, demand: &Demand, bytes: u64) {
        for share in &mut ticket.shares {
            let Some(meter) = self.meter(share.meter) else { continue };
            meter.charge(now, share, demand, bytes);
        }
    }

    /// Settles the shares of a call. A watch stays open until it is finished.
    pub fn settle(&mut self, now: Time, ticket: &mut Ticket, ending: Ending<'_>) {
        for share in core::mem::take(&mut ticket.shares) {
            let Some(meter) = self.meter(share.meter) else { continue };
            meter.settle(now, share, ticket.kind, ending);
        }
    }

    /// Ends a call, however it went and also while it waits, or a watch.
    pub fn finish(&mut self, now: Time, mut ticket: Ticket, ending: Ending<'_>) {
        self.leave_queue(&mut ticket);
        self.settle(now, &mut ticket, ending);
        if let Some((client, key_accesses)) = self.watches.remove(&ticket.number) {
            let meters = self.meters.iter_mut().filter(|it| it.concerns(&client, &key_accesses));
            meters.for_each(|meter| meter.watches -= 1);
        }
        let Ending::Granted(lease) = ending else { return };
        for meter in self.meters.iter_mut().filter(|it| it.limit.leases.is_some()) {
            // An earlier lease of another client may have had this ID.
            meter.leases.remove(&lease);
            meter.leases.extend(meter.concerns(&ticket.client, &[]).then_some(lease));
        }
        if self.leases.len() < OWNED_LEASES_MAX {
            self.leases.insert(lease, ticket.client);
        }
    }

    /// Forgets the leases that have ended. The server calls this every few seconds.
    pub fn sweep(&mut self, facts: &Facts) {
        self.update_meters(facts);
        self.leases.retain(|id, _| facts.lease_ids.contains(*id));
        self.meters.iter_mut().for_each(|meter| meter.forget_ended_leases(facts));
    }

    /// The watches and leases of each client, as of the last sweep.
    pub fn held(&self) -> BTreeMap<&Client, Held> {
        let mut held = BTreeMap::<_, Held>::new();
        self.watches.values().for_each(|it| held.entry(&it.0).or_default().watches += 1);
        self.leases.values().for_each(|client| held.entry(client).or_default().leases += 1);
        held
    }

    /// The use of each limit, as of the last sweep.
    pub fn status(&self, facts: &Facts) -> Vec<LimitStatus> {
        let status = |meter: &Meter| LimitStatus {
            limit: Some(meter.limit.clone()),
            stored_bytes: facts.stored_bytes(meter.limit.prefix()),
            watches: meter.watches,
            leases: meter.leases.len() as u64,
            ..meter.status
        };
        self.meters.iter().map(status).collect()
    }

    /// Returns `None` if the limit has changed since.
    fn meter(&mut self, number: u64) -> Option<&mut Meter> {
        self.meters.iter_mut().find(|meter| meter.number == number)
    }

    /// Makes new meters for limits that have changed. The meters of unchanged limits keep their
    /// counts.
    fn update_meters(&mut self, facts: &Facts) {
        if core::mem::replace(&mut self.version, facts.limits.version) == facts.limits.version {
            return;
        }
        let mut before = core::mem::take(&mut self.meters);
        for limit in &facts.limits.list {
            let meter = match before.iter().position(|meter| meter.limit == *limit) {
                Some(place) => before.swap_remove(place),
                None => self.new_meter(limit),
            };
            self.meters.push(meter);
        }
    }

    fn new_meter(&mut self, limit: &Limit) -> Meter {
        self.number += 1;
        let mut meter = Meter::new(self.number, limit);
        let watches = self.watches.values().filter(|(client, it)| meter.concerns(client, it));
        meter.watches = watches.count() as u64;
        if limit.leases.is_some() {
            let leases = self.leases.iter().filter(|(_, client)| meter.concerns(client, &[]));
            meter.leases = leases.map(|(id, _)| *id).collect();
        }
        meter
    }
}

/// Whether authentication will refuse a caller, who must then not use up the limit of its address.
fn is_unauthenticated(facts: &Facts, user: &str) -> bool {
    facts.auth.auth_store.is_enabled() && user.is_empty()
}

/// Returns the decision on a call that one of its meters does not admit now.
fn hold_back(
    now: Time,
    facts: &Facts,
    meters: &mut [&mut Meter],
    ticket: &mut Ticket,
    demand: &Demand,
    queue_bytes_max: usize,
) -> Option<Decision> {
    for meter in meters.iter_mut().filter(|meter| !meter.limit.is_report_only) {
        if let Some(bound) = meter.exceeded_bound(facts, demand) {
            return Some(Decision::Refuse(meter.refuse(now, ticket, &bound)));
        }
    }
    let binding = meters.iter_mut().filter(|meter| !meter.limit.is_report_only);
    let short = binding.filter_map(|meter| Some((meter.shortage(now, ticket)?, meter)));
    let (shortage, meter) = short.max_by_key(|(shortage, _)| shortage.shortest_wait)?;
    let time_left = ticket.waits_until.since(now);
    let can_be_in_time = demand.kind == Kind::ResumedWatch || shortage.shortest_wait <= time_left;
    let may_wait = can_be_in_time && !time_left.is_zero();
    if may_wait && meter.queue.bytes + ticket.bytes <= queue_bytes_max {
        meter.enqueue(ticket);
        let pause = shortage.expected_wait.clamp(PAUSE_MIN, PAUSE_MAX).min(time_left);
        return Some(Decision::Wait { limit: meter.limit.name.clone(), pause });
    }
    if demand.kind == Kind::ResumedWatch {
        return None;
    }
    let mut refused = meter.refuse(now, ticket, &shortage.bound);
    if may_wait {
        refused.text += ", and its waiting calls have no memory left for this one";
    }
    Some(Decision::Refuse(refused))
}
