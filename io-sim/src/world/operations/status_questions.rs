//! The operator runs `cluster status` at a member without `--join`, which asks the others only
//! then.
//!
//! The oracle `status` checks that such a member calls another one healthy only after recent news
//! of it. The news is an answer, or the status that a leader sends with its own questions. A status
//! names each process by the ID that it claims, so the oracle does the same for impostors.

use std::collections::BTreeMap;

use quorate_core::ids::MemberId;
use quorate_core::time::{Duration, Time};

use crate::world::driver::{MILLISECOND, World};
use crate::world::factory::Factory;
use crate::world::faults::host_mistakes::FollowUp;
use crate::world::links::exchanges::ANSWER_MAX;
use crate::world::observe::{Observer, Verdict};

/// The time after which the operator asks again, to see the members' answers.
const PAUSE: u64 = 500 * MILLISECOND;
/// A member forgets its answers if nobody asks it for this time, or for three election timeouts.
const KEPT_MIN: Duration = Duration::from_secs(5);

/// One process's record of its news of other members.
#[derive(Default)]
pub(crate) struct News {
    /// The time of the last news of each member, on the machine's own clock.
    heard_at: BTreeMap<MemberId, Time>,
    /// The members that its last status has called healthy.
    pub(crate) healthy: Vec<MemberId>,
}

impl<F: Factory, O: Observer> World<F, O> {
    pub(crate) fn begin_status(&mut self, node: usize) {
        self.show_status(node);
        self.schedule_follow_up(node, self.now() + PAUSE, FollowUp::ShowStatus);
    }

    pub(crate) fn show_status(&mut self, node: usize) {
        if self.join.is_some() || self.resumes_at(node).is_some() {
            return;
        }
        let now = self.nodes[node].clock.local(self.now());
        let Some(lifecycle) = self.lifecycle_of(node) else { return };
        lifecycle.look_around(now);
        let rows = lifecycle.status(now).members;
        let healthy = rows.iter().filter(|row| row.condition == "healthy");
        self.nodes[node].host.news.healthy = healthy.map(|row| MemberId(row.id)).collect();
        self.check_healthy(node, now);
        self.turn_lifecycle(node, None);
    }

    fn check_healthy(&mut self, node: usize, now: Time) {
        let own = self.nodes[node].config.member;
        let election_timeout = self.nodes[node].config.election_timeout;
        // A member repeats its question after an election timeout, and then waits for the outcome.
        let age_max = KEPT_MIN.max(3 * election_timeout)
            + election_timeout
            + Duration::from_nanos(2 * ANSWER_MAX);
        let News { heard_at, healthy } = &self.nodes[node].host.news;
        let is_recent = |member| heard_at.get(member).is_some_and(|at| now.since(*at) <= age_max);
        if let Some(other) = healthy.iter().find(|other| **other != own && !is_recent(*other)) {
            let what = format!("member {own} calls {other} healthy, without news for {age_max:?}");
            self.object(Verdict::Correctness, "status", what);
        }
    }

    /// Notes that a process gets news of these members.
    pub(crate) fn note_news(&mut self, node: usize, members: &[MemberId]) {
        let now = self.nodes[node].clock.local(self.now());
        self.nodes[node].host.news.heard_at.extend(members.iter().map(|member| (*member, now)));
    }
}
