//! Watchers that catch up delay no call: a turn (one pass of a member's event loop) that serves a
//! call sends old events to at most one watcher.
//!
//! A frame is one response on a watch stream. Each frame uses up one unit of the stream's credit,
//! and a stream without credit holds its frames back.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::limits::STREAM_FRAMES_MAX;
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::tight_limits::TightLimit;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Violation};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::wrong;

/// If a turn continues for longer than this after its last call, the member may regard it as idle.
const BUSY_FOR: Duration = Duration::from_millis(5);

/// The oracle `catch-up`.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The frames that a stream may send without new credit.
    credit: usize,
    members: BTreeMap<MemberId, RunningMember>,
}

#[derive(Debug, Default)]
struct RunningMember {
    /// The revision before this turn, and the newest one.
    revisions: [i64; 2],
    /// The number of frames of each stream for which no credit has come back.
    uncredited: BTreeMap<StreamId, usize>,
    /// Streams that got credit in this turn after they had none. They send frames of earlier turns.
    resumed: BTreeSet<StreamId>,
    /// When this turn last took a call.
    called_at: Option<Time>,
    /// Whether a snapshot was installed in this turn. Then all streams may send frames of earlier
    /// turns.
    is_repaired: bool,
    /// The watches that got old events in this turn.
    served: BTreeSet<(StreamId, i64)>,
}

impl RunningMember {
    fn note_input(&mut self, clock: Time, input: &StateInput, credit: usize) {
        match *input {
            StateInput::Request { .. } | StateInput::Read { .. } => self.called_at = Some(clock),
            StateInput::Installed { .. } => self.is_repaired = true,
            StateInput::StreamClosed { stream } => _ = self.uncredited.remove(&stream),
            StateInput::StreamReady { stream, frames } => {
                let Some(uncredited) = self.uncredited.get_mut(&stream) else { return };
                self.resumed.extend((*uncredited >= credit).then_some(stream));
                *uncredited = uncredited.saturating_sub(frames);
            }
            _ => {}
        }
    }

    fn note_output(&mut self, output: &StateOutput) {
        match output {
            StateOutput::Publish(view) => self.revisions[1] = view.kv().revision().get(),
            StateOutput::Stream { stream, frame } => {
                *self.uncredited.entry(*stream).or_default() += 1;
                let first = frame.events.first().and_then(|event| event.kv.as_ref());
                if first.is_some_and(|kv| kv.mod_revision <= self.revisions[0])
                    && !self.resumed.contains(stream)
                {
                    self.served.insert((*stream, frame.watch_id));
                }
            }
            _ => {}
        }
    }

    /// Resets the state of the turn. Returns the number of watches that got old events in it, or 0
    /// if the turn was exempt from the check.
    fn end_turn(&mut self, clock: Time) -> usize {
        let is_busy = self.called_at.take().is_some_and(|at| clock.since(at) <= BUSY_FOR);
        let is_repaired = self.is_repaired;
        let served = self.served.len();
        self.revisions[0] = self.revisions[1];
        self.is_repaired = false;
        self.resumed.clear();
        self.served.clear();
        if is_busy && !is_repaired { served } else { 0 }
    }
}

impl Observer for CatchUp {
    fn observe(&mut self, _at: Time, seen: &Observation) -> Result<(), Violation> {
        if let Observation::Stopped { member, .. } = seen {
            self.members.remove(member);
        }
        Ok(())
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        match *seen {
            ShellObservation::Configured(config) => {
                self.credit =
                    config.tight_limits.bound(TightLimit::StreamFrames, STREAM_FRAMES_MAX);
            }
            ShellObservation::Fed { member, clock, input } => {
                self.members.entry(member).or_default().note_input(clock, input, self.credit);
            }
            ShellObservation::Emitted { member, output } => {
                self.members.entry(member).or_default().note_output(output);
            }
            ShellObservation::Drained { member, clock } => {
                let watches = self.members.entry(member).or_default().end_turn(clock);
                if watches > 1 {
                    let what =
                        format!("member {member} catches {watches} watches up beside a call");
                    return Err(wrong("catch-up", what));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::Token;
    use quorate_proto::etcdserverpb::WatchResponse;
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn only_old_events_beside_a_call_count() {
        let watches = |has_call: bool, mod_revision| {
            let mut running = RunningMember { revisions: [5, 5], ..RunningMember::default() };
            if has_call {
                running.note_input(Time::ZERO, &StateInput::Read { token: Token(1) }, 8);
            }
            for watch_id in [1, 2, 2] {
                let kv = Some(KeyValue { mod_revision, ..KeyValue::default() });
                let events = vec![Event { kv, ..Event::default() }];
                let frame = WatchResponse { watch_id, events, ..WatchResponse::default() };
                running.note_output(&StateOutput::Stream { stream: StreamId(1), frame });
            }
            running.end_turn(Time::ZERO)
        };
        assert_eq!([watches(true, 5), watches(true, 6), watches(false, 5)], [2, 0, 0]);
    }
}
