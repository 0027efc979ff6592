//! Per-thread batching of calls and answers between I/O threads and the event loop of the state
//! machine. A *turn* is one iteration of that loop.
//!
//! ```text
//! I/O thread:  call, call, call --> batch --(when all ready tasks have run)--> state
//!              call, call, call <-- batch of answers <--(end of a turn)------- state
//! ```
//!
//! Waking a thread costs a system call and a context switch, more than the rest of most calls. So
//! threads are woken once per batch. Threads without batching send each call by itself, and are
//! woken for each answer. Frames of watch streams are batched like answers.
//!
//! Invariants:
//! - A batch waits only for tasks that are ready: no timer, no minimum size.
//! - Batches are bounded: calls and answers count against the clients' limits, and each stream has
//!   a limit of frames.
//! - When a thread's batching ends, its waiting calls fail because the server is stopping.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quorate_core::error::Refusal;
use quorate_core::ids::StreamId;
use quorate_core::member::StateInput;
use quorate_core::time::Time;
use quorate_core::{Response, View};
use quorate_proto::etcdserverpb::WatchResponse;
use tokio::sync::{mpsc, oneshot};

use super::messages::{QueueLimits, ToState};
use crate::metrics::Waits;

/// The answer to a call. A success includes how long the call waited for the disk, for peers and
/// for the store.
pub(super) type Answer<T> = Result<(T, Waits), Refusal>;

/// Sends batches of answers to a thread.
pub(super) type ThreadReplies = mpsc::UnboundedSender<Vec<Delivery>>;

/// The address for the answer of a call.
pub(super) struct ReplyTo<T> {
    pub(super) caller: oneshot::Sender<Answer<T>>,
    pub(super) called_at: Time,
    /// The sender to the caller's thread; `None` if that thread does not batch.
    pub(super) thread_replies: Option<ThreadReplies>,
}

/// The address for the frames of a watch stream.
pub(super) struct WatchSink {
    pub(super) frames: Arc<mpsc::Sender<WatchResponse>>,
    /// The sender to the stream's thread; `None` if that thread does not batch.
    pub(super) thread_replies: Option<ThreadReplies>,
}

/// An answer and its caller, or a frame and its stream.
pub(super) enum Delivery {
    Call(oneshot::Sender<Answer<Response>>, Answer<Response>),
    Read(oneshot::Sender<Answer<View>>, Answer<View>),
    Frame(StreamId, Arc<mpsc::Sender<WatchResponse>>, WatchResponse),
}

impl Delivery {
    /// Delivers the answer or frame. Answers to callers that are gone are dropped. If a stream is
    /// full or gone, returns the message that makes the state close it.
    fn deliver(self) -> Option<ToState> {
        match self {
            Self::Call(caller, answer) => drop(caller.send(answer)),
            Self::Read(caller, answer) => drop(caller.send(answer)),
            Self::Frame(stream, frames, frame) => {
                let lost = frames.try_send(frame).is_err();
                return lost.then_some(ToState::FollowUp(StateInput::StreamClosed { stream }));
            }
        }
        None
    }
}

thread_local! {
    static THREAD_BATCH: RefCell<Option<ThreadBatch>> = const { RefCell::new(None) };
}

/// The batch of a thread.
struct ThreadBatch {
    /// Identifies the core that the batch is for.
    queue_limits: Arc<QueueLimits>,
    thread_replies: ThreadReplies,
    batch: Vec<ToState>,
    waker: Waker,
}

fn with_thread_batch<T>(
    queue_limits: &Arc<QueueLimits>,
    work: impl FnOnce(&mut ThreadBatch) -> T,
) -> Option<T> {
    let of_core = |local: &mut Option<ThreadBatch>| {
        local.as_mut().filter(|local| Arc::ptr_eq(&local.queue_limits, queue_limits)).map(work)
    };
    // On a thread that is ending, the value may be gone.
    THREAD_BATCH.try_with(|local| of_core(&mut local.borrow_mut())).ok().flatten()
}

/// Returns this thread's sender for answers, if the thread batches.
pub(super) fn thread_replies(queue_limits: &Arc<QueueLimits>) -> Option<ThreadReplies> {
    with_thread_batch(queue_limits, |local| local.thread_replies.clone())
}

/// Adds a message to this thread's batch, or returns it if the thread has no batching.
pub(super) fn enqueue(queue_limits: &Arc<QueueLimits>, message: ToState) -> Option<ToState> {
    let mut message = Some(message);
    with_thread_batch(queue_limits, |local| {
        // The batching task is queued behind the tasks that are ready now, so their calls join this
        // batch. One wake-up is enough for all of them.
        if local.batch.is_empty() {
            local.waker.wake_by_ref();
        }
        local.batch.extend(message.take());
    });
    message
}

/// Batches the calls of the thread it is polled on, which must be the only one of its runtime.
/// `pass_on` takes the batches.
pub(super) async fn run(queue_limits: Arc<QueueLimits>, pass_on: impl Fn(Vec<ToState>)) {
    let (thread_replies, mut answers) = mpsc::unbounded_channel::<Vec<Delivery>>();
    let waker = poll_fn(|cx: &mut Context<'_>| Poll::Ready(cx.waker().clone())).await;
    let local = ThreadBatch {
        queue_limits: Arc::clone(&queue_limits),
        thread_replies,
        batch: Vec::new(),
        waker,
    };
    THREAD_BATCH.set(Some(local));
    let _guard = BatchingGuard(Arc::clone(&queue_limits));
    poll_fn(|cx| {
        while let Poll::Ready(Some(batch)) = answers.poll_recv(cx) {
            let undelivered: Vec<ToState> =
                batch.into_iter().filter_map(Delivery::deliver).collect();
            if !undelivered.is_empty() {
                pass_on(undelivered);
            }
        }
        let batch = with_thread_batch(&queue_limits, |local| {
            local.waker.clone_from(cx.waker());
            std::mem::take(&mut local.batch)
        });
        batch.into_iter().filter(|batch| !batch.is_empty()).for_each(&pass_on);
        Poll::Pending
    })
    .await
}

/// Ends the thread's batching, unless it batches for another core by now.
struct BatchingGuard(Arc<QueueLimits>);

impl Drop for BatchingGuard {
    fn drop(&mut self) {
        // On a thread that is ending, the value may be gone.
        let _ = THREAD_BATCH.try_with(|local| {
            local.borrow_mut().take_if(|local| Arc::ptr_eq(&local.queue_limits, &self.0))
        });
    }
}

/// The answers of one turn, grouped by thread. They are sent at the end of the turn, after readers
/// can see the turn's writes, so that clients read their own writes.
#[derive(Default)]
pub(super) struct OutgoingAnswers {
    batches: Vec<(ThreadReplies, Vec<Delivery>)>,
    /// Answers for threads without batching.
    single: Vec<Delivery>,
}

impl OutgoingAnswers {
    /// Notes a delivery for the end of the turn.
    pub(super) fn add(&mut self, thread_replies: Option<&ThreadReplies>, delivery: Delivery) {
        let Some(thread_replies) = thread_replies else { return self.single.push(delivery) };
        match self.batches.iter_mut().find(|(known, _)| known.same_channel(thread_replies)) {
            Some((_, batch)) => batch.push(delivery),
            None => self.batches.push((thread_replies.clone(), vec![delivery])),
        }
    }

    /// Sends each thread its batch. For answers that could not be delivered, `undelivered` gets the
    /// messages that tell the state.
    pub(super) fn send(&mut self, undelivered: &mut Vec<ToState>) {
        undelivered.extend(self.single.drain(..).filter_map(Delivery::deliver));
        for (thread_replies, batch) in self.batches.drain(..) {
            if let Err(returned) = thread_replies.send(batch) {
                undelivered.extend(returned.0.into_iter().filter_map(Delivery::deliver));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use quorate_core::Request;
    use quorate_core::auth::AuthInfo;
    use quorate_core::ids::Token;
    use quorate_proto::etcdserverpb::{PutRequest, PutResponse};
    use tokio::task::yield_now;

    fn call(token: u64, queue_limits: &Arc<QueueLimits>) -> (ToState, oneshot::Receiver<Answered>) {
        let (caller, answered) = oneshot::channel();
        let answer =
            ReplyTo { caller, called_at: Time::ZERO, thread_replies: thread_replies(queue_limits) };
        let request = Request::Put(PutRequest::default());
        let token = Token(token);
        let who = Ok(AuthInfo::default());
        (ToState::Call { token, who, request, deadline: None, answer }, answered)
    }

    type Answered = Answer<Response>;

    fn tokens(batch: &[ToState]) -> Vec<u64> {
        let token = |message: &ToState| match message {
            ToState::Call { token, .. } => token.0,
            _ => 0,
        };
        batch.iter().map(token).collect()
    }

    #[tokio::test]
    async fn calls_and_responses_travel_in_batches() {
        let queue_limits = Arc::new(QueueLimits::default());
        let (passed, batches) = std::sync::mpsc::channel();
        let pass_on = move |batch| passed.send(batch).expect("the test listens");
        let batching = tokio::spawn(run(Arc::clone(&queue_limits), pass_on));
        yield_now().await;

        let (one, mut first) = call(1, &queue_limits);
        let (two, mut second) = call(2, &queue_limits);
        assert!(enqueue(&queue_limits, one).is_none() && enqueue(&queue_limits, two).is_none());
        assert!(batches.try_recv().is_err(), "the batch has not left yet");
        yield_now().await;
        let batch: Vec<ToState> = batches.try_recv().expect("the batch has left");
        assert_eq!(tokens(&batch), [1, 2]);

        let mut outgoing = OutgoingAnswers::default();
        for message in batch {
            let ToState::Call { answer, .. } = message else { continue };
            let good = Ok((Response::Put(PutResponse::default()), Waits::default()));
            outgoing.add(answer.thread_replies.as_ref(), Delivery::Call(answer.caller, good));
        }
        assert_eq!(outgoing.batches.len(), 1);
        outgoing.send(&mut Vec::new());
        assert!(first.try_recv().is_err(), "the answers have not arrived yet");
        yield_now().await;
        assert!(first.try_recv().is_ok() && second.try_recv().is_ok());
        batching.abort();
    }

    #[tokio::test]
    async fn frames_travel_in_batches_and_a_stream_that_takes_none_is_closed() {
        let queue_limits = Arc::new(QueueLimits::default());
        let (passed, batches) = std::sync::mpsc::channel();
        let pass_on = move |batch| passed.send(batch).expect("the test listens");
        let batching = tokio::spawn(run(Arc::clone(&queue_limits), pass_on));
        yield_now().await;

        let thread_replies = thread_replies(&queue_limits);
        let (frames, mut received) = mpsc::channel(2);
        let frames = Arc::new(frames);
        let mut outgoing = OutgoingAnswers::default();
        for watch_id in 1..=3 {
            let frame = WatchResponse { watch_id, ..WatchResponse::default() };
            let delivery = Delivery::Frame(StreamId(7), Arc::clone(&frames), frame);
            outgoing.add(thread_replies.as_ref(), delivery);
        }
        let mut undelivered = Vec::new();
        outgoing.send(&mut undelivered);
        assert!(undelivered.is_empty() && received.try_recv().is_err());
        yield_now().await;
        let taken = [received.try_recv(), received.try_recv()].map(|frame| frame.unwrap().watch_id);
        assert_eq!(taken, [1, 2]);
        let undelivered: Vec<ToState> = batches.try_recv().expect("the third found no room");
        let [ToState::FollowUp(StateInput::StreamClosed { stream: StreamId(7) })] =
            &undelivered[..]
        else {
            panic!("the state hears that stream 7 is closed, and nothing else")
        };
        batching.abort();
    }

    #[tokio::test]
    async fn call_is_returned_if_its_core_has_no_batching() {
        let queue_limits = Arc::new(QueueLimits::default());
        let others = Arc::new(QueueLimits::default());
        let batching = tokio::spawn(run(Arc::clone(&others), drop));
        yield_now().await;
        let (message, _answered) = call(1, &queue_limits);
        assert_eq!(tokens(enqueue(&queue_limits, message).as_slice()), [1]);
        batching.abort();
        let _ = batching.await;
        let (message, _answered) = call(2, &others);
        assert_eq!(tokens(enqueue(&others, message).as_slice()), [2]);
    }

    #[tokio::test]
    async fn closed_batching_leaves_answers_to_their_sender() {
        let queue_limits = Arc::new(QueueLimits::default());
        let batching = tokio::spawn(run(Arc::clone(&queue_limits), drop));
        yield_now().await;
        let (message, mut answered) = call(1, &queue_limits);
        batching.abort();
        let _ = batching.await;
        let ToState::Call { answer, .. } = message else { return };
        let mut outgoing = OutgoingAnswers::default();
        let refused = Err(Refusal::Stopped);
        outgoing.add(answer.thread_replies.as_ref(), Delivery::Call(answer.caller, refused));
        outgoing.send(&mut Vec::new());
        assert!(matches!(answered.try_recv(), Ok(Err(Refusal::Stopped))));
    }
}
