//! Runs locks and elections step by step, as the services do.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::concurrency::{self, Answer, Procedure, Step};
use quorate_core::error::Refusal;
use quorate_core::history::ReadError;
use quorate_core::ids::{StreamId, Token};
use quorate_core::time::Time;
use quorate_core::{View, txn};
use quorate_proto::etcdserverpb as pb;

use crate::client::{Kind, message};
use crate::member::Member;

/// Maximum number of concurrent procedures.
const PROCEDURES_MAX: usize = 8;
/// Maximum number of steps in one turn.
const STEPS_MAX: usize = 1_000;

/// All running procedures.
#[derive(Default)]
pub(crate) struct Runner {
    running: VecDeque<Running>,
}

/// A running procedure.
struct Running {
    procedure: Box<dyn Procedure<Refusal, Yield = ()>>,
    awaits: Awaits,
    stream: Option<StreamId>,
    /// Whether it continues after a result.
    is_endless: bool,
}

/// The event for which it waits.
enum Awaits {
    Response(Token),
    Read(Token, pb::RangeRequest),
    Frame,
    Rest(Time),
    End,
}

/// A procedure whose intermediate results are ignored.
struct Quiet<R>(R);

impl<R: Procedure<Refusal>> Procedure<Refusal> for Quiet<R> {
    type Yield = ();

    fn handle(&mut self, answer: Answer<Refusal>) -> Step<()> {
        self.0.handle(answer).map(|_| ())
    }
}

type Begun = (Box<dyn Procedure<Refusal, Yield = ()>>, Step<()>);

fn quiet<R: Procedure<Refusal> + 'static>((procedure, step): (R, Step<R::Yield>)) -> Begun {
    (Box::new(Quiet(procedure)), step.map(|_| ()))
}

fn begin(kind: Kind, body: &[u8]) -> Option<Begun> {
    Some(match kind {
        Kind::Lock => quiet(concurrency::Lock::begin(message(body)?)),
        Kind::Unlock => quiet(concurrency::unlock(message(body)?)),
        Kind::Campaign => quiet(concurrency::Campaign::begin(message(body)?)),
        Kind::Proclaim => quiet(concurrency::Proclaim::begin(message(body)?)),
        Kind::Leader => quiet(concurrency::leader(&message(body)?)),
        Kind::Observe => quiet(concurrency::Observe::begin(&message(body)?)),
        Kind::Resign => quiet(concurrency::resign(message(body)?)),
        _ => return None,
    })
}

impl Runner {
    /// Starts the procedure of that kind. Returns false for other kinds of calls.
    pub(crate) fn begin(&mut self, kind: Kind, body: &[u8], member: &mut Member) -> bool {
        let Some((procedure, step)) = begin(kind, body) else { return false };
        if self.running.len() == PROCEDURES_MAX {
            self.leave(member);
        }
        let is_endless = kind == Kind::Observe;
        let mut running = Running { procedure, awaits: Awaits::End, stream: None, is_endless };
        running.take(step, member);
        self.running.push_back(running);
        true
    }

    /// Takes all possible steps.
    pub(crate) fn go_on(&mut self, member: &mut Member) {
        for _ in 0..STEPS_MAX {
            let mut has_moved = false;
            for running in &mut self.running {
                has_moved |= running.go_on(member);
            }
            self.running.retain(|running| !matches!(running.awaits, Awaits::End));
            if !has_moved {
                return;
            }
        }
        panic!("the procedures do not become idle");
    }

    /// The client of the oldest procedure disconnects.
    pub(crate) fn leave(&mut self, member: &mut Member) {
        let Some(mut running) = self.running.pop_front() else { return };
        if matches!(running.awaits, Awaits::Response(_)) {
            // The procedure still waits for its answer.
            return self.running.push_back(running);
        }
        let step = running.procedure.handle(Answer::ClientGone);
        if !running.is_endless {
            running.take(step, member);
        }
        for _ in 0..STEPS_MAX {
            if !running.go_on(member) {
                break;
            }
        }
        running.close(member);
        if matches!(running.awaits, Awaits::Response(_)) {
            self.running.push_back(running);
        }
    }

    /// All clients disconnect.
    pub(crate) fn leave_all(&mut self, member: &mut Member) {
        for _ in 0..self.running.len() {
            self.leave(member);
        }
    }
}

impl Running {
    /// Checks whether the awaited event has happened, and takes the next step.
    fn go_on(&mut self, member: &mut Member) -> bool {
        let Some(answer) = self.look(member) else { return false };
        let step = self.procedure.handle(answer);
        self.take(step, member);
        true
    }

    fn look(&mut self, member: &mut Member) -> Option<Answer<Refusal>> {
        match &self.awaits {
            Awaits::Response(token) => {
                let answer = member.shell.outbox.responses.remove(token)?;
                Some(answer.map_or_else(refused, Answer::Response))
            }
            Awaits::Read(token, range) => {
                let view = member.shell.outbox.reads.remove(token)?;
                Some(view.map_or_else(refused, |view| read(&view, range)))
            }
            Awaits::Frame => {
                let frames = member.take_frames(self.stream?, 1);
                frames.into_iter().next().map(Answer::Frame)
            }
            Awaits::Rest(until) => (member.shell.now >= *until).then_some(Answer::Rested),
            Awaits::End => None,
        }
    }

    fn take(&mut self, mut step: Step<()>, member: &mut Member) {
        while matches!(step, Step::Yield(())) && self.is_endless {
            step = self.procedure.handle(Answer::Taken);
        }
        self.awaits = match step {
            Step::Request(request) => Awaits::Response(member.request(request)),
            Step::Read(range) => Awaits::Read(member.read(), range),
            Step::Watch(create) => {
                self.close(member);
                self.stream = Some(member.watch(create));
                Awaits::Frame
            }
            Step::Listen => Awaits::Frame,
            Step::Rest(span) => Awaits::Rest(member.shell.now + span.max(Duration::from_millis(1))),
            Step::Yield(()) => {
                self.close(member);
                Awaits::End
            }
        };
    }

    fn close(&mut self, member: &mut Member) {
        if let Some(stream) = self.stream.take() {
            member.close_stream(stream);
        }
    }
}

fn read(view: &View, range: &pb::RangeRequest) -> Answer<Refusal> {
    match txn::read_range(view.kv(), range) {
        Ok(found) => {
            let header = Some(view.header(view.kv().revision()));
            Answer::Read(pb::RangeResponse { header, ..found })
        }
        Err(ReadError::Refused(refusal)) => refused(refusal),
        Err(ReadError::Fault(fault)) => panic!("{}", fault.what),
    }
}

fn refused(refusal: Refusal) -> Answer<Refusal> {
    match refusal {
        Refusal::NoLeader | Refusal::Timeout => Answer::Unavailable(refusal),
        _ => Answer::Refused(refusal),
    }
}
