//! Decides which calls of one member's clients the limits refuse.
//!
//! Invariants
//! - A call that is refused uses up nothing, and a call of [`Kind::Exempt`] is never refused.
//! - A limit that only reports changes no decision.
//! - Watches and leases are counted from before a limit is set, but none is ended for it.
//!
//! Deliberately absent: messages between members. Each one counts its own calls, watches and
//! leases, and begins anew at its start.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::usage::{Limit, LimitStatus};

use super::meter::Meter;
use super::{Client, Demand, Kind, Touch};
use crate::ids::LeaseId;
use crate::member::Facts;
use crate::time::{Duration, Time};

/// Leases whose client is remembered. Further ones count only for limits that are set already.
const OWNED_LEASES_MAX: usize = 50_000;

/// The use of all limits at one member. It must always get the newest facts.
#[derive(Debug, Default)]
pub struct Limiter {
    version: u64,
    meters: Vec<Meter>,
    /// The last number of a meter or a ticket.
    number: u64,
    watches: BTreeMap<u64, (Client, Vec<Touch>)>,
    leases: BTreeMap<LeaseId, Client>,
}

/// An admitted call, or a watch as long as it is open.
#[derive(Debug)]
#[must_use = "it holds a part of its limits until it is finished"]
pub struct Ticket {
    number: u64,
    /// The client, if it asks for a lease.
    grantee: Option<Client>,
    /// The number of each meter that counts it, and the bytes that are pending there.
    pending: Vec<(u64, u64)>,
    /// The error with which a limit that only reports would have refused it.
    pub reported: Option<String>,
}

/// A call that a limit refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The limit's name.
    pub limit: String,
    /// The error for the client.
    pub text: String,
    /// How long the error is held back.
    pub delay: Duration,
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
    /// Whether a call must be shown to [`admit`](Self::admit). For others, that does nothing.
    pub fn is_concerned(facts: &Facts, demand: &Demand) -> bool {
        match demand.kind {
            Kind::Exempt => false,
            Kind::Call => !facts.limits.list.is_empty(),
            Kind::Watch | Kind::Grant => true,
        }
    }

    /// Admits a call, or refuses it.
    pub fn admit(
        &mut self,
        now: Time,
        facts: &Facts,
        client: &Client,
        demand: &Demand,
    ) -> Result<Ticket, Refused> {
        self.follow(facts);
        let concerns =
            |it: &&mut Meter| demand.kind != Kind::Exempt && it.concerns(client, &demand.touches);
        let (mut fitting, mut reported) = (Vec::new(), None);
        for meter in self.meters.iter_mut().filter(concerns) {
            let Err(bound) = meter.check(now, facts, demand) else {
                fitting.push(meter);
                continue;
            };
            meter.refusals += 1;
            let text = meter.explain(&bound);
            if !meter.limit.is_report_only {
                let delay = meter.delay_refusal(now);
                return Err(Refused { limit: meter.limit.name.clone(), text, delay });
            }
            reported = Some(text);
        }
        let pending = fitting.into_iter().map(|it| (it.number, it.take(now, demand))).collect();
        self.number += 1;
        if demand.kind == Kind::Watch {
            self.meters.iter_mut().filter(concerns).for_each(|meter| meter.watches += 1);
            let touches = demand.touches.iter().map(Touch::shortened).collect();
            self.watches.insert(self.number, (client.clone(), touches));
        }
        let grantee = (demand.kind == Kind::Grant).then(|| client.clone());
        Ok(Ticket { number: self.number, grantee, pending, reported })
    }

    /// Counts the bytes of a response, or of a part of it.
    pub fn charge(&mut self, now: Time, ticket: &Ticket, bytes: u64) {
        self.meters_of(ticket).for_each(|(meter, _)| meter.charge(now, bytes));
    }

    /// Ends a call, however it went, or a watch. `granted` is the lease that it has got.
    pub fn finish(&mut self, ticket: Ticket, granted: Option<LeaseId>) {
        for (meter, bytes) in self.meters_of(&ticket) {
            meter.pending_bytes -= bytes;
            meter.pending_grants -= u64::from(ticket.grantee.is_some());
        }
        if let Some((client, touches)) = self.watches.remove(&ticket.number) {
            let meters = self.meters.iter_mut().filter(|it| it.concerns(&client, &touches));
            meters.for_each(|meter| meter.watches -= 1);
        }
        let Some((lease, client)) = granted.zip(ticket.grantee) else { return };
        for meter in self.meters.iter_mut().filter(|it| it.limit.leases.is_some()) {
            // An earlier lease of another client may have had this ID.
            meter.leases.remove(&lease);
            meter.leases.extend(meter.concerns(&client, &[]).then_some(lease));
        }
        if self.leases.len() < OWNED_LEASES_MAX {
            self.leases.insert(lease, client);
        }
    }

    /// Forgets the leases that have ended. A shell calls it every few seconds.
    pub fn sweep(&mut self, facts: &Facts) {
        self.follow(facts);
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
            refusals: meter.refusals,
        };
        self.meters.iter().map(status).collect()
    }

    fn meters_of(&mut self, ticket: &Ticket) -> impl Iterator<Item = (&mut Meter, u64)> {
        self.meters.iter_mut().filter_map(|meter| {
            let (_, bytes) = ticket.pending.iter().find(|it| it.0 == meter.number)?;
            Some((meter, *bytes))
        })
    }

    /// Takes over changed limits. The others keep what they have counted.
    fn follow(&mut self, facts: &Facts) {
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
