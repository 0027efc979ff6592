//! Runs an event loop as a thread, as a task, or step by step. A *turn* is one iteration: it
//! handles the waiting messages and the due timers.
//!
//! ```text
//!   thread:    begin, then repeat: wait for a message or a timer, take a turn
//!   task:      like a thread, but yields to other tasks after each turn
//!   stepped:   begin, then on each call: take a turn if a message waits or a timer is due
//! ```
//!
//! In production each loop has its own thread, except the replica's: that is a task on the thread
//! of the peer streams, so that peer messages wake no other thread. A simulator of whole servers
//! has one thread and steps the loops. The loop bodies do not depend on the way they run.

use std::io;
use std::pin::pin;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc as tasks;
use tokio::task::{unconstrained, yield_now};
use tokio::time::sleep_until;

use crate::queue_limits::TURN_MESSAGES_MAX;

/// The work of one event loop.
pub(super) trait LoopBody: Send + 'static {
    /// The messages it receives.
    type Message: Send + 'static;

    /// Tells the body that it runs on a thread of its own, and so may start other threads.
    fn note_own_thread(&mut self) {}
    /// Runs once, before the first message.
    fn begin(&mut self) {}

    /// Returns how long the loop may wait for messages; `None` means indefinitely. Called once per
    /// turn.
    fn timeout(&mut self) -> Option<Duration>;

    /// Handles the messages and due timers of one turn.
    fn take(&mut self, messages: &mut Vec<Self::Message>) -> Next;
}

/// The step that follows a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Another turn, as soon as there is something to do.
    Turn,
    /// Another turn, but not before this time has passed.
    Rest(Duration),
    /// The end of the loop.
    End,
}

/// A loop that is ready to run.
pub trait EventLoop: Send {
    /// The name of the loop.
    fn name(&self) -> &'static str;

    /// Runs until the loop is told to stop, on a new thread or as a task of `beside`. Holds `guard`
    /// until then.
    fn start(self: Box<Self>, beside: &Handle, guard: Guard) -> io::Result<Started>;

    /// Takes a turn if there is something to do; never waits for messages.
    fn step(&mut self) -> Next;
}

/// Dropped when a loop ends, on its thread.
pub(super) type Guard = Box<dyn Send>;

/// A running loop.
pub enum Started {
    /// On a thread.
    Thread(thread::JoinHandle<()>),
    /// As a task.
    Task(tokio::task::JoinHandle<()>),
}

impl Started {
    /// Whether it has ended.
    pub(super) fn is_finished(&self) -> bool {
        match self {
            Self::Thread(handle) => handle.is_finished(),
            Self::Task(handle) => handle.is_finished(),
        }
    }

    /// Joins a loop that has ended. Returns `None` if it panicked.
    pub(super) fn join(self) -> Option<()> {
        match self {
            Self::Thread(handle) => handle.join().ok(),
            // tokio's cooperative budget must not make this poll return `Pending`.
            Self::Task(handle) => unconstrained(handle).now_or_never()?.ok(),
        }
    }
}

/// The receiving end of a loop's queue.
pub(super) trait Inbox<T> {
    /// Returns the next message, if one waits. Fails if all senders are gone.
    fn poll(&mut self) -> Result<Option<T>, Disconnected>;
}

/// All senders are gone.
pub(super) struct Disconnected;

impl<T> Inbox<T> for Receiver<T> {
    fn poll(&mut self) -> Result<Option<T>, Disconnected> {
        use std::sync::mpsc::TryRecvError;
        match self.try_recv() {
            Ok(message) => Ok(Some(message)),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(Disconnected),
        }
    }
}

impl<T> Inbox<T> for tasks::UnboundedReceiver<T> {
    fn poll(&mut self) -> Result<Option<T>, Disconnected> {
        match self.try_recv() {
            Ok(message) => Ok(Some(message)),
            Err(tasks::error::TryRecvError::Empty) => Ok(None),
            Err(tasks::error::TryRecvError::Disconnected) => Err(Disconnected),
        }
    }
}

/// A loop body with its queue; implements [`EventLoop`].
pub(super) struct Loop<T: LoopBody, I> {
    name: &'static str,
    body: T,
    inbox: I,
    turn: Vec<T::Message>,
    /// The time of the next turn if no message arrives. The outer option is `None` until the loop
    /// has begun, and the inner one if the body has no timer.
    due: Option<Option<Instant>>,
}

impl<T: LoopBody, I: Inbox<T::Message>> Loop<T, I> {
    pub(super) const fn new(name: &'static str, body: T, inbox: I) -> Self {
        Self { name, body, inbox, turn: Vec::new(), due: None }
    }

    fn update_due_time(&mut self) -> Option<Instant> {
        let due = self.body.timeout().map(|timeout| Instant::now() + timeout);
        self.due = Some(due);
        due
    }

    fn step_once(&mut self) -> Next {
        let due = match self.due {
            Some(due) => due,
            None => {
                self.body.begin();
                self.update_due_time()
            }
        };
        match self.inbox.poll() {
            Ok(Some(message)) => self.turn.push(message),
            Ok(None) if due.is_none_or(|due| Instant::now() < due) => return Next::Turn,
            Ok(None) => {}
            Err(Disconnected) => return Next::End,
        }
        self.drain_inbox();
        let next = self.body.take(&mut self.turn);
        self.update_due_time();
        next
    }

    fn drain_inbox(&mut self) {
        while self.turn.len() < TURN_MESSAGES_MAX
            && let Ok(Some(message)) = self.inbox.poll()
        {
            self.turn.push(message);
        }
    }
}

impl<T: LoopBody> Loop<T, Receiver<T::Message>> {
    fn run(mut self) {
        self.body.note_own_thread();
        self.body.begin();
        while self.receive() {
            match self.body.take(&mut self.turn) {
                Next::Turn => {}
                Next::Rest(rest) => thread::sleep(rest),
                Next::End => return,
            }
        }
    }

    /// Waits for a message or a timer, then takes all other waiting messages. Returns false if all
    /// senders are gone.
    fn receive(&mut self) -> bool {
        let first = match self.body.timeout() {
            Some(timeout) => self.inbox.recv_timeout(timeout),
            None => self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        match first {
            Ok(message) => self.turn.push(message),
            Err(RecvTimeoutError::Timeout) => return true,
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        self.drain_inbox();
        true
    }
}

impl<T: LoopBody> EventLoop for Loop<T, Receiver<T::Message>> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn start(self: Box<Self>, _: &Handle, guard: Guard) -> io::Result<Started> {
        let thread = thread::Builder::new().name(self.name.into());
        let body = move || {
            let _guard = guard;
            self.run();
        };
        thread.spawn(body).map(Started::Thread)
    }

    fn step(&mut self) -> Next {
        self.step_once()
    }
}

impl<T: LoopBody> Loop<T, tasks::UnboundedReceiver<T::Message>> {
    async fn run(mut self) {
        self.body.begin();
        let mut timer = pin!(sleep_until(Instant::now().into()));
        loop {
            let due = self.update_due_time();
            due.inspect(|due| timer.as_mut().reset((*due).into()));
            let arrived = tokio::select! {
                biased;
                count = self.inbox.recv_many(&mut self.turn, TURN_MESSAGES_MAX) => count > 0,
                () = timer.as_mut(), if due.is_some() => true,
            };
            if !arrived {
                return;
            }
            match self.body.take(&mut self.turn) {
                // With an empty inbox, the next wait lets other tasks run. Yielding as well would
                // cost one more system call.
                Next::Turn if self.inbox.is_empty() => {}
                Next::Turn => yield_now().await,
                Next::Rest(rest) => tokio::time::sleep(rest).await,
                Next::End => return,
            }
        }
    }
}

impl<T: LoopBody> EventLoop for Loop<T, tasks::UnboundedReceiver<T::Message>> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn start(self: Box<Self>, beside: &Handle, guard: Guard) -> io::Result<Started> {
        Ok(Started::Task(beside.spawn(async move {
            let _guard = guard;
            self.run().await;
        })))
    }

    fn step(&mut self) -> Next {
        self.step_once()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::sync::mpsc::channel;
    use std::sync::{Arc, Mutex};

    /// Records the messages of each turn. Rests after a pair of messages, ends after a zero.
    struct Turns(Vec<Vec<u8>>, Option<Duration>);

    impl LoopBody for Turns {
        type Message = u8;

        fn begin(&mut self) {
            self.0.push(vec![255]);
        }

        fn timeout(&mut self) -> Option<Duration> {
            self.1
        }

        fn take(&mut self, messages: &mut Vec<u8>) -> Next {
            self.0.push(std::mem::take(messages));
            match self.0.last().map(Vec::as_slice) {
                Some([.., 0]) => Next::End,
                Some([_, _]) => Next::Rest(Duration::from_millis(5)),
                _ => Next::Turn,
            }
        }
    }

    #[test]
    fn stepped_loop_drains_its_inbox_without_blocking() {
        let (sender, inbox) = channel();
        let mut stepped = Loop::new("test", Turns(Vec::new(), None), inbox);
        assert_eq!(stepped.step(), Next::Turn);
        assert_eq!(stepped.body.0, [vec![255]], "nothing arrived and nothing is due");
        sender.send(1).unwrap();
        sender.send(2).unwrap();
        assert_eq!(stepped.step(), Next::Rest(Duration::from_millis(5)));
        sender.send(0).unwrap();
        assert_eq!(stepped.step(), Next::End);
        assert_eq!(stepped.body.0, [vec![255], vec![1, 2], vec![0]]);
    }

    /// Shares the record with the test.
    struct Shared(Arc<Mutex<Turns>>);

    impl LoopBody for Shared {
        type Message = u8;

        fn begin(&mut self) {
            self.0.lock().unwrap().begin();
        }

        fn timeout(&mut self) -> Option<Duration> {
            self.0.lock().unwrap().timeout()
        }

        fn take(&mut self, messages: &mut Vec<u8>) -> Next {
            self.0.lock().unwrap().take(messages)
        }
    }

    /// Starts a loop as a task. Returns its sender, its record and its handle.
    fn task(timeout: Option<Duration>) -> (tasks::UnboundedSender<u8>, Arc<Mutex<Turns>>, Started) {
        let (sender, inbox) = tasks::unbounded_channel();
        let recorded = Arc::new(Mutex::new(Turns(Vec::new(), timeout)));
        let looped = Box::new(Loop::new("test", Shared(recorded.clone()), inbox));
        let started = looped.start(&Handle::current(), Box::new(())).unwrap();
        (sender, recorded, started)
    }

    #[tokio::test]
    async fn task_drains_its_inbox_and_yields_after_each_turn() {
        let (sender, recorded, started) = task(None);
        (1..=3).for_each(|message| sender.send(message).unwrap());
        yield_now().await;
        assert_eq!(recorded.lock().unwrap().0, [vec![255], vec![1, 2, 3]]);
        let many = TURN_MESSAGES_MAX + 3;
        (0..many).for_each(|_| sender.send(4).unwrap());
        sender.send(0).unwrap();
        yield_now().await;
        let turns = |recorded: &Mutex<Turns>| {
            recorded.lock().unwrap().0[2..].iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(turns(&recorded), [TURN_MESSAGES_MAX], "it went on without asking others");
        while !started.is_finished() {
            yield_now().await;
        }
        assert_eq!(turns(&recorded), [TURN_MESSAGES_MAX, 4]);
        assert_eq!(started.join(), Some(()));
    }

    #[tokio::test]
    async fn a_task_has_its_turn_when_something_is_due_and_ends_with_its_senders() {
        let (sender, recorded, started) = task(Some(Duration::from_millis(2)));
        tokio::time::timeout(Duration::from_secs(10), async {
            while recorded.lock().unwrap().0.len() < 3 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            drop(sender);
            while !started.is_finished() {
                yield_now().await;
            }
        })
        .await
        .unwrap();
        assert_eq!(recorded.lock().unwrap().0[..3], [vec![255], vec![], vec![]]);
        assert_eq!(started.join(), Some(()));
    }

    #[tokio::test]
    async fn joining_a_panicked_task_returns_nothing() {
        struct Wrong;

        impl LoopBody for Wrong {
            type Message = u8;

            fn timeout(&mut self) -> Option<Duration> {
                None
            }

            fn take(&mut self, _: &mut Vec<u8>) -> Next {
                panic!("as the test wants");
            }
        }

        let (sender, inbox) = tasks::unbounded_channel();
        let looped = Box::new(Loop::new("wrong", Wrong, inbox));
        let started = looped.start(&Handle::current(), Box::new(())).unwrap();
        sender.send(1).unwrap();
        while !started.is_finished() {
            yield_now().await;
        }
        assert_eq!(started.join(), None);
    }

    #[test]
    fn a_stepped_loop_has_its_turn_when_something_is_due() {
        let (sender, inbox) = channel();
        let mut stepped = Loop::new("test", Turns(Vec::new(), Some(Duration::ZERO)), inbox);
        assert_eq!(stepped.step(), Next::Turn);
        assert_eq!(stepped.body.0, [vec![255], vec![]]);
        drop(sender);
        assert_eq!(stepped.step(), Next::End, "nobody can send any more");
    }
}
