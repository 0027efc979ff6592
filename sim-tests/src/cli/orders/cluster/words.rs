//! Describes the actions of the three-member model as text, for the trace of a failed run.

use quorate_core::member::{ReplicaInput, ToReplica};
use quorate_proto::raftpb::ConfChangeType;

use super::{Action, Cluster, Kind, SCRIPT, Source, Stage, World, slot};
use crate::cli::orders::member::{self, Change, Input};

pub(super) fn describe(cluster: &Cluster, world: &World, action: Action) -> String {
    let take = |source: Source, count| {
        format!("member {} {}", source.member, describe_inputs(cluster, world, source, count))
    };
    match action {
        Action::Begin(setup) => format!("members 1 to {} found a cluster", setup.founders()),
        Action::Take { source, drains: true } => take(source, usize::MAX),
        Action::Take { source, .. } => format!("{}, and does not drain", take(source, usize::MAX)),
        Action::Delay { source, taken, is_long } => {
            let until = if is_long { "the end of the script" } else { "all others are idle" };
            let name = match source.kind {
                Kind::Log => "log".into(),
                Kind::State => "state".into(),
                Kind::Link(from) if from != source.member => format!("link from {from}"),
                Kind::Link(_) | Kind::Timer => "transport".into(),
            };
            match taken {
                0 => format!("member {}: its {name} is late, until {until}", source.member),
                _ => format!("{}; then its {name} is late, until {until}", take(source, taken)),
            }
        }
        Action::Lose(source) => format!("lost before {}", take(source, 1)),
        Action::Sync(member) => format!("member {member} syncs its store"),
        Action::Crash { member, written, is_long } => {
            let log = Source { member, kind: Kind::Log };
            let then = if is_long { "stays down" } else { "restarts" };
            match written {
                0 => format!("member {member} crashes and {then}"),
                _ => format!("{}, crashes and {then}", take(log, written)),
            }
        }
        Action::CutOff(member) => format!("member {member} is cut off"),
        Action::Tick if cluster.member(world, world.next_to_tick()).is_up => {
            take(Source { member: world.next_to_tick(), kind: Kind::Timer }, 1)
        }
        Action::Tick => format!("member {} is down", world.next_to_tick()),
        Action::Advance => format!("-- {}", describe_stage(world)),
    }
}

fn describe_stage(world: &World) -> String {
    let Change { kind, member } = world.setup().change;
    match (SCRIPT[world.stage], kind) {
        (Stage::Fault, _) => "no further member fails for now".into(),
        (Stage::Write, _) => "each leader proposes a write".into(),
        (Stage::Elect, _) => "the wait for a leader ends".into(),
        (Stage::Change, ConfChangeType::ConfChangeRemoveNode) => {
            format!("each leader proposes to remove member {member}")
        }
        (Stage::Change, ConfChangeType::ConfChangeAddNode) => {
            format!("each leader proposes to add voter {member}")
        }
        (Stage::Change, _) => format!("each leader proposes to add learner {member}"),
        (Stage::Sync, _) => "all stores sync".into(),
        (Stage::Heal, _) => "members restart, and are connected again".into(),
        (Stage::Round, _) => "the round of timers ends".into(),
        (Stage::Resume, _) => "all delays end".into(),
    }
}

fn describe_inputs(cluster: &Cluster, world: &World, source: Source, count: usize) -> String {
    let count = count.min(cluster.waiting(world, source));
    let at = slot(source.member);
    let member = cluster.memos[at].rebuild(world.members[at]);
    let (verb, mut inputs): (String, Vec<String>) = match source.kind {
        Kind::Timer => return "ticks".into(),
        Kind::Log => ("writes".into(), member.log_items().collect()),
        Kind::State => {
            ("hears from its state:".into(), member.reports().map(describe_report).collect())
        }
        Kind::Link(from) => {
            let inputs = world.inputs(source).map(|input| match input {
                Input::Message { .. } => match input.decode() {
                    ReplicaInput::Peer { message, .. } => member::describe(&message),
                    other => other.name().into(),
                },
                Input::SnapshotSent { to, delivered: true } => format!("{to} has the snapshot"),
                Input::SnapshotSent { to, .. } => format!("the snapshot for {to} is lost"),
                Input::Unreachable { to } => format!("{to} is unreachable"),
                Input::ConnectionRefused { by } => format!("{by} refuses connections"),
            });
            let sender =
                if from == source.member { "its transport".into() } else { from.to_string() };
            (format!("hears from {sender}:"), inputs.collect())
        }
    };
    inputs.truncate(count);
    format!("{verb} {}", inputs.join(", "))
}

fn describe_report(report: &ToReplica) -> String {
    match report {
        ToReplica::Applied { index, .. } | ToReplica::Changed { index, .. } => {
            format!("{} {index}", report.name())
        }
        ToReplica::Synced { metadata } | ToReplica::SnapshotTaken { metadata, .. } => {
            format!("{} {}", report.name(), metadata.index)
        }
        _ => report.name().into(),
    }
}
