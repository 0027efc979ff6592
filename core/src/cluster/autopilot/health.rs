//! Derives a member's health from its answers to the leader. A new leader knows nothing, so it
//! counts silence from its own first question.
//!
//! A member is *in sync* if it follows this leader, has no defect, and has applied all that was
//! committed at its previous answer. It is *failing* if it is silent, follows another leader or
//! none, has a defect, or lags without applying anything new.

use super::Profile;
use super::profile::Defect;
use crate::ids::MemberId;
use crate::time::{Duration, Time};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Health {
    silent_since: Option<Time>,
    /// Since when it has been silent, or has answered without working.
    failing_since: Option<Time>,
    in_sync_since: Option<Time>,
    /// Whether a quorum may rely on it. A nearly full disk does not prevent that, or two such
    /// voters of three could never be replaced.
    pub(super) keeps_up: bool,
    /// The last entry that it has ever applied. A member that crashes again and again repeats some.
    applied_max: u64,
    /// When the question was sent that it answered last.
    asked_at: Time,
    /// The entry that its next answer must have applied: the last one committed at its previous
    /// answer. A share of the log's length would allow a million entries of lag in a long log.
    due: Option<u64>,
    /// Whether its last reply was that of etcd or of an older release.
    pub(super) is_unsupported: bool,
    /// Whether it had `--join` at its last answer.
    pub(super) has_join: Option<bool>,
}

impl Health {
    /// Notes an answer to `leader`, which has `committed` entries.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        asked_at: Time,
        answer: &Profile,
        leader: MemberId,
        committed: u64,
    ) {
        let has_caught_up = answer.applied >= self.due.unwrap_or(committed);
        let has_advanced = answer.applied > self.applied_max;
        let follows = answer.follows(leader);
        let is_sound = follows && answer.defect().is_none();
        let takes_entries = follows && matches!(answer.defect(), None | Some(Defect::DiskLow));
        let is_in_sync = is_sound && has_caught_up;
        let works = is_sound && (has_caught_up || has_advanced);
        *self = Self {
            keeps_up: takes_entries && has_caught_up,
            silent_since: None,
            failing_since: (!works).then(|| self.failing_since.unwrap_or(now)),
            applied_max: self.applied_max.max(answer.applied),
            in_sync_since: is_in_sync.then(|| self.in_sync_since.unwrap_or(asked_at)),
            asked_at,
            due: Some(committed),
            is_unsupported: false,
            has_join: Some(answer.has_join),
        };
    }

    pub(super) fn on_silence(&mut self, now: Time) {
        self.silent_since.get_or_insert(now);
        self.failing_since = self.failing_since.or(self.silent_since);
        self.in_sync_since = None;
        self.due = None;
        self.keeps_up = false;
    }

    /// Notes a reply of etcd or of an older release. Its silence counts from the last such reply.
    pub(super) const fn on_unsupported(&mut self, now: Time) {
        self.is_unsupported = true;
        self.silent_since = Some(now);
        self.failing_since = Some(now);
    }

    /// Whether it has answered a question from that time or later, if a step may rely on it.
    pub(super) fn is_confirmed_since(&self, time: Time) -> bool {
        !self.keeps_up || self.asked_at >= time
    }

    /// For how long it has not answered.
    pub(super) fn silence(&self, now: Time) -> Option<Duration> {
        self.silent_since.map(|since| now.since(since))
    }

    /// For how long it has been of no use: it was silent, had a defect, or applied nothing.
    pub(super) fn time_failing(&self, now: Time) -> Option<Duration> {
        self.failing_since.map(|since| now.since(since))
    }

    /// For how long it has kept up with the leader.
    pub(super) fn time_in_sync(&self, now: Time) -> Option<Duration> {
        self.in_sync_since.map(|since| now.since(since))
    }
}
