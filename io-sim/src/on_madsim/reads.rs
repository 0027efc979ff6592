//! Answers reads from a view: an immutable picture of a member's keys and of its "facts", such as
//! the leader and the member list.

use quorate_core::View;
use quorate_core::history::ReadError;
use quorate_core::ids::{Revision, Token};
use quorate_proto::etcdserverpb as pb;
use tokio::sync::oneshot;

use super::member::{Ending, Member, Reading, Waiting};
use super::wire::Answer;
use crate::world::factory::Core;
use crate::world::observe::Outcome;

impl Waiting {
    /// Sends the outcome, if the client still waits for it.
    pub(super) fn conclude(self, outcome: Outcome) {
        let _ = self.reply.send(Answer::Outcome(outcome));
    }
}

impl Member {
    /// Answers a call from a view.
    pub(super) fn read(&mut self, token: Token, view: &View) -> Result<(), Ending> {
        let Some(mut waiting) = self.calls.remove(&token) else { return Ok(()) };
        let operation = match waiting.read.take() {
            Some(Reading::Keys(operation)) => operation,
            Some(Reading::Members) => {
                // The member list has no revision.
                let header = Some(view.header(Revision(0)));
                let members = view.facts().members.to_vec();
                let list = pb::MemberListResponse { header, members };
                let _ = waiting.reply.send(Answer::Members(list));
                return Ok(());
            }
            None => return Ok(()),
        };
        let outcome = match operation.read(&Core, view) {
            Ok(outcome) => outcome,
            Err(ReadError::Refused(refusal)) => Outcome::Refused(refusal),
            Err(ReadError::Fault(fault)) => return Err(self.halt(fault)),
        };
        waiting.conclude(outcome);
        Ok(())
    }

    /// Sends the member's status, if it has a view.
    pub(super) fn tell_status(&self, reply: oneshot::Sender<Answer>) {
        let view = self.host.lock().view.clone();
        let Some(view) = view else { return };
        let facts = view.facts();
        let status = pb::StatusResponse {
            header: Some(view.header(view.kv().revision())),
            leader: facts.role.leader.map_or(0, |leader| leader.get()),
            raft_term: facts.role.term.get(),
            raft_index: facts.committed.get(),
            raft_applied_index: facts.applied.get(),
            ..pb::StatusResponse::default()
        };
        let _ = reply.send(Answer::Status(status));
    }
}
