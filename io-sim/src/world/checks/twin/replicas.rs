//! Compares a running replica with its twins: first cut off, until it has given up its role and
//! stands for election, and then among scripted peers.

use std::collections::BTreeSet;

use quorate_core::Machine as _;
use quorate_core::ids::MemberId;
use quorate_core::member::{Config, ReplicaInput, ReplicaOutput};
use quorate_core::storage::LogContents;
use quorate_core::time::Time;
use quorate_proto::raftpb::MessageType;

use super::fields;
use super::isolated::IsolatedMember;
use super::meant::ExpectedDifferences;
use super::pair::Pair;
use super::peers::Peers;
use crate::world::factory::Factory;
use crate::world::rng::Rng;

/// A leader steps down within two election timeouts, and everybody stands within two more.
const ELECTION_TIMEOUTS: u32 = 4;
/// Election timeouts for which a replica is cut off.
const ISOLATED_ELECTIONS: u32 = ELECTION_TIMEOUTS + 3;
/// Scripts that are drawn for each running replica.
const SCRIPTS_DRAWN: usize = 3;

/// A message of a replica that is cut off.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Sent {
    to: MemberId,
    kind: MessageType,
    term: u64,
    index: u64,
    log_term: u64,
}

/// Compares the replicas of a pair. `log` has their term and their last entry.
pub(super) fn compare<F: Factory>(
    pair: Pair<'_, F>,
    config: &Config,
    log: LogContents,
    surroundings: &[ReplicaInput],
    expected: &mut ExpectedDifferences,
    rng: &mut Rng,
) -> Result<(), String> {
    let (mut sides, now) = pair.finish();
    let [Some(sent), twin_sent] = sides.each_mut().map(|side| isolate(side, config, now)) else {
        return Ok(());
    };
    let now = now + ISOLATED_ELECTIONS * config.election_timeout + config.heartbeat_interval;
    let [IsolatedMember { factory, replica, state, .. }, twin] = sides;
    let mut peers = Peers::new(factory, config, [replica, twin.replica], log, now);
    let compare_fields = |peers: &Peers<'_, F>, expected: &mut ExpectedDifferences| {
        let memory = peers.replicas().map(|replica| factory.memory(replica, &state));
        let [Some([running, _]), Some([twin, _])] = memory else { return Ok(()) };
        fields::compare(expected, "replica", running, twin)
    };
    if let Some(twin_sent) = twin_sent {
        fields::compare(expected, "campaign", &sent, &twin_sent)?;
        peers.end_campaigns();
        compare_fields(&peers, expected)?;
    }
    peers.form_cluster();
    peers.open_twin()?;
    peers.settle(surroundings);
    for _ in 0..SCRIPTS_DRAWN {
        let (name, script) = *rng.pick(&Peers::SCRIPTS);
        peers.is_comparing = true;
        script(&mut peers);
        peers.replace_leader();
        if let Some(what) = peers.difference {
            return Err(format!("during {name}, {what}"));
        }
        peers.open_twin()?;
        peers.settle(surroundings);
        compare_fields(&peers, expected).map_err(|what| format!("after {name}, {what}"))?;
    }
    Ok(())
}

/// Returns the messages of a replica that is cut off. Returns `None` if its log grows meanwhile: a
/// sole voter begins a term with each start, and a leader appends what it held during a handover.
fn isolate<F: Factory>(
    side: &mut IsolatedMember<'_, F>,
    config: &Config,
    from: Time,
) -> Option<BTreeSet<Sent>> {
    let IsolatedMember { factory, replica, .. } = side;
    let settled = from + ELECTION_TIMEOUTS * config.election_timeout;
    let mut now = from;
    let mut sent = BTreeSet::new();
    while now < from + ISOLATED_ELECTIONS * config.election_timeout {
        now += config.heartbeat_interval;
        replica.handle_timeout(now);
        while let Some(output) = replica.poll_output() {
            match output {
                ReplicaOutput::Persist(batch) if !batch.entries.is_empty() => return None,
                ReplicaOutput::Persist(batch) => {
                    replica.handle(now, ReplicaInput::Persisted { number: batch.number });
                }
                ReplicaOutput::Send { to, message } if now > settled => {
                    let term = message.term;
                    let index = message.index;
                    let log_term = message.log_term;
                    sent.insert(Sent { to, kind: message.r#type(), term, index, log_term });
                }
                _ => {}
            }
        }
    }
    factory.check_replica(replica);
    Some(sent)
}
