//! Runs registrations and a registry around a model of a cluster, with seeded faults.

mod agents;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::register::registration::Registration;
use super::state::{Change, Detection, Lease, Name, Policy, Registry, Update, WINDOW, list_served};

const SEEDS: u64 = 100;
const STEP: Duration = Duration::from_millis(100);
const TTL: Duration = Duration::from_secs(6);
const POLICY: Policy = Policy { percent: 50, count_min: 1, duration: Duration::from_secs(90) };

/// Keys, and the times at which leases expire.
#[derive(Clone, Default)]
struct Store {
    keys: BTreeMap<Bytes, KeyValue>,
    leases: BTreeMap<i64, Duration>,
}

struct Agent {
    key: Bytes,
    service: Name,
    registration: Registration,
    is_healthy: bool,
    is_cut: bool,
}

struct World {
    rng: StdRng,
    now: Duration,
    store: Store,
    last_lease: i64,
    agents: Vec<Agent>,
    /// Share of calls and of answers that are lost.
    loss: f64,
    registry: Registry,
    /// The changes on their way to the reader; `None` if it must list.
    watched: Option<Vec<Change>>,
    is_reader_cut: bool,
    /// The meaning of the deletions in its next list.
    detection: Detection,
}

/// The value of a key, whose last part is the number of its host.
fn value_of(key: &[u8]) -> Bytes {
    let number = str::from_utf8(key).unwrap().rsplit('/').next().unwrap();
    format!(r#"{{"host":"192.0.2.{number}"}}"#).into()
}

fn registry() -> Registry {
    Registry::new(vec!["skydns".parse().unwrap()], POLICY)
}

impl World {
    /// Starts instances of a few services at different times, until all are registered.
    fn new(seed: u64) -> Self {
        let mut world = Self {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            store: Store::default(),
            last_lease: 0,
            agents: Vec::new(),
            loss: 0.0,
            registry: registry(),
            watched: None,
            is_reader_cut: false,
            detection: Detection::AfterRestart,
        };
        let count = world.rng.random_range(3..30);
        let services = world.rng.random_range(1..=count);
        for number in 0..count {
            let service = format!("s{}", world.rng.random_range(0..services));
            let key = format!("/skydns/{service}/{number}").into();
            let service = service.parse().unwrap();
            let registration = Registration::new(TTL);
            world.agents.push(Agent {
                key,
                service,
                registration,
                is_healthy: true,
                is_cut: false,
            });
            let pause = STEP * world.rng.random_range(1..8);
            world.run(pause, |_| {});
        }
        world.run(STEP, |_| {});
        world
    }

    fn run(&mut self, time: Duration, mut after_step: impl FnMut(&mut Self)) {
        let until = self.now + time;
        while self.now < until {
            self.now += STEP;
            for (lease, _) in self
                .store
                .leases
                .clone()
                .into_iter()
                .filter(|it| it.1 <= self.now)
                .collect::<Vec<_>>()
            {
                self.revoke(lease);
            }
            (0..self.agents.len()).for_each(|number| self.step_agent(number));
            self.step_reader();
            after_step(self);
        }
    }

    fn revoke(&mut self, lease: i64) {
        self.store.leases.remove(&lease);
        let keys = self.store.keys.values().filter(|kv| kv.lease == lease);
        keys.map(|kv| kv.key.clone()).collect::<Vec<_>>().iter().for_each(|key| self.delete(key));
    }

    fn delete(&mut self, key: &Bytes) {
        if let (Some(_), Some(watched)) = (self.store.keys.remove(key), &mut self.watched) {
            watched.push(Change::Delete(key.clone()));
        }
    }

    fn step_reader(&mut self) {
        if self.is_reader_cut {
            self.watched = None;
            self.detection = Detection::Late;
            return self.registry.handle_time(self.now);
        }
        // A watch may deliver each revision alone.
        let batches = match self.watched.replace(Vec::new()) {
            Some(changes) => changes.into_iter().map(|change| vec![change]).collect(),
            None => vec![self.registry.differences(|_| true, self.store.keys.clone())],
        };
        for changes in batches {
            let left = |id| self.store.leases.get(&id).map(|end| (*end - self.now).as_secs());
            let state = |id| (id, Lease::new(self.now, left(id).map_or(-1, u64::cast_signed)));
            let update = Update { revision: 1, changes, detection: self.detection };
            let leases = self.registry.leases_to_ask(&update).into_iter().map(state).collect();
            self.registry.apply(self.now, update, &leases);
        }
        self.detection = Detection::Prompt;
        self.registry.handle_time(self.now);
        assert!(self.answered().is_superset(&self.stored()), "a key is missing in the answers");
    }

    fn restart_reader(&mut self) {
        let saved = std::mem::replace(&mut self.registry, registry()).save();
        self.registry.load(self.now, saved);
        self.watched = None;
        self.detection = Detection::AfterRestart;
    }

    fn answered(&self) -> BTreeSet<Bytes> {
        let instances = list_served(&[&self.registry], &Name::default());
        let key = |name: &Name| format!("/skydns/{}", name.path().trim_end_matches('/')).into();
        instances.iter().map(|it| key(&it.instance.name)).collect()
    }

    fn stored(&self) -> BTreeSet<Bytes> {
        self.store.keys.keys().cloned().collect()
    }

    fn healthy(&self) -> BTreeSet<Bytes> {
        self.agents.iter().filter(|it| it.is_healthy).map(|it| it.key.clone()).collect()
    }

    fn heal(&mut self) {
        self.loss = 0.0;
        self.is_reader_cut = false;
        self.agents.iter_mut().for_each(|agent| agent.is_cut = false);
    }

    /// Injects a fault now and then. `backup` is a state to which the cluster may be restored.
    fn inject(&mut self, backup: &mut Store) {
        let number = self.rng.random_range(0..self.agents.len());
        let key = self.agents[number].key.clone();
        match self.rng.random_range(0..200) {
            0..4 => self.agents[number].is_healthy ^= true,
            4..8 => self.agents[number].is_cut ^= true,
            8..10 => self.delete(&key),
            10..12 => self.revoke(self.store.keys.get(&key).map_or(0, |kv| kv.lease)),
            12 => self.agents[number].registration = Registration::new(TTL),
            13 => self.is_reader_cut ^= true,
            14 => self.restart_reader(),
            15 => self.loss = self.rng.random_range(0.0..0.6),
            16 => *backup = self.store.clone(),
            17 => {
                self.store = backup.clone();
                self.watched = None;
                self.detection = Detection::Late;
                self.store.leases.values_mut().for_each(|end| *end = self.now + TTL);
            }
            _ => {}
        }
    }
}

#[test]
fn healthy_instances_return_after_any_faults_and_others_leave() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let mut backup = Store::default();
        world.run(TTL * 10, |world| world.inject(&mut backup));
        world.heal();
        world.run(TTL / 2, |_| {});
        assert!(world.stored().is_superset(&world.healthy()), "seed {seed}");
        world.run(TTL, |_| {});
        assert_eq!(world.stored(), world.healthy(), "seed {seed}");
        world.run(POLICY.duration, |world| {
            assert_eq!(world.stored(), world.healthy(), "seed {seed}")
        });
        assert_eq!(world.answered(), world.healthy(), "seed {seed}");
    }
}

#[test]
fn no_answer_is_empty_during_a_partition() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        let count = world.agents.len();
        let cut = world.rng.random_range(1..=count);
        world.agents[..cut].iter_mut().for_each(|agent| agent.is_cut = true);
        world.is_reader_cut = world.rng.random_bool(0.3);
        let check = |world: &mut World| {
            for Agent { service, .. } in &world.agents {
                assert!(
                    world.registry.find(service, false).next().is_some(),
                    "seed {seed}: {service}"
                );
            }
        };
        world.run(TTL * 5, check);
        world.restart_reader();
        world.run(TTL * 5, check);
        assert_eq!(world.stored().len(), count - cut, "seed {seed}");
        world.heal();
        world.run(TTL / 2, check);
        assert_eq!(world.stored().len(), count, "seed {seed}");
        assert_eq!(world.registry.preserved_count(), 0, "seed {seed}");
    }
}

/// Instances die at any time, alone or with a whole host, and others withdraw or return.
#[test]
fn no_dead_instance_is_answered_while_enough_live() {
    let mut deaths = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.run(TTL * 30, |world| {
            let number = world.rng.random_range(0..world.agents.len());
            match world.rng.random_range(0..300) {
                0..3 => world.agents[number].is_cut ^= true,
                3 => world
                    .agents
                    .iter_mut()
                    .skip(number % 3)
                    .step_by(3)
                    .for_each(|it| it.is_cut = true),
                4 => world.agents[number].is_healthy ^= true,
                5 => world.restart_reader(),
                6 => world.heal(),
                _ => {}
            }
            let stored = world.stored();
            let answered = world.answered();
            for dead in world.agents.iter().filter(|it| !stored.contains(&it.key)) {
                let peers = world.agents.iter().filter(|it| it.service == dead.service);
                if 2 * peers.clone().filter(|it| stored.contains(&it.key)).count() >= peers.count()
                {
                    assert!(!answered.contains(&dead.key), "seed {seed}: {:?}", dead.key);
                    deaths += usize::from(dead.is_cut);
                }
            }
        });
    }
    assert!(deaths > 1000, "the oracle had only {deaths} cases");
}

#[test]
fn keys_that_vanish_while_the_reader_is_stopped_are_not_answered() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.is_reader_cut = true;
        for agent in &mut world.agents {
            agent.is_healthy = world.rng.random_bool(0.3);
            agent.is_cut = world.rng.random();
        }
        world.run(TTL * 2, |_| {});
        world.is_reader_cut = false;
        world.restart_reader();
        world.run(TTL, |world| assert_eq!(world.answered(), world.stored(), "seed {seed}"));
    }
}

#[test]
fn withdrawals_take_effect_at_once_however_many() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.run(WINDOW, |world| {
            assert_eq!(world.answered(), world.healthy(), "seed {seed}");
            let number = world.rng.random_range(0..world.agents.len());
            world.agents[number].is_healthy = false;
        });
    }
}
