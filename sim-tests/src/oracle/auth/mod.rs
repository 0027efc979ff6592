//! Requests succeed exactly if the user's permissions allow them.
//!
//! ```text
//!   log:    enable @9    permit u1 @20    token t7.31 for u1 @31    delete u1 @40
//!   rights:    R9            R20                                        R40
//!   a read at a member that has applied 33, by t7.31: u1, checked against R20
//! ```
//!
//! - A token identifies its user, with the permissions that the member has applied. It is valid
//!   from the entry that issued it until an entry ends it. A member refuses a token only if it is
//!   invalid, or if the member has lost it by a restart or a snapshot.
//! - A read is answered if and only if the permissions in the state that it reads allow it.
//! - A request in the log succeeds if and only if the permissions at its entry allow it.
//! - A request that never reached the log was refused according to permissions that the member had
//!   in the meantime.
//!
//! - An unused token expires after its TTL, and not before.
//! - A lease's keys, and changes of watched keys, are only told to a user who may read them.
//! - A user keeps the password until an entry changes it.
//! - The state that a member publishes for reads (a view) has the users, roles and permissions of
//!   its applied index, and shows them to those who may see them.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_core::error::Refusal;
use quorate_core::ids::MemberId;
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, EntryKind};
use quorate_core::time::Time;
use quorate_core::{Request, Response};
use quorate_io_sim::world::observe::{
    CallId, Observation, Observer, Operation, Outcome, ShownCredential, Violation,
};
use quorate_io_sim::world::shell_observation::ShellObservation;
use quorate_proto::etcdserverpb::{InternalRaftRequest, RangeRequest};

use super::liveness::Pace;
use super::wrong;
use crate::model::Judged;
use crate::model::auth::{Auth, Who};
use passwords::Passwords;
use token_times::TokenTimes;
use watches::Watches;

mod passwords;
mod token_times;
mod watches;

const NAME: &str = "auth";

/// A token, as the log defines it.
#[derive(Debug)]
struct Token {
    user: String,
    issued: u64,
    ended: Option<u64>,
}

/// A call in progress.
#[derive(Debug)]
struct PendingCall {
    operation: Operation,
    /// The member's applied index when it authenticated the call, and the result.
    identified: Option<(u64, Result<Who, Refusal>)>,
    /// Result of the permission check at the call's entry.
    checked: Option<Result<(), Refusal>>,
}

/// Checks that requests succeed exactly if the user's permissions allow them.
#[derive(Debug, Default)]
pub struct Rights {
    /// The reference model's permission checks, applied to each committed entry.
    entry_check: Judged,
    /// State before the first change.
    first: Auth,
    /// Permissions from an entry on, for each entry that changes them.
    rights: BTreeMap<u64, Auth>,
    committed: u64,
    tokens: BTreeMap<String, Token>,
    /// The index at which each member last started or installed a snapshot. The member may have
    /// lost the tokens that were issued up to that index.
    knows_from: BTreeMap<MemberId, u64>,
    /// The auth revision, and whether auth was enabled, when a view of each member was last
    /// checked.
    shown: BTreeMap<MemberId, (u64, bool)>,
    token_times: TokenTimes,
    passwords: Passwords,
    watches: Watches,
    proposed: BTreeMap<u64, CallId>,
    asked: BTreeMap<CallId, PendingCall>,
}

impl Observer for Rights {
    fn observe(&mut self, at: Time, seen: &Observation) -> Result<(), Violation> {
        let checked = match seen {
            Observation::Called { call, operation, .. } => {
                let operation = operation.clone();
                self.asked
                    .insert(*call, PendingCall { operation, identified: None, checked: None });
                Ok(())
            }
            Observation::Proposed { id, call: Some(call), .. } => {
                self.proposed.insert(id.0, *call);
                Ok(())
            }
            Observation::Committed { entries, .. } => {
                entries.iter().for_each(|entry| self.commit(entry));
                Ok(())
            }
            Observation::BeganAsEtcd => {
                self.entry_check = Judged::with_rules(ApplyRules::Etcd);
                Ok(())
            }
            Observation::Started { member, stored, .. } => {
                self.shown.remove(member);
                self.knows_from.insert(*member, stored.index.0);
                self.token_times.forget(*member, stored.index.0);
                Ok(())
            }
            Observation::Installed { member, metadata } => {
                self.shown.remove(member);
                self.knows_from.insert(*member, metadata.index.0);
                self.token_times.forget(*member, metadata.index.0);
                Ok(())
            }
            Observation::Applied { member, index, .. } => {
                self.token_times.apply(at, *member, index.0);
                Ok(())
            }
            Observation::Paused { member, .. } | Observation::Resumed { member } => {
                self.token_times.pause(at, *member);
                Ok(())
            }
            Observation::Identified { member, call, index, shown, who } => {
                let who = who.as_ref().map_err(|refusal| *refusal);
                let who = who.map(|it| Who { user: it.user.to_string(), revision: it.revision });
                if let Some(asked) = self.asked.get_mut(call) {
                    asked.identified = Some((index.0, who.clone()));
                }
                self.check_identity(at, *member, index.0, shown, &who)
                    .map_err(|what| format!("call {} on member {member}: {what}", call.0))
            }
            Observation::Password { member, index, user, hash } => self
                .passwords
                .check(index.0, user, hash)
                .map_err(|what| format!("member {member} {what}")),
            Observation::StreamOpened { .. }
            | Observation::StreamEnded { .. }
            | Observation::Frame { .. } => self.watches.check(seen, (&self.first, &self.rights)),
            Observation::Returned { call, outcome, .. } => {
                self.check_answer(*call, outcome).map_err(|what| format!("call {}: {what}", call.0))
            }
            _ => Ok(()),
        };
        checked.map_err(|what| wrong(NAME, what))
    }

    fn observe_shell(&mut self, _at: Time, seen: &ShellObservation<'_>) -> Result<(), Violation> {
        let ShellObservation::Published(view) = seen else { return Ok(()) };
        let member = view.facts().member;
        let index = view.facts().applied;
        let expected = at((&self.first, &self.rights), index.0);
        let state = (expected.revision, expected.is_enabled);
        if view.facts().is_fenced || self.shown.insert(member, state) == Some(state) {
            return Ok(());
        }
        let checked = expected.check_shown(&view.facts().auth.auth_store);
        checked.map_err(|what| wrong(NAME, format!("member {member} at entry {index}: {what}")))
    }
}

impl Rights {
    /// The oracle for a cluster with these timeouts and clocks.
    pub fn new(pace: Pace) -> Self {
        Self { token_times: TokenTimes::new(pace), ..Self::default() }
    }

    /// Processes each entry once; another oracle checks that all members agree.
    fn commit(&mut self, entry: &Entry) {
        let index = entry.index.0;
        if index <= self.committed {
            return;
        }
        self.committed = index;
        if entry.kind != EntryKind::Normal || entry.data.is_empty() {
            return;
        }
        let Ok(mut request) = InternalRaftRequest::decode(entry.data.clone()) else { return };
        let before = (self.entry_check.auth().revision, self.entry_check.auth().is_enabled);
        let checked = self.entry_check.take_entry(entry, &mut request);
        let auth = self.entry_check.auth();
        if (auth.revision, auth.is_enabled) != before {
            self.rights.insert(index, auth.clone());
        }
        if checked.is_ok() {
            self.follow_tokens(index, &request);
            self.passwords.commit(index, &request);
        }
        if let Some(revision) = self.entry_check.revision() {
            self.watches.commit(index, revision);
        }
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let call = self.proposed.remove(&id);
        if let Some(asked) = call.and_then(|call| self.asked.get_mut(&call)) {
            asked.checked = Some(checked);
        }
    }

    fn follow_tokens(&mut self, index: u64, request: &InternalRaftRequest) {
        if let Some(ask) = &request.authenticate
            && self.entry_check.auth().is_enabled
            && self.entry_check.auth().knows(&ask.name)
        {
            let token = Token { user: ask.name.clone(), issued: index, ended: None };
            let number = self.entry_check.auth().token_number(index);
            self.tokens.insert(format!("{}.{number}", ask.simple_token), token);
            self.token_times.issue(index);
        }
        let deleted = request.auth_user_delete.as_ref().map(|it| &it.name);
        let changed = request.auth_user_change_password.as_ref().map(|it| &it.name);
        let user = deleted.or(changed);
        let is_off = request.auth_disable.is_some();
        for token in self.tokens.values_mut().filter(|token| token.ended.is_none()) {
            if is_off || user.is_some_and(|user| *user == token.user) {
                token.ended = Some(index);
            }
        }
    }

    /// The permissions at an entry.
    pub(super) fn at(&self, index: u64) -> &Auth {
        at((&self.first, &self.rights), index)
    }

    /// The permissions at an entry and at all later ones.
    fn since(&self, index: u64) -> impl Iterator<Item = &Auth> {
        let later = self.rights.range(index + 1..).map(|(_, auth)| auth);
        std::iter::once(self.at(index)).chain(later)
    }

    fn check_identity(
        &mut self,
        at: Time,
        member: MemberId,
        index: u64,
        shown: &ShownCredential,
        who: &Result<Who, Refusal>,
    ) -> Result<(), String> {
        let auth = self.at(index);
        let expected = match shown {
            _ if !auth.is_enabled => Ok(Who::default()),
            ShownCredential::Nothing => Ok(Who::default()),
            ShownCredential::CommonName(name) => {
                Ok(Who { user: name.clone(), revision: auth.revision })
            }
            ShownCredential::Token(token) => {
                let good = self.tokens.get(token).filter(|token| {
                    token.issued <= index && token.ended.is_none_or(|ended| index < ended)
                });
                let user = good.map(|token| token.user.clone());
                let named = user.map(|user| Who { user, revision: auth.revision });
                named.ok_or(Refusal::InvalidAuthToken)
            }
        };
        let is_named = auth.is_enabled && expected.is_ok();
        let knows_from = self.knows_from.get(&member).copied().unwrap_or(0);
        let is_forgotten =
            |token: &str| self.tokens.get(token).is_some_and(|token| token.issued <= knows_from);
        let is_excused = *who == Err(Refusal::InvalidAuthToken)
            && matches!(shown, ShownCredential::Token(token) if is_forgotten(token));
        if let (ShownCredential::Token(token), true) = (shown, is_named)
            && let Some(issued) = self.tokens.get(token).map(|token| token.issued)
            && !self.token_times.allows(at, member, issued, who.is_ok())
            && !is_excused
        {
            let due = if who.is_ok() { Err(Refusal::InvalidAuthToken) } else { expected };
            return Err(format!("since its last use {shown:?} is {who:?}, should be {due:?}"));
        }
        let is_expired = *who == Err(Refusal::InvalidAuthToken) && is_named;
        if *who == expected || is_excused || is_expired {
            return Ok(());
        }
        Err(format!("at entry {index} {shown:?} is {who:?}, should be {expected:?}"))
    }

    fn check_answer(&mut self, call: CallId, outcome: &Outcome) -> Result<(), String> {
        let Some(asked) = self.asked.remove(&call) else { return Ok(()) };
        // Runs without users do not authenticate.
        let Some((index, who)) = asked.identified else { return Ok(()) };
        let (refused, is_answered) = match outcome {
            Outcome::Unknown => return Ok(()),
            Outcome::Refused(refusal) => (Some(*refusal).filter(|it| is_about_auth(*it)), false),
            Outcome::Range(_) | Outcome::Response(_) => (None, true),
        };
        let who = match who {
            Err(refusal) if is_answered => {
                return Err(format!("answered, but authentication failed: {refusal:?}"));
            }
            Err(refusal) => {
                let is_right = refused.is_none_or(|refused| refused == refusal);
                let words = || format!("refused as {refused:?}, should be {refusal:?}");
                return is_right.then_some(()).ok_or_else(words);
            }
            Ok(who) => who,
        };
        let due = match (asked.checked, refused) {
            _ if is_read(&asked.operation) => {
                check_read_permission(self.at(index), &who, &asked.operation).err()
            }
            (Some(checked), _) if is_answered || refused.is_some() => checked.err(),
            // The call never reached the log, so the permissions at `index` or later must explain
            // the refusal.
            (_, Some(refusal)) => {
                self.was_refused(&who, &asked.operation, index, refusal).then_some(refusal)
            }
            (_, None) => (!self.may_see(&who, index, outcome)).then_some(Refusal::PermissionDenied),
        };
        if due == refused {
            return Ok(());
        }
        let [actual, due] = [refused, due].map(|refusal| {
            refusal.map_or_else(|| "allowed".to_owned(), |it| format!("refused as {}", it.name()))
        });
        let Who { user, revision } = who;
        Err(format!("{actual} for user {user:?} of auth revision {revision}, should be {due}"))
    }

    /// Whether any permissions from an entry on explain this refusal before proposal.
    fn was_refused(&self, who: &Who, operation: &Operation, index: u64, refusal: Refusal) -> bool {
        let Operation::Request(request) = operation else { return false };
        // This oracle does not know which keys the lease had at that time, so it accepts a denial
        // for every user but root.
        let may_be_denied = matches!(refusal, Refusal::PermissionDenied | Refusal::AuthOldRevision)
            && asks_about_leases(request);
        self.since(index).any(|auth| {
            check_at_admission(auth, who, request) == Err(refusal)
                || (may_be_denied && auth.check_root(who).is_err())
        })
    }

    /// Whether the user may read the keys of a lease that an answer names.
    fn may_see(&self, who: &Who, index: u64, outcome: &Outcome) -> bool {
        let Outcome::Response(Response::LeaseTimeToLive(answer)) = outcome else { return true };
        self.since(index).any(|auth| answer.keys.iter().all(|key| may_read(auth, &who.user, key)))
    }
}

/// The permissions at an entry: those before the first change, or after the last one up to there.
fn at<'a>((first, rights): (&'a Auth, &'a BTreeMap<u64, Auth>), index: u64) -> &'a Auth {
    rights.range(..=index).next_back().map_or(first, |(_, auth)| auth)
}

/// Whether a user may read a key.
fn may_read(auth: &Auth, user: &str, key: &Bytes) -> bool {
    // The highest auth revision is never refused as too old.
    let who = Who { user: user.to_owned(), revision: u64::MAX };
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    auth.check_read(&who, &range).is_ok()
}

/// Whether the answer depends on who may read or write the keys of a lease.
fn asks_about_leases(request: &Request) -> bool {
    matches!(
        request,
        Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) | Request::LeaseLeases(_)
    )
}

fn is_about_auth(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::UserEmpty
            | Refusal::UserNotFound
            | Refusal::PermissionDenied
            | Refusal::AuthOldRevision
            | Refusal::InvalidAuthToken
            | Refusal::RootUserNotExist
            | Refusal::RootRoleNotExist
            | Refusal::UserAlreadyExist
            | Refusal::RoleAlreadyExist
            | Refusal::RoleNotFound
            | Refusal::RoleNotGranted
            | Refusal::RoleEmpty
            | Refusal::PermissionNotGranted
            | Refusal::InvalidAuthMgmt
    )
}

fn is_read(operation: &Operation) -> bool {
    match operation {
        Operation::Range(_) => true,
        Operation::Request(Request::Txn(txn)) => quorate_core::txn::is_read_only(txn),
        Operation::Request(_) => false,
    }
}

fn check_read_permission(auth: &Auth, who: &Who, operation: &Operation) -> Result<(), Refusal> {
    match operation {
        Operation::Range(range) => auth.check_read(who, range),
        Operation::Request(Request::Txn(txn)) => auth.check_read_txn(who, txn),
        Operation::Request(_) => Ok(()),
    }
}

/// Checks the permissions that a member checks before it proposes a request.
fn check_at_admission(auth: &Auth, who: &Who, request: &Request) -> Result<(), Refusal> {
    match request {
        Request::Compact(_)
        | Request::MoveLeader(_)
        | Request::Downgrade(_)
        | Request::MemberAdd(_)
        | Request::MemberRemove(_)
        | Request::MemberUpdate(_)
        | Request::MemberPromote(_) => auth.check_root(who),
        Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::LeaseLeases(_) => auth.check_somebody(who),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
