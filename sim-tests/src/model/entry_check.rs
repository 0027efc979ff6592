//! Decides, in the reference model, whether alarms and permissions allow each committed entry.

use quorate_core::error::{Refusal, StorageFault};
use quorate_core::member::ApplyRules;
use quorate_core::storage::{Entry, Rows};
use quorate_proto::etcdserverpb::InternalRaftRequest;

use super::alarms::Alarms;
use super::auth::{Auth, Who};
use super::grants::Grants;
use super::{Model, Settings};
use crate::history::Call;

/// Alarms, permissions and keys after the entries so far. Permission checks need the keys of
/// leases, but most runs never enable authentication. Until it is enabled, the calls are therefore
/// only stored, and the model of the keys is not built.
#[derive(Debug, Default)]
pub struct Judged {
    alarms: Alarms,
    auth: Auth,
    grants: Grants,
    deferred_calls: Vec<Call>,
    keys: Option<Model>,
}

impl Judged {
    /// An empty state, in a cluster that applies entries by these rules.
    pub fn with_rules(rules: impl Into<ApplyRules>) -> Self {
        Self { auth: Auth::with_rules(rules), ..Self::default() }
    }

    /// Reads a member's store, whose keys are `keys`. `rules` are used if the store records none.
    pub fn load(
        store: &Rows,
        keys: Model,
        rules: impl Into<ApplyRules>,
    ) -> Result<Self, StorageFault> {
        let alarms = Alarms::load(store);
        let auth = Auth::load(store, rules.into())?;
        let grants = Grants::load(store)?;
        Ok(Self { alarms, auth, grants, deferred_calls: Vec::new(), keys: Some(keys) })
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

    /// Like [`Self::take`], for the request in `entry`. First removes from the request any revoke
    /// or checkpoint that was meant for an earlier lease with the same ID.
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
                self.deferred_calls.drain(..).for_each(|call| drop(keys.apply(&call)));
                self.keys = Some(keys);
            }
        }
        if let Some(call) = Call::from_entry(request.clone()) {
            match &mut self.keys {
                // Refusals for other reasons than auth do not matter here.
                Some(keys) => drop(keys.apply(&call)),
                None => self.deferred_calls.push(call),
            }
        }
        Ok(())
    }
}
