//! The calls of registrations, and the answers of the model to them.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use rand::RngExt as _;

use super::{TTL, World};
use crate::registry::register::registration::{Call, Outcome};
use crate::registry::state::Change;

impl World {
    pub(super) fn step_agent(&mut self, number: usize) {
        let agent = &mut self.agents[number];
        agent.registration.set_wanted(agent.is_healthy);
        let Some((_, call)) = agent.registration.poll().filter(|it| it.0 <= self.now) else {
            return;
        };
        let (key, arrives) = (agent.key.clone(), !agent.is_cut && !self.rng.random_bool(self.loss));
        let outcome = arrives.then(|| self.execute(key, call));
        let outcome =
            outcome.filter(|_| !self.rng.random_bool(self.loss)).unwrap_or(Outcome::Failed);
        self.agents[number].registration.handle(self.now, call, outcome);
    }

    fn execute(&mut self, key: Bytes, call: Call) -> Outcome {
        let held = self.store.keys.get(&key).map(|kv| kv.lease);
        match call {
            Call::Grant => {
                self.last_lease += 1;
                self.store.leases.insert(self.last_lease, self.now + TTL);
                return Outcome::Granted(self.last_lease);
            }
            Call::Renew(lease) | Call::Put(lease) if !self.store.leases.contains_key(&lease) => {
                return Outcome::LeaseGone;
            }
            Call::Renew(lease) => drop(self.store.leases.insert(lease, self.now + TTL)),
            Call::Read(lease) if held != Some(lease) => return Outcome::KeyDiffers,
            Call::Put(lease) => {
                let value = super::value_of(&key);
                let kv = KeyValue { key: key.clone(), value, lease, ..KeyValue::default() };
                self.watched.iter_mut().for_each(|watched| watched.push(Change::Put(kv.clone())));
                self.store.keys.insert(key, kv);
            }
            Call::Delete(lease) if held == Some(lease) => self.delete(&key),
            Call::Read(_) | Call::Delete(_) => {}
        }
        Outcome::Done
    }
}
