//! Members whose disk was replaced: no acknowledged entry is lost, and they recover.

use prost::Message as _;
use quorate_core::ids::{BarrierId, LogIndex, MemberId, RequestId, Term};
use quorate_core::member::{Note, ReplicaInput, ReplicaOutput, ToReplica, ToState};
use quorate_core::storage::{EntryKind, SnapshotMetadata};
use quorate_core::time::Duration;
use quorate_proto::etcdserverpb::InternalRaftRequest;
use quorate_proto::membershippb::ClusterMemberAttrSetRequest;
use quorate_proto::raftpb::{self, ConfChangeType, MessageType};

use crate::raft_net::{Durable, Net, TICK};

fn write(net: &mut Net, at: u64, count: u64) {
    for number in 0..count {
        net.propose(at, number, format!("paid {number}"));
    }
    net.drain(at);
    net.settle();
}

fn writes(net: &mut Net, at: u64) -> usize {
    net.member(at).data.values().filter(|entry| entry.data.starts_with(b"paid")).count()
}

fn others(of: u64, size: u64) -> Vec<u64> {
    (1..=size).filter(|&id| id != of).collect()
}

/// Cuts all links between the two sides.
fn part(net: &mut Net, one: &[u64], other: &[u64]) {
    for (&a, &b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
        net.cut.extend([(a, b), (b, a)]);
    }
}

fn losses(net: &Net) -> Vec<(u64, Option<MemberId>)> {
    let loss = |(id, output): &(u64, ReplicaOutput)| match output {
        ReplicaOutput::Note(Note::DataLost { leader }) => Some((*id, *leader)),
        _ => None,
    };
    net.seen.iter().filter_map(loss).collect()
}

/// The leader heard that the previous disk was full, and nothing of the new one: a member without
/// data reports nothing.
#[test]
fn a_replaced_disk_is_filled_although_the_one_before_was_full() {
    let (mut net, a) = Net::led(3, |_| ());
    let c = others(a, 3)[1];
    let in_term = net.member(a).role.term;
    net.tell(a, ToReplica::PauseReplication { to: vec![MemberId(c)], in_term });
    write(&mut net, a, 5);
    assert_eq!(writes(&mut net, c), 0);
    net.crash(c);
    net.replace_disk(c, false);
    net.start(c);
    net.run(100);
    assert_eq!(writes(&mut net, c), 5);
}

#[test]
fn a_leader_whose_store_is_behind_sends_a_snapshot_when_it_has_caught_up() {
    for is_empty in [true, false] {
        let (mut net, a) = Net::led(3, |_| ());
        let c = others(a, 3)[1];
        let stored =
            if is_empty { SnapshotMetadata::default() } else { net.member(a).applied.clone() };
        net.member(a).store_stalled_at = Some(stored);
        write(&mut net, a, 5);
        net.replace_disk(c, true);
        net.run(30);
        assert_eq!((writes(&mut net, c), net.leader()), (0, Some(a)));
        net.member(a).store_stalled_at = None;
        net.run(30);
        assert_eq!((writes(&mut net, c), net.leader()), (5, Some(a)));
    }
}

#[test]
fn wiped_member_votes_for_no_candidate_that_lacks_its_data() {
    for is_new in [true, false] {
        let (mut net, a) = Net::led(3, |_| ());
        let [b, c] = others(a, 3)[..] else { unreachable!() };
        net.crash(b);
        write(&mut net, a, 5);
        net.crash(a);
        net.replace_disk(c, is_new);
        net.start(b);
        net.seen.clear();
        net.run(700);
        assert_eq!(net.leader(), None, "neither {b} nor {c} has the writes");
        assert_eq!(losses(&net), [(c, None), (c, None)], "told at once and each minute");
        net.start(a);
        net.run(60);
        assert_eq!([a, b, c].map(|id| writes(&mut net, id)), [5; 3]);
        assert!(net.member(c).durable.has_data());
    }
}

#[test]
fn wiped_member_counts_again_after_a_snapshot() {
    for is_new in [true, false] {
        let (mut net, a) = Net::led(3, |_| ());
        let [b, c] = others(a, 3)[..] else { unreachable!() };
        write(&mut net, a, 5);
        let term = net.member(a).role.term;
        net.replace_disk(c, is_new);
        net.run(5);
        assert_eq!((writes(&mut net, c), net.leader()), (5, Some(a)));
        let hard = net.member(c).durable.disk.log.hard_state;
        assert_eq!((hard.term, hard.vote), (term, a), "it must not vote again in this term");
        net.crash(b);
        write(&mut net, a, 1);
        assert_eq!([a, c].map(|id| writes(&mut net, id)), [6; 2], "two of three write");
    }
}

/// A message from the leader alone is not enough: the others may follow another leader by now.
#[test]
fn deposed_leader_sends_a_wiped_member_no_snapshot() {
    let (mut net, old) = Net::led(5, |_| ());
    let [lost, x, y, z] = others(old, 5)[..] else { unreachable!() };
    part(&mut net, &[old, lost], &[x, y, z]);
    // The old leader's clock stands still, so that it does not notice its isolation.
    for _ in 0..40 {
        [x, y, z].iter().for_each(|&id| net.elapse(id, TICK));
        net.settle();
    }
    let new = net.leader().expect("three of five elect one");
    assert!(new != old && net.member(old).role.is_leader);
    write(&mut net, new, 5);
    net.replace_disk(lost, true);
    for _ in 0..5 {
        net.elapse(old, TICK);
        net.settle();
        net.tell(old, ToReplica::Barrier { context: BarrierId(1) });
        net.settle();
    }
    assert!(net.member(old).role.is_leader && !net.member(lost).durable.has_data());
    let is_read = |(_, seen): &(u64, ReplicaOutput)| {
        matches!(seen, ReplicaOutput::ToState(ToState::BarrierReached { .. }))
    };
    assert!(!net.seen.iter().any(is_read), "a deposed leader serves reads");
    net.cut.clear();
    net.run(60);
    assert_eq!([old, lost, x, y, z].map(|id| writes(&mut net, id)), [5; 5]);
}

/// That snapshot may lack what was acknowledged between its sending and the loss.
#[test]
fn a_snapshot_sent_before_the_loss_is_not_installed() {
    let (mut net, a) = Net::led(3, |_| ());
    let c = others(a, 3)[1];
    write(&mut net, a, 5);
    let metadata = net.member(a).applied.clone();
    net.cut.insert((c, a));
    net.replace_disk(c, true);
    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(metadata.conf_state),
        index: metadata.index.get(),
        term: metadata.term.get(),
    };
    let message = raftpb::Message {
        r#type: MessageType::MsgSnap as i32,
        from: a,
        to: c,
        term: net.member(a).role.term.get(),
        snapshot: Some(raftpb::Snapshot { metadata: Some(metadata), ..Default::default() }),
        ..raftpb::Message::default()
    };
    net.inject(c, message);
    net.settle();
    assert!(!net.member(c).durable.has_data());
}

#[test]
fn wiped_member_of_two_votes_for_the_other() {
    for (is_new, ticks_without) in [(true, 0), (false, 0), (true, 50), (false, 50)] {
        let (mut net, a) = Net::led(2, |_| ());
        let b = 3 - a;
        write(&mut net, a, 5);
        net.crash(b);
        net.run(ticks_without);
        net.replace_disk(b, is_new);
        net.run(60);
        let leader = net.leader().expect("they need each other, and nobody else");
        write(&mut net, leader, 1);
        assert_eq!([a, b].map(|id| writes(&mut net, id)), [6; 2]);
    }
}

/// The member that lost its data may have added a third one and gone on with that.
#[test]
fn wiped_member_of_two_does_not_vote_if_a_third_may_exist() {
    let (mut net, a) = Net::led(2, |_| ());
    let b = 3 - a;
    write(&mut net, a, 5);
    net.cut.insert((a, b));
    net.change(a, ConfChangeType::ConfChangeAddNode, 3);
    net.persist(a, 9);
    net.cut.clear();
    net.crash(a);
    net.replace_disk(b, true);
    net.start(a);
    net.run(100);
    assert_eq!(net.leader(), None);
}

#[test]
fn a_member_that_never_served_counts_at_once() {
    let (mut net, a) = Net::led(2, |_| ());
    let b = 3 - a;
    net.change(a, ConfChangeType::ConfChangeAddNode, 3);
    net.settle();
    net.crash(b);
    net.add(3, &[], |_| ());
    net.run(40);
    let first = net.leader().expect("the newcomer is needed");
    write(&mut net, first, 5);
    assert_eq!([a, 3].map(|id| writes(&mut net, id)), [5; 2]);
}

/// Starts the third of the first members late, when one of the two others is gone already. Returns
/// the last leader as well.
fn late_start() -> (Net, u64) {
    let mut net = Net::default();
    (1..=2).for_each(|id| net.add(id, &[1, 2, 3], |_| ()));
    net.run(40);
    let a = net.leader().expect("two of three elect one");
    write(&mut net, a, 5);
    net.crash(3 - a);
    net.add(3, &[1, 2, 3], |config| config.has_served = true);
    (net, a)
}

#[test]
fn peers_can_confirm_that_a_member_never_served() {
    let (mut net, a) = late_start();
    net.run(40);
    assert_eq!(net.leader(), None, "it may have served");
    net.handle(3, ReplicaInput::NeverServed);
    net.run(40);
    assert_eq!((net.leader(), writes(&mut net, 3)), (Some(a), 5));
}

/// The address of a member that served may belong to a new one now.
#[test]
fn a_misdelivered_request_for_a_vote_proves_nothing() {
    let (mut net, a) = late_start();
    let message = raftpb::Message {
        r#type: MessageType::MsgPreVote as i32,
        from: a,
        to: 3 - a,
        term: 9,
        log_term: 2,
        index: 7,
        receiver_has_served: true,
        ..raftpb::Message::default()
    };
    net.inject(3, message);
    net.handle(3, ReplicaInput::NeverServed);
    net.run(40);
    assert_eq!((net.leader(), writes(&mut net, 3)), (Some(a), 5));
}

/// `a` ends, and `c` loses its disk. `b`, which was away, is back and says that `c` never served.
fn leave_with_a_stale_member(net: &mut Net, [a, b, c]: [u64; 3]) {
    net.crash(a);
    net.replace_disk(c, false);
    net.crash(c);
    net.member(c).config.has_served = false;
    net.start(c);
    net.start(b);
    net.handle(c, ReplicaInput::NeverServed);
}

/// A restarted member's list of members lacks what it has not applied yet.
#[test]
fn a_candidate_with_its_address_in_the_log_proves_that_it_served() {
    let (mut net, a) = Net::led(3, |_| ());
    let [b, c] = others(a, 3)[..] else { unreachable!() };
    let set = ClusterMemberAttrSetRequest { member_id: c, ..Default::default() };
    let cluster_member_attr_set = Some(set.into());
    let published = InternalRaftRequest { cluster_member_attr_set, ..Default::default() };
    net.submit(a, 1, published.encode_to_vec());
    net.settle();
    net.crash(b);
    write(&mut net, a, 5);
    leave_with_a_stale_member(&mut net, [a, b, c]);
    net.run(60);
    assert_eq!(net.leader(), None, "{b} lacks the writes");
    net.handle(c, ReplicaInput::NeverServed);
    net.run(60);
    assert_eq!(net.leader(), None, "what is in a log counts for more than a list");
    net.start(a);
    net.run(60);
    assert_eq!([a, b, c].map(|id| writes(&mut net, id)), [5; 3]);
}

/// It may have asked a member that knew less than the candidate.
#[test]
fn a_candidate_that_has_applied_its_address_knows_that_it_served() {
    let (mut net, a) = Net::led(3, |_| ());
    let [b, c] = others(a, 3)[..] else { unreachable!() };
    net.crash(b);
    write(&mut net, a, 5);
    leave_with_a_stale_member(&mut net, [a, b, c]);
    let members = [a, b, c].map(MemberId).to_vec();
    net.tell(b, ToReplica::Published { members });
    net.run(60);
    assert_eq!(net.leader(), None, "{b} lacks the writes");
    net.start(a);
    net.run(60);
    assert_eq!([a, b, c].map(|id| writes(&mut net, id)), [5; 3]);
}

/// Its flags name only itself: the other members were added later.
#[test]
fn wiped_first_member_does_not_found_a_second_cluster() {
    let (mut net, a) = Net::led(3, |_| ());
    let c = others(a, 3)[1];
    write(&mut net, a, 5);
    net.replace_disk(c, true);
    net.crash(c);
    let member = net.member(c);
    member.durable = Durable::default();
    member.config.bootstrap.retain(|peer| peer.id == MemberId(c));
    net.seen.clear();
    net.start(c);
    net.run(30);
    let has_led = |(id, seen): &(u64, ReplicaOutput)| match seen {
        ReplicaOutput::ToState(ToState::Role(role)) => *id == c && role.is_leader,
        _ => false,
    };
    assert!(!net.seen.iter().any(has_led));
    assert_eq!(writes(&mut net, c), 5);
}

#[test]
fn first_member_founds_a_cluster_if_no_peer_responds() {
    let mut net = Net::new(1, |config| config.has_served = true);
    net.run(29);
    assert_eq!(net.leader(), None, "it listens for three election timeouts");
    net.run(2);
    assert_eq!(net.leader(), Some(1));
    assert_eq!(net.member(1).durable.disk.log.hard_state.term, Term(2));
    assert!(net.member(1).applied.index > LogIndex(1));
}

#[test]
fn stall_of_a_restored_sole_member_does_not_count_as_listening() {
    let mut net = Net::new(1, |config| config.has_served = true);
    net.member(1).now += Duration::from_secs(60);
    net.run(28);
    assert_eq!(net.leader(), None);
    net.run(2);
    assert_eq!(net.leader(), Some(1));
}

#[test]
fn short_election_timeout_does_not_shorten_the_listening() {
    let mut net = Net::new(1, |config| {
        config.has_served = true;
        config.election_timeout = Duration::from_millis(200);
    });
    net.run(29);
    assert_eq!(net.leader(), None);
    net.run(2);
    assert_eq!(net.leader(), Some(1));
}

#[test]
fn late_founder_applies_no_part_of_the_entries_that_add_the_founders() {
    let addition = |index| {
        let change = raftpb::ConfChange { node_id: index, ..raftpb::ConfChange::default() };
        let r#type = raftpb::EntryType::EntryConfChange.into();
        let data = change.encode_to_vec();
        raftpb::Entry { index, term: 1, r#type, data: data.into() }
    };
    let first_of_leader = raftpb::Entry { index: 4, term: 2, ..raftpb::Entry::default() };
    let mut net = Net::default();
    net.add(1, &[], |config| config.has_served = false);
    for entry in [addition(1), addition(2), addition(3), first_of_leader] {
        let index = entry.index;
        let usual = raftpb::Message::default();
        let message = raftpb::Message { from: 2, to: 1, term: 2, commit: 4, ..usual };
        let r#type = MessageType::MsgApp.into();
        let log_term = u64::from(index > 1);
        let entries = vec![entry];
        let heartbeat = message.clone();
        net.inject(1, raftpb::Message { r#type, index: index - 1, log_term, entries, ..message });
        let r#type = MessageType::MsgHeartbeat.into();
        net.inject(1, raftpb::Message { r#type, commit: index, ..heartbeat });
        for _ in 0..3 {
            net.persist(1, usize::MAX);
            net.drain(1);
        }
        let due = if index == 4 { 4 } else { 0 };
        assert_eq!(net.member(1).applied.index, LogIndex(due), "with {index} entries");
    }
}

#[test]
fn emptied_founder_does_not_lead_by_the_entries_of_its_time_alone() {
    for has_first_flags in [false, true] {
        let (mut net, _) = Net::led(1, |_| {});
        // These need several appends.
        (0..4).for_each(|number| net.submit(1, number, vec![0; 1 << 20]));
        net.add(2, &[], |_| {});
        let data = raftpb::ConfChange { node_id: 2, ..<_>::default() }.encode_to_vec().into();
        let id = RequestId(8);
        let kind = EntryKind::ConfChange;
        let in_term = net.member(1).role.term;
        net.tell(1, ToReplica::Propose { id, data, kind, in_term, may_forward: false });
        net.run(10);
        net.submit(1, 9, "kept");
        net.run(10);
        let flags = net.member(1).config.bootstrap.clone();
        net.replace_disk(1, false);
        if has_first_flags {
            net.member(1).config.bootstrap = flags;
            net.start(1);
        }
        net.run(100);
        assert!(net.member(1).data.values().any(|it| it.data == "kept"), "{has_first_flags}");
    }
}
