//! A rate limit for calls or bytes. It works like a token bucket, but stores a time: each admitted
//! amount moves `used_until` ahead by the time that the rate needs for it.

use crate::time::{Duration, Time};

/// How far `used_until` may be ahead of the present before calls must wait.
const BURST: Duration = Duration::from_secs(1);
/// The longest time for which large responses use up a rate in advance.
const DEBT_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    pub(super) per_second: u64,
    used_until: Time,
}

impl Rate {
    pub(super) const fn new(per_second: u64) -> Self {
        Self { per_second, used_until: Time::ZERO }
    }

    /// The time that the rate needs for an amount. A rate of 0 admits nothing, and has no cost.
    pub(super) fn cost(self, amount: u64) -> Duration {
        let nanos = (u128::from(amount) * 1_000_000_000).checked_div(self.per_second.into());
        Duration::from_nanos(nanos.unwrap_or(0).min(u128::from(u64::MAX / 4)) as u64)
    }

    /// How long a call must wait before this amount is within the rate.
    pub(super) fn wait(self, now: Time, amount: u64) -> Duration {
        (self.used_until.since(now) + self.cost(amount)).saturating_sub(BURST)
    }

    pub(super) fn take(&mut self, now: Time, amount: u64) {
        self.used_until = self.used_until.max(now) + self.cost(amount);
    }

    /// Replaces an amount that was taken in advance by the one that was used.
    pub(super) fn correct(&mut self, taken: u64, used: u64) {
        let until = (self.used_until + self.cost(used)).since(Time::ZERO);
        self.used_until = Time::ZERO + until.saturating_sub(self.cost(taken));
    }

    /// Limits how far `used_until` is ahead to `DEBT_MAX`, plus the cost of `pending`: an amount
    /// that was taken in advance and may still be given back.
    pub(super) fn bound_debt(&mut self, now: Time, pending: u64) {
        self.used_until = self.used_until.min(now + DEBT_MAX + self.cost(pending));
    }
}
