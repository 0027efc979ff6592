//! The use of one rate, of calls or of bytes.
//!
//! A member must reserve what a call may use before it knows the outcome, and returns the unused
//! part later. So there are two lists of amounts. If the limit has room according to `used`, it
//! must not hold a call back. If it has no room according to `booked`, it must hold the call back.

use std::collections::BTreeMap;

use quorate_core::time::Time;

use super::budget::Headroom;

/// One second, in nanoseconds.
const SECOND: i128 = 1_000_000_000;
/// The tolerance for a member's rounding of times, in nanoseconds.
const ROUNDING: i128 = SECOND / 10_000;

#[derive(Debug, Default)]
pub(super) struct RateUse {
    /// An upper bound of the use: the amounts that calls have used or may still use.
    used: Vec<(Time, i128)>,
    /// The position in `used` of the reservation of each call that is not settled yet.
    reservations: BTreeMap<u64, usize>,
    /// A lower bound of the use: what the member has surely reserved, and, as negative amounts, the
    /// most that it may have returned.
    booked: Vec<(Time, i128)>,
}

impl RateUse {
    pub(super) fn set_aside(&mut self, now: Time, call: u64, amount: u64, is_sure: bool) {
        self.reservations.insert(call, self.used.len());
        self.used.push((now, amount.into()));
        self.booked.extend(is_sure.then_some((now, amount.into())));
    }

    pub(super) fn add(&mut self, now: Time, amount: u64) {
        self.used.push((now, amount.into()));
        self.booked.push((now, amount.into()));
    }

    /// A call has used between `least` and `most` of what was set aside for it.
    pub(super) fn settle(&mut self, now: Time, call: u64, least: u64, most: u64) {
        let Some(position) = self.reservations.remove(&call) else { return };
        let set_aside = std::mem::replace(&mut self.used[position].1, most.into());
        self.booked.push((now, i128::from(least) - set_aside));
    }

    pub(super) fn room(&self, now: Time, per_second: u64) -> Headroom {
        let fits_surely = fits(&self.used, now, per_second, SECOND);
        Headroom::of(fits_surely, fits(&self.booked, now, per_second, SECOND + ROUNDING))
    }
}

/// Whether one more unit fits, as in a token bucket: in every period that ends now, the use must
/// not exceed what the rate allows in that period plus `burst` nanoseconds.
fn fits(amounts: &[(Time, i128)], now: Time, per_second: u64, burst: i128) -> bool {
    let mut sum = 0;
    amounts.iter().chain([&(now, 1)]).rev().all(|(at, amount)| {
        sum += amount;
        sum * SECOND <= (now.since(*at).as_nanos() as i128 + burst) * i128::from(per_second)
    })
}
