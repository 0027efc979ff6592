//! Permission checks on requests, and the identity of the core's own proposals.

use alloc::sync::Arc;

use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;

use super::State;
use crate::auth::permission_check::{self, PermissionCheck};
use crate::auth::{AuthInfo, ROOT};
use crate::error::Refusal;
use crate::ids::{LeaseId, StreamId};
use crate::input::Request;
use crate::output::Response;
use crate::requests::admit;
use crate::txn;

impl State {
    /// Checks requests that have no log entry, or whose entry is applied without a check.
    pub(super) fn check_rights(&self, who: &AuthInfo, request: &Request) -> Result<(), Refusal> {
        let auth_store = &self.replicated.auth.auth_store;
        let permissions = PermissionCheck { auth_store, who, leases: &self.replicated.leases };
        match request {
            Request::LeaseGrant(_) | Request::LeaseRevoke(_) => auth_store.check_somebody(who),
            Request::LeaseKeepAlive(renewal) => {
                auth_store.check_somebody(who)?;
                permissions.check_lease_renewal(LeaseId(renewal.id))
            }
            Request::LeaseTimeToLive(ask) => {
                auth_store.check_somebody(who)?;
                if ask.keys { permissions.check_lease_keys(LeaseId(ask.id)) } else { Ok(()) }
            }
            Request::LeaseLeases(_) => {
                auth_store.check_somebody(who)?;
                let all = self.replicated.leases.list();
                all.into_iter().try_for_each(|lease| permissions.check_lease_keys(lease))
            }
            Request::Alarm(alarm) if alarm.action == pb::alarm_request::AlarmAction::Get as i32 => {
                auth_store.check_somebody(who)
            }
            Request::Alarm(_)
            | Request::Compact(_)
            | Request::MoveLeader(_)
            | Request::Downgrade(_)
            | Request::MemberAdd(_)
            | Request::MemberRemove(_)
            | Request::MemberUpdate(_)
            | Request::MemberPromote(_) => auth_store.check_root(who),
            // Their entries are checked when they are applied.
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) | Request::Auth(_) => {
                Ok(())
            }
        }
    }

    /// Checks the keys in the answer to a lease query: since the request was admitted, other keys
    /// may have been attached, and the leader may have known more of them.
    pub(super) fn check_lease_answer(
        &self,
        who: &AuthInfo,
        response: Response,
    ) -> Result<Response, Refusal> {
        let Response::LeaseTimeToLive(answer) = &response else { return Ok(response) };
        let auth_store = &self.replicated.auth.auth_store;
        let permissions = PermissionCheck { auth_store, who, leases: &self.replicated.leases };
        permissions.check_shown_keys(&answer.keys)?;
        Ok(response)
    }

    /// Refuses a write whose response would hold too many keys. That refusal reveals their number,
    /// so only users who may read them get it. Others are refused when the entry is applied.
    pub(super) fn check_reads(
        &self,
        who: &AuthInfo,
        entry: &pb::InternalRaftRequest,
    ) -> Result<(), Refusal> {
        let kv = self.replicated.kv.now();
        let keys = match (&entry.txn, &entry.delete_range) {
            (Some(txn), _) => txn::keys_read_by_txn(kv, txn),
            (None, Some(delete)) => txn::keys_read_by_deletion(kv, delete),
            (None, None) => return Ok(()),
        };
        let auth_store = &self.replicated.auth.auth_store;
        let permissions = PermissionCheck { auth_store, who, leases: &self.replicated.leases };
        admit::check_reads(keys, &self.config, self.memory).or_else(|refusal| {
            let may_know = !auth_store.is_enabled() || permissions.check(entry).is_ok();
            if may_know { Err(refusal) } else { Ok(()) }
        })
    }

    /// The identity of the core's own proposals: root, if that user exists, because auth may be on
    /// by the time they are applied.
    pub(super) fn own_identity(&self) -> AuthInfo {
        let auth_store = &self.replicated.auth.auth_store;
        if auth_store.roles_of(ROOT).is_err() {
            return AuthInfo::default();
        }
        AuthInfo { user: ROOT.into(), revision: auth_store.revision() }
    }

    pub(super) fn handle_watch(
        &mut self,
        stream: StreamId,
        who: Result<AuthInfo, Refusal>,
        message: pb::WatchRequest,
    ) {
        self.applied_batch.has_new_view = true;
        let user = who.as_ref().map_or_else(|_| Arc::default(), |who| Arc::clone(&who.user));
        if let Some(RequestUnion::CreateRequest(create)) = &message.request_union
            // A negative start revision is refused as such, whoever the user is.
            && create.start_revision >= 0
        {
            let auth_store = &self.replicated.auth.auth_store;
            let keys = (&create.key, &create.range_end);
            let checked = who.and_then(|who| permission_check::check_watch(auth_store, &who, keys));
            if let Err(refusal) = checked {
                return self.hub.handle_refused(
                    self.now,
                    stream,
                    permission_check::watch_words(refusal),
                );
            }
        }
        self.hub.handle_message(self.now, stream, (message, user));
    }

    /// Cancels watches whose users may no longer read their keys, if permissions have changed.
    pub(super) fn check_watches(&mut self) {
        let auth_store = &self.replicated.auth.auth_store;
        let rights = (auth_store.is_enabled(), auth_store.revision());
        if core::mem::replace(&mut self.checked_rights, rights) == rights {
            return;
        }
        self.hub.check(|user, keys| {
            let revision = if user.is_empty() { 0 } else { auth_store.revision() };
            let who = AuthInfo { user: Arc::clone(user), revision };
            permission_check::check_watch(auth_store, &who, keys)
                .map_err(permission_check::watch_words)
        });
    }

    pub(super) fn handle_token_used(&mut self, token: &str) {
        if self.replicated.auth.tokens.renew(token, self.now) {
            self.applied_batch.has_new_facts = true;
            self.applied_batch.has_new_view = true;
        }
    }
}
