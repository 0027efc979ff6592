//! The reasons for which a machine without data neither founds nor joins a cluster yet.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::leaderless::Advice;
use crate::ids::ClusterId;

/// A reason to wait. It is displayed as the rest of "this machine waits: ", with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WaitReason {
    FirstAnswers,
    TwoClusters { one: String, other: String },
    LogOfOtherCluster(ClusterId),
    Joining(ClusterId, JoinObstacle),
    Founding(FoundingObstacle),
}

/// The reason why a cluster has not added this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JoinObstacle {
    Retired { name: String },
    LeaderIsBusy { next: String },
    NoLeader(Advice),
}

/// The reason why this machine founds no cluster, although it has found none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FoundingObstacle {
    Silent(Vec<SilentAddress>),
    BegunWithoutBackup { name: String },
    Begun { name: String },
    TooFewMachines { wanted: usize, found: usize },
    Asking { url: String },
    NotReached { url: String, failure: Option<String> },
    ClusterExists { cluster: ClusterId, known_from: ClusterKnownFrom, restores: bool },
    Listening,
    NotReady { name: String },
    Disagrees { name: String },
    OtherFounders,
    FounderHasMoved { name: String },
    OtherRestores { name: String, progress: String },
    Restoring { progress: String },
}

/// A listed address that has given no profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SilentAddress {
    Unsupported { url: String },
    Failed { url: String, why: String },
}

/// How this machine knows of a cluster that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterKnownFrom {
    FormerMembership,
    Caller,
    EarlierAnswer,
}

impl From<FoundingObstacle> for WaitReason {
    fn from(founding: FoundingObstacle) -> Self {
        Self::Founding(founding)
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FirstAnswers => write!(f, "it has no data, and asks the addresses of --join"),
            Self::TwoClusters { one, other } => write!(
                f,
                "{one} and {other} belong to different clusters. List the machines of only one in \
                 --join"
            ),
            Self::LogOfOtherCluster(cluster) => write!(
                f,
                "its data directory has no entries, but was made for cluster {cluster}, to which \
                 --join does not lead. Correct --join, or start it with another --data-dir"
            ),
            Self::Joining(cluster, JoinObstacle::Retired { name }) => write!(
                f,
                "it is retired from cluster {cluster}, and can be stopped. `quorate ctl cluster \
                 retire --undo {name}` lets it join again"
            ),
            Self::Joining(cluster, JoinObstacle::LeaderIsBusy { next }) => {
                write!(f, "cluster {cluster} has not added it yet. Its leader: {next}")
            }
            Self::Joining(cluster, JoinObstacle::NoLeader(advice)) => {
                write!(f, "cluster {cluster} {advice}")
            }
            Self::Founding(founding) => founding.fmt(f),
        }
    }
}

impl fmt::Display for FoundingObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent(silences) => {
                f.write_str(
                    "it finds no cluster, and founds one only if all addresses of --join answer",
                )?;
                silences.iter().try_for_each(|silence| write!(f, ". {silence}"))
            }
            Self::BegunWithoutBackup { name } => write!(
                f,
                "{name} has begun to found an empty cluster. Empty its data directory, and start \
                 it with --restore-from, too"
            ),
            Self::Begun { name } => write!(f, "{name} is founding the cluster"),
            Self::TooFewMachines { wanted, found } => write!(
                f,
                "a new cluster needs {wanted} machines, and --join leads to {found}. Start the \
                 others, give each its own --initial-advertise-peer-urls, or set --initial-voters"
            ),
            Self::Asking { url } => write!(f, "it asks {url}"),
            Self::NotReached { url, failure } => write!(
                f,
                "a machine of --join advertises {url}, and is not reached there: {}. If that \
                 lasts, set its --initial-advertise-peer-urls to an address that the others reach",
                failure.as_deref().unwrap_or("another process answers")
            ),
            Self::ClusterExists { cluster, known_from, restores } => write!(
                f,
                "cluster {cluster} exists, but none of its members with data answers. Start one, \
                 and list it in --join. To {} instead, {}",
                if *restores { "restore the backup" } else { "found an empty cluster" },
                known_from.remedy()
            ),
            Self::Listening => {
                write!(f, "no listed machine has data, and it listens for other members")
            }
            Self::NotReady { name } => {
                write!(f, "{name} is not ready to found a cluster. If that lasts, read its log")
            }
            Self::Disagrees { name } => write!(
                f,
                "{name} would found another cluster. If that lasts, give all machines the same \
                 --join, --initial-voters, --initial-cluster-token and flags of --restore-from"
            ),
            Self::OtherFounders => write!(f, "other machines found the cluster"),
            Self::FounderHasMoved { name } => {
                write!(f, "{name} has had this address, and founds the cluster")
            }
            Self::OtherRestores { name, progress } => write!(f, "{name} {progress}"),
            Self::Restoring { progress } => write!(f, "it {progress}"),
        }
    }
}

impl fmt::Display for SilentAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported { url } => write!(f, "{url} runs etcd or an older release"),
            Self::Failed { url, why } => write!(f, "{url}: {why}"),
        }
    }
}

impl ClusterKnownFrom {
    /// How an operator makes the machine forget the cluster.
    const fn remedy(self) -> &'static str {
        match self {
            Self::FormerMembership => "start it with another --data-dir",
            Self::Caller => "stop that cluster, and restart this machine",
            Self::EarlierAnswer => "restart this machine",
        }
    }
}
