//! Tokens that this member has issued since it was started: their users, and until when they are
//! valid.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use super::AuthStore;
use crate::ids::LogIndex;
use crate::limits::TOKENS_MAX;
use crate::time::{Duration, Time};

/// A token is renewed only after `ttl / SLACK` has passed, so that most uses need no input to the
/// state machine. To make up for that, a token lives that much longer than configured.
const SLACK: u32 = 8;

/// Issued tokens. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tokens {
    by_token: Arc<BTreeMap<String, Entry>>,
    ttl: Duration,
}

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    user: Arc<str>,
    /// Uses after this renew the token.
    fresh_until: Time,
    until: Time,
}

/// Returns the log index that a member must have applied to be sure that it knows a valid token. A
/// token's suffix is the index before that of the entry that issued it. Under the first release's
/// apply rules it is that entry's own index. The suffix plus one covers both cases.
pub(super) fn known_after(token: &str) -> Option<LogIndex> {
    let (_, number) = token.split_once('.')?;
    number.parse().ok().map(|number: u64| LogIndex(number.saturating_add(1)))
}

impl Tokens {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { by_token: Arc::default(), ttl }
    }

    /// Issues the token `prefix.number`. Beyond [`TOKENS_MAX`], it replaces the token that expires
    /// first.
    pub(super) fn issue(
        &mut self,
        user: &str,
        prefix: &str,
        number: LogIndex,
        now: Time,
    ) -> String {
        let token = format!("{prefix}.{number}");
        self.expire(now);
        let by_token = Arc::make_mut(&mut self.by_token);
        if by_token.len() >= TOKENS_MAX {
            let first_to_expire = by_token.iter().min_by_key(|(_, entry)| entry.until);
            if let Some(first_to_expire) = first_to_expire.map(|(token, _)| token.clone()) {
                by_token.remove(&first_to_expire);
            }
        }
        let entry = Entry::new(user.into(), self.ttl, now);
        by_token.insert(token.clone(), entry);
        token
    }

    /// Returns the user of a valid token, and whether this use should renew it.
    pub(super) fn user_of(&self, token: &str, now: Time) -> Option<(Arc<str>, bool)> {
        let entry = self.by_token.get(token).filter(|entry| now < entry.until)?;
        Some((entry.user.clone(), now >= entry.fresh_until))
    }

    /// Renews a token after its use. Returns whether it is valid.
    pub(crate) fn renew(&mut self, token: &str, now: Time) -> bool {
        let is_alive = self.by_token.get(token).is_some_and(|entry| now < entry.until);
        if is_alive && let Some(entry) = Arc::make_mut(&mut self.by_token).get_mut(token) {
            *entry = Entry::new(entry.user.clone(), self.ttl, now);
        }
        is_alive
    }

    /// Removes expired tokens.
    fn expire(&mut self, now: Time) {
        if self.by_token.values().any(|entry| entry.until <= now) {
            Arc::make_mut(&mut self.by_token).retain(|_, entry| now < entry.until);
        }
    }

    pub(super) fn forget_user(&mut self, user: &str) {
        if self.by_token.values().any(|entry| *entry.user == *user) {
            Arc::make_mut(&mut self.by_token).retain(|_, entry| *entry.user != *user);
        }
    }

    pub(super) fn forget_all(&mut self) {
        self.by_token = Arc::default();
    }

    pub(crate) fn check_invariants(&self, auth_store: &AuthStore, now: Time) {
        assert!(self.by_token.len() <= TOKENS_MAX, "{} tokens are kept", self.by_token.len());
        for Entry { user, fresh_until, until } in self.by_token.values() {
            let has_user = auth_store.is_enabled && auth_store.users.contains_key(&**user);
            assert!(has_user, "a token has outlived its user {user}, or authentication");
            let is_timed =
                *fresh_until <= now + self.ttl / SLACK && *until == *fresh_until + self.ttl;
            assert!(
                is_timed,
                "at {now}, a token is fresh until {fresh_until}, valid until {until}"
            );
        }
    }
}

impl Entry {
    fn new(user: Arc<str>, ttl: Duration, now: Time) -> Self {
        let slack = ttl / SLACK;
        Self { user, fresh_until: now + slack, until: now + ttl + slack }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(80);

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn token_ttl_restarts_at_each_use() {
        let mut tokens = Tokens::new(TTL);
        let token = tokens.issue("alice", "abc", LogIndex(7), at(0));
        assert_eq!(token, "abc.7");
        assert_eq!(tokens.user_of(&token, at(9)), Some(("alice".into(), false)));
        assert_eq!(tokens.user_of(&token, at(10)), Some(("alice".into(), true)));
        assert!(tokens.renew(&token, at(80)));
        assert_eq!(tokens.user_of(&token, at(160)), Some(("alice".into(), true)));
        assert_eq!(tokens.user_of(&token, at(170)), None);
        assert!(!tokens.renew(&token, at(170)));
        tokens.expire(at(170));
        assert!(tokens.by_token.is_empty());
    }

    #[test]
    fn tokens_of_a_user_are_invalidated_together() {
        let mut tokens = Tokens::new(TTL);
        let one = tokens.issue("alice", "a", LogIndex(1), at(0));
        let two = tokens.issue("bob", "b", LogIndex(2), at(0));
        tokens.forget_user("alice");
        assert_eq!(tokens.user_of(&one, at(1)), None);
        assert!(tokens.user_of(&two, at(1)).is_some());
    }

    #[test]
    fn token_count_is_bounded() {
        let mut tokens = Tokens::new(TTL);
        for n in 0..TOKENS_MAX as u64 {
            tokens.issue("alice", "a", LogIndex(n), at(0));
        }
        assert!(tokens.renew("a.0", at(1)));
        tokens.issue("alice", "b", LogIndex(1), at(2));
        assert_eq!(tokens.by_token.len(), TOKENS_MAX);
        // The token that expires first is gone, not the one that was renewed.
        assert_eq!(tokens.user_of("a.1", at(2)), None);
        assert!(tokens.user_of("a.0", at(2)).is_some() && tokens.user_of("b.1", at(2)).is_some());
    }
}
