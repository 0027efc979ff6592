//! Drives the two state machines that run beside a started member: the *history check*, which
//! compares its data with its peers', and the *autopilot*, which manages the members under
//! `--join`.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;

use super::Output;
use crate::address_book::AddressBook;
use crate::autopilot::{Autopilot, Settings};
use crate::config::Peer;
use crate::ids::LogIndex;
use crate::machine::Machine;
use crate::member::{Facts, ReplicaInput};
use crate::start::{HistoryCheck, HistoryOutput, Opened, own_log};
use crate::storage::LogContents;
use crate::time::{Time, Wake};

#[derive(Debug)]
pub(super) struct Running {
    pub(super) facts: Arc<Facts>,
    pub(super) check: HistoryCheck,
    pub(super) autopilot: Autopilot,
}

impl Running {
    /// `known` are the members that the start has found.
    pub(super) fn new(
        settings: Settings,
        opened: Opened,
        contents: &LogContents,
        known: &[Peer],
        now: Time,
    ) -> Self {
        let Opened { cluster, member, initial_index, .. } = opened;
        let is_founding = *contents == LogContents::default() && initial_index > Some(LogIndex(0));
        let log = own_log::describe(member, contents, if is_founding { known } else { &[] });
        let election_timeout = settings.election_timeout;
        Self {
            facts: Arc::new(Facts { cluster, member, ..Facts::default() }),
            autopilot: Autopilot::new(settings, &opened, now).with_log(log),
            check: HistoryCheck::with_log(opened, contents, log, election_timeout, now),
        }
    }

    pub(super) fn observe(&mut self, facts: Arc<Facts>) {
        self.check.observe(Arc::clone(&facts));
        self.autopilot.observe(Arc::clone(&facts));
        self.facts = facts;
    }

    pub(super) fn handle_timeout(&mut self, now: Time, book: &AddressBook) {
        let peer = |(id, peer_urls)| Peer { id, name: String::new(), peer_urls };
        self.check.on_timeout(now, || book.routes().into_iter().map(peer).collect());
        self.autopilot
            .note_history_check(self.check.unchecked_learners(), self.check.explain_wait(now));
        self.autopilot.handle_timeout(now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Wake> {
        Wake::earlier(self.check.poll_timeout(), self.autopilot.poll_timeout())
    }

    /// Takes the outputs of the check.
    pub(super) fn drain_check(&mut self, outputs: &mut VecDeque<Output>) {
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
        let input = self.check.poll_replica(self.autopilot.may_be_copy());
        outputs.extend(input.map(Output::ToReplica));
    }
}
