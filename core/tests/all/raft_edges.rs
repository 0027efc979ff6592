//! A replica at its limits, and with peers and shells that break the protocol.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::Machine;
use quorate_core::config::Peer;
use quorate_core::ids::{LogIndex, MemberId, Term};
use quorate_core::limits;
use quorate_core::member::{
    Config, Note, Replica, ReplicaInput, ReplicaOutput, Snapshot, ToReplica, ToState,
};
use quorate_core::storage::{Entry, EntryKind, HardState, LogContents, SnapshotMetadata};
use quorate_core::time::{Duration, Time};
use quorate_proto::raftpb::{self, ConfChange, ConfChangeType, ConfState, MessageType};

use crate::raft_net::{Net, TICK, applied, snapshot_taken};

fn alone() -> Net {
    let mut net = Net::new(1, |config| config.log_bytes_max = 1 << 20);
    net.settle();
    net.seen.clear();
    net
}

fn propose(net: &mut Net, count: usize, bytes: usize) {
    for _ in 0..count {
        let data = Bytes::from(vec![7; bytes]);
        net.propose(1, 1, data);
    }
    net.drain(1);
    net.settle();
}

fn committed(net: &Net) -> Vec<u64> {
    let indexes = |(_, output): &(u64, ReplicaOutput)| match output {
        ReplicaOutput::ToState(ToState::Committed { entries }) => {
            entries.iter().map(|entry| entry.index.get()).collect()
        }
        _ => Vec::new(),
    };
    net.seen.iter().flat_map(indexes).collect()
}

#[test]
fn a_learner_that_has_caught_up_is_known_at_once() {
    let (mut net, leader) = Net::led(2, |_| {});
    net.add(3, &[], |_| {});
    net.change(leader, ConfChangeType::ConfChangeAddLearnerNode, 3);
    // Without a tick: the client that added the learner may promote it now.
    net.settle();
    let in_sync = |(_, output): &(u64, ReplicaOutput)| match output {
        ReplicaOutput::ToState(ToState::Followers(followers)) => Some(followers.in_sync.clone()),
        _ => None,
    };
    assert_eq!(net.seen.iter().rev().find_map(in_sync), Some((1..=3).map(MemberId).collect()));
}

/// Its leader is gone, and with it the snapshot: nobody but this member can elect the next one.
#[test]
fn a_member_that_waits_for_a_snapshot_votes_when_its_leader_is_silent() {
    let (mut net, leader) = Net::led(2, |_| {});
    net.crash(leader);
    net.tell(3 - leader, ToReplica::WantSnapshot);
    net.start(leader);
    net.run(60);
    assert!(net.member(leader).role.is_leader);
}

#[test]
fn member_that_waits_for_a_snapshot_lets_its_leader_commit() {
    for has_new_term in [false, true] {
        let (mut net, leader) = Net::led(2, |_| {});
        let follower = 3 - leader;
        net.cut.insert((follower, leader));
        net.submit(leader, 1, "unacknowledged");
        net.settle();
        net.tell(follower, ToReplica::WantSnapshot);
        net.cut.clear();
        if has_new_term {
            net.crash(leader);
            net.start(leader);
        }
        net.run(100);
        let mut entries = net.member(leader).data.values();
        assert!(entries.any(|it| it.data == "unacknowledged"), "{has_new_term}");
    }
}

/// A client that writes through a follower waits for the failed transfer, not for a time-out.
#[test]
fn proposal_forwarded_during_a_stalled_transfer_is_proposed_later() {
    let (mut net, leader) = Net::led(3, |_| {});
    let successor = leader % 3 + 1;
    let writer = (leader + 1) % 3 + 1;
    let term = net.member(leader).role.term;
    net.cut.insert((leader, successor));
    net.handle(
        leader,
        ReplicaInput::TransferLeader { to: Some(MemberId(successor)), why: "a test" },
    );
    net.submit(writer, 1, "passed on");
    net.settle();
    let has_it = |net: &mut Net| net.member(leader).data.values().any(|it| it.data == "passed on");
    assert!(!has_it(&mut net));
    net.run(12);
    assert!(has_it(&mut net));
    assert_eq!(net.member(leader).role.term, term, "it went on leading");
}

#[test]
fn committed_bytes_wait_for_apply() {
    let mut net = alone();
    net.member(1).holds_applied = true;
    for _ in 0..60 {
        propose(&mut net, 1, 1 << 20);
    }
    let handed_out = committed(&net);
    assert_eq!(handed_out, (3..3 + limits::APPLY_BYTES_MAX / (1 << 20)).collect::<Vec<_>>());
    net.tell(1, applied(LogIndex(*handed_out.last().unwrap())));
    assert_eq!(committed(&net), (3..=62).collect::<Vec<_>>());
}

#[test]
fn committed_bytes_wait_for_the_store() {
    let mut net = alone();
    for _ in 0..40 {
        propose(&mut net, 1, 1 << 20);
    }
    let metadata = net.member(1).sync_store();
    for _ in 0..80 {
        propose(&mut net, 1, 1 << 20);
    }
    assert_eq!(committed(&net).len(), 64, "all are applied, but none is stored");
    net.tell(1, ToReplica::Synced { metadata });
    assert_eq!(committed(&net).len(), 64 + 40, "as many as were stored");
}

#[test]
fn committed_entries_wait_for_apply() {
    let mut net = alone();
    net.member(1).holds_applied = true;
    let many = limits::APPLY_GAP_MAX as usize;
    propose(&mut net, many, 1);
    propose(&mut net, many, 1);
    assert_eq!(committed(&net).len(), many);
    net.tell(1, applied(LogIndex(5)));
    assert_eq!(committed(&net).len(), many + 3, "as many as were applied");
    net.tell(1, applied(LogIndex(5 + many as u64)));
    assert_eq!(committed(&net), (3..=(2 + 2 * many as u64)).collect::<Vec<_>>());
}

#[test]
fn a_large_log_is_cut_before_its_time() {
    let mut net = alone();
    for _ in 0..8 {
        propose(&mut net, 1, 300 << 10);
    }
    let metadata = net.member(1).sync_store();
    assert_eq!(metadata.index, LogIndex(10));
    net.tell(1, ToReplica::Synced { metadata });
    let cuts = net.seen.iter().filter_map(|(_, output)| match output {
        ReplicaOutput::Cut { metadata } => {
            Some((metadata.index, metadata.conf_state.voters.clone()))
        }
        _ => None,
    });
    assert_eq!(cuts.collect::<Vec<_>>(), [(LogIndex(7), vec![1])], "three of 300 KiB stay");
}

fn outputs(replica: &mut Replica) -> Vec<ReplicaOutput> {
    std::iter::from_fn(|| replica.poll_output()).collect()
}

fn config() -> Config {
    let mut config = Config::default();
    config.member = MemberId(1);
    config
}

fn snapshot_metadata(index: u64) -> SnapshotMetadata {
    let conf_state = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
    SnapshotMetadata { index: LogIndex(index), term: Term(2), conf_state }
}

fn contents(start: u64, last: u64, commit: u64) -> LogContents {
    let entry = |index| Entry { term: Term(2), index: LogIndex(index), ..Entry::default() };
    LogContents {
        metadata: if start == 0 { SnapshotMetadata::default() } else { snapshot_metadata(start) },
        hard_state: HardState { term: Term(2), vote: 0, commit: LogIndex(commit) },
        entries: (start + 1..=last).map(entry).collect(),
    }
}

fn open(stored: u64, log: LogContents) -> Result<Replica, String> {
    Replica::open(&config(), snapshot_metadata(stored), log, Time::ZERO).map_err(|fault| fault.what)
}

#[test]
fn shell_contract_violation_halts_the_member() {
    let without_voters =
        SnapshotMetadata { conf_state: ConfState::default(), ..snapshot_metadata(10) };
    let breaches = [
        ReplicaInput::Persisted { number: 1 },
        ReplicaInput::FromState(applied(LogIndex(21))),
        ReplicaInput::FromState(ToReplica::Synced { metadata: snapshot_metadata(21) }),
        ReplicaInput::FromState(snapshot_taken(without_voters)),
    ];
    for breach in breaches {
        let mut replica = open(10, contents(5, 20, 20)).unwrap();
        assert_eq!(outputs(&mut replica).len(), 4, "end of the log, role, entries, commit index");
        replica.handle(Time::ZERO, breach.clone());
        let after = outputs(&mut replica);
        assert!(matches!(after[..], [ReplicaOutput::Halt(_)]), "{breach:?}: {after:?}");
        replica.handle(Time::ZERO, ReplicaInput::FromState(applied(LogIndex(11))));
        replica.handle_timeout(Time(u64::MAX));
        assert_eq!((outputs(&mut replica), replica.poll_timeout()), (vec![], None));
    }
}

#[test]
fn log_and_store_must_fit() {
    let refused = |stored, log| open(stored, log).err().unwrap();
    assert_eq!(
        refused(10, contents(11, 20, 20)),
        "the log and the store: the log begins after the store ends"
    );
    assert_eq!(
        refused(10, contents(5, 20, 21)),
        "the log and the store: the log ends before what was committed"
    );
    let mut gap = contents(5, 20, 20);
    gap.entries.remove(3);
    assert_eq!(refused(10, gap), "the log and the store: entries do not follow one another");
    let impossible = SnapshotMetadata { conf_state: ConfState::default(), ..snapshot_metadata(10) };
    let refused = Replica::open(&config(), impossible, contents(5, 20, 20), Time::ZERO).err();
    assert_eq!(refused.unwrap().what, "the stored raft configuration is invalid");
}

#[test]
fn a_log_that_ends_before_the_store_starts_over() {
    // A crash happened after a snapshot was installed in the store, before the log started over.
    let mut replica = open(30, contents(5, 20, 15)).unwrap();
    assert!(
        outputs(&mut replica)
            .contains(&ReplicaOutput::ToState(ToState::CommitIndex { index: LogIndex(30) }))
    );
    // The store may be ahead of the commit index on disk: nothing is handed out twice.
    let mut replica = open(20, contents(5, 22, 15)).unwrap();
    let all = outputs(&mut replica);
    assert!(
        !all.iter()
            .any(|output| matches!(output, ReplicaOutput::ToState(ToState::Committed { .. })))
    );
    assert!(all.contains(&ReplicaOutput::ToState(ToState::CommitIndex { index: LogIndex(20) })));
}

/// The second-to-last change is committed, or the last would not have been proposed; but the last
/// may still be replaced.
#[test]
fn commit_index_implied_by_two_conf_changes_is_persisted_first() {
    let mut log = contents(5, 22, 10);
    for place in [10, 14] {
        let data = ConfChange { node_id: 2, ..ConfChange::default() }.encode_to_vec().into();
        let entry = &mut log.entries[place];
        entry.kind = EntryKind::ConfChange;
        entry.data = data;
    }
    let mut replica = open(10, log).unwrap();
    let all = outputs(&mut replica);
    let kept = all.iter().find_map(|output| match output {
        ReplicaOutput::Persist(batch) => Some(batch.hard_state?.commit),
        _ => None,
    });
    assert_eq!(kept, Some(LogIndex(16)));
    let is_handed_out = |output: &ReplicaOutput| {
        matches!(output, ReplicaOutput::ToState(ToState::Committed { .. }))
    };
    assert!(!all.iter().any(is_handed_out));
    replica.handle(Time::ZERO, ReplicaInput::Persisted { number: 1 });
    assert!(outputs(&mut replica).iter().any(is_handed_out));
}

#[test]
fn a_disk_that_never_answers_stops_nothing_else() {
    let mut net = Net::new(3, |_| ());
    net.run(20);
    net.member(1).hangs = true;
    net.seen.clear();
    for _ in 0..100 {
        net.submit(2, 1, "x");
        net.run(1);
    }
    assert_eq!(net.member(2).applied.index, LogIndex(104));
    assert_eq!(net.member(1).applied.index, LogIndex(4));
    let changed = |(_, output): &(u64, ReplicaOutput)| {
        matches!(output, ReplicaOutput::ToState(ToState::Role(_)))
    };
    assert!(!net.seen.iter().any(changed), "nobody lost the leader");
    net.member(1).hangs = false;
    net.run(1);
    assert_eq!(net.member(1).applied.index, LogIndex(104));
}

#[test]
fn other_members_serve_writes_within_two_election_timeouts_of_a_hang() {
    for seed in 0..50 {
        let (mut net, old) = Net::led(3, |config| config.seed = seed);
        net.member(old).hangs = true;
        let other = 1 + old % 3;
        net.submit(old, 1, "x");
        net.run(1);
        let election_timeout = net.member(old).config.election_timeout;
        let ticks = (2 * election_timeout).as_millis() / TICK.as_millis() - 1;
        net.run(ticks as usize - 1);
        let before = net.member(other).applied.index;
        net.submit(other, 2, "x");
        net.run(1);
        assert_eq!(net.member(other).applied.index, before.next(), "seed {seed}");
    }
}

#[test]
fn timers_have_names_and_wake_in_order() {
    let mut net = alone();
    let wake = |net: &mut Net| net.member(1).replica.as_ref().unwrap().poll_timeout().unwrap();
    assert_eq!((wake(&mut net).at, wake(&mut net).timer), (Time::ZERO + TICK, "tick"));
    net.member(1).config.election_timeout = Duration::from_secs(1);
    net.member(1).hangs = true;
    propose(&mut net, 1, 1);
    net.elapse(1, Duration::from_millis(450));
    assert_eq!(wake(&mut net).timer, "tick");
    net.elapse(1, Duration::from_millis(500));
    let noted = |(_, output): &(u64, ReplicaOutput)| matches!(output, ReplicaOutput::Note(_));
    assert_eq!(net.seen.iter().filter(|seen| noted(seen)).count(), 1, "log stalled, once");
}

/// A cluster of three, one of which runs etcd. Returns the leader and both followers.
fn beside_etcd(is_led_by_etcd: bool) -> (Net, u64, u64, u64) {
    let (mut net, leader) = Net::led(3, |_| {});
    let one = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let members = vec![MemberId(if is_led_by_etcd { leader } else { other })];
    for id in 1..=3 {
        net.handle(id, ReplicaInput::EtcdMembers { members: members.clone() });
    }
    net.seen.clear();
    (net, leader, one, other)
}

#[test]
fn proposals_of_etcd_members_count_for_the_present_term() {
    let (mut net, leader, ours, of_etcd) = beside_etcd(false);
    for (from, is_taken) in [(ours, false), (of_etcd, true)] {
        let data = Bytes::from(format!("from {from}"));
        let message = raftpb::Message {
            r#type: raftpb::MessageType::MsgProp as i32,
            from,
            to: leader,
            entries: vec![raftpb::Entry { data: data.clone(), ..raftpb::Entry::default() }],
            ..raftpb::Message::default()
        };
        net.inject(leader, message);
        net.settle();
        assert_eq!(net.member(ours).data.values().any(|entry| entry.data == data), is_taken);
    }
}

#[test]
fn the_context_of_a_heartbeat_comes_back_unchanged() {
    let (mut net, leader, ours, _) = beside_etcd(true);
    for context in [Bytes::new(), Bytes::from_static(b"12345678")] {
        let message = raftpb::Message {
            r#type: raftpb::MessageType::MsgHeartbeat as i32,
            from: leader,
            to: ours,
            term: net.member(ours).role.term.get(),
            context: context.clone(),
            ..raftpb::Message::default()
        };
        net.seen.clear();
        net.inject(ours, message);
        let answers = net.seen.iter().filter_map(|(_, output)| match output {
            ReplicaOutput::Send { message, .. } => {
                Some((message.r#type(), message.context.clone()))
            }
            _ => None,
        });
        let answers: Vec<_> = answers.collect();
        assert_eq!(answers, [(raftpb::MessageType::MsgHeartbeatResp, context)]);
    }
}

#[test]
fn a_leader_that_runs_etcd_is_never_asked_for_a_snapshot() {
    let (mut net, leader, ours, _) = beside_etcd(true);
    net.tell(ours, ToReplica::WantSnapshot);
    net.submit(leader, 1, "it goes on");
    net.run(20);
    let has_asked = |net: &Net| {
        net.seen.iter().any(|(id, output)| match output {
            ReplicaOutput::Send { message, .. } => *id == ours && message.request_snapshot != 0,
            _ => false,
        })
    };
    assert!(!has_asked(&net));
    assert!(net.member(ours).data.values().any(|entry| entry.data == "it goes on"));
    let note = ReplicaOutput::Note(Note::NoSnapshot { leader: MemberId(leader) });
    assert_eq!(net.seen.iter().filter(|(_, output)| *output == note).count(), 1);
    // The same leader, if it is one of ours.
    net.handle(ours, ReplicaInput::EtcdMembers { members: Vec::new() });
    net.run(20);
    assert!(has_asked(&net));
}

#[test]
fn leader_that_wants_a_snapshot_hands_over() {
    let (mut net, leader, ..) = beside_etcd(false);
    net.tell(leader, ToReplica::WantSnapshot);
    net.settle();
    assert!(!net.member(leader).role.is_leader);
}

#[test]
fn pending_snapshot_request_is_not_sent_to_a_new_etcd_leader() {
    for kind in [raftpb::MessageType::MsgApp, raftpb::MessageType::MsgHeartbeat] {
        let (mut net, leader, ours, of_etcd) = beside_etcd(false);
        net.tell(ours, ToReplica::WantSnapshot);
        let term = net.member(ours).role.term.get() + 1;
        let r#type = kind as i32;
        let from = of_etcd;
        let to = ours;
        net.inject(ours, raftpb::Message { r#type, from, to, term, ..Default::default() });
        net.persist(ours, 1);
        let sent = net.letters.iter().map(|it| (it.to, it.message.request_snapshot != 0));
        assert_eq!(sent.collect::<Vec<_>>(), [(leader, true), (of_etcd, false)], "{kind:?}");
    }
}

/// The log does not say by which rules its first entries were applied. That it is etcd's is known
/// even if the store lost what says so.
#[test]
fn a_newcomer_gets_no_first_entry_from_a_log_that_etcd_began() {
    let sends_first_entry = |adjust: fn(&mut Config)| {
        let (mut net, leader) = Net::led(2, adjust);
        net.add(3, &[], |_| {});
        net.seen.clear();
        net.change(leader, ConfChangeType::ConfChangeAddLearnerNode, 3);
        net.run(10);
        net.seen.iter().any(|(_, output)| match output {
            ReplicaOutput::Send { to: MemberId(3), message } => {
                message.entries.iter().any(|entry| entry.index == 1)
            }
            _ => false,
        })
    };
    assert!(sends_first_entry(|_| {}));
    assert!(!sends_first_entry(|config| config.log_is_from_etcd = true));
    assert!(!sends_first_entry(|config| config.newcomers_need_snapshot = true));
}

#[test]
fn member_that_stands_first_leads_within_a_tick_of_its_quorum() {
    let mut net = Net::new(3, |config| config.stands_first = config.member == MemberId(2));
    net.crash(1);
    net.crash(3);
    net.run(3);
    net.start(3);
    net.run(1);
    let roles = net.seen.iter().filter_map(|(id, output)| match output {
        ReplicaOutput::ToState(ToState::Role(role)) if role.is_leader => {
            Some((*id, role.term.get()))
        }
        _ => None,
    });
    assert_eq!(roles.collect::<Vec<_>>(), [(2, 2)]);
}

/// Returns the snapshots that a leader sends at once to a follower behind its log, if its state
/// offers these. They are at the log's start, and one entry later.
fn snapshots_sent(offered: usize) -> (Vec<ToReplica>, Vec<Snapshot>) {
    let (mut net, leader) = Net::led(3, |config| config.snapshot_catchup_entries = 0);
    let to = leader % 3 + 1;
    net.cut.insert((leader, to));
    let mut taken = Vec::new();
    for _ in 0..2 {
        net.submit(leader, 1, "x");
        net.settle();
        taken.push(snapshot_taken(net.member(leader).applied.clone()));
        if taken.len() == 1 {
            let metadata = net.member(leader).sync_store();
            net.tell(leader, ToReplica::Synced { metadata });
        }
    }
    net.handle(leader, ReplicaInput::Unreachable { to: MemberId(to) });
    net.seen.clear();
    taken[..offered].iter().for_each(|it| net.feed(leader, ReplicaInput::FromState(it.clone())));
    net.drain(leader);
    let sent = net.seen.drain(..).filter_map(|(_, output)| match output {
        ReplicaOutput::SendSnapshot { snapshot, .. } => Some(snapshot),
        ReplicaOutput::Send { message, .. } => message.snapshot.map(|_| panic!("it has no rows")),
        _ => None,
    });
    let sent = sent.collect();
    net.cut.clear();
    net.run(3);
    assert_eq!(net.member(to).applied.clone(), net.member(leader).applied, "it has caught up");
    (taken, sent)
}

#[test]
fn snapshot_is_sent_with_its_own_announcement_or_not_at_all() {
    let (taken, sent) = snapshots_sent(1);
    let ToReplica::SnapshotTaken { snapshot, .. } = taken[0].clone() else { unreachable!() };
    assert_eq!(sent, [snapshot]);
    assert_eq!(snapshots_sent(2).1, [], "the announced snapshot was replaced before the drain");
}

/// Persists all batches, and applies the committed entries before `slow`.
fn run_up_to(replica: &mut Replica, slow: LogIndex) {
    while let Some(output) = replica.poll_output() {
        match output {
            ReplicaOutput::Persist(batch) => {
                replica.handle(Time(0), ReplicaInput::Persisted { number: batch.number });
            }
            ReplicaOutput::ToState(ToState::Committed { entries }) => {
                for index in entries.iter().map(|entry| entry.index).filter(|it| *it < slow) {
                    replica.handle(
                        Time(0),
                        ReplicaInput::FromState(ToReplica::Changed { index, is_accepted: true }),
                    );
                    replica.handle(Time(0), ReplicaInput::FromState(applied(index)));
                }
            }
            ReplicaOutput::Halt(fault) => panic!("{fault}"),
            _ => {}
        }
    }
}

/// The members of a follower whose state reports a change of member 4 only after a newer snapshot
/// with these members has arrived.
fn members_after_late_change(
    kind: ConfChangeType,
    members: &ConfState,
    is_same_turn: bool,
) -> ConfState {
    let peer = |id| Peer { id: MemberId(id), name: format!("m{id}"), peer_urls: Vec::new() };
    let mut config = Config::default();
    config.member = MemberId(2);
    config.bootstrap = [1, 2, 3].map(peer).into();
    let opened = Replica::open(&config, Default::default(), LogContents::default(), Time(0));
    let mut replica = opened.expect("a new member");
    let index = LogIndex(4);
    let from_leader = |kind: MessageType, message| {
        let message = raftpb::Message { r#type: kind as i32, from: 1, to: 2, term: 2, ..message };
        ReplicaInput::Peer { from: MemberId(1), message: Box::new(message) }
    };
    run_up_to(&mut replica, index);

    let change = ConfChange { r#type: kind as i32, node_id: 4, ..ConfChange::default() };
    let r#type = raftpb::EntryType::EntryConfChange as i32;
    let data = change.encode_to_vec().into();
    let entries = vec![raftpb::Entry { term: 2, index: 4, r#type, data }];
    let append =
        raftpb::Message { index: 3, log_term: 1, commit: 4, entries, ..Default::default() };
    replica.handle(Time(0), from_leader(MessageType::MsgApp, append));
    run_up_to(&mut replica, index);

    let conf_state = Some(members.clone());
    let metadata = Some(raftpb::SnapshotMetadata { conf_state, index: 100, term: 2 });
    let snapshot = Some(raftpb::Snapshot { metadata, ..Default::default() });
    let announcement = raftpb::Message { snapshot, ..Default::default() };
    replica.handle(Time(0), from_leader(MessageType::MsgSnap, announcement));
    if !is_same_turn {
        run_up_to(&mut replica, index);
    }
    replica
        .handle(Time(0), ReplicaInput::FromState(ToReplica::Changed { index, is_accepted: true }));
    run_up_to(&mut replica, index);
    replica.conf_state()
}

#[test]
fn late_membership_change_keeps_the_members_of_a_newer_snapshot() {
    for (kind, voters) in [
        (ConfChangeType::ConfChangeAddNode, vec![1, 2, 3]),
        (ConfChangeType::ConfChangeAddLearnerNode, vec![1, 2, 3, 4]),
        (ConfChangeType::ConfChangeRemoveNode, vec![1, 2, 3, 4]),
    ] {
        let members = ConfState { voters, ..ConfState::default() };
        for is_same_turn in [false, true] {
            let found = members_after_late_change(kind, &members, is_same_turn);
            assert_eq!(found, members, "{kind:?}, in the same turn: {is_same_turn}");
        }
    }
}
