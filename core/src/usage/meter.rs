//! One limit at one member: how much of it is used, and whether a call fits.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_proto::usage::Limit;

use super::network::Network;
use super::{Client, Demand, Kind, Touch};
use crate::ids::LeaseId;
use crate::member::Facts;
use crate::time::{Duration, Time};

/// A rate that was not used can be saved up for so long.
const BURST: Duration = Duration::from_secs(1);
/// The longest time for which large responses use up a rate in advance.
const DEBT_MAX: Duration = Duration::from_secs(3_600);
/// Refusals beyond this rate are delayed: a client in a loop would cost as much as before.
const PROMPT_REFUSALS_PER_SECOND: u64 = 5;
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// The time up to which a rate is used up.
#[derive(Clone, Copy, Debug, Default)]
struct Rate(Time);

impl Rate {
    fn after(self, now: Time, amount: u64, per_second: u64) -> Self {
        let nanos = (u128::from(amount) * 1_000_000_000).checked_div(per_second.into());
        let debt = self.0.since(now).as_nanos() + nanos.unwrap_or(DEBT_MAX.as_nanos());
        Self(now + Duration::from_nanos(debt.min(DEBT_MAX.as_nanos()) as u64))
    }

    /// Whether one more call or byte fits. The size of a response is known only afterwards.
    fn has_room(self, now: Time, per_second: u64) -> bool {
        self.after(now, 1, per_second).0 <= now + BURST
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// Tells it from an earlier limit of the same name, whose calls may still be under way.
    pub(super) number: u64,
    pub(super) limit: Limit,
    network: Option<Network>,
    calls: Rate,
    bytes: Rate,
    prompt_refusals: Rate,
    pub(super) refusals: u64,
    pub(super) watches: u64,
    /// Kept only if leases are bounded. Some may have ended.
    pub(super) leases: BTreeSet<LeaseId>,
    /// The grants and the bytes of puts that are admitted, but not answered yet.
    pub(super) pending_grants: u64,
    pub(super) pending_bytes: u64,
}

impl Meter {
    pub(super) fn new(number: u64, limit: &Limit) -> Self {
        let network = Network::parse(limit.address());
        Self { number, limit: limit.clone(), network, ..Self::default() }
    }

    pub(super) fn concerns(&self, client: &Client, touches: &[Touch]) -> bool {
        let Limit { user, address, prefix, .. } = &self.limit;
        let is_inside = self.network.zip(client.address).is_some_and(|(net, it)| net.contains(it));
        user.as_ref().is_none_or(|user| **user == *client.user)
            && (address.is_none() || is_inside)
            && prefix.as_ref().is_none_or(|prefix| touches.iter().any(|it| it.overlaps(prefix)))
    }

    /// The error says which bound the call would exceed.
    pub(super) fn check(
        &mut self,
        now: Time,
        facts: &Facts,
        demand: &Demand,
    ) -> Result<(), String> {
        let limit = &self.limit;
        if let Some(most) = limit.stored_bytes
            && let added @ 1.. = demand.put_bytes(limit.prefix())
            && facts.stored_bytes(limit.prefix()) + self.pending_bytes + added > most
        {
            return Err(format!("{most} stored bytes, history included,"));
        }
        if let Some(most) = limit.calls_per_second.filter(|it| !self.calls.has_room(now, *it)) {
            return Err(format!("{most} calls a second"));
        }
        if let Some(most) = limit.bytes_per_second.filter(|it| !self.bytes.has_room(now, *it)) {
            return Err(format!("{most} bytes a second"));
        }
        if let Some(most) = limit.watches.filter(|_| demand.kind == Kind::Watch)
            && self.watches >= most
        {
            return Err(format!("{most} watches"));
        }
        if let Some(most) = limit.leases
            && !self.has_room_for_leases(facts, demand, most)
        {
            return Err(format!("{most} leases"));
        }
        Ok(())
    }

    fn has_room_for_leases(&mut self, facts: &Facts, demand: &Demand, most: u64) -> bool {
        let added = self.new_leases(demand).len() as u64 + u64::from(demand.kind == Kind::Grant);
        let fits = |this: &Self| this.leases.len() as u64 + this.pending_grants + added <= most;
        if added == 0 || fits(self) {
            return true;
        }
        self.forget_ended_leases(facts);
        fits(self)
    }

    /// The leases that a call is the first to use below the prefix.
    fn new_leases(&self, demand: &Demand) -> BTreeSet<LeaseId> {
        let prefix = self.limit.prefix.iter().filter(|_| self.limit.leases.is_some());
        prefix.flat_map(|it| demand.leases(it)).filter(|id| !self.leases.contains(id)).collect()
    }

    pub(super) fn forget_ended_leases(&mut self, facts: &Facts) {
        self.leases.retain(|id| facts.lease_ids.contains(*id));
    }

    /// Counts a call that fits. Returns the bytes that are pending for it.
    pub(super) fn take(&mut self, now: Time, demand: &Demand) -> u64 {
        if let Some(per_second) = self.limit.calls_per_second {
            self.calls = self.calls.after(now, 1, per_second);
        }
        let bytes = demand.put_bytes(self.limit.prefix());
        self.charge(now, bytes);
        self.leases.extend(self.new_leases(demand));
        self.pending_grants += u64::from(demand.kind == Kind::Grant);
        self.pending_bytes += bytes;
        bytes
    }

    pub(super) fn charge(&mut self, now: Time, bytes: u64) {
        if let Some(per_second) = self.limit.bytes_per_second {
            self.bytes = self.bytes.after(now, bytes, per_second);
        }
    }

    /// Returns how long the error of a refusal is held back.
    pub(super) fn delay_refusal(&mut self, now: Time) -> Duration {
        if !self.prompt_refusals.has_room(now, PROMPT_REFUSALS_PER_SECOND) {
            return REFUSAL_DELAY;
        }
        self.prompt_refusals = self.prompt_refusals.after(now, 1, PROMPT_REFUSALS_PER_SECOND);
        Duration::ZERO
    }

    /// Names the limit and its bound for a client.
    pub(super) fn explain(&self, bound: &str) -> String {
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
