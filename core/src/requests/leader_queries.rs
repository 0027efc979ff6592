//! Tracks the queries that only the leader can answer, such as lease renewals, while this member
//! forwards them for a client. A `Token` identifies the client's call.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_proto::peer::{Ask, ask::Question};

use crate::error::Refusal;
use crate::ids::Token;
use crate::invariants::Timer;
use crate::limits::PENDING_REQUESTS_MAX;
use crate::member::Config;
use crate::rng::mix;
use crate::time::{Duration, Time, Wake};

/// Time before an unanswered query is sent again.
const RETRY: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct LeaderQuery {
    token: Token,
    question: Question,
    /// `None` until it is sent to the present leader.
    asked_at: Option<Time>,
    deadline: Time,
}

/// The queries in flight.
#[derive(Debug)]
pub(crate) struct LeaderQueries {
    asked: BTreeMap<u64, LeaderQuery>,
    /// The ID of the newest query.
    last_id: u64,
    timeout: Duration,
}

impl LeaderQueries {
    /// Creates an empty set. IDs depend on the member and on its boot number, which differs for
    /// each start, so that an answer meant for another member or an earlier process matches no
    /// query.
    pub(crate) fn new(config: &Config) -> Self {
        // The highest bit is clear, so that counting never overflows.
        let last_id = mix(mix(config.member.get()) ^ config.boot) >> 1;
        Self { asked: BTreeMap::new(), last_id, timeout: config.request_timeout() }
    }

    /// Adds a client's query; it leaves with the next [`poll_due`](Self::poll_due).
    pub(crate) fn insert(
        &mut self,
        now: Time,
        token: Token,
        question: Question,
    ) -> Result<(), Refusal> {
        if self.asked.len() >= PENDING_REQUESTS_MAX {
            return Err(Refusal::RequestTooManyRequests);
        }
        self.last_id += 1;
        let deadline = now + self.timeout;
        self.asked.insert(self.last_id, LeaderQuery { token, question, asked_at: None, deadline });
        Ok(())
    }

    /// Returns the queries to send now.
    pub(crate) fn poll_due(&mut self, now: Time) -> Vec<Ask> {
        let is_due = |asked: &LeaderQuery| asked.asked_at.is_none_or(|at| now.since(at) >= RETRY);
        let due = self.asked.iter_mut().filter(|(_, asked)| is_due(asked));
        due.map(|(&id, asked)| {
            asked.asked_at = Some(now);
            Ask { id, question: Some(asked.question) }
        })
        .collect()
    }

    /// Removes query `id` and returns its client.
    pub(crate) fn remove(&mut self, id: u64) -> Option<Token> {
        self.asked.remove(&id).map(|asked| asked.token)
    }

    /// Takes out all queries, because this member leads now and can answer them.
    pub(crate) fn drain(&mut self) -> Vec<(Token, Question)> {
        core::mem::take(&mut self.asked).into_values().map(|a| (a.token, a.question)).collect()
    }

    /// Makes all queries due again, because another member leads now.
    pub(crate) fn ask_again(&mut self) {
        self.asked.values_mut().for_each(|asked| asked.asked_at = None);
    }

    /// Takes out the next query that timed out. Ids rise, so the first is the oldest.
    pub(crate) fn poll_late(&mut self, now: Time) -> Option<Token> {
        let (_, first) = self.asked.first_key_value()?;
        if first.deadline > now {
            return None;
        }
        self.asked.pop_first().map(|(_, asked)| asked.token)
    }

    /// When to check next. Without a leader only deadlines count: a query that is due but cannot be
    /// sent would wake the member again and again.
    pub(crate) fn poll_timeout(&self, has_leader: bool) -> Option<Wake> {
        let next = |asked: &LeaderQuery| match asked.asked_at {
            _ if !has_leader => asked.deadline,
            Some(at) => asked.deadline.min(at + RETRY),
            None => Time::ZERO,
        };
        let at = self.asked.values().map(next).min()?;
        Some(Wake { at, timer: "question to the leader" })
    }

    /// Returns the number of queries.
    pub(crate) fn len(&self) -> usize {
        self.asked.len()
    }

    /// Panics if the queries are inconsistent. `may_ask` says that another member leads. `visit` is
    /// called for each query.
    pub(crate) fn check_invariants(
        &self,
        timer: Timer,
        may_ask: bool,
        mut visit: impl FnMut(Token, &Question),
    ) {
        assert!(self.len() <= PENDING_REQUESTS_MAX, "{} queries wait for the leader", self.len());
        for (id, LeaderQuery { token, question, asked_at, deadline }) in &self.asked {
            assert!(*id <= self.last_id, "query {id} is ahead of its counter {}", self.last_id);
            timer.check_deadline("the timeout of a query", *deadline, self.timeout);
            assert_eq!(asked_at.is_some(), may_ask, "a query is sent only if another member leads");
            if let Some(at) = *asked_at {
                timer.check_interval("the retry of a query", at + RETRY, RETRY);
            }
            visit(*token, question);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::LeaseKeepAliveRequest;

    use super::*;
    use crate::ids::MemberId;

    #[test]
    fn query_without_a_leader_sets_no_timer_before_its_deadline() {
        let mut leader_queries = LeaderQueries::new(&Config::default());
        let question = Question::KeepAlive(LeaseKeepAliveRequest { id: 7 });
        leader_queries.insert(Time(10), Token(1), question).unwrap();
        let wake = |leader_queries: &LeaderQueries, has_leader| {
            leader_queries.poll_timeout(has_leader).unwrap().at
        };
        let deadline = Time(10) + Config::default().request_timeout();
        assert_eq!(
            [wake(&leader_queries, true), wake(&leader_queries, false)],
            [Time::ZERO, deadline]
        );
        assert_eq!(leader_queries.poll_due(Time(20)).len(), 1);
        assert_eq!(
            [wake(&leader_queries, true), wake(&leader_queries, false)],
            [Time(20) + RETRY, deadline]
        );
    }

    #[test]
    fn misdelivered_response_matches_no_query() {
        let ask = |member| {
            let config = Config { member: MemberId(member), boot: 5, ..Config::default() };
            let mut leader_queries = LeaderQueries::new(&config);
            let question = Question::KeepAlive(LeaseKeepAliveRequest { id: 7 });
            leader_queries.insert(Time(0), Token(member), question).unwrap();
            let id = leader_queries.poll_due(Time(0))[0].id;
            (leader_queries, id)
        };
        for bit in 1..u64::BITS {
            let (mut first, _) = ask(1);
            let (_, second) = ask(1 | 1 << bit);
            assert_eq!(first.remove(second), None, "the IDs differ in bit {bit}");
        }
    }
}
