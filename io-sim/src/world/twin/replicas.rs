//! Cuts a replica off until it has given up its role, and stands for election.

use std::collections::BTreeSet;

use quorate_core::Machine as _;
use quorate_core::ids::MemberId;
use quorate_core::member::{Config, ReplicaInput, ReplicaOutput};
use quorate_core::time::Time;
use quorate_proto::raftpb::MessageType;

use super::stand::Stand;
use crate::world::factory::Factory;

/// A leader steps down within two election timeouts, and everybody stands within two more.
const ELECTION_TIMEOUTS: u32 = 4;

/// A message of a replica that is cut off.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sent {
    to: MemberId,
    kind: MessageType,
    term: u64,
    index: u64,
    log_term: u64,
}

/// Returns the messages that the replica sends then. Returns `None` if its log grows meanwhile: a
/// sole voter begins a term with each start, and a leader appends what it held during a handover.
pub(super) fn isolate<F: Factory>(
    side: &mut Stand<'_, F>,
    config: &Config,
    from: Time,
) -> Option<BTreeSet<Sent>> {
    let Stand { factory, replica, .. } = side;
    let settled = from + ELECTION_TIMEOUTS * config.election_timeout;
    let (mut now, mut sent) = (from, BTreeSet::new());
    while now < settled + 3 * config.election_timeout {
        now += config.heartbeat_interval;
        replica.handle_timeout(now);
        while let Some(output) = replica.poll_output() {
            match output {
                ReplicaOutput::Persist(batch) if !batch.entries.is_empty() => return None,
                ReplicaOutput::Persist(batch) => {
                    replica.handle(now, ReplicaInput::Persisted { number: batch.number });
                }
                ReplicaOutput::Send { to, message } if now > settled => {
                    let (term, index, log_term) = (message.term, message.index, message.log_term);
                    sent.insert(Sent { to, kind: message.r#type(), term, index, log_term });
                }
                _ => {}
            }
        }
    }
    factory.check_replica(replica);
    Some(sent)
}
