//! A fair queue for CPU-heavy work: few jobs run at once, and one client's jobs do not delay
//! another's.
//!
//! ```text
//! waiting, by connection   A: 1 2 3 4 5   B: 6        next: 6, if A had the last turn
//! ```
//!
//! A *turn* is the right to run one job. It is charged to a connection, and for passwords to a user
//! name as well. The next turn goes to the requester whose last turn was longest ago.
//!
//! Invariants
//! - The number of concurrent turns is limited, in total and for each connection.
//! - The number of waiting jobs is limited. One connection may have a quarter of them, so others
//!   find a place.
//! - A job whose client leaves gives up its place or its turn.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, MutexGuard};

use quorate_core::error::Refusal;
use tokio::sync::oneshot;

use crate::mutex::Mutex;
use crate::transport::ConnectionNumber;

/// Connections and users whose last turn is remembered.
const CACHED_MAX: usize = 8_192;

/// The limits of a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Concurrent turns.
    pub(super) at_once: usize,
    /// Concurrent turns of one connection.
    pub(super) of_one: usize,
    /// Waiting jobs.
    pub(super) waiting: usize,
}

/// The connection that a turn is charged to, and the user if one is named.
type Requester = (ConnectionNumber, Option<String>);

/// The queue; cloning is cheap.
#[derive(Clone, Debug)]
pub(super) struct FairQueue(Arc<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    bounds: Bounds,
    /// Number of current turns, by connection.
    running: BTreeMap<ConnectionNumber, usize>,
    lines: BTreeMap<Requester, VecDeque<Waiter>>,
    waiting: usize,
    /// A logical clock, which advances at each arrival and each turn.
    count: u64,
    /// The value of `count` at the last turn of each connection, and of each user.
    connections: BTreeMap<ConnectionNumber, u64>,
    users: BTreeMap<String, u64>,
}

#[derive(Debug)]
struct Waiter {
    number: u64,
    turn_sender: oneshot::Sender<Turn>,
}

/// A turn, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Turn {
    connection: ConnectionNumber,
    /// `None` if the client left before it got the turn.
    queue: Option<FairQueue>,
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.take() {
            queue.end(self.connection);
        }
    }
}

impl FairQueue {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self(Arc::new(Mutex::new(Queue {
            bounds,
            running: BTreeMap::new(),
            lines: BTreeMap::new(),
            waiting: 0,
            count: 0,
            connections: BTreeMap::new(),
            users: BTreeMap::new(),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }

    /// Waits for a turn, charged to a connection and to a user if one is named.
    pub(super) async fn enter(
        &self,
        connection: ConnectionNumber,
        user: Option<&str>,
    ) -> Result<Turn, Refusal> {
        let (turn_sender, turn_receiver) = oneshot::channel();
        self.lock().enqueue((connection, user.map(str::to_owned)), turn_sender, self)?;
        turn_receiver.await.map_err(|_| Refusal::Stopped)
    }

    fn end(&self, connection: ConnectionNumber) {
        let mut queue = self.lock();
        if let Some(running) = queue.running.get_mut(&connection) {
            *running -= 1;
            if *running == 0 {
                queue.running.remove(&connection);
            }
        }
        queue.give_turns(self);
    }
}

impl Queue {
    fn enqueue(
        &mut self,
        requester: Requester,
        turn_sender: oneshot::Sender<Turn>,
        queue: &FairQueue,
    ) -> Result<(), Refusal> {
        let (connection, _) = requester;
        if self.is_full(connection) {
            self.remove_cancelled();
            if self.is_full(connection) {
                return Err(Refusal::RequestTooManyRequests);
            }
        }
        self.count += 1;
        self.waiting += 1;
        self.lines
            .entry(requester)
            .or_default()
            .push_back(Waiter { number: self.count, turn_sender });
        self.give_turns(queue);
        Ok(())
    }

    /// Whether the queue is full for this connection.
    fn is_full(&self, connection: ConnectionNumber) -> bool {
        let lines = self.lines.range((connection, None)..);
        let own = lines.take_while(|((of, _), _)| *of == connection).map(|(_, line)| line.len());
        let most = self.bounds.waiting;
        self.waiting >= most || own.sum::<usize>() >= most.div_ceil(4)
    }

    fn remove_cancelled(&mut self) {
        self.lines.retain(|_, line| {
            line.retain(|waiting| !waiting.turn_sender.is_closed());
            !line.is_empty()
        });
        self.waiting = self.lines.values().map(VecDeque::len).sum();
    }

    /// Gives turns to waiting jobs while the limits allow it.
    fn give_turns(&mut self, queue: &FairQueue) {
        while self.running.values().sum::<usize>() < self.bounds.at_once {
            let Some((requester, turn_sender)) = self.next() else { return };
            let (connection, _) = requester;
            let turn = Turn { connection, queue: Some(queue.clone()) };
            if let Err(mut unwanted) = turn_sender.send(turn) {
                // Dropping the turn would lock the queue again, which is locked here.
                unwanted.queue = None;
                self.remove_cancelled();
                continue;
            }
            *self.running.entry(connection).or_default() += 1;
            self.record_turn(requester);
        }
    }

    /// Removes and returns the job that has the next turn.
    fn next(&mut self) -> Option<(Requester, oneshot::Sender<Turn>)> {
        let may_run = |connection| {
            self.running.get(connection).is_none_or(|running| *running < self.bounds.of_one)
        };
        let lines = self.lines.iter().filter(|((connection, _), _)| may_run(connection));
        let next = lines.min_by_key(|((connection, user), line)| {
            let by_user = user.as_ref().and_then(|user| self.users.get(user));
            let last = self.connections.get(connection).copied().unwrap_or(0)
                + by_user.copied().unwrap_or(0);
            (last, line.front().map(|first| first.number))
        });
        let requester = next?.0.clone();
        let line = self.lines.get_mut(&requester)?;
        let first = line.pop_front()?;
        if line.is_empty() {
            self.lines.remove(&requester);
        }
        self.waiting -= 1;
        Some((requester, first.turn_sender))
    }

    fn record_turn(&mut self, (connection, user): Requester) {
        if self.lines.is_empty() || self.connections.len().max(self.users.len()) >= CACHED_MAX {
            self.connections.clear();
            self.users.clear();
        }
        self.count += 1;
        self.connections.insert(connection, self.count);
        if let Some(user) = user {
            self.users.insert(user, self.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use std::pin::Pin;

    use super::*;

    const BOUNDS: Bounds = Bounds { at_once: 1, of_one: 1, waiting: 100 };

    type Entering<'a> = Pin<Box<dyn Future<Output = Result<Turn, Refusal>> + 'a>>;

    /// Takes a turn that is free.
    fn enter(queue: &FairQueue, connection: ConnectionNumber, user: Option<&str>) -> Turn {
        queue.enter(connection, user).now_or_never().expect("there is a turn").unwrap()
    }

    /// Starts to wait for turns, in this order.
    fn all_wait<'a>(
        queue: &'a FairQueue,
        payers: &[(ConnectionNumber, Option<&'a str>)],
    ) -> Vec<Entering<'a>> {
        let mut waiting = Vec::new();
        for (connection, user) in payers {
            let mut entering: Entering<'a> = Box::pin(queue.enter(*connection, *user));
            assert!(entering.as_mut().now_or_never().is_none());
            waiting.push(entering);
        }
        waiting
    }

    /// The order in which waiting jobs get their turns.
    fn order(mut turn: Turn, mut waiting: Vec<Entering<'_>>) -> Vec<usize> {
        let mut order = Vec::new();
        while order.len() < waiting.len() {
            drop(turn);
            let mut left = (0..waiting.len()).filter(|place| !order.contains(place));
            let turn_receiver = left
                .find_map(|place| Some((place, waiting[place].as_mut().now_or_never()?.unwrap())));
            let (place, next) = turn_receiver.expect("somebody has the turn");
            order.push(place);
            turn = next;
        }
        order
    }

    #[test]
    fn connections_take_turns() {
        let [a, b, c] = [(); 3].map(|()| ConnectionNumber::next());
        let queue = FairQueue::new(BOUNDS);
        let turn = enter(&queue, a, None);
        let waiting = all_wait(&queue, &[a, a, a, b, b, c].map(|it| (it, None)));
        assert_eq!(order(turn, waiting), [3, 5, 0, 4, 1, 2]);
    }

    /// Two hundred wrong passwords from one client, or for one user, do not lock others out.
    #[test]
    fn users_take_turns_as_connections_do() {
        let queue = FairQueue::new(Bounds { waiting: 1_000, ..BOUNDS });
        let client = ConnectionNumber::next();
        let turn = enter(&queue, client, Some("root"));
        let mut payers = vec![(client, Some("root")); 100];
        payers.extend((0..100).map(|_| (ConnectionNumber::next(), Some("root"))));
        let same_user = payers.len();
        payers.push((ConnectionNumber::next(), Some("alice")));
        let waiting = all_wait(&queue, &payers);
        assert_eq!(order(turn, waiting)[0], same_user);

        let turn = enter(&queue, client, Some("root"));
        let mut payers = vec![(client, Some("root")); 200];
        payers.push((ConnectionNumber::next(), Some("root")));
        let waiting = all_wait(&queue, &payers);
        assert_eq!(order(turn, waiting)[0], 200);
    }

    #[test]
    fn queue_is_bounded_and_canceled_waiters_free_their_place() {
        let [a, b] = [(); 2].map(|()| ConnectionNumber::next());
        let queue = FairQueue::new(BOUNDS);
        let turn = enter(&queue, a, None);
        let mut waiting = all_wait(&queue, &[(a, None); 25]);
        let refused = queue.enter(a, None).now_or_never().unwrap();
        assert_eq!(refused.unwrap_err(), Refusal::RequestTooManyRequests);
        waiting.extend(all_wait(&queue, &[(b, None)]));
        drop(waiting.remove(0));
        waiting.extend(all_wait(&queue, &[(a, None)]));
        drop(turn);
        let turn = waiting[24].as_mut().now_or_never().expect("b has the turn").unwrap();
        drop((turn, waiting));
        enter(&queue, a, None);
        assert_eq!(queue.lock().waiting, 0);
    }

    #[test]
    fn one_connection_leaves_turns_to_others() {
        let [a, b] = [(); 2].map(|()| ConnectionNumber::next());
        let queue = FairQueue::new(Bounds { at_once: 3, of_one: 2, ..BOUNDS });
        let _turns = [enter(&queue, a, None), enter(&queue, a, None)];
        assert!(queue.enter(a, None).now_or_never().is_none());
        assert!(queue.enter(b, None).now_or_never().is_some());
    }
}
