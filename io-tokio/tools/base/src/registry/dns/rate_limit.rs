//! Limits the answers over UDP to each network. The sender of a datagram may be forged, to have
//! large answers sent to a victim.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Networks share so many counters, so that forged senders cost no memory.
const COUNTERS: usize = 1 << 14;
const SECOND_NANOS: u64 = 1_000_000_000;

/// A rate for each /24 of IPv4 and each /56 of IPv6, with bursts of one second.
#[derive(Debug)]
pub(crate) struct RateLimit {
    interval_nanos: u64,
    seed: u64,
    /// The time in nanoseconds until which each counter's answers have used its rate.
    used_until: Vec<AtomicU64>,
}

impl RateLimit {
    /// A rate of 0 is no limit.
    pub(crate) fn new(per_second: u32, seed: u64) -> Self {
        Self {
            interval_nanos: SECOND_NANOS.checked_div(per_second.into()).unwrap_or(0),
            seed,
            used_until: (0..COUNTERS).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Counts an answer, if the client may have it.
    pub(crate) fn allows(&self, now: Duration, client: IpAddr) -> bool {
        let mut hasher = DefaultHasher::new();
        match client.to_canonical() {
            IpAddr::V4(ip) => (self.seed, ip.to_bits() >> 8).hash(&mut hasher),
            IpAddr::V6(ip) => (self.seed, ip.to_bits() >> 72).hash(&mut hasher),
        }
        let now = u64::try_from(now.as_nanos()).unwrap_or(0);
        let used = |until: u64| {
            Some(until.max(now) + self.interval_nanos).filter(|it| *it <= now + SECOND_NANOS)
        };
        let counter = &self.used_until[hasher.finish() as usize % COUNTERS];
        counter.try_update(Ordering::Relaxed, Ordering::Relaxed, used).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_network_has_its_own_rate() {
        let limit = RateLimit::new(10, 1);
        let allowed = |millis, client: &str| {
            let now = Duration::from_millis(millis);
            let client = client.parse().unwrap();
            (0..100).filter(|_| limit.allows(now, client)).count()
        };
        assert_eq!(allowed(0, "192.0.2.1"), 10);
        assert_eq!(allowed(0, "::ffff:192.0.2.200"), 0);
        assert_eq!(allowed(0, "198.51.100.1"), 10);
        assert_eq!((allowed(0, "2001:db8:0:1::1"), allowed(0, "2001:db8:0:ff::2")), (10, 0));
        assert_eq!((allowed(300, "192.0.2.1"), allowed(60_000, "192.0.2.1")), (3, 10));
        let unlimited = RateLimit::new(0, 1);
        assert!((0..10_000).all(|_| unlimited.allows(Duration::ZERO, [192, 0, 2, 1].into())));
    }
}
