//! The machines of a member that is open.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;

use super::Output;
use super::sole_voter::SoleVoter;
use crate::address_book::AddressBook;
use crate::autopilot::{Autopilot, Settings};
use crate::identity::Identity;
use crate::ids::MemberId;
use crate::machine::Machine;
use crate::member::{Facts, ReplicaInput};
use crate::start::{Answer, Greeting, HistoryCheck, HistoryInput, HistoryOutput, Opened};
use crate::storage::LogContents;
use crate::time::{Time, Wake};

#[derive(Debug)]
pub(super) struct Running {
    pub(super) facts: Arc<Facts>,
    pub(super) check: HistoryCheck,
    pub(super) autopilot: Autopilot,
    /// It exists if the member has been the only voter since it opened.
    sole_voter: Option<SoleVoter>,
    /// Whether the replica was told not to stand for election.
    is_held: bool,
}

impl Running {
    pub(super) fn new(settings: Settings, opened: Opened, log: &LogContents, now: Time) -> Self {
        let Opened { cluster, member, .. } = opened;
        Self {
            facts: Arc::new(Facts { cluster, member, ..Facts::default() }),
            autopilot: Autopilot::new(settings, &opened, now),
            check: HistoryCheck::new(opened, now),
            sole_voter: SoleVoter::of(member, log, now),
            is_held: false,
        }
    }

    pub(super) fn observe(&mut self, facts: Arc<Facts>) {
        self.check.observe(Arc::clone(&facts));
        self.autopilot.observe(Arc::clone(&facts));
        self.sole_voter.take_if(|sole_voter| sole_voter.has_company(&facts));
        self.facts = facts;
    }

    /// Whether nothing says that the peer's log and this member's have parted.
    pub(super) fn shares_history(&self, peer: MemberId) -> bool {
        self.check.admits(peer)
            && !self.sole_voter.as_ref().is_some_and(|it| it.is_unchecked(peer, &self.facts))
    }

    pub(super) fn handle_greeting(&mut self, now: Time, greeting: Greeting) {
        if let Some(sole_voter) = &mut self.sole_voter {
            sole_voter.handle_greeting(now);
        }
        self.check.handle(now, HistoryInput::Greeted(greeting));
    }

    /// `from` is the record of the member that has answered, if it shows one.
    pub(super) fn handle_answer(
        &mut self,
        now: Time,
        url: String,
        outcome: Result<Answer, String>,
        from: Option<&Identity>,
    ) {
        if let Some(sole_voter) = &mut self.sole_voter {
            sole_voter.handle_answer(&url, outcome.as_ref().ok(), from, &self.facts);
        }
        if let Some(peer) =
            from.filter(|it| it.is_replacement && it.cluster == self.facts.cluster.get())
        {
            self.check.note_replaced_peer(MemberId(peer.member));
        }
        self.check.handle(now, HistoryInput::Answered { url, outcome });
    }

    pub(super) fn handle_timeout(&mut self, now: Time, book: &AddressBook) {
        self.check.handle_timeout(now);
        if let Some(sole_voter) = &mut self.sole_voter {
            sole_voter.handle_timeout(now, &self.facts, book);
        }
        self.autopilot.keep_spares(self.sole_voter.iter().flat_map(SoleVoter::unchecked_learners));
        self.autopilot.handle_timeout(now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Wake> {
        let sole_voter = self.sole_voter.as_ref().and_then(SoleVoter::poll_timeout);
        let wakes = [self.check.poll_timeout(), sole_voter, self.autopilot.poll_timeout()];
        wakes.into_iter().fold(None, Wake::earlier)
    }

    /// Takes the outputs of both checks.
    pub(super) fn drain_checks(&mut self, outputs: &mut VecDeque<Output>) {
        while let Some(output) = self.check.poll_output() {
            let output = match output {
                HistoryOutput::Ask(question) => Output::Ask(question),
                HistoryOutput::NeverServed { is_certain } => {
                    outputs.push_back(Output::ToReplica(ReplicaInput::NeverServed));
                    Output::FirstStart { is_certain }
                }
                HistoryOutput::DataLost { leader, silent } => Output::DataLost { leader, silent },
                HistoryOutput::Warn(text) => Output::Warn(text),
                HistoryOutput::Stop { advice, is_lasting } => Output::Stop { advice, is_lasting },
            };
            outputs.push_back(output);
        }
        let mut is_held = false;
        if let Some(sole_voter) = &mut self.sole_voter {
            outputs.append(&mut sole_voter.outputs);
            is_held = sole_voter.poll_hold(self.autopilot.may_be_copy());
        }
        if core::mem::replace(&mut self.is_held, is_held) != is_held {
            outputs.push_back(Output::ToReplica(ReplicaInput::HoldCampaign { is_held }));
        }
    }
}
