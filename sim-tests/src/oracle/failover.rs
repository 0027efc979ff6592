//! A healthy cluster replaces a killed leader in the time that one election's messages take.

use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Verdict, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

/// The oracle `failover`.
#[derive(Debug, Default)]
pub(super) struct Failover {
    /// When the leader was killed, and the time within which a successor must be elected.
    killed: Option<(Time, Duration)>,
}

impl Observer for Failover {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Some((_, within)) = self.killed.filter(|(since, within)| at > *since + *within) {
            let what =
                format!("nobody leads {} ms after the leader was killed", within.as_millis());
            return Err(Violation { verdict: Verdict::Liveness, oracle: "failover", what });
        }
        if matches!(seen, Observation::Role { role, .. } if role.is_leader) {
            self.killed = None;
        }
        Ok(())
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        if let ShellObservation::LeaderKilled { within } = *seen {
            self.killed = Some((at, within));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::MemberId;

    use super::*;
    use crate::oracle::tests::{described, leads};

    #[test]
    fn late_leader_is_rejected() {
        let said = |ms| {
            let mut oracle = Failover { killed: Some((Time::ZERO, Duration::from_millis(200))) };
            let at = Time::ZERO + Duration::from_millis(ms);
            let first = oracle.observe(at, &leads(MemberId(2), 3));
            described(first.and(oracle.observe(Time::FAR, &leads(MemberId(1), 4))))
        };
        assert_eq!(said(200), "fine");
        assert_eq!(said(201), "nobody leads 200 ms after the leader was killed");
    }
}
