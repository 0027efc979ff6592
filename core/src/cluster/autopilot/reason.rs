//! The reasons why the leader's autopilot takes a *step*, one change of the cluster's members, or
//! takes none. A *spare* is a learner that the autopilot may promote.

use core::fmt;

use quorate_proto::etcdserverpb::Member;

use super::status::label;

/// The reason for a step. It is displayed as the rest of a sentence that begins with the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StepReason<'a> {
    NewerRoster,
    FirstRoster { voters: u32 },
    Resize { voters: u32 },
    GrownByHand { voters: u32 },
    Retirement { name: &'a str },
    Readmission { name: &'a str },
    Moved { member: &'a Member, url: &'a str },
    UrlVacated { holder: &'a Member, url: &'a str },
    Unneeded(&'a Member),
    HasLeft(&'a Member),
    OnlyVoter(&'a Member),
    Surplus { voter: &'a Member, voters: usize, wanted: usize },
    Dead(&'a Member, ReplacementCause),
    VoterMissing { spare: &'a Member },
    VoterRetired { spare: &'a Member, voter: &'a Member },
    SpareGone(&'a Member),
    Newcomer { name: &'a str, url: &'a str },
}

/// The reason why a voter is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplacementCause {
    /// An empty machine has taken its place.
    BackWithoutData,
    /// It has not answered for `--replace-after`.
    Silent,
    /// It is retired and does not work, so nothing is gained by waiting.
    Retired,
    /// It has been unable to work for `--replace-after`.
    Failing,
}

/// The reason why no step may be taken.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum PauseReason<'a> {
    Unsupported(&'a Member),
    RulesOfEtcd,
    WithoutJoin(&'a Member),
    Unanswered(&'a Member),
}

impl fmt::Display for StepReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NewerRoster => {
                write!(f, "takes the wanted size from a member that knows a newer one")
            }
            Self::FirstRoster { voters } => {
                write!(f, "keeps {voters} voters from now on: all voters run with --join")
            }
            Self::Resize { voters } => {
                write!(f, "keeps {voters} voters from now on: a client asked for it")
            }
            Self::GrownByHand { voters } => {
                write!(f, "keeps {voters} voters from now on, with those that were added by hand")
            }
            Self::Retirement { name } => write!(f, "retires {name}: a client asked for it"),
            Self::Readmission { name } => write!(f, "readmits {name}: a client asked for it"),
            Self::Moved { member, url } => {
                write!(f, "follows {} to {url}: it answers there now", label(member))
            }
            Self::UrlVacated { holder, url } => {
                write!(f, "takes {url} from {}: its data is not there any more", label(holder))
            }
            Self::Unneeded(member) => {
                write!(f, "sends the clients of {} to others: it is retired", label(member))
            }
            Self::HasLeft(member) => write!(f, "removes {}: it is retired", label(member)),
            Self::OnlyVoter(voter) => write!(f, "keeps {}: it is the only voter", label(voter)),
            Self::Surplus { voter, voters, wanted } => {
                write!(f, "removes {}: {wanted} of {voters} voters are wanted", label(voter))
            }
            Self::Dead(voter, cause) => {
                write!(f, "removes {}: {cause}, and a spare is ready", label(voter))
            }
            Self::VoterMissing { spare } => {
                write!(f, "promotes {}: it has caught up, and a voter is missing", label(spare))
            }
            Self::VoterRetired { spare, voter } => {
                let spare = label(spare);
                let voter = label(voter);
                write!(f, "promotes {spare}: it has caught up, and {voter} is retired")
            }
            Self::SpareGone(spare) => {
                write!(f, "removes the spare {}: it does not answer any more", label(spare))
            }
            Self::Newcomer { name, url } => {
                write!(f, "adds {name} at {url} as a spare: it has asked to join")
            }
        }
    }
}

impl fmt::Display for ReplacementCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BackWithoutData => "its machine is back without data",
            Self::Silent => "it is silent for --replace-after",
            Self::Retired => "it is retired",
            Self::Failing => "it has not worked for --replace-after",
        })
    }
}

impl fmt::Display for PauseReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported(old) => write!(f, "{} runs etcd or an older release", label(old)),
            Self::RulesOfEtcd => write!(f, "a member may still run etcd or an older release"),
            Self::WithoutJoin(member) => write!(f, "{} runs without --join", label(member)),
            Self::Unanswered(member) => write!(f, "{} has not answered with --join", label(member)),
        }
    }
}
