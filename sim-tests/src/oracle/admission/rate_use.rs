//! The use of one rate, of calls or of bytes.
//!
//! A member must set aside what a call may use before it knows the outcome, and gives the rest back
//! later. So this record has two views: a limit that has room by the real use must not hold a call
//! back, and one that has none even after all that was given back must do so.

use std::collections::BTreeMap;

use quorate_core::time::Time;

use super::budget::Headroom;

const SECOND: i128 = 1_000_000_000;
/// The time by which a member's rounding may move the end of a rate.
const ROUNDING: i128 = SECOND / 10_000;

#[derive(Debug, Default)]
pub(super) struct RateUse {
    /// What calls have used, or may still use.
    used: Vec<(Time, i128)>,
    /// The place of each call's first line in `used`.
    lines: BTreeMap<u64, usize>,
    /// What the member has surely taken, and what it may have given back.
    booked: Vec<(Time, i128)>,
}

impl RateUse {
    pub(super) fn set_aside(&mut self, now: Time, call: u64, amount: u64, is_sure: bool) {
        self.lines.insert(call, self.used.len());
        self.used.push((now, amount.into()));
        self.booked.extend(is_sure.then_some((now, amount.into())));
    }

    pub(super) fn add(&mut self, now: Time, amount: u64) {
        self.used.push((now, amount.into()));
        self.booked.push((now, amount.into()));
    }

    /// A call has used between `least` and `most` of what was set aside for it.
    pub(super) fn settle(&mut self, now: Time, call: u64, least: u64, most: u64) {
        let Some(line) = self.lines.remove(&call) else { return };
        let set_aside = std::mem::replace(&mut self.used[line].1, most.into());
        self.booked.push((now, i128::from(least) - set_aside));
    }

    pub(super) fn room(&self, now: Time, per_second: u64) -> Headroom {
        let fits_surely = fits(&self.used, now, per_second, SECOND);
        Headroom::of(fits_surely, fits(&self.booked, now, per_second, SECOND + ROUNDING))
    }
}

/// One more fits if no period that ends now then exceeds its share by more than that of `burst`.
fn fits(lines: &[(Time, i128)], now: Time, per_second: u64, burst: i128) -> bool {
    let mut sum = 0;
    lines.iter().chain([&(now, 1)]).rev().all(|(at, amount)| {
        sum += amount;
        sum * SECOND <= (now.since(*at).as_nanos() as i128 + burst) * i128::from(per_second)
    })
}
