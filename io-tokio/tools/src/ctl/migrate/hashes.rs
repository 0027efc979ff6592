//! Compares the keys of all voting members by their hashes.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_proto::etcdserverpb::{HashKvRequest, HashKvResponse};
use tonic::Code;

use super::survey::SurveyedMember;
use crate::client::{CallError, Calls as _, Client};

/// The outcome of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum KeyComparison {
    /// All voting members gave the same hash.
    #[default]
    Equal,
    Different,
    /// Why a hash is missing, or cannot be compared.
    Unknown(String),
}

/// Compares the voting members that answer, each of which has `within` for its hash.
pub(super) async fn compare(
    client: &Client,
    members: &[SurveyedMember],
    within: Option<Duration>,
) -> KeyComparison {
    let voters: Vec<&SurveyedMember> =
        members.iter().filter(|one| !one.is_learner && one.status.is_some()).collect();
    if voters.len() < 2 {
        return KeyComparison::Equal;
    }
    let common = voters.iter().filter_map(|one| Some(one.status.as_ref()?.revision)).min();
    // For the revision of a compaction, etcd answers with its hash from before that compaction, or
    // with an error. So the second attempt asks for the newest revision, which is the same on all
    // idle members.
    for revision in [common.unwrap_or(0), 0] {
        let calls = voters.iter().map(|member| hash_of(client, member, revision, within));
        let hashes = match try_join_all(calls).await {
            Ok(hashes) => hashes,
            Err(why) => return KeyComparison::Unknown(why),
        };
        let Some(hashes) = hashes.into_iter().collect::<Option<Vec<_>>>() else { continue };
        // Releases before 3.6 do not say of which revision a hash is.
        let newest =
            |hash: &HashKvResponse| hash.header.map(|it| it.revision).filter(|_| revision == 0);
        let scope = |hash: &HashKvResponse| (hash.compact_revision, newest(hash));
        // A hash covers the history since the last compaction. Members with the same keys give
        // different hashes if they are at different compactions or revisions.
        if hashes.iter().all(|hash| scope(hash) == scope(&hashes[0])) {
            let is_equal = hashes.iter().all(|hash| hash.hash == hashes[0].hash);
            return if is_equal { KeyComparison::Equal } else { KeyComparison::Different };
        }
    }
    KeyComparison::Unknown("they are at different compactions; run `migrate` again".to_owned())
}

/// Returns `None` if that revision is compacted.
async fn hash_of(
    client: &Client,
    member: &SurveyedMember,
    revision: i64,
    within: Option<Duration>,
) -> Result<Option<HashKvResponse>, String> {
    let name = &member.name;
    match client.at(&member.url).send_once(within, &HashKvRequest { revision }).await {
        Ok(hash) => Ok(Some(hash)),
        Err(CallError::Refused(status)) if status.code() == Code::OutOfRange => Ok(None),
        Err(CallError::Late) => {
            Err(format!("{name} gave no hash in time; raise --command-timeout"))
        }
        Err(refused) => Err(format!("{name} gave no hash: {refused}")),
    }
}
