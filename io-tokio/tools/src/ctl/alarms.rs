//! The alarms in a member's status, and what they mean.

use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};

use crate::client::{Calls as _, Client, Session};

/// A reason for which the cluster refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alarm {
    Corrupt,
    /// NOSPACE, raised for the cluster's ID instead of a member's.
    Disks,
    Quota,
}

impl Alarm {
    /// The alarms that any of these members knows, each once.
    pub(super) fn of<'a>(statuses: impl IntoIterator<Item = &'a StatusResponse>) -> Vec<Self> {
        let mut alarms = Vec::new();
        for status in statuses {
            let cluster = format!("memberID:{}", status.header.unwrap_or_default().cluster_id);
            for error in &status.errors {
                let has = |word: &str| error.split_whitespace().any(|it| it == word);
                if has("alarm:CORRUPT") {
                    alarms.push(Self::Corrupt);
                } else if has("alarm:NOSPACE") {
                    alarms.push(if has(&cluster) { Self::Disks } else { Self::Quota });
                }
            }
        }
        alarms.sort();
        alarms.dedup();
        alarms
    }

    /// Asks a member. Alarms only add to another answer, so a failure counts as none.
    pub(super) async fn fetch(client: &Client, session: &Session) -> Vec<Self> {
        Self::of(&client.send(session.within(), &StatusRequest {}).await)
    }

    /// Two lines: what it means, and what to do.
    pub(super) const fn lines(self) -> [&'static str; 2] {
        match self {
            Self::Corrupt => [
                "ALARM CORRUPT: writes are refused, because a member's data is damaged or differs.",
                "`alarm list` names the member, and the members' logs say what to do.",
            ],
            Self::Disks => [
                "ALARM NOSPACE: writes are refused, because too many disks are nearly full.",
                "Free disk space on the members, and the alarm ends by itself.",
            ],
            Self::Quota => [
                "ALARM NOSPACE: the store was full, so writes are refused until `alarm disarm`.",
                "If it is still full, first see `usage`; delete and compact, or use `limit quota`.",
            ],
        }
    }
}
