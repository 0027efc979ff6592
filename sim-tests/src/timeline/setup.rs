//! The setup of a run, in words.

use quorate_io_sim::world::plan::Setup;

/// The moments of [`Setup::Aim`], by number.
const MOMENTS: [&str; 8] = [
    "are elected",
    "write a snapshot",
    "have installed a snapshot",
    "write a membership change",
    "have applied a membership change",
    "have started",
    "cut their log",
    "need a repair",
];

/// One phrase for each part.
pub(super) fn sentences(setup: &[Setup]) -> Vec<String> {
    setup.iter().map(phrase).collect()
}

const fn seconds(nanoseconds: u64) -> u64 {
    nanoseconds / 1_000_000_000
}

fn phrase(setup: &Setup) -> String {
    match *setup {
        Setup::OlderRelease { node, release } => {
            let release = if release == 0 { "the first" } else { "an older" };
            format!("member {} begins with {release} release", node.saturating_add(1))
        }
        Setup::OlderReports { .. } => "members report an older version now and then".into(),
        Setup::FromEtcd { until } => format!("a member runs etcd until {} s", seconds(until)),
        Setup::EtcdJoins { at, .. } => format!("a member of etcd joins at {} s", seconds(at)),
        Setup::EtcdStandIn { node } => format!("member {} plays etcd", node.saturating_add(1)),
        Setup::EtcdCutOff {} => "etcd is made leader and cut off".into(),
        Setup::Locks {} => "clients take locks and campaign".into(),
        Setup::WrongRequests {} => "the operator makes wrong requests".into(),
        Setup::AlterDigest { node, at } => {
            format!("member {} gets another digest at {} s", node.saturating_add(1), seconds(at))
        }
        Setup::Recorded {} => "members record their inputs".into(),
        Setup::StandsFirst { node } => format!("member {} stands first", node.saturating_add(1)),
        Setup::RoundRobin {} => "lease clients call the members in turn".into(),
        Setup::LearnersServeWatches {} => "learners serve watches".into(),
        Setup::ReadFaults {} => "damage makes a later read fail in the middle of a step".into(),
        Setup::Reorder { rest, .. } => {
            format!("inputs of a member overtake each other by up to {} ms", rest / 1_000_000)
        }
        Setup::Backup { retention, .. } => format!("a backup keeps {retention} s"),
        Setup::BucketFaults { .. } => "requests to the bucket go wrong".into(),
        Setup::BucketOutage { from, rest } => {
            format!("the bucket is away at {} s for {} s", seconds(from), seconds(rest))
        }
        Setup::BucketLoss { at } => format!("the bucket loses an object at {} s", seconds(at)),
        Setup::BucketDamage { at, .. } => {
            format!("the bucket damages an object at {} s", seconds(at))
        }
        Setup::BucketQuota { from } => format!("the bucket is full at {} s", seconds(from)),
        Setup::TimeJump { node, at, .. } => {
            format!("the time of machine {} jumps at {} s", node.saturating_add(1), seconds(at))
        }
        Setup::Fork { way: 0, .. } => "afterwards, one member goes on alone".into(),
        Setup::Fork { way: 1, .. } => "afterwards, a copy of a member starts".into(),
        Setup::Fork { .. } => "afterwards, the backup is restored".into(),
        Setup::TimeOfDay { node, error_ms, behind } => {
            let way = if behind == 1 { "behind" } else { "ahead" };
            format!("machine {} is {error_ms} ms {way}", node.saturating_add(1))
        }
        Setup::Aim { moment, way, .. } => {
            let fault = match way {
                0 => "lose power",
                1 => "are cut off",
                3 => "are cut off and lose power",
                _ => "have a stalled store",
            };
            let moment = MOMENTS.get(moment as usize).unwrap_or(&"do nothing");
            format!("some members {fault} when they {moment}")
        }
        _ => phrase_of_machines(setup),
    }
}

fn phrase_of_machines(setup: &Setup) -> String {
    let event = |node: u64, what: &str, at: u64| {
        format!("machine {} {what} at {} s", node.saturating_add(1), seconds(at))
    };
    match *setup {
        Setup::Shipped {} => "members have the server's settings".into(),
        Setup::WideIds {} => "IDs have 64 bits".into(),
        Setup::Join { .. } => "machines run with --join".into(),
        Setup::Stop { node, at, .. } => event(node, "is stopped", at),
        Setup::Empty { node, at, .. } => event(node, "is emptied", at),
        Setup::EmptyFounder { .. } => "a founder is emptied after its first entry".into(),
        Setup::RollBack { node, at, age, .. } => {
            event(node, &format!("is rolled back by {} s", seconds(age)), at.saturating_add(age))
        }
        Setup::AskStatus { node, at } => event(node, "is asked for the status", at),
        Setup::Arrive { node, at } => event(node, "comes", at),
        Setup::Move { node, at, .. } => event(node, "moves", at),
        Setup::Copy { node, at, to } => {
            event(node, &format!("is copied to machine {}", to.saturating_add(1)), at)
        }
        Setup::Withhold { node, at, .. } => event(node, "gets no data", at),
        Setup::NoProfiles { node, at, .. } => event(node, "answers as an older release", at),
        Setup::Resize { at, voters } => format!("{voters} voters are wanted at {} s", seconds(at)),
        Setup::LoseMajority { at, .. } => {
            format!("machines lose their disks at the first put after {} s", seconds(at))
        }
        Setup::MountLate { node, at, .. } => {
            format!("machine {} starts without its log at {} s", node + 1, seconds(at))
        }
        Setup::TestCopy { at, .. } => {
            format!("a test copy writes to the bucket at {} s", seconds(at))
        }
        Setup::Successor { at, .. } => {
            format!("the cluster moves at {} s, and another takes its addresses", seconds(at))
        }
        Setup::SetLimit { at, name, .. } => format!("limit l{name} is set at {} s", seconds(at)),
        Setup::RemoveLimit { at, name } => format!("limit l{name} is removed at {} s", seconds(at)),
        Setup::SetQuota { at, .. } => format!("the quota changes at {} s", seconds(at)),
        Setup::WithoutLimits { node, from, .. } => {
            event(node, "gets a release without limits", from)
        }
        Setup::AddByHand { at } => format!("a learner is added by hand at {} s", seconds(at)),
        _ => {
            let mut line = String::from("setting ");
            setup.write(&mut line);
            line
        }
    }
}
