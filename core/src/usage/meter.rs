//! One limit at one member: how much of it is used, and whether a call fits.
//!
//! A call's *demand* is what it would use, and its *ticket* is its state in the limiter. Its
//! *share* is reserved when it is admitted, and is corrected to the actual use when it ends. A
//! *turn* is a position in the queue of waiting calls. The *facts* are the member's newest status.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::usage::{Limit, LimitStatus};

use super::clean_up::CleanUp;
use super::network::Network;
use super::queue::{Queue, QueuePosition};
use super::rate::Rate;
use super::{Client, Demand, Ending, KeyAccess, Kind, Refused, Ticket};
use crate::ids::LeaseId;
use crate::member::Facts;
use crate::time::{Duration, Time};

/// Refusals beyond this rate are delayed: otherwise a client that retries in a loop would cost as
/// much as without the limit.
const PROMPT_REFUSALS_PER_SECOND: u64 = 5;
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// The delay for watches is shorter, because the other watches of the stream wait behind a refusal.
const WATCH_REFUSAL_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Meter {
    /// Tells this meter from that of an earlier limit of the same name, whose calls may still be
    /// under way.
    pub(super) number: u64,
    pub(super) limit: Limit,
    network: Option<Network>,
    calls: Option<Rate>,
    bytes: Option<Rate>,
    prompt_refusals: Rate,
    pub(super) queue: Queue,
    /// The bytes that the last call has used, as an estimate for each call that waits.
    usual_bytes: u64,
    pub(super) watches: u64,
    /// Kept only if leases are bounded. Some may have ended.
    pub(super) leases: BTreeSet<LeaseId>,
    pending: ReservedTotals,
    clean_up: CleanUp,
    /// Its counters.
    pub(super) status: LimitStatus,
}

/// The sum of the shares of calls that are admitted, but not answered yet.
#[derive(Debug, Default)]
struct ReservedTotals {
    calls: u64,
    grants: u64,
    put_bytes: u64,
    leases: BTreeMap<LeaseId, u64>,
}

/// The part of one meter that is set aside for an admitted call.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) meter: u64,
    put_bytes: u64,
    read_bytes: u64,
    leases: BTreeSet<LeaseId>,
    is_beyond_stored_bytes: bool,
}

/// A rate that has no room for a call yet.
pub(super) struct Shortage {
    pub(super) bound: String,
    pub(super) expected_wait: Duration,
    /// The wait if all calls that are under way give their shares back.
    pub(super) shortest_wait: Duration,
}

impl Meter {
    pub(super) fn new(number: u64, limit: &Limit) -> Self {
        Self {
            number,
            limit: limit.clone(),
            network: Network::parse(limit.address()),
            calls: limit.calls_per_second.map(Rate::new),
            bytes: limit.bytes_per_second.map(Rate::new),
            prompt_refusals: Rate::new(PROMPT_REFUSALS_PER_SECOND),
            queue: Queue::default(),
            usual_bytes: 0,
            watches: 0,
            leases: BTreeSet::new(),
            pending: ReservedTotals::default(),
            clean_up: CleanUp::default(),
            status: LimitStatus::default(),
        }
    }

    pub(super) const fn has_rate(&self) -> bool {
        self.calls.is_some() || self.bytes.is_some()
    }

    /// `key_accesses` are empty for a call that its user may not make, so that no prefix pays for
    /// it.
    pub(super) fn concerns(&self, client: &Client, key_accesses: &[KeyAccess]) -> bool {
        let Limit { user, address, prefix, .. } = &self.limit;
        let is_inside = self.network.zip(client.address).is_some_and(|(net, it)| net.contains(it));
        user.as_ref().is_none_or(|user| **user == *client.user)
            && (address.is_none() || is_inside)
            && prefix
                .as_ref()
                .is_none_or(|prefix| key_accesses.iter().any(|it| it.is_inside(prefix)))
    }

    /// Returns the bound that a call would exceed, if it is one for which waiting does not help.
    pub(super) fn exceeded_bound(&mut self, facts: &Facts, demand: &Demand) -> Option<String> {
        if let Some(most) = self.exceeded_stored_bytes(facts, demand)
            && !demand.rewrite.as_ref().is_some_and(|it| self.clean_up.allows(it))
        {
            return Some(format!("{most} stored bytes, history included,"));
        }
        if let Some(most) = self.limit.watches.filter(|_| demand.kind.is_watch())
            && self.watches >= most
        {
            return Some(format!("{most} watches"));
        }
        let most = self.limit.leases?;
        (!self.has_room_for_leases(facts, demand, most)).then(|| format!("{most} leases"))
    }

    fn exceeded_stored_bytes(&self, facts: &Facts, demand: &Demand) -> Option<u64> {
        let most = self.limit.stored_bytes?;
        let prefix = self.limit.prefix();
        let added = demand.put_bytes(prefix);
        let stored = facts.stored_bytes(prefix) + self.pending.put_bytes;
        (added > 0 && stored + added > most).then_some(most)
    }

    fn has_room_for_leases(&mut self, facts: &Facts, demand: &Demand, most: u64) -> bool {
        let is_counted = |id: &_| self.leases.contains(id) || self.pending.leases.contains_key(id);
        let new = self.leases_of(demand).into_iter().filter(|id| !is_counted(id)).count();
        let added = new as u64 + u64::from(demand.kind == Kind::Grant);
        if added == 0 || self.count_leases() + added <= most {
            return true;
        }
        self.forget_ended_leases(facts);
        self.count_leases() + added <= most
    }

    fn count_leases(&self) -> u64 {
        let pending = self.pending.leases.keys().filter(|id| !self.leases.contains(id));
        (self.leases.len() + pending.count()) as u64 + self.pending.grants
    }

    /// The leases with which a call puts keys below the prefix, if those are bounded.
    fn leases_of(&self, demand: &Demand) -> BTreeSet<LeaseId> {
        let prefix = self.limit.prefix.iter().filter(|_| self.limit.leases.is_some());
        let puts = prefix.flat_map(|prefix| demand.puts_below(prefix));
        puts.filter(|put| put.lease != 0).map(|put| LeaseId(put.lease)).collect()
    }

    pub(super) fn forget_ended_leases(&mut self, facts: &Facts) {
        self.leases.retain(|id| facts.lease_ids.contains(*id));
    }

    /// Returns the rate that lacks room for this ticket and for those that wait before it.
    pub(super) fn shortage(&self, now: Time, ticket: &Ticket) -> Option<Shortage> {
        let ahead = self.queue.count_before(self.turn_of(ticket)) as u64;
        // The size of a response is known only afterwards, so a call needs room for one byte.
        let expected_bytes = ahead.saturating_mul(self.usual_bytes).saturating_add(1);
        let needs = [
            (self.calls, "calls", ahead + 1, ahead + 1, self.pending.calls),
            (self.bytes, "bytes", expected_bytes, 1, self.pending.put_bytes),
        ];
        let shortages = needs.into_iter().filter_map(|(rate, unit, expected, least, pending)| {
            let rate = rate?;
            let mut expected_wait = Duration::MAX;
            let mut shortest_wait = Duration::MAX;
            if rate.per_second > 0 {
                expected_wait = Some(rate.wait(now, expected)).filter(|it| !it.is_zero())?;
                shortest_wait = rate.wait(now, least).saturating_sub(rate.cost(pending));
            }
            let bound = format!("{} {unit} a second", rate.per_second);
            Some(Shortage { bound, expected_wait, shortest_wait })
        });
        shortages.max_by_key(|shortage| shortage.shortest_wait)
    }

    /// A call keeps its turn from one pause to the next.
    fn turn_of(&self, ticket: &Ticket) -> QueuePosition {
        ticket.turn_at(self.number).unwrap_or_else(|| self.queue.next_turn(ticket))
    }

    pub(super) fn enqueue(&mut self, ticket: &mut Ticket) {
        let turn = self.turn_of(ticket);
        self.queue.insert(ticket, turn);
        if ticket.turn_at(self.number).is_none() {
            self.status.delays += u64::from(!ticket.has_waited());
            ticket.turns.push((self.number, turn));
        }
        ticket.waits_at = Some(self.number);
    }

    pub(super) fn dequeue(&mut self, ticket: &Ticket) {
        self.queue.remove(ticket, self.turn_of(ticket));
    }

    /// Handles a call for a limit that only reports. The call is admitted whatever
    /// [`shortage`](Self::shortage) or a bound says, but is counted as if the limit were enforced.
    /// Returns the refusal that the call would have got, if any.
    pub(super) fn forecast(
        &mut self,
        now: Time,
        facts: &Facts,
        ticket: &mut Ticket,
        demand: &Demand,
    ) -> Option<String> {
        if let Some(bound) = self.exceeded_bound(facts, demand) {
            return Some(self.count_refusal(&bound));
        }
        match self.shortage(now, ticket) {
            None => {}
            Some(_) if demand.kind == Kind::ResumedWatch => return None,
            Some(it) if it.shortest_wait <= ticket.waits_until.since(now) => {
                self.status.delays += 1;
            }
            Some(it) => return Some(self.count_refusal(&it.bound)),
        }
        ticket.shares.push(self.take(now, facts, demand));
        None
    }

    /// Sets aside the most that a call can use.
    pub(super) fn take(&mut self, now: Time, facts: &Facts, demand: &Demand) -> Reservation {
        let share = Reservation {
            meter: self.number,
            put_bytes: demand.put_bytes(self.limit.prefix()),
            read_bytes: 0,
            leases: self.leases_of(demand),
            is_beyond_stored_bytes: self.exceeded_stored_bytes(facts, demand).is_some(),
        };
        self.calls.iter_mut().for_each(|rate| rate.take(now, 1));
        self.bytes.iter_mut().for_each(|rate| rate.take(now, share.put_bytes));
        self.pending.calls += 1;
        self.pending.grants += u64::from(demand.kind == Kind::Grant);
        self.pending.put_bytes += share.put_bytes;
        share.leases.iter().for_each(|id| *self.pending.leases.entry(*id).or_default() += 1);
        share
    }

    /// Counts a response, or a piece of it. A prefix pays only for its own part of a transaction.
    pub(super) fn charge(
        &mut self,
        now: Time,
        share: &mut Reservation,
        demand: &Demand,
        bytes: u64,
    ) {
        let bytes = match self.limit.prefix.as_ref().filter(|_| demand.nested.is_some()) {
            Some(prefix) => {
                own_key_accesses(demand, prefix).map(|key_access| key_access.read_bytes).sum()
            }
            None => bytes,
        };
        share.read_bytes += bytes;
        if let Some(rate) = &mut self.bytes {
            rate.take(now, bytes);
            rate.bound_debt(now, self.pending.put_bytes);
        }
    }

    /// Keeps what a call has used of its share, and gives the rest back.
    pub(super) fn settle(&mut self, now: Time, share: Reservation, kind: Kind, ending: Ending<'_>) {
        self.release(&share, kind);
        let (calls, put_bytes, leases) = match (&self.limit.prefix, ending) {
            (Some(_), Ending::Failed) => (0, 0, BTreeSet::new()),
            (Some(prefix), Ending::Done(demand)) => {
                let has_run = own_key_accesses(demand, prefix).next().is_some();
                (u64::from(has_run), demand.put_bytes(prefix), self.leases_of(demand))
            }
            // A user or an address pays for all that it sends.
            _ => (1, share.put_bytes, share.leases),
        };
        self.calls.iter_mut().for_each(|rate| rate.correct(1, calls));
        if let Some(rate) = &mut self.bytes {
            rate.correct(share.put_bytes, put_bytes);
            rate.bound_debt(now, self.pending.put_bytes);
        }
        self.leases.extend(leases);
        self.usual_bytes = put_bytes + share.read_bytes;
        self.status.calls += calls;
        self.status.bytes += self.usual_bytes;
        match ending {
            _ if put_bytes == 0 => {}
            _ if !share.is_beyond_stored_bytes => self.clean_up.forget(),
            Ending::Done(Demand { rewrite: Some(it), .. }) => self.clean_up.count(&it.key),
            _ => {}
        }
    }

    fn release(&mut self, share: &Reservation, kind: Kind) {
        self.pending.calls -= 1;
        self.pending.grants -= u64::from(kind == Kind::Grant);
        self.pending.put_bytes -= share.put_bytes;
        for id in &share.leases {
            let calls = self.pending.leases.remove(id).unwrap_or(0);
            self.pending.leases.extend((calls > 1).then(|| (*id, calls - 1)));
        }
    }

    pub(super) fn refuse(&mut self, now: Time, ticket: &Ticket, bound: &str) -> Refused {
        let mut delay = match ticket.kind.is_watch() {
            true => WATCH_REFUSAL_DELAY,
            false => REFUSAL_DELAY.min(ticket.waits_until.since(now)),
        };
        if self.prompt_refusals.wait(now, 1).is_zero() {
            self.prompt_refusals.take(now, 1);
            delay = Duration::ZERO;
        }
        Refused { limit: self.limit.name.clone(), text: self.count_refusal(bound), delay }
    }

    /// Counts a refusal, and names the limit and its bound for a client.
    fn count_refusal(&mut self, bound: &str) -> String {
        self.status.refusals += 1;
        let Limit { name, user, address, prefix, .. } = &self.limit;
        let scopes = [
            user.as_ref().map(|user| format!("user {user:?}")),
            address.as_ref().map(|address| format!("address {address}")),
            prefix.as_ref().map(|prefix| format!("prefix \"{}\"", prefix.escape_ascii())),
        ];
        let scope = scopes.into_iter().flatten().collect::<Vec<_>>().join(" and ");
        format!("quorate: limit \"{name}\" is reached: it allows {bound} for {scope}")
    }
}

/// The comparisons and operations inside a prefix that have run.
fn own_key_accesses<'a>(
    demand: &'a Demand,
    prefix: &'a [u8],
) -> impl Iterator<Item = &'a KeyAccess> {
    demand
        .key_accesses
        .iter()
        .filter(|key_access| !key_access.is_skipped && key_access.is_inside(prefix))
}
