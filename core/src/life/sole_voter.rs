//! Checks that a member which opens as the only voter is no old copy of itself.
//!
//! Such a member elects itself, so no vote of another member stands between an old copy and a
//! second history. But its log must have every committed entry. A peer that has more, although it
//! got nothing from this process, proves that the directory was rolled back.
//!
//! | The peer has | Before this member has stood | Later |
//! |---|---|---|
//! | nothing that this log lacks | they exchange messages | the same |
//! | more entries | this member stops | both go on, apart |
//! | another voter | this member stops | this member stops |
//!
//! Invariants
//! - No message passes between this member and a peer of an earlier run until that has answered.
//! - The member stands for election only after it has asked each of its learners once.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;

use ::raft::eraftpb::ConfChangeType;

use super::Output;
use crate::address_book::AddressBook;
use crate::identity::Identity;
use crate::ids::{LogIndex, MemberId};
use crate::member::Facts;
use crate::raft::confchange::parse_change;
use crate::start::{Answer, Question};
use crate::storage::LogContents;
use crate::time::{Duration, Time, Wake};

/// Time between two questions to a peer.
const PAUSE: Duration = Duration::from_secs(1);
/// That time after a greeting, and between two looks at a state that still applies its log.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
/// Most open questions.
const QUESTIONS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The state applies the log, which has the learners' URLs, or a learner applies its own.
    Applying,
    /// The first questions are open.
    Asking,
    Serving,
    Stopped,
}

#[derive(Debug)]
pub(super) struct SoleVoter {
    /// The last entry, and the last committed one, when the member opened.
    last: LogIndex,
    committed: LogIndex,
    /// The learners of that time that are not known to lack nothing but this member's entries.
    unchecked: BTreeSet<MemberId>,
    /// The member that is expected at each URL with an open question.
    asked: BTreeMap<String, MemberId>,
    stage: Stage,
    has_warned: bool,
    next_at: Option<Time>,
    pub(super) outputs: VecDeque<Output>,
}

impl SoleVoter {
    /// `None` if the log has another voter, or may get one by an entry that is not committed yet.
    pub(super) fn of(own: MemberId, log: &LogContents, now: Time) -> Option<Self> {
        let members = &log.metadata.conf_state;
        let mut voters =
            BTreeSet::from_iter([&members.voters[..], &members.voters_outgoing].concat());
        let mut learners = BTreeSet::from_iter(members.learners.iter().copied());
        let committed = log.hard_state.commit.max(log.metadata.index);
        for entry in &log.entries {
            for change in parse_change(entry).into_iter().flat_map(|change| change.changes) {
                let id = change.node_id;
                match change.get_change_type() {
                    ConfChangeType::AddNode => _ = voters.insert(id),
                    ConfChangeType::AddLearnerNode => _ = learners.insert(id),
                    ConfChangeType::RemoveNode if entry.index > committed => {}
                    ConfChangeType::RemoveNode => _ = (voters.remove(&id), learners.remove(&id)),
                }
            }
        }
        learners.remove(&own.get());
        (log.has_data() && voters.into_iter().eq([own.get()])).then(|| Self {
            last: log.entries.last().map_or(log.metadata.index, |entry| entry.index),
            committed,
            stage: if learners.is_empty() { Stage::Serving } else { Stage::Applying },
            unchecked: learners.into_iter().map(MemberId).collect(),
            asked: BTreeMap::new(),
            has_warned: false,
            next_at: Some(now),
            outputs: VecDeque::new(),
        })
    }

    /// Whether the member has got another voter, from which peers may have their entries.
    pub(super) fn has_company(&self, facts: &Facts) -> bool {
        self.stage == Stage::Serving && facts.applied > self.last && facts.voters().count() > 1
    }

    /// Whether that peer may have entries which this member has forgotten.
    pub(super) fn is_unchecked(&self, peer: MemberId, facts: &Facts) -> bool {
        if facts.removed.contains(&peer) {
            return false;
        }
        self.unchecked.contains(&peer) || facts.members.iter().all(|it| it.id != peer.get())
    }

    pub(super) fn unchecked_learners(&self) -> impl Iterator<Item = MemberId> {
        self.unchecked.iter().copied()
    }

    /// Whether the member must not stand yet. Learners would follow a copy beside its original.
    pub(super) fn poll_hold(&mut self, may_be_copy: bool) -> bool {
        if self.stage == Stage::Asking && self.asked.is_empty() && !may_be_copy {
            self.stage = Stage::Serving;
        }
        self.stage != Stage::Serving
    }

    pub(super) fn handle_greeting(&mut self, now: Time) {
        self.next_at = Some(self.next_at.unwrap_or(Time::FAR).min(now + SHORT_PAUSE));
    }

    pub(super) fn handle_timeout(&mut self, now: Time, facts: &Facts, book: &AddressBook) {
        if self.poll_timeout().is_none_or(|wake| now < wake.at) {
            return;
        }
        if facts.applied < self.committed {
            self.next_at = Some(now + SHORT_PAUSE);
            return;
        }
        if self.stage == Stage::Applying {
            self.stage = Stage::Asking;
        }
        self.unchecked.retain(|learner| !facts.removed.contains(learner));
        let mut routes = book.routes();
        routes.retain(|peer, _| self.is_unchecked(*peer, facts));
        self.next_at = (!routes.is_empty() || !self.unchecked.is_empty()).then(|| now + PAUSE);
        for (peer, urls) in routes {
            urls.into_iter().for_each(|url| self.ask(peer, url));
        }
    }

    fn ask(&mut self, peer: MemberId, url: String) {
        if self.asked.len() < QUESTIONS_MAX && !self.asked.contains_key(&url) {
            self.asked.insert(url.clone(), peer);
            self.outputs.push_back(Output::Ask(Question { url, needs_revision: false }));
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Wake> {
        let is_due = matches!(self.stage, Stage::Applying | Stage::Serving);
        self.next_at.filter(|_| is_due).map(|at| Wake { at, timer: "sole voter" })
    }

    /// `from` is the record of the member that has answered, if it shows one.
    pub(super) fn handle_answer(
        &mut self,
        url: &str,
        answer: Option<&Answer>,
        from: Option<&Identity>,
        facts: &Facts,
    ) {
        let (Some(expected), Some(answer)) = (self.asked.remove(url), answer) else { return };
        let peer = from.map_or(expected, |from| MemberId(from.member));
        // `HistoryCheck` deals with those that began otherwise.
        let began_alike = answer.cluster == facts.cluster
            && !answer.history.is_some_and(|history| history.differs(facts.history));
        if !began_alike || !self.is_unchecked(peer, facts) || self.stage == Stage::Stopped {
            return;
        }
        if has_other_voter(answer, facts) {
            return self.stop(format!(
                "the member at {url} has another history under cluster ID {}, with more voters, \
                 so this data directory is an old copy. This member serves no more, and keeps its \
                 data. To get the others' data, move its data directory to a safe place and start \
                 it again",
                facts.cluster
            ));
        }
        // It has more, but only its whole log shows whether the cluster has grown.
        if from.is_some_and(|from| LogIndex(from.committed) > answer.applied.max(self.last)) {
            if self.stage == Stage::Asking {
                self.stage = Stage::Applying;
            }
            return;
        }
        if answer.applied <= self.last {
            self.unchecked.remove(&peer);
            return;
        }
        let cause = format!(
            "the learner at {url} has {} entries, and this member, the only voter, has started \
             with {}, so its data directory is an old copy",
            answer.applied, self.last
        );
        if self.stage != Stage::Serving {
            self.stop(format!(
                "{cause}. The learner lacks all writes since the copy was put back. To keep its \
                 data, stop it, run `quorate utl recover` there, and move this data directory \
                 away. To keep this member's data, move the learners' data directories away"
            ));
        } else if !core::mem::replace(&mut self.has_warned, true) {
            self.outputs.push_back(Output::Warn(format!(
                "{cause}. The learner gets no entries, and keeps its data. Stop it, move its data \
                 directory to a safe place, and start it again"
            )));
        }
    }

    fn stop(&mut self, advice: String) {
        self.stage = Stage::Stopped;
        self.outputs.push_back(Output::Stop { advice, is_lasting: true });
    }
}

/// Whether the answer has a voter that has served, and that this member has not removed.
fn has_other_voter(answer: &Answer, facts: &Facts) -> bool {
    let voters = answer.members.iter().filter(|it| it.kind().votes() && !it.client_urls.is_empty());
    let mut voters = voters.map(|voter| MemberId(voter.id));
    voters.any(|voter| voter != facts.member && !facts.removed.contains(&voter))
}
