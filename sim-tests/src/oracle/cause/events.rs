//! Watch events that leave their member late.
//!
//! An event must be sent as soon as its member has applied it, its watch exists, and its stream has
//! room. A later event is a violation, unless a fault at the member explains the delay.

use std::collections::BTreeMap;

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::CheckResult;
use super::table::Effect;
use super::truth::GroundTruth;
use super::waits::Elapsed;

/// How long the report of a late event is deferred. The event may also be a wrong one, which is
/// worse, so the oracle `watch` must get to see it first.
const DELIVERY_MAX: Duration = Duration::from_millis(200);

/// The state of all watch streams of one member.
#[derive(Debug, Default)]
struct Hub {
    revision: i64,
    /// The member's revision when the simulation was last idle and no fault delayed the member's
    /// events, and that time.
    settled: (i64, Time),
    /// When each stream last got a request or room.
    streams: BTreeMap<StreamId, Time>,
}

#[derive(Debug, Default)]
pub(super) struct Events {
    hubs: BTreeMap<MemberId, Hub>,
    /// The time at which to report the first late event, and its description.
    pending_violation: Option<(Time, String)>,
}

impl Events {
    pub(super) fn check(&mut self, truth: &GroundTruth, elapsed: Elapsed) -> CheckResult {
        for (id, hub) in self.hubs.iter_mut().filter(|_| elapsed.idle_since < elapsed.now) {
            if truth.at(*id, Effect::LateEvents) < elapsed.idle_since {
                hub.settled = (hub.revision, elapsed.idle_since);
            }
        }
        self.pending_violation
            .take_if(|(at, _)| *at <= elapsed.now)
            .map_or(Ok(()), |(_, what)| Err(what))
    }

    pub(super) fn follow_shell(&mut self, now: Time, seen: &ShellObservation<'_>) {
        match *seen {
            ShellObservation::Opened(config) => _ = self.hubs.remove(&config.member),
            ShellObservation::Published(view) => {
                self.hub(view.facts().member).revision = view.kv().revision().get();
            }
            ShellObservation::Fed { member, input, .. } => match input {
                StateInput::StreamMessage { stream, .. }
                | StateInput::StreamReady { stream, .. } => {
                    self.hub(member).streams.insert(*stream, now);
                }
                StateInput::StreamClosed { stream } => _ = self.hub(member).streams.remove(stream),
                _ => {}
            },
            ShellObservation::Emitted { member, output: StateOutput::Stream { stream, frame } } => {
                let first = frame.events.first().and_then(|event| event.kv.as_ref());
                let Some(revision) = first.map(|kv| kv.mod_revision) else { return };
                let Hub { settled: (known, idle_at), streams, .. } = self.hub(member);
                if revision <= *known && streams.get(stream).is_some_and(|at| at < idle_at) {
                    let stream = stream.0;
                    let ms = now.since(*idle_at).as_millis();
                    let what = format!(
                        "member {member} sent revision {revision} to stream {stream} {ms} ms late"
                    );
                    self.pending_violation.get_or_insert((now + DELIVERY_MAX, what));
                }
            }
            _ => {}
        }
    }

    fn hub(&mut self, member: MemberId) -> &mut Hub {
        self.hubs.entry(member).or_default()
    }
}
