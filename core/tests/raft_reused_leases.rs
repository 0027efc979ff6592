//! The expiry or checkpoint of a lease never affects a later lease with the same ID.

mod raft_net;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::ids::{MemberId, RequestId};
use quorate_core::input::ReplicaInput;
use quorate_core::output::ReplicaOutput;
use quorate_core::storage::EntryKind;
use quorate_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use quorate_proto::raftpb;
use raft_net::Net;

const OWN: RequestId = RequestId(99);

fn encode(fill: impl FnOnce(&mut InternalRaftRequest)) -> Bytes {
    let mut request = InternalRaftRequest::default();
    fill(&mut request);
    request.encode_to_vec().into()
}

fn grant(id: i64) -> Bytes {
    encode(|it| it.lease_grant = Some(pb::LeaseGrantRequest { id, ttl: 60 }.into()))
}

fn revoke(id: i64) -> Bytes {
    encode(|it| it.lease_revoke = Some(pb::LeaseRevokeRequest { id }.into()))
}

/// Checkpoints of lease 7 and of an unrelated one.
fn checkpoint(remaining_ttl: i64) -> Bytes {
    let checkpoints = [3, 7].map(|id| pb::LeaseCheckpoint { id, remaining_ttl }).to_vec();
    encode(|it| it.lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints }.into()))
}

/// Where the entries of clients are while the leader's own proposal is on its way.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    /// Before it among the proposals of one drain.
    SameDrain,
    /// Forwarded by a follower after the proposal was fed, before the drain.
    Forwarded,
    /// In the log, not committed.
    Written,
    /// Applied after it was made.
    AppliedMeanwhile,
    /// Applied after it was made, and cut from the log.
    CutMeanwhile,
    /// Applied before it was made.
    Applied,
}

const UNSEEN: [Place; 4] =
    [Place::SameDrain, Place::Forwarded, Place::Written, Place::AppliedMeanwhile];

/// Whether the leader drops its proposal `own`. It must take those of `clients` in any case.
fn is_dropped(clients: &[Bytes], place: Place, own: &Bytes) -> bool {
    let mut net = Net::default();
    (1..=2).for_each(|id| net.add(id, &[1, 2], |config| config.snapshot_catchup_entries = 0));
    net.run(40);
    let leader = (1..=2).find(|id| net.member(*id).role.is_leader).expect("a leader by now");
    let in_term = net.member(leader).role.term;
    net.member(leader).holds_applied = place != Place::Applied;
    if place != Place::Forwarded {
        clients.iter().for_each(|data| net.propose(leader, 1, data.clone()));
    }
    if place != Place::SameDrain {
        net.drain(leader);
    }
    if !matches!(place, Place::SameDrain | Place::Written) {
        net.settle();
    }

    let (data, kind) = (own.clone(), EntryKind::Normal);
    net.feed(leader, ReplicaInput::Propose { id: OWN, data, kind, in_term, may_forward: false });
    let input = match place {
        Place::Forwarded => {
            let entry = |data: &Bytes| raftpb::Entry { data: data.clone(), ..Default::default() };
            let message = Box::new(raftpb::Message {
                r#type: raftpb::MessageType::MsgProp as i32,
                from: 3 - leader,
                to: leader,
                term: in_term.get(),
                entries: clients.iter().map(entry).collect(),
                ..raftpb::Message::default()
            });
            ReplicaInput::Peer { from: MemberId(message.from), message }
        }
        Place::CutMeanwhile => ReplicaInput::Synced { metadata: net.member(leader).sync_store() },
        _ => ReplicaInput::Applied { index: net.member(leader).applied.index },
    };
    net.handle(leader, input);
    net.settle();

    let is_dropped =
        net.seen.iter().any(|(_, it)| *it == ReplicaOutput::ProposalDropped { id: OWN, in_term });
    let log: Vec<_> = net.member(leader).data.values().map(|entry| entry.data.clone()).collect();
    let expected: Vec<_> = clients.iter().chain((!is_dropped).then_some(own)).cloned().collect();
    assert!(log.ends_with(&expected), "{place:?}: {log:?}");
    is_dropped
}

#[test]
fn an_expiry_or_checkpoint_is_dropped_behind_a_new_grant_of_its_id() {
    let clients = [revoke(7), Bytes::from_static(b"no request"), grant(7), grant(8)];
    for place in UNSEEN.into_iter().chain([Place::CutMeanwhile]) {
        assert!(is_dropped(&clients, place, &revoke(7)), "{place:?}");
        assert!(is_dropped(&clients, place, &checkpoint(2)), "{place:?}");
        assert!(!is_dropped(&clients, place, &checkpoint(0)), "a renewal waits for it: {place:?}");
    }
}

#[test]
fn the_new_lease_expires_like_any_other() {
    assert!(!is_dropped(&[revoke(7), grant(7)], Place::Applied, &revoke(7)));
}

#[test]
fn other_entries_do_not_delay_an_expiry() {
    let refused_grants = [grant(7), grant(7)];
    let other_ids = [revoke(7), revoke(8), grant(8)];
    for clients in [&refused_grants[..], &other_ids, &[grant(7), revoke(7)]] {
        for place in UNSEEN {
            assert!(!is_dropped(clients, place, &revoke(7)), "{place:?}: {clients:?}");
        }
    }
}

#[test]
fn a_client_may_revoke_whichever_lease_has_the_id() {
    let clients = [revoke(7), grant(7), revoke(7)];
    assert!(!is_dropped(&clients, Place::Written, &revoke(8)));
    assert!(!is_dropped(&clients, Place::SameDrain, &revoke(8)));
}
