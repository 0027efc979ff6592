//! The listener of a recording's replay.

use std::io;

use quorate_core::Config;
use quorate_core::storage::Rows;
use quorate_core::time::Time;

use crate::world::observe::Observation;
use crate::world::recording::{Opening, Recording, ReplayObserver, SegmentReport};

#[derive(Debug)]
#[deprecated(note = "use `Opening`")]
pub struct Start<'a> {
    pub config: &'a Config,
    pub store: &'a Rows,
    pub now: Time,
    pub unix_ms: u64,
    pub is_exact: bool,
}

#[deprecated(note = "implement `ReplayObserver`")]
pub trait Listener {
    fn begin(&mut self, start: &Start<'_>);

    fn is_listening(&self) -> bool;

    fn observe(&mut self, at: Time, seen: Observation);
}

struct AsObserver<'a>(&'a mut dyn Listener);

impl ReplayObserver for AsObserver<'_> {
    fn open(&mut self, opening: &Opening<'_>) {
        let Opening { ref config, store, now, unix_ms, is_exact } = *opening;
        self.0.begin(&Start { config: &config.into(), store, now, unix_ms, is_exact });
    }

    fn is_observing(&self) -> bool {
        self.0.is_listening()
    }

    fn push(&mut self, at: Time, seen: Observation) {
        self.0.observe(at, seen);
    }
}

impl Recording {
    #[doc(hidden)]
    #[deprecated(note = "use `replay_with`")]
    pub fn replay(
        &self,
        lines: usize,
        listener: &mut dyn Listener,
        report: &mut dyn FnMut(SegmentReport),
    ) -> io::Result<()> {
        self.replay_with(lines, &mut AsObserver(listener), report)
    }
}
