//! A cluster at rest (without faults, calls and leases) has finished all its background work, and
//! then does almost nothing.
//!
//! | Duty | Done if |
//! |---|---|
//! | announcements | each member is published, and the cluster has a version |
//! | upgrades | version and rules are the newest that all members know, unless it is downgraded |
//! | automatic compaction | the newest revision is compacted |
//! | proposals and watches | none is pending, and none stays behind |
//! | a single member | knows that its reads need no barrier |
//!
//! From then on, a leader sends one heartbeat to each follower in each interval. A follower answers
//! it, and sends a status report once a second. No member sends, proposes, logs or writes anything
//! else. The simulator itself waits until writes to the stores have ended, because a compaction may
//! still be removing records.
//!
//! This oracle reads the status that members publish (`Facts`). Other oracles check that status
//! against the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::CLUSTER_VERSION;
use quorate_core::ids::MemberId;
use quorate_core::member::{Facts, Note, StateOutput};
use quorate_core::peer::Message;
use quorate_core::time::{Duration, Time};
use quorate_io_sim::world::observe::{Observation, Observer, Sent, Verdict, Violation};
use quorate_io_sim::world::shell_observation::{Rest, ShellObservation};
use quorate_proto::raftpb::MessageType;

/// The oracle `rest`.
#[derive(Debug, Default)]
pub(super) struct AtRest {
    /// The newest facts of each member, and whether its newest revision is compacted.
    shown: BTreeMap<MemberId, (Arc<Facts>, bool)>,
    /// The time by which the last call's messages have arrived, and the parameters of the rest.
    rest: Option<(Time, Rest)>,
    /// The regular messages since then, by name, sender and receiver.
    sent: BTreeMap<(&'static str, MemberId, MemberId), u32>,
    /// Members that have had a lagging watcher throughout the rest.
    behind: BTreeSet<MemberId>,
}

fn violation(what: String) -> Violation {
    Violation { verdict: Verdict::Liveness, oracle: "rest", what }
}

/// Names the first duty that a member has left undone.
fn undone(facts: &Facts, is_compacted: bool, rest: &Rest) -> Option<&'static str> {
    let is_upgradable = rest.knows_newest_version && facts.downgrade.is_none();
    let duties = [
        (!facts.is_published, "is not published"),
        (facts.cluster_version.is_empty(), "knows no version of the cluster"),
        (is_upgradable && *facts.cluster_version != *CLUSTER_VERSION, "has an old cluster version"),
        (facts.apply_rules < rest.rules_known, "applies entries by older rules than all know"),
        (rest.compacts_itself && !is_compacted, "keeps history beyond its period"),
        (facts.pending > 0, "has pending proposals"),
        (facts.members.len() == 1 && !facts.is_single_member, "is alone, but needs read barriers"),
    ];
    duties.into_iter().find_map(|(is_undone, what)| is_undone.then_some(what))
}

impl AtRest {
    fn begin(&mut self, at: Time, rest: &Rest) -> Result<(), String> {
        self.rest = Some((at + rest.settles_within, rest.clone()));
        rest.quorum.iter().try_for_each(|member| {
            let (facts, is_compacted) = self.shown.get(member).cloned().unwrap_or_default();
            self.behind.extend((facts.watchers_behind > 0).then_some(*member));
            let undone = undone(&facts, is_compacted, rest);
            undone.map_or(Ok(()), |what| Err(format!("member {member} at rest {what}")))
        })
    }

    /// The time since the rest began, if it has begun and all these members are in its quorum.
    fn resting(&self, at: Time, members: &[MemberId]) -> Option<(Duration, &Rest)> {
        let (since, rest) = self.rest.as_ref().filter(|(since, _)| *since <= at)?;
        members.iter().all(|it| rest.quorum.contains(it)).then(|| (at.since(*since), rest))
    }

    fn forbid(
        &self,
        at: Time,
        members: &[MemberId],
        what: impl Fn() -> String,
    ) -> Result<(), String> {
        let fail = |_| Err(format!("member {} at rest {}", members[0], what()));
        self.resting(at, members).map_or(Ok(()), fail)
    }

    /// Counts a message that is sent once in each interval. A message from before the rest may have
    /// been delayed into it.
    fn count(
        &mut self,
        at: Time,
        name: &'static str,
        [from, to]: [MemberId; 2],
        interval: fn(&Rest) -> Duration,
    ) -> Result<(), String> {
        let Some((passed, rest)) = self.resting(at, &[from, to]) else { return Ok(()) };
        let most = (passed + rest.settles_within).as_nanos() / interval(rest).as_nanos().max(1) + 1;
        let sent = self.sent.entry((name, from, to)).or_default();
        *sent += 1;
        if u128::from(*sent) <= most {
            return Ok(());
        }
        let passed = passed.as_millis();
        Err(format!("member {from} at rest sends {sent} {name} to {to} in {passed} ms"))
    }

    fn check_end(&self) -> Result<(), String> {
        if let Some(member) = self.behind.first() {
            return Err(format!("member {member} at rest has a watcher that stays behind"));
        }
        let has_reported = |member| self.sent.keys().any(|it| (it.0, it.1) == ("reports", member));
        let leads = |member| self.shown.get(&member).is_some_and(|it| it.0.role.is_leader);
        let mut quorum = self.rest.iter().flat_map(|(_, rest)| &rest.quorum);
        match quorum.find(|member| !leads(**member) && !has_reported(**member)) {
            Some(member) => Err(format!("member {member} at rest sends no report to its leader")),
            None => Ok(()),
        }
    }
}

impl Observer for AtRest {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match *seen {
            // A client that has paused between two attempts ends the rest.
            Observation::Called { .. } => {
                self.rest = None;
                self.behind.clear();
                Ok(())
            }
            Observation::Sent(Sent { from, to, kind, .. }) => match kind {
                MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResp => {
                    self.count(at, "heartbeats", [from, to], |rest| rest.heartbeat_interval)
                }
                _ => self.forbid(at, &[from, to], || format!("sends {kind:?} to {to}")),
            },
            Observation::Persisting { member, .. } => {
                self.forbid(at, &[member], || "writes to its log".into())
            }
            Observation::Proposed { member, .. } => {
                self.forbid(at, &[member], || "proposes an entry".into())
            }
            Observation::Finished { .. } => self.check_end(),
            _ => Ok(()),
        };
        checked.map_err(violation)
    }

    fn observe_shell(&mut self, at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        let checked = match *seen {
            ShellObservation::Published(view) => {
                let facts = view.facts();
                let is_compacted = view.kv().compacted() == view.kv().revision();
                self.behind.retain(|member| *member != facts.member || facts.watchers_behind > 0);
                self.shown.insert(facts.member, (Arc::clone(facts), is_compacted));
                Ok(())
            }
            ShellObservation::AtRest(rest) => self.begin(at, rest),
            ShellObservation::Emitted { member, output: StateOutput::Send { to, message } } => {
                match message.message {
                    Some(Message::Report(_)) => {
                        self.count(at, "reports", [member, *to], |rest| rest.second)
                    }
                    _ => self.forbid(at, &[member, *to], || format!("sends {message:?} to {to}")),
                }
            }
            ShellObservation::Noted { note: Note::CompactionFinished { .. }, .. } => Ok(()),
            ShellObservation::Noted { member, note } => {
                self.forbid(at, &[member], || format!("notes {note:?}"))
            }
            _ => Ok(()),
        };
        checked.map_err(violation)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::{LogIndex, Term};

    use super::*;
    use crate::oracle::tests::{persisting, verdict};

    const MEMBERS: [MemberId; 2] = [MemberId(1), MemberId(2)];

    fn said(events: &[Observation]) -> String {
        let mut rest = Rest::default();
        rest.quorum = MEMBERS.to_vec();
        rest.heartbeat_interval = Duration::from_millis(100);
        verdict(AtRest { rest: Some((Time::ZERO, rest)), ..AtRest::default() }, events.to_vec())
    }

    fn sent(kind: MessageType) -> Observation {
        let [from, to] = MEMBERS;
        let term = Term(2);
        let index = LogIndex(0);
        Observation::Sent(Sent { from, to, kind, term, index, commit: index, reject: false })
    }

    #[test]
    fn only_regular_messages_are_accepted() {
        let beat = || sent(MessageType::MsgHeartbeat);
        assert_eq!(said(&[beat()]), "fine");
        assert_eq!(said(&[beat(), beat()]), "member 1 at rest sends 2 heartbeats to 2 in 0 ms");
        assert_eq!(said(&[sent(MessageType::MsgApp)]), "member 1 at rest sends MsgApp to 2");
        let write = persisting(MEMBERS[1], 1, Vec::new());
        assert_eq!(said(&[write]), "member 2 at rest writes to its log");
        let end = Observation::Finished { quorum: MEMBERS.to_vec() };
        assert_eq!(said(&[end]), "member 1 at rest sends no report to its leader");
    }

    #[test]
    fn undone_duties_are_named() {
        let mut facts = Facts::default();
        let mut rest = Rest::default();
        assert_eq!(undone(&facts, false, &rest), Some("is not published"));
        facts.is_published = true;
        facts.cluster_version = "3.6.0".into();
        assert_eq!(undone(&facts, false, &rest), None);
        rest.compacts_itself = true;
        assert_eq!(undone(&facts, false, &rest), Some("keeps history beyond its period"));
        rest.knows_newest_version = true;
        assert_eq!(undone(&facts, true, &rest), Some("has an old cluster version"));
    }
}
