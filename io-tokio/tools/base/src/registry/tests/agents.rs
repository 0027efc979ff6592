//! The calls of registrations, and the answers of the model to them.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use rand::RngExt as _;

use super::{SEEDS, STEP, TTL, World};
use crate::registry::register::registration::{Call, Outcome, Registration, is_renewed};
use crate::registry::state::Change;

impl World {
    pub(super) fn step_agent(&mut self, number: usize) {
        let agent = &mut self.agents[number];
        agent.registration.set_wanted(agent.is_healthy);
        let Some((_, call)) = agent.registration.poll().filter(|it| it.0 <= self.now) else {
            return;
        };
        let key = agent.key.clone();
        let arrives = !agent.is_cut && !self.rng.random_bool(self.loss);
        let outcome = arrives.then(|| self.execute(key, call));
        let outcome =
            outcome.filter(|_| !self.rng.random_bool(self.loss)).unwrap_or(Outcome::Failed);
        self.agents[number].registration.handle(self.now, call, outcome);
        // A new instance is registered after two steps, which the start of a world relies on.
        if matches!(outcome, Outcome::Granted(_)) {
            self.step_agent(number);
        }
    }

    fn execute(&mut self, key: Bytes, call: Call) -> Outcome {
        let held = self.store.keys.get(&key).map(|kv| kv.lease);
        match call {
            Call::Grant => {
                self.last_lease += 1;
                self.store.leases.insert(self.last_lease, self.now + TTL);
                return Outcome::Granted(self.last_lease);
            }
            Call::Put { found, .. } if held.unwrap_or(0) != found => return Outcome::Conflict,
            Call::Renew(lease) | Call::Put { lease, .. }
                if !self.store.leases.contains_key(&lease) =>
            {
                return Outcome::LeaseGone;
            }
            Call::Renew(lease) => drop(self.store.leases.insert(lease, self.now + TTL)),
            Call::Read(lease) if held != Some(lease) => {
                let found = held.unwrap_or(0);
                let seconds = |time: Duration| time.as_secs().cast_signed();
                let left = self.store.leases.get(&found).map_or(-1, |end| seconds(*end - self.now));
                return Outcome::KeyDiffers { found, is_renewed: is_renewed(left, seconds(TTL)) };
            }
            Call::Put { lease, .. } => {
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

/// Makes the second agent a new process that wants the key of the first.
fn start_successor(world: &mut World) -> Bytes {
    world.agents[1].key = world.agents[0].key.clone();
    world.agents[1].registration = Registration::new(TTL);
    world.agents[1].key.clone()
}

#[test]
fn successor_keeps_the_key_and_its_predecessor_returns_without_a_gap() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let key = start_successor(&mut world);
        let holder = |world: &World| world.store.keys.get(&key).map(|kv| kv.lease);
        let old = holder(&world);
        world.run(STEP * 2, |_| {});
        let new = holder(&world);
        assert_ne!(new, old, "seed {seed}");
        let overlap = TTL + STEP * world.rng.random_range(0..60);
        world.run(overlap, |world| assert_eq!(holder(world), new, "seed {seed}"));
        world.agents[1].is_cut = true;
        world.run(TTL * 2, |world| assert!(holder(world).is_some(), "seed {seed}"));
        assert_eq!(holder(&world), old, "seed {seed}");
        world.heal();
        world.run(TTL / 2, |_| {});
        world.agents[0].is_healthy = false;
        world.run(TTL, |world| {
            assert!(holder(world).is_some_and(|it| Some(it) != old), "seed {seed}");
        });
    }
}

#[test]
fn two_processes_agree_on_one_holder_after_any_faults() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let mut backup = super::Store::default();
        let key = start_successor(&mut world);
        world.run(TTL * 10, |world| world.inject(&mut backup));
        world.heal();
        world.agents.iter_mut().for_each(|agent| agent.is_healthy = true);
        world.run(TTL * 2, |_| {});
        let holder = world.store.keys[&key].lease;
        world.run(TTL * 2, |world| assert_eq!(world.store.keys[&key].lease, holder, "seed {seed}"));
    }
}
