//! Random walks: members driven by a seed, with every kind of fault.

use std::collections::BTreeMap;
use std::hash::Hasher;

use bytes::Bytes;
use quorate_core::error::Misbehaviour;
use quorate_core::ids::{BarrierId, LogIndex, MemberId};
use quorate_core::input::Role;
use quorate_core::member::{Note, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::storage::Entry;
use quorate_core::time::Duration;
use quorate_proto::raftpb::{self, MessageType as Kind};

use crate::raft_net::{Durable, Net, applied};
use crate::rng::Rng;

struct Walk {
    net: Net,
    rng: Rng,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Committed entries of all members, by index.
    committed: BTreeMap<u64, Entry>,
    /// For each barrier, the highest index committed anywhere when it was asked for.
    asked: BTreeMap<u64, u64>,
    reached: usize,
    hash: u64,
    /// Whether disks are replaced, one after another.
    replaces_disks: bool,
    replaced: usize,
    /// The member that last got a new disk, and the index it must reach before the next one does.
    refilled: (u64, LogIndex),
}

impl Walk {
    fn new(seed: u64, members: u64) -> Self {
        let net =
            Net::new(members, |config| (config.seed, config.snapshot_catchup_entries) = (seed, 4));
        Self {
            net,
            rng: Rng::new(seed),
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
            asked: BTreeMap::new(),
            reached: 0,
            hash: 0,
            replaces_disks: false,
            replaced: 0,
            refilled: (1, LogIndex(0)),
        }
    }

    fn step(&mut self) {
        let members = self.net.members.len() as u64;
        let id = 1 + self.rng.below(members);
        if self.replaces_disks && self.rng.below(100) == 0 {
            return self.replace_disk(id);
        }
        match self.rng.below(100) {
            0..40 => self.move_letter(),
            40..60 => {
                let count = 1 + self.rng.below(3) as usize;
                self.net.persist(id, count);
            }
            60..75 => {
                let ticks = Duration::from_millis(100);
                self.net.elapse(id, ticks);
            }
            75..83 => {
                for _ in 0..=self.rng.below(3) {
                    self.net.propose(id, self.rng.draws, format!("{}", self.rng.draws));
                }
                self.net.drain(id);
            }
            83..88 => {
                let context = BarrierId(self.rng.draws);
                let newest = self.committed.keys().next_back().copied().unwrap_or(0);
                self.asked.insert(context.get(), newest);
                self.net.tell(id, ToReplica::Barrier { context });
            }
            88..92 => self.crash_or_restart(id),
            92..95 => {
                let metadata = self.net.member(id).sync_store();
                if self.net.member(id).replica.is_some() {
                    self.net.tell(id, ToReplica::Synced { metadata });
                }
            }
            95 => self.net.handle(id, ReplicaInput::TransferLeader { to: None, why: "a test" }),
            96 => {
                let to = MemberId(1 + self.rng.below(members));
                self.net.handle(id, ReplicaInput::Unreachable { to });
                if self.rng.below(2) == 0 {
                    self.net.handle(id, ReplicaInput::ConnectionRefused { by: to });
                }
            }
            97 => {
                let is_held = self.net.member(id).holds_applied;
                self.net.member(id).holds_applied = !is_held;
                let index = self.net.member(id).applied.index;
                if is_held && self.net.member(id).replica.is_some() {
                    self.net.tell(id, applied(index));
                }
            }
            _ => {
                let other = 1 + self.rng.below(members);
                if !self.net.cut.remove(&(id, other)) && self.net.cut.len() < 3 {
                    self.net.cut.insert((id, other));
                }
            }
        }
        self.look();
    }

    /// Replaces a disk, if all other members have their data: what a majority forgets is lost.
    fn replace_disk(&mut self, id: u64) {
        let (last, until) = self.refilled;
        let is_filled = last == id || self.net.member(last).durable.last() >= until;
        let mut others = self.net.members.iter().filter(|(other, _)| **other != id);
        if is_filled && others.all(|(_, member)| member.durable.has_data()) {
            let newest = self.committed.keys().next_back().copied().unwrap_or(0);
            let until = if last == id { until.max(LogIndex(newest)) } else { LogIndex(newest) };
            self.refilled = (id, until);
            self.replaced += usize::from(self.net.member(id).durable.has_data());
            let is_new = self.rng.below(2) == 0;
            self.net.replace_disk(id, is_new);
        }
    }

    /// Delivers a message, delivers it twice, or loses it.
    fn move_letter(&mut self) {
        let waiting = self.net.letters.len();
        if waiting == 0 {
            return;
        }
        // Mostly one of the oldest few: order on one link is usually kept.
        let at = self.rng.below(waiting.min(4) as u64) as usize;
        let letter = self.net.letters.remove(at).expect("within");
        match self.rng.below(20) {
            0 => self.net.lose(&letter),
            1 => {
                self.net.letters.push_back(letter.clone());
                self.net.deliver(letter);
            }
            _ => self.net.deliver(letter),
        }
    }

    fn crash_or_restart(&mut self, id: u64) {
        if self.net.member(id).replica.is_none() {
            self.net.start(id);
        } else if self.rng.below(3) == 0 {
            self.net.crash(id);
        }
    }

    fn look(&mut self) {
        let mut without_data = Vec::new();
        for (id, output) in std::mem::take(&mut self.net.seen) {
            let mut hasher = std::hash::DefaultHasher::new();
            hasher.write_u64(self.hash);
            hasher.write(format!("{id} {output:?}").as_bytes());
            self.hash = hasher.finish();
            match output {
                ReplicaOutput::ToState(ToState::Role(Role { term, is_leader: true, .. })) => {
                    let leader = *self.leaders.entry(term.get()).or_insert(id);
                    assert_eq!(leader, id, "two leaders in term {term}");
                }
                ReplicaOutput::ToState(ToState::Committed { entries }) => {
                    for entry in entries {
                        let index = entry.index.get();
                        let known = self.committed.entry(index).or_insert_with(|| entry.clone());
                        assert_eq!(*known, entry, "two entries committed at {index}");
                    }
                }
                ReplicaOutput::ToState(ToState::BarrierReached { context, index }) => {
                    let newest = self.asked[&context.get()];
                    assert!(index >= LogIndex(newest), "a stale read: {index} < {newest}");
                    self.reached += 1;
                }
                // Late answers of a removed member, or to one whose new disk names nobody yet.
                ReplicaOutput::Misbehaved { how: Misbehaviour::Stranger, .. }
                    if self.net.members.len() == 4
                        || self.replaced > 0 && self.refilled.0 == id => {}
                ReplicaOutput::Misbehaved { how, .. } => panic!("{how:?} between honest members"),
                ReplicaOutput::Note(Note::DataLost { .. }) => without_data.push(id),
                _ => {}
            }
        }
        // A shell that asks the other members learns that none has served yet.
        for id in without_data.into_iter().filter(|_| !self.replaces_disks) {
            self.net.handle(id, ReplicaInput::NeverServed);
        }
    }

    /// Ends all faults: all members must agree on everything that was committed.
    fn heal(&mut self) {
        self.net.cut.clear();
        let ids: Vec<u64> = self.net.members.keys().copied().collect();
        for &id in &ids {
            self.net.member(id).holds_applied = false;
            if self.net.member(id).replica.is_none() {
                self.net.start(id);
            }
            let index = self.net.member(id).applied.index;
            self.net.tell(id, applied(index));
        }
        self.net.run(100);
        self.look();
        let newest = *self.committed.keys().next_back().expect("something was committed");
        for id in ids {
            let member = self.net.member(id);
            assert_eq!(member.applied.index.get(), newest, "member {id} did not catch up");
            assert!(member.data.iter().eq(&self.committed), "member {id} holds something else");
        }
    }
}

fn walk(seed: u64, members: u64, steps: usize) -> Walk {
    let mut walk = Walk::new(seed, members);
    for _ in 0..steps {
        walk.step();
    }
    walk
}

#[test]
fn three_members_agree_whatever_happens() {
    let mut reached = 0;
    for seed in 0..60 {
        let mut walk = walk(seed, 3, 3_000);
        walk.heal();
        reached += walk.reached;
    }
    assert!(reached > 100, "too few barriers were reached to prove anything: {reached}");
}

#[test]
fn five_members_agree_whatever_happens() {
    for seed in 1_000..1_020 {
        walk(seed, 5, 4_000).heal();
    }
}

#[test]
fn nothing_committed_is_lost_with_a_disk() {
    let mut replaced = 0;
    for seed in 3_000..3_060 {
        let mut walk = Walk::new(seed, [3, 5, 2, 3][seed as usize % 4]);
        walk.replaces_disks = true;
        for _ in 0..30 {
            (0..100).for_each(|_| walk.step());
            // Long enough for a snapshot, if there is a leader.
            walk.net.run(8);
            walk.look();
        }
        walk.heal();
        replaced += walk.replaced;
    }
    assert!(replaced > 100, "too few disks were replaced to prove anything: {replaced}");
}

/// Such members cannot be told from those that lost their data: they start all the same.
#[test]
fn members_of_a_new_cluster_begin_though_they_may_have_served() {
    for seed in 4_000..4_040 {
        let mut walk = Walk::new(seed, [3, 5, 2, 1][seed as usize % 4]);
        for id in 1..=walk.net.members.len() as u64 {
            walk.net.crash(id);
            let member = walk.net.member(id);
            member.durable = Durable::default();
            member.config.has_served = true;
            walk.net.start(id);
        }
        (0..1_000).for_each(|_| walk.step());
        walk.heal();
    }
}

#[test]
fn one_member_agrees_with_itself() {
    for seed in 2_000..2_010 {
        let mut walk = walk(seed, 1, 2_000);
        walk.net.cut.clear();
        walk.heal();
    }
}

#[test]
fn the_same_seed_gives_the_same_outputs() {
    for seed in 0..3 {
        let first = walk(seed, 3, 3_000).hash;
        assert_eq!(first, walk(seed, 3, 3_000).hash);
        assert_ne!(first, walk(seed + 100, 3, 3_000).hash);
    }
}

/// The attacked member's state: the most effective false messages are close to it.
#[derive(Default)]
struct Truth {
    term: u64,
    last: u64,
    last_term: u64,
    committed: u64,
}

impl Truth {
    fn learn(&mut self, output: &ReplicaOutput) {
        match output {
            ReplicaOutput::ToState(ToState::Role(role)) => self.term = role.term.get(),
            ReplicaOutput::ToState(ToState::CommitIndex { index }) => self.committed = index.get(),
            ReplicaOutput::Persist(batch) => {
                if let Some(metadata) = &batch.snapshot {
                    self.last = metadata.index.get();
                    self.last_term = metadata.term.get();
                }
                if let Some(entry) = batch.entries.last() {
                    self.last = entry.index.get();
                    self.last_term = entry.term.get();
                }
            }
            _ => {}
        }
    }
}

fn some_number(walk: &mut Walk, near: u64) -> u64 {
    let near = near.min(1 << 63);
    match walk.rng.below(40) {
        0 => u64::MAX,
        1 => 1 << 62,
        2 => (1 << 62) + 1,
        3 => walk.rng.below(1 << 20),
        4..6 => 0,
        6..12 => walk.rng.below(near + 2),
        12..20 => near + walk.rng.below(3),
        _ => near,
    }
}

fn some_entries(walk: &mut Walk, message: &raftpb::Message) -> Vec<raftpb::Entry> {
    let mut after = message.index;
    let mut term = message.log_term;
    let mut entries = Vec::new();
    for _ in 0..walk.rng.below(4) {
        let is_sound = walk.rng.below(12) > 0;
        after = if is_sound { after.saturating_add(1) } else { some_number(walk, after) };
        term = if is_sound { term.max(1) } else { some_number(walk, term) };
        entries.push(raftpb::Entry {
            r#type: walk.rng.below(12).saturating_sub(9) as i32 - i32::from(!is_sound),
            term,
            index: after,
            data: Bytes::from(vec![walk.rng.draws as u8; walk.rng.below(20) as usize]),
        });
    }
    entries
}

fn some_conf_state(walk: &mut Walk) -> raftpb::ConfState {
    let mut conf = raftpb::ConfState { voters: vec![1, 2, 3], ..raftpb::ConfState::default() };
    let mut ids = |most| (0..walk.rng.below(most)).map(|_| walk.rng.below(5)).collect::<Vec<_>>();
    match ids(4).len() {
        0 => (conf.voters, conf.learners) = (ids(5), ids(3)),
        1 => (conf.voters_outgoing, conf.learners_next) = (ids(3), ids(2)),
        2 => conf.learners = vec![4],
        _ => {}
    }
    conf.auto_leave = walk.rng.below(6) == 0;
    conf
}

fn some_message(walk: &mut Walk, truth: &Truth, from: u64, to: u64) -> raftpb::Message {
    let kind = walk.rng.below(21) as i32 - 1;
    let is_termless = kind == Kind::MsgReadIndex as i32;
    let snapshot = (walk.rng.below(3) > 0).then(|| raftpb::Snapshot {
        data: Bytes::new(),
        metadata: (walk.rng.below(8) > 0).then(|| raftpb::SnapshotMetadata {
            conf_state: (walk.rng.below(8) > 0).then(|| some_conf_state(walk)),
            index: some_number(walk, truth.last),
            term: some_number(walk, truth.term),
        }),
    });
    let mut message = raftpb::Message {
        r#type: kind,
        to,
        from,
        term: if is_termless { 0 } else { some_number(walk, truth.term) },
        log_term: some_number(walk, truth.last_term),
        index: some_number(walk, truth.last),
        commit: some_number(walk, truth.committed),
        snapshot,
        reject: walk.rng.below(2) == 0,
        reject_hint: some_number(walk, truth.last),
        context: Bytes::from_static([&b""[..], b"CampaignTransfer"][walk.rng.below(2) as usize]),
        request_snapshot: if walk.rng.below(8) == 0 { some_number(walk, truth.last) } else { 0 },
        priority: some_number(walk, 0) as i64,
        commit_term: some_number(walk, truth.term),
        ..raftpb::Message::default()
    };
    message.entries = some_entries(walk, &message);
    message
}

/// One member gets only false messages, from members and strangers. It may believe them, but must
/// not panic, halt, or hand out anything twice.
fn hear_lies(seed: u64, members: u64) -> Heard {
    let mut walk = Walk::new(seed, members);
    if members == 0 {
        walk.net.add(1, &[], |config| config.seed = seed);
    }
    walk.net.run(30);
    let mut heard = Heard::default();
    let mut truth = Truth::default();
    walk.net.seen.iter().filter(|(id, _)| *id == 1).for_each(|(_, output)| truth.learn(output));
    for _ in 0..1_500 {
        let from = 1 + walk.rng.below(5);
        let message = some_message(&mut walk, &truth, from, 1);
        if let Some(metadata) = message.snapshot.as_ref().and_then(|s| s.metadata.as_ref()) {
            let lies = BTreeMap::new();
            walk.net.member(1).snapshots.insert(metadata.index, lies);
        }
        walk.net.inject(1, message);
        match walk.rng.below(8) {
            0 => walk.net.persist(1, 5),
            1 => walk.net.elapse(1, Duration::from_millis(300)),
            2 => {
                walk.net.submit(1, 1, "x");
            }
            3 => walk.net.tell(1, ToReplica::Barrier { context: BarrierId(walk.rng.draws) }),
            _ => {}
        }
        for (_, output) in walk.net.seen.drain(..) {
            truth.learn(&output);
            match output {
                ReplicaOutput::Misbehaved { .. } => heard.refused += 1,
                ReplicaOutput::Persist(batch) if batch.snapshot.is_some() => heard.snapshots += 1,
                ReplicaOutput::ToState(ToState::Role(role)) if role.is_leader => {
                    heard.leaderships += 1
                }
                ReplicaOutput::ToState(ToState::Committed { entries }) => {
                    heard.entries += entries.len()
                }
                _ => {}
            }
        }
        walk.net.letters.clear();
    }
    heard
}

/// Effects of the false messages.
#[derive(Debug, Default)]
struct Heard {
    refused: usize,
    snapshots: usize,
    leaderships: usize,
    entries: usize,
}

#[test]
fn forged_messages_cause_no_panic() {
    let mut all = Heard::default();
    for seed in 0..200 {
        let heard = hear_lies(seed, [0, 1, 3, 5][seed as usize % 4]);
        assert!(heard.refused > 200, "too few lies were refused: {heard:?}");
        all.snapshots += heard.snapshots;
        all.leaderships += heard.leaderships;
        all.entries += heard.entries;
    }
    let reaches_deep = all.snapshots > 100 && all.leaderships > 100 && all.entries > 100;
    assert!(reaches_deep, "lies never reached what they could break: {all:?}");
}

#[test]
fn members_agree_across_membership_changes() {
    use raftpb::ConfChangeType as Change;
    let mut walk = Walk::new(5, 3);
    walk.net.run(30);
    walk.net.add(4, &[], |_| ());
    let leader = |walk: &Walk| *walk.leaders.values().next_back().expect("a leader");
    let mut change = |kind, id| {
        walk.look();
        let to = leader(&walk);
        walk.net.change(to, kind, id);
        walk.net.run(20);
        walk.look();
        walk.net.member(to).applied.conf_state.clone()
    };
    assert_eq!(change(Change::ConfChangeAddLearnerNode, 4).learners, [4]);
    assert_eq!(change(Change::ConfChangeAddNode, 4).voters, [1, 2, 3, 4]);
    let state = change(Change::ConfChangeUpdateNode, 4);
    assert_eq!((state.voters.len(), state.learners.len()), (4, 0));
    assert_eq!(change(Change::ConfChangeRemoveNode, 4).voters, [1, 2, 3]);
    let first = leader(&walk);
    let before = walk.net.seen.len();
    walk.net.change(first, Change::ConfChangeRemoveNode, first);
    walk.net.run(60);
    walk.net.handle(first, ReplicaInput::Removed);
    // A member that was told so keeps running for five election timeouts, of ten ticks each.
    walk.net.run(60);
    let removed =
        |(id, output): &&(u64, ReplicaOutput)| *id == first && *output == ReplicaOutput::Removed;
    assert_eq!(walk.net.seen[before..].iter().filter(removed).count(), 1);
    walk.look();
    assert_ne!(leader(&walk), first, "the others go on");
}
