//! Asks the limiter whether a call or a new watch may proceed, and delays it while its client is
//! above a rate limit. A call's *demand* is what it asks for: its kind and the keys it accesses.

use std::time::Duration;

use quorate_core::usage::{Decision, Demand, Ending, Limiter, Refused, Ticket};
use tonic::Status;

use super::ServiceContext;
use super::origin::Origin;
use crate::driver::CoreHandle;
use crate::transport::InputEnd;

/// Makes a call or a watch count against its limits until this is dropped.
pub(super) struct Admission {
    core: CoreHandle,
    ticket: Option<Ticket>,
}

impl Admission {
    /// Returns `None` if no limit can concern the call.
    pub(super) fn new(
        core: &CoreHandle,
        origin: &Origin,
        demand: &Demand,
        timeout: Option<Duration>,
        message_bytes: usize,
    ) -> Option<Box<Self>> {
        if !core.with_facts(|facts| Limiter::is_concerned(facts, &origin.user, demand)) {
            return None;
        }
        let ticket = Ticket::new(core.now(), origin.client(), demand, timeout, message_bytes);
        Some(Box::new(Self { core: core.clone(), ticket: Some(ticket) }))
    }

    pub(super) fn ask(&mut self, demand: &Demand) -> Decision {
        let Some(ticket) = &mut self.ticket else { return Decision::Admit { reported: None } };
        self.core
            .with_limiter(|limiter, facts| limiter.admit(self.core.now(), facts, ticket, demand))
    }

    pub(super) fn has_waited(&self) -> bool {
        self.ticket.as_ref().is_some_and(Ticket::has_waited)
    }

    pub(super) fn charge(&mut self, demand: &Demand, bytes: u64) {
        let Some(ticket) = &mut self.ticket else { return };
        self.core.accounts().limiter.lock().charge(self.core.now(), ticket, demand, bytes);
    }

    /// Settles the creation of a watch, which then counts until this is dropped.
    pub(super) fn keep_open(&mut self) {
        let Some(ticket) = &mut self.ticket else { return };
        self.core.accounts().limiter.lock().settle(self.core.now(), ticket, Ending::Unknown);
    }

    pub(super) fn finish(&mut self, ending: Ending<'_>) {
        let Some(ticket) = self.ticket.take() else { return };
        self.core.accounts().limiter.lock().finish(self.core.now(), ticket, ending);
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.finish(Ending::Unknown);
    }
}

/// A call that is not served.
pub(super) struct Rejection {
    pub(super) status: Status,
    /// How long the error is held back.
    pub(super) delay: Duration,
}

impl ServiceContext {
    /// Waits and asks the limiter again until it admits or refuses the call. Returns the text to
    /// log if a limit only reports that it was exceeded.
    pub(super) async fn wait_for_admission(
        &self,
        admission: &mut Admission,
        demand: &Demand,
        mut decision: Decision,
    ) -> Result<Option<String>, Rejection> {
        if matches!(decision, Decision::Wait { .. }) {
            self.metrics.limit_delays.add(1);
        }
        loop {
            let pause = match decision {
                Decision::Admit { reported } => return Ok(reported),
                Decision::Wait { pause, .. } => pause,
                Decision::Refuse(Refused { text, delay, .. }) => {
                    self.metrics.limit_refusals.add(1);
                    return Err(Rejection { status: Status::resource_exhausted(text), delay });
                }
            };
            // A write must not be made long after its client has left.
            if tokio::time::timeout(pause, InputEnd::wait_here()).await.is_ok() {
                let status = Status::cancelled("context canceled");
                return Err(Rejection { status, delay: Duration::ZERO });
            }
            decision = admission.ask(demand);
        }
    }
}
