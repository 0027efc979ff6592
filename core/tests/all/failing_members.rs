//! A failing member says that it is unfit, drops abandoned writes, and hands over if that helps.

use quorate_core::auth::AuthInfo;
use quorate_core::error::Refusal;
use quorate_core::ids::{MemberId, RequestId, Token};
use quorate_core::in_memory::Cluster;
use quorate_core::member::{
    Note, ReplicaInput, ReplicaOutput, StateInput, ToReplica, ToState, Unfit,
};
use quorate_core::peer::Message;
use quorate_core::{Machine as _, Request};
use quorate_proto::etcdserverpb::{MoveLeaderRequest, PutRequest};
use quorate_proto::raftpb::{self, MessageType};

use crate::failover::{IDS, led, ms};
use crate::raft_net::Net;

/// Takes the verdicts of all members since the last call.
fn verdicts(net: &mut Net) -> Vec<(u64, Option<Unfit>)> {
    let verdict = |(id, output)| match output {
        ReplicaOutput::Note(Note::Fitness { unfit, .. }) => Some((id, unfit)),
        _ => None,
    };
    net.seen.drain(..).filter_map(verdict).collect()
}

fn healthy(size: u64) -> (Net, u64) {
    let (mut net, leader) = Net::led(size, |config| config.sends_clients_away = true);
    net.run(3);
    net.seen.clear();
    (net, leader)
}

#[test]
fn failing_member_alone_is_unfit_until_its_fault_ends() {
    type Fault = fn(&mut Net, u64, bool);
    let faults: [(Unfit, Fault); 3] = [
        (Unfit::CutOff, |net, id, is_on| {
            net.cut = (1..=5).flat_map(|it| [(id, it), (it, id)]).filter(|_| is_on).collect();
        }),
        (Unfit::LogBehind, |net, id, is_on| net.member(id).hangs = is_on),
        (Unfit::DiskFull, |net, id, is_paused| net.tell(id, ToReplica::Paused { is_paused })),
    ];
    for (unfit, set) in faults {
        for (size, victim) in [3, 5].into_iter().flat_map(|n| (1..=n).map(move |id| (n, id))) {
            let (mut net, leader) = healthy(size);
            set(&mut net, victim, true);
            net.submit(leader, 1, "a");
            net.run(9);
            assert_eq!(verdicts(&mut net), [(victim, Some(unfit))], "of {size}");
            net.run(100);
            assert_eq!(verdicts(&mut net), []);
            set(&mut net, victim, false);
            net.run(10);
            assert_eq!(verdicts(&mut net), [(victim, None)], "{unfit:?} of {size}");
        }
    }
}

#[test]
fn follower_that_is_not_heard_or_does_not_apply_is_unfit() {
    let (mut net, leader) = healthy(3);
    let mute = leader % 3 + 1;
    let stuck = (leader + 1) % 3 + 1;
    net.cut.insert((mute, leader));
    net.member(stuck).holds_applied = true;
    net.submit(leader, 1, "a");
    net.run(40);
    let expected = [(mute, Some(Unfit::CutOff)), (stuck, Some(Unfit::NotApplying))];
    assert_eq!(verdicts(&mut net), expected);
}

#[test]
fn member_keeps_its_clients_if_no_other_can_do_better() {
    for (size, lost) in [(2, 1), (4, 2)] {
        let (mut net, leader) = healthy(size);
        (1..=size).filter(|id| *id != leader).take(lost).for_each(|id| net.crash(id));
        net.run(9);
        assert_eq!(verdicts(&mut net), []);
    }
}

#[test]
fn stall_of_all_disks_moves_neither_clients_nor_leadership() {
    let (mut net, leader) = healthy(3);
    let role = net.member(leader).role;
    for ticks in [7, 15, 100] {
        net.members.values_mut().for_each(|member| member.hangs = true);
        net.submit(leader, ticks as u64, "a");
        net.run(ticks);
        // The leader's disk is the last to return.
        net.members.iter_mut().for_each(|(id, member)| member.hangs = *id == leader);
        net.run(2);
        net.member(leader).hangs = false;
        net.run(30);
    }
    assert_eq!((verdicts(&mut net), net.member(leader).role), (vec![], role));
}

#[test]
fn successor_with_a_hung_disk_costs_one_turn() {
    let leader = healthy(5).1;
    let others = || (1..=5).filter(|id| *id != leader);
    for hung in others() {
        let (mut net, _) = healthy(5);
        net.member(hung).hangs = true;
        net.crash(leader);
        let refusal = ReplicaInput::ConnectionRefused { by: MemberId(leader) };
        others().for_each(|id| net.handle(id, refusal.clone()));
        net.run(6);
        assert!(net.leader().is_some_and(|id| id != leader), "the disk of {hung} hangs");
    }
}

/// Begins two puts at a member, and gives up one. After `mend`, only the other takes effect.
fn check_abandoned(mut cluster: Cluster, at: MemberId, mend: fn(&mut Cluster)) -> Refusal {
    let put = |key: &'static str| Request::Put(PutRequest { key: key.into(), ..<_>::default() });
    let [token, _] = ["abandoned", "awaited"].map(|key| cluster.member(at).request(put(key)));
    cluster.advance(ms(100));
    let now = cluster.now();
    cluster.member(at).state.handle(now, StateInput::CallEnded { token });
    cluster.advance(ms(2_000));
    mend(&mut cluster);
    cluster.advance(ms(2_000));
    let exist = ["abandoned", "awaited"].map(|key| cluster.get(at, key).unwrap().is_some());
    assert_eq!(exist, [false, true]);
    cluster.member(at).outbox.responses.remove(&token).unwrap().unwrap_err()
}

#[test]
fn abandoned_write_is_not_proposed_when_a_leader_is_found() {
    let mut cluster = led(3, |_| ());
    cluster.isolate(IDS[1]);
    cluster.advance(ms(3_000));
    assert_eq!(check_abandoned(cluster, IDS[1], Cluster::heal), Refusal::Timeout);
}

#[test]
fn abandoned_write_is_not_proposed_to_the_next_leader() {
    let mut cluster = led(3, |_| ());
    cluster.crash(IDS[0]);
    assert_eq!(check_abandoned(cluster, IDS[1], |_| ()), Refusal::TimeoutDueToLeaderFail);
}

#[test]
fn abandoned_write_is_not_proposed_after_a_failed_handover() {
    let mut cluster = led(3, |_| ());
    cluster.crash(IDS[2]);
    cluster.member(IDS[0]).request(Request::MoveLeader(MoveLeaderRequest { target_id: 3 }));
    cluster.advance(ms(1));
    assert_eq!(check_abandoned(cluster, IDS[0], |_| ()), Refusal::RequestTooManyRequests);
}

#[test]
fn write_from_before_a_pause_waits_until_its_caller_can_have_withdrawn_it() {
    let (mut net, leader) = Net::led(3, |config| config.expires_proposals = true);
    let follower = leader % 3 + 1;
    let before = net.member(leader).durable.last();
    net.member(follower).now += ms(700);
    net.submit(follower, 1, "abandoned");
    net.submit(follower, 2, "awaited");
    net.tell(follower, ToReplica::Withdraw { id: RequestId(1) });
    net.run(2);
    assert_eq!(net.member(leader).durable.last(), before.next());
}

#[test]
fn member_whose_disk_hangs_passes_on_no_write_that_it_cannot_answer() {
    for is_leader in [false, true] {
        let (mut net, leader) = Net::led(3, |config| config.expires_proposals = true);
        let hung = if is_leader { leader } else { leader % 3 + 1 };
        let other = (leader + 1) % 3 + 1;
        net.member(hung).hangs = true;
        net.submit(leader, 1, "before");
        net.run(2);
        let before = net.member(other).durable.last();
        net.submit(hung, 2, "held");
        net.run(1);
        assert_eq!(net.member(other).durable.last(), before);
        net.member(hung).hangs = false;
        net.run(1);
        assert_eq!(net.member(other).durable.last(), before.next());
    }
}

/// Whether a put takes effect that a follower forwards to its leader with this delay.
fn late_put_takes_effect(delay_ms: u64, deadline_ms: Option<u64>, leader_knows: bool) -> bool {
    let mut cluster = led(3, |it| it.expires_proposals = leader_knows || it.member != IDS[0]);
    cluster.set_route(move |packet| match &packet.message {
        Message::Raft(it) if it.r#type() == MessageType::MsgProp => Some(ms(delay_ms)),
        _ => Some(ms(1)),
    });
    let now = cluster.now();
    let token = Token(u64::MAX);
    let state = &mut cluster.member(IDS[1]).state;
    if let Some(deadline_ms) = deadline_ms {
        state.handle(now, StateInput::Deadline { token, at: now + ms(deadline_ms) });
    }
    let request = Request::Put(PutRequest { key: "late".into(), ..PutRequest::default() });
    state.handle(now, StateInput::Request { token, who: Ok(AuthInfo::default()), request });
    cluster.advance(ms(delay_ms + 100));
    cluster.get(IDS[0], "late").unwrap().is_some()
}

#[test]
fn forwarded_write_expires_before_its_call_fails() {
    assert_eq!([6_900, 8_000].map(|ms| late_put_takes_effect(ms, None, true)), [true, false]);
    assert_eq!([800, 1_000].map(|ms| late_put_takes_effect(ms, Some(1_000), true)), [true, false]);
    assert!(late_put_takes_effect(8_000, None, false), "an older leader takes it, as etcd does");
}

/// A follower forwards a put, and the leader gets none of its messages until `silence_ms` have
/// passed. Returns the put's answer, and how often it was applied.
fn put_before_silence(silence_ms: u64, is_given_up: bool, leader_knows: bool) -> (bool, i64) {
    let mut cluster = led(3, |it| it.expires_proposals = leader_knows || it.member != IDS[0]);
    cluster.set_route(move |packet| Some(ms(if packet.from == IDS[1] { silence_ms } else { 1 })));
    let put = PutRequest { key: "old".into(), ..PutRequest::default() };
    let before = cluster.member(IDS[0]).view().kv().revision();
    let token = cluster.member(IDS[1]).request(Request::Put(put));
    cluster.advance(ms(silence_ms - 1));
    if is_given_up {
        let now = cluster.now();
        cluster.member(IDS[1]).state.handle(now, StateInput::CallEnded { token });
    }
    cluster.heal();
    cluster.advance(ms(10));
    let answer = cluster.member(IDS[1]).outbox.responses.remove(&token).unwrap();
    cluster.advance(ms(10_000));
    (answer.is_ok(), cluster.member(IDS[0]).view().kv().revision().0 - before.0)
}

#[test]
fn write_from_before_a_silence_is_dropped_if_its_caller_has_gone() {
    for silence_ms in [1_500, 3_000, 6_000] {
        assert_eq!(put_before_silence(silence_ms, true, true), (false, 0), "{silence_ms} ms");
    }
    assert_eq!(put_before_silence(3_000, true, false), (true, 1), "an older leader takes it");
}

#[test]
fn write_from_before_a_silence_is_applied_once_if_its_caller_waits() {
    for silence_ms in [500, 1_000, 1_500, 3_000, 6_000] {
        assert_eq!(put_before_silence(silence_ms, false, true), (true, 1), "{silence_ms} ms");
    }
}

#[test]
fn follower_takes_back_no_more_proposals_than_it_has_forwarded() {
    let (mut net, leader) = Net::led(3, |config| config.expires_proposals = true);
    let follower = leader % 3 + 1;
    net.submit(follower, 1, "forwarded");
    net.run(1);
    net.seen.clear();
    let message = raftpb::Message {
        r#type: MessageType::MsgProp.into(),
        from: leader,
        to: follower,
        term: net.member(leader).role.term.get(),
        reject: true,
        entries: vec![raftpb::Entry::default(); 100],
        ..raftpb::Message::default()
    };
    net.inject(follower, message);
    let is_return = |(_, output): &&(u64, ReplicaOutput)| {
        matches!(output, ReplicaOutput::ToState(ToState::ProposalReturned { .. }))
    };
    assert_eq!(net.seen.iter().filter(is_return).count(), 1);
}
