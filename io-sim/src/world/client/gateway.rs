//! The health checks of a gateway, through which some clients reach the members.
//!
//! ```text
//!   gateway -- these are my connections; another member serves, or not --> member
//!           <-- what a reset would cost each of them --
//! ```
//!
//! The oracle `fitness` checks that a member never calls a reset cheap if a watch could not resume
//! after it. The resets themselves are not simulated.

use std::net::SocketAddr;

use quorate_core::ids::{Revision, StreamId, Token};
use quorate_core::member::StateInput;
use quorate_core::redirects::{
    Attempt, GatewayQuestion, GatewayReport, Kind, OtherMembers, Price, Redirects, Resets,
    ResumePoints,
};
use quorate_core::time::Time;
use quorate_proto::etcdserverpb as pb;

use super::Stream;
use super::settings::{ClientSettings, GATEWAY_HOST, GATEWAY_IP};
use crate::world::driver::World;
use crate::world::factory::Factory;
use crate::world::network::Place;
use crate::world::observe::{Observer, Verdict};

/// One process's record of the gateway's health checks. All times are on its own clock.
#[derive(Default)]
pub(super) struct GatewayState {
    resets: Resets,
    /// The time at which the process last asked `resets` about its waiting writes.
    last_look: Time,
    next_check: Time,
}

/// The frames that a member has sent on a stream which comes through the gateway.
#[derive(Default)]
pub(super) struct FollowedWatches {
    points: ResumePoints,
    /// The compacted revision when the newest watch was created.
    compacted_at_creation: Revision,
    /// The frames that the client has not got yet.
    pub(super) frames_under_way: u32,
}

impl<F: Factory, O: Observer> World<F, O> {
    /// Notes a frame that a member sends.
    pub(crate) fn follow_for_gateway(&mut self, stream: StreamId, frame: &pb::WatchResponse) {
        let Some(node) = self.clients.streams.get(&stream).map(|open| open.node) else { return };
        let compacted = self.compacted_at(node);
        let Some(Stream { followed: Some(followed), .. }) = self.clients.streams.get_mut(&stream)
        else {
            return;
        };
        followed.points.handle_frame(frame, || compacted);
        followed.frames_under_way += 1;
        if frame.created {
            followed.compacted_at_creation = compacted;
        }
    }

    fn compacted_at(&self, node: usize) -> Revision {
        self.nodes[node].view.as_ref().map(|view| view.kv().compacted()).unwrap_or_default()
    }

    /// Withdraws the writes whose gateway has not reached this member for long. Then lets the
    /// gateway check the member, if that is due and the network allows it.
    pub(super) fn follow_gateway(&mut self, node: usize, clock: Time) {
        if !self.has_mixed_clients() || self.clients.count() <= GATEWAY_HOST {
            return;
        }
        self.withdraw_writes(node, clock);
        if self.network.is_cut(self.now(), Place::Client(GATEWAY_HOST), Place::Member(node)) {
            return;
        }
        let next_check = &mut self.screen_at(node).gateway.next_check;
        if clock < *next_check {
            return;
        }
        *next_check = clock + Redirects::INTERVAL;
        let settings = |client| ClientSettings::of(client, &self.setup);
        let ports = (0..self.clients.count()).filter_map(|it| Some(settings(it).from?.port()));
        let question = GatewayQuestion::new(self.other_members(node), ports).encode();
        let report = self.answer_gateway(node, clock, &question);
        self.check_prices(node, &GatewayReport::parse(&report).expect("no byte is changed"));
    }

    fn withdraw_writes(&mut self, node: usize, clock: Time) {
        let gateway = &mut self.screen_at(node).gateway;
        gateway.resets.handle_look(clock, gateway.last_look);
        gateway.last_look = clock;
        let clients = &mut self.clients;
        let resets = &clients.screens[&node].gateway.resets;
        if !resets.has_connections() {
            return;
        }
        let is_due = |attempt: &mut Attempt| {
            let due = attempt.from.and_then(|from| resets.withdrawal_of(from, attempt.at));
            attempt.kind == Kind::Write && due.is_some_and(|due| due <= clock)
        };
        let mut withdrawn = Vec::new();
        for (call, open) in clients.calls.iter_mut().filter(|(_, open)| open.node == node) {
            withdrawn.extend(open.admitted.take_if(is_due).map(|_| Token(call.0)));
        }
        for token in withdrawn {
            self.count_fired("write-withdrawn");
            self.give_state(node, StateInput::CallEnded { token });
        }
    }

    fn other_members(&self, node: usize) -> OtherMembers {
        if self.nodes.len() == 1 {
            return OtherMembers::Absent;
        }
        let serves = |other: usize| {
            self.nodes[other].serves_clients()
                && self.resumes_at(other).is_none()
                && !self.is_unfit(other)
        };
        if self.is_unfit(node) && (0..self.nodes.len()).any(serves) {
            return OtherMembers::Better;
        }
        OtherMembers::NoBetter
    }

    /// Answers a health check as the server does.
    fn answer_gateway(&mut self, node: usize, clock: Time, question: &[u8]) -> Vec<u8> {
        let question = GatewayQuestion::parse(question).expect("no byte is changed");
        let compacted = self.compacted_at(node);
        let streams = self.clients.streams.values_mut().filter(|stream| stream.node == node);
        let prices = streams.filter_map(|stream| {
            let ClientSettings { library, from, .. } =
                ClientSettings::of(stream.client, &self.setup);
            let is_behind = stream.followed.as_mut()?.points.is_any_behind(compacted);
            Some((from?.port(), Price::of(library, is_behind)))
        });
        let revision = self.nodes[node].view.as_ref().map_or(0, |view| view.kv().revision().get());
        let report = GatewayReport::new(revision, prices);
        let screen = self.screen_at(node);
        for &port in question.ports() {
            let from = SocketAddr::new(GATEWAY_IP, port);
            if question.others == OtherMembers::Better {
                screen.redirects.handle_better_member(clock, from);
            }
            screen.gateway.resets.handle_named(clock, from, report.price_at(port), question.others);
        }
        report.encode()
    }

    fn check_prices(&mut self, node: usize, report: &GatewayReport) {
        let compacted = self.compacted_at(node);
        let streams = self.clients.streams.values().filter(|stream| stream.node == node);
        let stranded = streams.filter(|stream| self.could_not_resume(stream, compacted));
        for client in stranded.map(|stream| stream.client).collect::<Vec<_>>() {
            self.count_fired("reset-would-end-watch");
            let from = ClientSettings::of(client, &self.setup).from;
            let price = from.map(|from| report.price_at(from.port())).unwrap_or_default();
            if price < Price::Events {
                let what = format!(
                    "member {} says that a reset costs client {client} {price:?}, but its watch \
                     could not resume after the compaction at {compacted}",
                    self.nodes[node].id()
                );
                self.object(Verdict::Correctness, "fitness", what);
            }
        }
    }

    /// Whether the stream's client, by what it has received itself, would resume before a
    /// compaction. A compaction that precedes a watch is no reason: it cancels that watch anyway.
    fn could_not_resume(&self, stream: &Stream, compacted: Revision) -> bool {
        let Some(followed) = &stream.followed else { return false };
        let Some(watcher) = self.clients.watcher_of(stream.client) else { return false };
        let resumes_at = self.clients.watchers[watcher].resumes_at();
        followed.frames_under_way == 0
            && followed.compacted_at_creation < compacted
            && resumes_at.is_some_and(|revision| revision < compacted.get())
    }
}
