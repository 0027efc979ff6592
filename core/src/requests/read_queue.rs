//! Linearizable reads that wait until this member is provably current.
//!
//! ```text
//!   enter --> waiting --poll_barrier--> batch --handle_reached--> has an index --> poll_current
//! ```
//!
//! A *barrier* is Raft's ReadIndex request. It is *reached* when the leader has answered it with
//! its commit index, and a read is *current*, and may be served, once that index is applied here. A
//! read never joins a barrier that was requested before the read arrived, because that index could
//! lack a write that finished in between.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::error::Refusal;
use crate::ids::{BarrierId, LogIndex};
use crate::invariants::Timer;
use crate::limits::PENDING_READS_MAX;
use crate::time::{Duration, Time, Wake};

/// Time before an unanswered barrier is asked for again, under a new context.
const RETRY: Duration = Duration::from_millis(500);
/// The most unanswered barriers at once. Later reads wait, and share the next barrier.
const BARRIERS_MAX: usize = 2;

/// Reads that share one barrier.
#[derive(Debug)]
struct ReadBatch<T> {
    context: BarrierId,
    asked_at: Time,
    /// The batch's earlier barriers, and when each was requested. On a link slower than `RETRY`,
    /// every answer is for one of these.
    earlier: Vec<(BarrierId, Time)>,
    deadline: Time,
    /// The read index, once a barrier is answered.
    index: Option<LogIndex>,
    waiters: Vec<T>,
}

impl<T> ReadBatch<T> {
    /// Returns when this batch requested the barrier `context`. All its reads had begun by then.
    fn time_of(&self, context: BarrierId) -> Option<Time> {
        let mut all =
            [(self.context, self.asked_at)].into_iter().chain(self.earlier.iter().copied());
        all.find(|(asked, _)| *asked == context).map(|(_, at)| at)
    }
}

/// The queue; `T` identifies a waiting read.
#[derive(Debug)]
pub(crate) struct ReadQueue<T> {
    /// Reads that have no barrier yet.
    waiting: Vec<T>,
    /// When the oldest of these arrived.
    since: Time,
    batches: VecDeque<ReadBatch<T>>,
    timeout: Duration,
    /// The number of the newest barrier.
    contexts: u64,
    /// Barriers that had to be asked for again.
    retries: u64,
    /// All reads, with or without a barrier.
    size: usize,
}

impl<T> ReadQueue<T> {
    /// An empty queue whose reads wait at most `timeout`.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            waiting: Vec::new(),
            since: Time::ZERO,
            batches: VecDeque::new(),
            timeout,
            contexts: 0,
            retries: 0,
            size: 0,
        }
    }

    /// Returns how often a barrier had to be asked for again.
    pub(crate) fn retries(&self) -> u64 {
        self.retries
    }

    /// Returns the newest barrier that was asked for.
    pub(crate) fn newest(&self) -> BarrierId {
        BarrierId(self.contexts)
    }

    /// Adds a read, which waits for the next barrier.
    pub(crate) fn enter(&mut self, now: Time, waiter: T) -> Result<(), Refusal> {
        if self.size >= PENDING_READS_MAX {
            return Err(Refusal::RequestTooManyRequests);
        }
        if self.waiting.is_empty() {
            self.since = now;
        }
        self.size += 1;
        self.waiting.push(waiter);
        Ok(())
    }

    /// Returns a barrier to ask for now: for waiting reads, or again for reads whose barrier went
    /// unanswered.
    pub(crate) fn poll_barrier(&mut self, now: Time) -> Option<BarrierId> {
        let contexts = &mut self.contexts;
        let late =
            |batch: &&mut ReadBatch<T>| batch.index.is_none() && now.since(batch.asked_at) >= RETRY;
        if let Some(batch) = self.batches.iter_mut().find(late) {
            batch.earlier.push((batch.context, batch.asked_at));
            *contexts += 1;
            batch.context = BarrierId(*contexts);
            batch.asked_at = now;
            self.retries += 1;
            return Some(batch.context);
        }
        let under_way = self.batches.iter().filter(|batch| batch.index.is_none()).count();
        if self.waiting.is_empty() || under_way >= BARRIERS_MAX {
            return None;
        }
        *contexts += 1;
        let context = BarrierId(*contexts);
        let waiters = core::mem::take(&mut self.waiting);
        let deadline = self.since + self.timeout;
        self.batches.push_back(ReadBatch {
            context,
            asked_at: now,
            earlier: Vec::new(),
            deadline,
            index: None,
            waiters,
        });
        Some(context)
    }

    /// Notes the answer to a barrier: its batch is current once `index` is applied. Returns when
    /// the barrier was asked for, if a batch still waits for it.
    pub(crate) fn handle_reached(&mut self, context: BarrierId, index: LogIndex) -> Option<Time> {
        self.batches.iter_mut().find_map(|batch| {
            let asked_at = batch.time_of(context)?;
            batch.index.get_or_insert(index);
            Some(asked_at)
        })
    }

    /// Takes out a batch that is current at `applied`.
    pub(crate) fn poll_current(&mut self, applied: LogIndex) -> Option<Vec<T>> {
        self.take(|batch| batch.index.is_some_and(|index| index <= applied))
    }

    /// Takes out reads that timed out: a batch, or the reads that still have no barrier.
    pub(crate) fn poll_late(&mut self, now: Time) -> Option<Vec<T>> {
        let late = self.take(|batch| batch.deadline <= now);
        late.or_else(|| {
            self.waiting_until().filter(|deadline| *deadline <= now)?;
            self.size -= self.waiting.len();
            Some(core::mem::take(&mut self.waiting))
        })
    }

    /// Returns the deadline of reads that have no barrier yet.
    fn waiting_until(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then(|| self.since + self.timeout)
    }

    /// Takes out a batch whose barrier was lost with its leader.
    pub(crate) fn poll_unanswered(&mut self) -> Option<Vec<T>> {
        self.take(|batch| batch.index.is_none())
    }

    /// Makes reads whose barrier was lost wait for the next one. They keep their deadline.
    pub(crate) fn ask_again(&mut self) {
        for batch in self.batches.iter_mut().filter(|batch| batch.index.is_none()) {
            let since = batch.deadline - self.timeout;
            self.since = if self.waiting.is_empty() { since } else { since.min(self.since) };
            self.waiting.append(&mut batch.waiters);
        }
        self.batches.retain(|batch| batch.index.is_some());
    }

    fn take(&mut self, is_wanted: impl Fn(&ReadBatch<T>) -> bool) -> Option<Vec<T>> {
        let place = self.batches.iter().position(is_wanted)?;
        let batch = self.batches.remove(place)?;
        self.size -= batch.waiters.len();
        Some(batch.waiters)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Wake> {
        let batches = self.batches.iter().map(|batch| match batch.index {
            None => (batch.asked_at + RETRY).min(batch.deadline),
            Some(_) => batch.deadline,
        });
        let at = batches.chain(self.waiting_until()).min()?;
        Some(Wake { at, timer: "read barrier" })
    }

    /// Returns the number of waiting reads.
    pub(crate) const fn len(&self) -> usize {
        self.size
    }

    /// Panics if the queue is inconsistent. `applied` is `None` if no read may be served. `visit`
    /// is called for each waiting read.
    pub(crate) fn check_invariants(
        &self,
        timer: Timer,
        has_leader: bool,
        applied: Option<LogIndex>,
        mut visit: impl FnMut(&T),
    ) {
        let mut size = self.waiting.len();
        let mut unanswered = 0;
        for ReadBatch { context, asked_at, deadline, index, waiters, .. } in &self.batches {
            assert!(!waiters.is_empty(), "no read waits for barrier {context}");
            assert!(*context <= self.newest(), "barrier {context} is ahead of its counter");
            timer.check_deadline("the timeout of a read", *deadline, self.timeout);
            if index.is_none() {
                unanswered += 1;
                timer.check_interval("the retry of a barrier", *asked_at + RETRY, RETRY);
            } else {
                assert!(*index > applied, "reads wait for {index:?}, but {applied:?} is applied");
            }
            size += waiters.len();
            waiters.iter().for_each(&mut visit);
        }
        self.waiting.iter().for_each(visit);
        assert_eq!(size, self.size, "the waiting reads differ from their count");
        assert!(size <= PENDING_READS_MAX, "{size} reads wait");
        let allowed = if has_leader && applied.is_some() { BARRIERS_MAX } else { 0 };
        assert!(unanswered <= allowed, "{unanswered} barriers are in flight, {allowed} allowed");
        if !self.waiting.is_empty() {
            assert_eq!(unanswered, allowed, "reads have no barrier, but more may be in flight");
            timer.check_deadline("the timeout of a read", self.since + self.timeout, self.timeout);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_queue() -> ReadQueue<char> {
        ReadQueue::new(Duration::from_secs(7))
    }

    #[test]
    fn waiting_reads_share_the_next_barrier() {
        let mut read_queue = read_queue();
        read_queue.enter(Time(0), 'a').unwrap();
        read_queue.enter(Time(0), 'b').unwrap();
        let context = read_queue.poll_barrier(Time(0)).unwrap();
        assert_eq!(read_queue.poll_barrier(Time(0)), None);
        assert_eq!(read_queue.handle_reached(context, LogIndex(5)), Some(Time(0)));
        assert_eq!(read_queue.poll_current(LogIndex(4)), None);
        assert_eq!(read_queue.poll_current(LogIndex(5)), Some(alloc::vec!['a', 'b']));
        assert_eq!(read_queue.poll_timeout(), None);
    }

    #[test]
    fn either_answer_to_a_repeated_barrier_counts_with_its_own_time() {
        for answered in 0..2 {
            let mut read_queue = read_queue();
            read_queue.enter(Time(0), 'a').unwrap();
            let times = [Time(0), Time(0) + RETRY];
            let contexts = times.map(|at| read_queue.poll_barrier(at).unwrap());
            assert_ne!(contexts[0], contexts[1]);
            assert_eq!(read_queue.poll_current(LogIndex(9)), None);
            let asked_at = read_queue.handle_reached(contexts[answered], LogIndex(1));
            assert_eq!(asked_at, Some(times[answered]));
            assert_eq!(read_queue.poll_current(LogIndex(9)), Some(alloc::vec!['a']));
        }
    }

    #[test]
    fn timeout_counts_from_the_first_waiter() {
        let mut read_queue = read_queue();
        read_queue.enter(Time(0), 'a').unwrap();
        read_queue.poll_barrier(Time(1_000_000_000)).unwrap();
        assert_eq!(read_queue.poll_late(Time(6_999_999_999)), None);
        assert_eq!(read_queue.poll_late(Time(7_000_000_000)), Some(alloc::vec!['a']));
    }

    #[test]
    fn timeout_ends_without_a_barrier_as_well() {
        let mut read_queue = read_queue();
        read_queue.enter(Time(5), 'a').unwrap();
        let deadline = Time(5) + Duration::from_secs(7);
        assert_eq!(read_queue.poll_timeout().map(|wake| wake.at), Some(deadline));
        assert_eq!(read_queue.poll_late(deadline - Duration::from_nanos(1)), None);
        assert_eq!(read_queue.poll_late(deadline), Some(alloc::vec!['a']));
        assert_eq!((read_queue.size, read_queue.poll_timeout()), (0, None));
    }
}
