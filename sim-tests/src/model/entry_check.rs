//! Checks alarms and permissions of log entries before they are applied.

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, Rows};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::alarms::Alarms;
use super::auth::{Auth, Who};
use super::grants::Grants;
use super::{Model, Settings};
use crate::history::Call;

/// Alarms, permissions and keys after the entries so far. Until authentication is enabled, requests
/// are only stored: most runs never need the keys.
#[derive(Debug, Default)]
pub struct Judged {
    alarms: Alarms,
    auth: Auth,
    grants: Grants,
    before: Vec<Call>,
    keys: Option<Model>,
}

impl Judged {
    /// Nothing yet, in a cluster that applies entries by these rules.
    pub fn with_rules(rules: impl Into<ApplyRules>) -> Self {
        Self { auth: Auth::with_rules(rules), ..Self::default() }
    }

    /// Reads a member's store, whose keys are `keys`. `rules` hold if it names none.
    pub fn load(
        store: &Rows,
        keys: Model,
        rules: impl Into<ApplyRules>,
    ) -> Result<Self, StorageFault> {
        let alarms = Alarms::load(store);
        let auth = Auth::load(store, rules.into())?;
        let grants = Grants::load(store)?;
        Ok(Self { alarms, auth, grants, before: Vec::new(), keys: Some(keys) })
    }

    /// The current users and permissions.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// The newest revision, once authentication was enabled.
    pub fn revision(&self) -> Option<i64> {
        self.keys.as_ref().map(Model::revision)
    }

    /// The raised alarms.
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// Like [`Self::take`], for the request in `entry`. Removes from it what was meant for earlier
    /// leases with the same IDs.
    pub fn take_entry(
        &mut self,
        entry: &Entry,
        request: &mut InternalRaftRequest,
    ) -> Result<(), Refusal> {
        if self.auth.apply_rules() >= ApplyRules::GrantIndexes {
            self.grants.strip(entry, request);
        }
        self.take(request)?;
        self.grants.apply(entry.index.get(), request, self.auth.apply_rules());
        Ok(())
    }

    /// Applies the next entry if alarms and permissions allow it, and returns the refusal
    /// otherwise.
    pub fn take(&mut self, request: &InternalRaftRequest) -> Result<(), Refusal> {
        self.alarms.check(request)?;
        let header = request.header.as_ref();
        let who = header.map_or_else(Who::default, |header| Who {
            user: header.username.clone(),
            revision: header.auth_revision,
        });
        let keys = &self.keys;
        let leased = |id| keys.as_ref().map_or_else(Vec::new, |keys| keys.lease_keys(id));
        self.auth.check(&who, request, &leased)?;
        self.alarms.apply(request);
        if let Some(changed) = self.auth.change(request) {
            self.auth = changed?;
            if self.auth.is_enabled && self.keys.is_none() {
                let mut keys = Model::new(Settings::default());
                self.before.drain(..).for_each(|call| drop(keys.apply(&call)));
                self.keys = Some(keys);
            }
        }
        if let Some(call) = Call::from_entry(request.clone()) {
            match &mut self.keys {
                // Refusals for other reasons than auth do not matter here.
                Some(keys) => drop(keys.apply(&call)),
                None => self.before.push(call),
            }
        }
        Ok(())
    }
}
