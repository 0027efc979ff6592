//! Selects the member for each connection.
//!
//! Among the members that can be reached, those with the lowest priority number take turns. If some
//! have weights, they are selected at random by weight, and those without weight rarely.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use quorate_io_tokio::address::Address;
use quorate_io_tokio::srv::Target;
use rand::RngExt as _;

/// One in so many connections goes to a member without weight, if others have weights.
const WEIGHTLESS_ONE_OF: u32 = 100;

/// All members.
#[derive(Debug)]
pub(super) struct Pool {
    remotes: Vec<Remote>,
    turn: AtomicUsize,
}

#[derive(Debug)]
struct Remote {
    target: Target,
    is_active: AtomicBool,
}

impl Pool {
    /// Assumes that all members can be reached.
    pub(super) fn new(targets: Vec<Target>) -> Self {
        let remote = |target| Remote { target, is_active: AtomicBool::new(true) };
        Self { remotes: targets.into_iter().map(remote).collect(), turn: AtomicUsize::new(0) }
    }

    /// The member's address.
    pub(super) fn place(&self, number: usize) -> &Address {
        &self.remotes[number].target.url.place
    }

    /// Notes whether the member can be reached.
    pub(super) fn set_active(&self, number: usize, is_active: bool) {
        self.remotes[number].is_active.store(is_active, Ordering::Relaxed);
    }

    /// Members that cannot be reached.
    pub(super) fn inactive(&self) -> Vec<usize> {
        let numbers = 0..self.remotes.len();
        numbers.filter(|number| !self.is_active(*number)).collect()
    }

    fn is_active(&self, number: usize) -> bool {
        self.remotes[number].is_active.load(Ordering::Relaxed)
    }

    /// Selects the next member; `None` if none can be reached.
    pub(super) fn pick(&self) -> Option<usize> {
        let active: Vec<usize> =
            (0..self.remotes.len()).filter(|number| self.is_active(*number)).collect();
        let priority = |number: &usize| self.remotes[*number].target.priority;
        let weight = |number: usize| u32::from(self.remotes[number].target.weight);
        let best = active.iter().map(priority).min()?;
        let best = active.into_iter().filter(|number| priority(number) == best);
        let (weighted, weightless): (Vec<_>, Vec<_>) = best.partition(|number| weight(*number) > 0);
        let mut rng = rand::rng();
        let takes_turns = !weightless.is_empty() && rng.random_range(0..WEIGHTLESS_ONE_OF) == 0;
        if weighted.is_empty() || takes_turns {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            return Some(weightless[turn % weightless.len()]);
        }
        let mut drawn = rng.random_range(0..weighted.iter().map(|number| weight(*number)).sum());
        weighted.into_iter().find(|number| match drawn.checked_sub(weight(*number)) {
            Some(left) => {
                drawn = left;
                false
            }
            None => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_io_tokio::address::Url;

    fn pool(targets: &[(u16, u16)]) -> Pool {
        let target = |&(priority, weight): &(u16, u16)| {
            let url = Url::http("h", priority * 100 + weight);
            Target { url, priority, weight }
        };
        Pool::new(targets.iter().map(target).collect())
    }

    /// How often each member is selected in a thousand calls.
    fn counts(pool: &Pool) -> Vec<usize> {
        let mut counts = vec![0; pool.remotes.len()];
        for _ in 0..1_000 {
            counts[pool.pick().unwrap()] += 1;
        }
        counts
    }

    #[test]
    fn equal_endpoints_alternate_and_unreachable_ones_are_skipped() {
        let pool = pool(&[(0, 0), (0, 0), (1, 0)]);
        let picked: Vec<_> = (0..4).filter_map(|_| pool.pick()).collect();
        assert_eq!(picked, [0, 1, 0, 1]);
        pool.set_active(0, false);
        assert_eq!(counts(&pool), [0, 1_000, 0]);
        assert_eq!(pool.inactive(), [0]);
        pool.set_active(1, false);
        assert_eq!(counts(&pool), [0, 0, 1_000]);
        pool.set_active(2, false);
        assert_eq!(pool.pick(), None);
        pool.set_active(1, true);
        assert_eq!(pool.pick(), Some(1));
    }

    #[test]
    fn endpoints_are_chosen_by_weight() {
        let counts = counts(&pool(&[(0, 30), (0, 10), (0, 0), (7, 100)]));
        assert!((600..900).contains(&counts[0]), "{counts:?}");
        assert!((100..400).contains(&counts[1]), "{counts:?}");
        assert!(counts[2] < 100, "{counts:?}");
        assert_eq!(counts[3], 0);
    }
}
