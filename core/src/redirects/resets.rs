//! Tells a member when a gateway may have reset a connection without the member hearing of it.
//!
//! ```text
//!   gateway   --question--question--[ the member's network is gone ]--resets--newer write-->
//!   member    ------------write-----------------------------------| withdraws the write
//! ```
//!
//! The reset of a connection to a machine without a network is lost. When that machine returns, its
//! member would propose the writes of that connection again, after their client's newer ones. But a
//! gateway names its connections in each [question](super::GatewayQuestion), and resets one only
//! after a silence that its [`Price`] determines. So the member can count that silence, too.
//!
//! A withdrawn write still gets its answer, but it fails if its first attempt is lost. So nothing
//! is withdrawn for a gateway without another member, or for a silence that a freeze has caused.

use alloc::collections::BTreeMap;
use core::net::SocketAddr;

use super::{OtherMembers, Price, REMEMBERED_MAX};
use crate::time::{Duration, Time};

/// A gateway counts in ticks of this length, so it may reset a connection that much earlier.
const MARGIN: Duration = Duration::from_millis(100);
/// A shell looks at waiting writes far more often, so such a gap shows that its process was frozen.
const PAUSE_MIN: Duration = Duration::from_millis(600);
/// The time after its reset for which a connection is remembered, so that its writes find it.
const KEPT_FOR: Duration = Duration::from_secs(1);

/// The time from which its gateway may reset each connection, unless that gateway asks again.
#[derive(Debug, Default)]
pub struct Resets {
    due: BTreeMap<SocketAddr, Time>,
    next_sweep: Time,
    /// When the silence that has followed the last pause of this process is long enough.
    due_after_pause: Time,
}

impl Resets {
    /// Notes that a gateway has named the connection from this address, and was told its price.
    pub fn handle_named(
        &mut self,
        now: Time,
        from: SocketAddr,
        price: Price,
        others: OtherMembers,
    ) {
        if now >= self.next_sweep {
            self.due.retain(|_, due| now < *due + KEPT_FOR);
            self.next_sweep = now + KEPT_FOR;
        }
        if others == OtherMembers::Absent {
            self.due.remove(&from);
            return;
        }
        if self.due.len() < REMEMBERED_MAX || self.due.contains_key(&from) {
            self.due.insert(from, now + silence_before_reset(price));
        }
    }

    /// Notes that the shell looks at a waiting write again. After a freeze, a silence counts anew:
    /// the process hears of each real reset, and its gateway may have made none.
    pub fn handle_look(&mut self, now: Time, last_look: Time) {
        if now.since(last_look) >= PAUSE_MIN {
            self.due_after_pause = now + silence_before_reset(Price::Nothing);
        }
    }

    /// Whether any gateway has named a connection.
    pub fn has_connections(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns when to withdraw a write from this address, as far as is known now.
    pub fn withdrawal_of(&self, from: SocketAddr, arrived_at: Time) -> Option<Time> {
        // A later write shows that there was no reset, or that another client has the port now.
        let due = self.due.get(&from).copied().filter(|due| arrived_at < *due)?;
        Some(due.max(self.due_after_pause))
    }
}

fn silence_before_reset(price: Price) -> Duration {
    let is_waiting_for_answer = true;
    price.trouble_max(is_waiting_for_answer) - MARGIN
}

#[cfg(test)]
mod tests {
    use super::OtherMembers::{Absent, NoBetter};
    use super::*;

    fn ms(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    fn from(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn write_is_withdrawn_just_before_the_reset_of_its_connection() {
        let mut resets = Resets::default();
        resets.handle_named(ms(0), from(1), Price::Nothing, NoBetter);
        resets.handle_named(ms(0), from(2), Price::Streams, NoBetter);
        let withdrawals = [1, 2, 3].map(|port| resets.withdrawal_of(from(port), ms(50)));
        assert_eq!(withdrawals, [Some(ms(1_600)), Some(ms(4_400)), None]);
        assert_eq!(resets.withdrawal_of(from(1), ms(1_600)), None, "it came after that time");
        resets.handle_named(ms(1_000), from(1), Price::Nothing, NoBetter);
        assert_eq!(resets.withdrawal_of(from(1), ms(50)), Some(ms(2_600)));
    }

    #[test]
    fn gateway_without_another_member_resets_nothing() {
        let mut resets = Resets::default();
        resets.handle_named(ms(0), from(1), Price::Nothing, NoBetter);
        resets.handle_named(ms(100), from(1), Price::Nothing, Absent);
        assert_eq!(resets.withdrawal_of(from(1), ms(50)), None);
    }

    #[test]
    fn silence_counts_anew_after_a_pause() {
        let mut resets = Resets::default();
        resets.handle_named(ms(0), from(1), Price::Nothing, NoBetter);
        resets.handle_look(ms(599), ms(0));
        assert_eq!(resets.withdrawal_of(from(1), ms(50)), Some(ms(1_600)));
        resets.handle_look(ms(2_000), ms(599));
        assert_eq!(resets.withdrawal_of(from(1), ms(50)), Some(ms(3_600)));
    }

    #[test]
    fn remembered_connections_are_bounded_and_expire() {
        let mut resets = Resets::default();
        for host in 0..=REMEMBERED_MAX as u32 {
            let from = SocketAddr::from((host.to_be_bytes(), 1));
            resets.handle_named(ms(0), from, Price::Nothing, NoBetter);
        }
        assert_eq!(resets.due.len(), REMEMBERED_MAX);
        resets.handle_named(ms(2_600), from(1), Price::Nothing, NoBetter);
        assert_eq!(resets.due.len(), 1);
    }
}
