//! A majority was rolled back, and has gone on. Then a member of the history before returns.

use quorate_core::member::{Note, ReplicaOutput, ToReplica};
use quorate_proto::raftpb::{ConfChangeType, Entry, Message, MessageType};

use crate::raft_net::Net;

const COPIES: [u64; 2] = [1, 2];
const AWAY: u64 = 3;

/// The writes of each term of a history.
type Terms = &'static [u64];

/// Starts these members anew for each term, and writes at their leader.
fn live(net: &mut Net, members: &[u64], terms: Terms, word: &str) {
    for writes in terms {
        (1..=3).for_each(|id| net.crash(id));
        members.iter().for_each(|id| net.start(*id));
        net.run(60);
        let leader = net.leader().unwrap();
        (0..*writes).for_each(|number| net.submit(leader, number, format!("{word} {number}")));
        net.run(3);
    }
}

/// Returns the copies with their leader. The third member is down.
fn parted(old: Terms, new: Terms, is_learner: bool, is_cut: bool) -> Net {
    let mut net = Net::default();
    let voters: &[u64] = if is_learner { &COPIES } else { &[1, 2, 3] };
    for id in 1..=3 {
        let founders = if voters.contains(&id) { voters } else { &[] };
        net.add(id, founders, |config| config.snapshot_catchup_entries = 1);
    }
    net.run(40);
    if is_learner {
        net.change(net.leader().unwrap(), ConfChangeType::ConfChangeAddLearnerNode, AWAY);
        net.run(10);
    }
    let copies = COPIES.map(|id| (id, net.member(id).durable.clone()));
    live(&mut net, &[1, 2, 3], old, "old");
    let metadata = net.member(AWAY).sync_store();
    if is_cut {
        net.tell(AWAY, ToReplica::Synced { metadata });
        assert!(net.member(AWAY).durable.disk.log.entries.len() <= 1);
    }
    copies.into_iter().for_each(|(id, copy)| net.member(id).durable = copy);
    live(&mut net, &COPIES, new, "new");
    net
}

/// The members that were told to give way.
fn outvoted(net: &Net) -> Vec<u64> {
    let is_told = |output: &ReplicaOutput| {
        matches!(output, ReplicaOutput::Note(Note::OtherHistory { is_outvoted: true, .. }))
    };
    (1..=3).filter(|id| net.seen.iter().any(|(at, output)| at == id && is_told(output))).collect()
}

fn has(net: &mut Net, id: u64, word: &str) -> bool {
    net.member(id).data.values().any(|entry| entry.data.starts_with(word.as_bytes()))
}

fn assert_only_the_third_gives_way(net: &mut Net, case: &str) {
    net.run(300);
    assert_eq!(outvoted(net), [AWAY], "{case}");
    let leader = net.leader().unwrap();
    net.submit(leader, 99, "last");
    net.run(3);
    let words = [1, 2, 3].map(|id| ["old", "new", "last"].map(|word| has(net, id, word)));
    assert_eq!(words, [[false, true, true], [false, true, true], [true, false, false]], "{case}");
}

#[test]
fn only_the_member_outside_the_majority_gives_way_whichever_log_is_longer_or_newer() {
    const HISTORIES: [Terms; 5] = [&[2], &[9], &[2, 2], &[9, 1], &[1, 1, 9]];
    for (old, new) in HISTORIES.into_iter().flat_map(|old| HISTORIES.map(|new| (old, new))) {
        for is_learner in [false, true] {
            let mut net = parted(old, new, is_learner, false);
            net.start(AWAY);
            assert_only_the_third_gives_way(&mut net, &format!("{old:?} {new:?} {is_learner}"));
        }
    }
}

#[test]
fn member_gives_way_although_it_has_cut_the_entries_that_differ() {
    for (new, is_learner) in [(&[2][..], false), (&[2], true), (&[2, 2], false), (&[30], true)] {
        let mut net = parted(&[20], new, is_learner, true);
        net.start(AWAY);
        assert_only_the_third_gives_way(&mut net, &format!("{new:?} {is_learner}"));
    }
}

#[test]
fn nobody_gives_way_until_one_history_has_a_majority() {
    for (old, new) in [(&[9][..], &[2][..]), (&[2], &[9]), (&[2, 2], &[9])] {
        let mut net = parted(old, new, false, false);
        net.crash(2);
        net.start(AWAY);
        net.run(300);
        assert_eq!((outvoted(&net), net.leader()), (vec![], None), "{old:?} {new:?}");
        net.start(2);
        assert_only_the_third_gives_way(&mut net, &format!("{old:?} {new:?}"));
    }
}

#[test]
fn emptied_member_follows_the_history_that_it_gave_way_to() {
    let mut net = parted(&[2, 9], &[2], false, false);
    net.start(AWAY);
    assert_only_the_third_gives_way(&mut net, "");
    net.replace_disk(AWAY, false);
    net.run(60);
    assert!(has(&mut net, AWAY, "last") && !has(&mut net, AWAY, "old"));
}

#[test]
fn append_that_the_leader_has_not_sent_stops_nobody() {
    let changes: [fn(&mut Message); 3] = [
        |append| append.reject_hint = 7,
        |append| append.log_term -= 1,
        |append| {
            let Message { index, term, .. } = *append;
            append.entries = vec![Entry { index, term, data: "other".into(), ..Entry::default() }];
            append.index -= 1;
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let (mut net, from) = Net::led(3, |_| {});
        net.submit(from, 1, "first");
        net.run(3);
        let to = from % 3 + 1;
        let term = net.member(to).role.term.get();
        let index = net.member(to).applied.index.get();
        let mut append = Message { from, to, term, index, log_term: term, ..Message::default() };
        append.set_type(MessageType::MsgApp);
        change(&mut append);
        net.inject(to, append);
        assert_eq!(net.member(to).role.leader, None, "case {case}");
        net.run(300);
        net.submit(from, 2, "last");
        net.run(3);
        assert_eq!((outvoted(&net), has(&mut net, to, "last")), (vec![], true), "case {case}");
    }
}

#[test]
fn old_copy_applies_no_entry_that_was_replaced_since() {
    for (lost, kept) in [(1, 0), (3, 0), (3, 2), (1, 2)] {
        let (mut net, old) = Net::led(3, |_| {});
        net.cut.extend((1..=3).flat_map(|id| [(old, id), (id, old)]));
        (0..lost).for_each(|number| net.submit(old, number, "lost"));
        let copy = net.member(old).durable.clone();
        net.run(60);
        net.cut.clear();
        let leader = net.leader().unwrap();
        (0..kept).for_each(|number| net.submit(leader, number, "kept"));
        net.run(10);
        net.crash(old);
        net.member(old).durable = copy;
        net.start(old);
        net.run(60);
        net.submit(leader, 99, "last");
        net.run(3);
        let words = ["lost", "last"].map(|word| has(&mut net, old, word));
        assert_eq!(words, [false, true], "{lost} {kept}");
    }
}

#[test]
fn heartbeat_without_the_entrys_term_commits_only_an_entry_of_the_leaders_own() {
    for terms_later in [0, 1] {
        let (mut net, leader) = Net::led(3, |_| {});
        let follower = leader % 3 + 1;
        // The follower gets the entry, and the leader no acknowledgement.
        net.cut.extend((1..=3).map(|id| (id, leader)));
        net.submit(leader, 1, "doubtful");
        net.settle();
        let heartbeat = Message {
            r#type: MessageType::MsgHeartbeat as i32,
            from: leader,
            to: follower,
            term: net.member(leader).role.term.get() + terms_later,
            commit: net.member(follower).durable.last().get(),
            ..Message::default()
        };
        net.inject(follower, heartbeat);
        net.settle();
        assert_eq!(has(&mut net, follower, "doubtful"), terms_later == 0);
    }
}
