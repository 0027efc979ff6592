//! Watch events that leave their member late.
//!
//! An event is due when its member has applied it, its watch exists, and its stream has room.

use std::collections::BTreeMap;

use quorate_core::ids::{MemberId, StreamId};
use quorate_core::member::{StateInput, StateOutput};
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::shell_observation::ShellObservation;

use super::CheckResult;
use super::table::Effect;
use super::truth::GroundTruth;
use super::waits::Elapsed;

/// An old event may also be a wrong one, which is worse. So the oracle `watch` sees it first.
const DELIVERY_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
struct Hub {
    revision: i64,
    /// Its revision when the world was last idle and nothing hindered it, and that time.
    settled: (i64, Time),
    /// When each stream last got a request or room.
    streams: BTreeMap<StreamId, Time>,
}

#[derive(Debug, Default)]
pub(super) struct Events {
    hubs: BTreeMap<MemberId, Hub>,
    /// The first objection, and when it counts.
    objection: Option<(Time, String)>,
}

impl Events {
    pub(super) fn check(&mut self, truth: &GroundTruth, elapsed: Elapsed) -> CheckResult {
        for (id, hub) in self.hubs.iter_mut().filter(|_| elapsed.idle_since < elapsed.now) {
            if truth.at(*id, Effect::LateEvents) < elapsed.idle_since {
                hub.settled = (hub.revision, elapsed.idle_since);
            }
        }
        self.objection.take_if(|(at, _)| *at <= elapsed.now).map_or(Ok(()), |(_, what)| Err(what))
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
                    self.objection.get_or_insert((now + DELIVERY_MAX, what));
                }
            }
            _ => {}
        }
    }

    fn hub(&mut self, member: MemberId) -> &mut Hub {
        self.hubs.entry(member).or_default()
    }
}
