//! The applied position and configuration: rows of `meta` that batches update.
//!
//! The *digest* is a running hash over all applied writes, which members compare. A store is
//! *adopted* if it was converted from an etcd member's. A member is *fenced* if its state is wrong
//! or unreadable, and then serves nothing until it is repaired.
//!
//! See etcd v3.7.1 `server/storage/schema/cindex.go`, `confstate.go`

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_proto::raftpb::ConfState;
use serde::{Deserialize, Serialize};

use super::meta;
use crate::error::StorageFault;
use crate::ids::{LogIndex, Term};
use crate::storage::{SnapshotMetadata, StateRead, Table, Write};

/// Not in etcd: its tools ignore this row.
pub(crate) const DIGEST: &str = "quorate.digest";
/// Not in etcd either; present if the store was an etcd member's.
pub(super) const ADOPTED: &str = "quorate.adopted";

/// The part of every batch that records the applied position and the digest of the state there.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    /// Position, term and configuration.
    pub(crate) metadata: SnapshotMetadata,
    /// Digest of everything applied up to there.
    pub(crate) digest: u64,
}

/// etcd's JSON form of a configuration.
#[derive(Deserialize, Serialize)]
struct ConfStateJson {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    voters: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    voters_outgoing: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners_next: Vec<u64>,
    #[serde(default)]
    auto_leave: bool,
}

impl Progress {
    /// Adds the rows of position, term and digest; the configuration only if `with_conf_state`.
    pub(crate) fn encode(&self, with_conf_state: bool, writes: &mut Vec<Write>) {
        let row = |name: &'static str, value: Bytes| Write {
            table: Table::Meta,
            key: Bytes::from_static(name.as_bytes()),
            value: Some(value),
        };
        let number = |name, number| row(name, meta::encode_number(number));
        writes.push(number(meta::CONSISTENT_INDEX, self.metadata.index.get()));
        writes.push(number(meta::TERM, self.metadata.term.get()));
        writes.push(number(DIGEST, self.digest));
        if with_conf_state {
            writes.push(row(meta::CONF_STATE, encode_conf_state(&self.metadata.conf_state)));
        }
    }

    /// Reads what `encode` wrote; all zero for a fresh store.
    pub(crate) fn load(snapshot: &dyn StateRead) -> Result<Self, StorageFault> {
        let number = |name| Ok(meta::load_number(snapshot, name)?.unwrap_or(0));
        let conf_state = match snapshot.get(Table::Meta, meta::CONF_STATE.as_bytes())? {
            Some(json) => load_conf_state(&json)?,
            None => ConfState::default(),
        };
        Ok(Self {
            metadata: SnapshotMetadata {
                index: LogIndex(number(meta::CONSISTENT_INDEX)?),
                term: Term(number(meta::TERM)?),
                conf_state,
            },
            digest: number(DIGEST)?,
        })
    }
}

/// The rows of the applied position, for a store that was not built from applied entries.
pub fn encode_metadata(metadata: &SnapshotMetadata) -> Vec<Write> {
    let mut writes = Vec::new();
    Progress { metadata: metadata.clone(), digest: 0 }.encode(true, &mut writes);
    writes
}

/// The row that marks a store as an etcd member's, which has no digest.
pub fn adopted_row() -> Write {
    Write {
        table: Table::Meta,
        key: Bytes::from_static(ADOPTED.as_bytes()),
        value: Some(Bytes::new()),
    }
}

/// Whether the store was an etcd member's, or was copied from one that was.
pub fn is_adopted(snapshot: &dyn StateRead) -> Result<bool, StorageFault> {
    Ok(snapshot.get(Table::Meta, ADOPTED.as_bytes())?.is_some())
}

/// The applied position of a store.
pub fn stored_metadata(snapshot: &dyn StateRead) -> Result<SnapshotMetadata, StorageFault> {
    Ok(Progress::load(snapshot)?.metadata)
}

/// The row that marks this member's state as wrong after that entry, or as unreadable if `None`.
pub(crate) fn fenced_row(differs_at: Option<LogIndex>) -> Write {
    let index = differs_at.unwrap_or_default();
    Write {
        table: Table::Meta,
        key: Bytes::from_static(meta::FENCED.as_bytes()),
        value: Some(meta::encode_number(index.get())),
    }
}

fn encode_conf_state(state: &ConfState) -> Bytes {
    let json = ConfStateJson {
        voters: state.voters.clone(),
        learners: state.learners.clone(),
        voters_outgoing: state.voters_outgoing.clone(),
        learners_next: state.learners_next.clone(),
        auto_leave: state.auto_leave,
    };
    Bytes::from(serde_json::to_vec(&json).expect("numbers and a flag always have a JSON form"))
}

fn load_conf_state(json: &[u8]) -> Result<ConfState, StorageFault> {
    let state: ConfStateJson = serde_json::from_slice(json)
        .map_err(|e| StorageFault::new(format!("meta row confState is not its JSON: {e}")))?;
    Ok(ConfState {
        voters: state.voters,
        learners: state.learners,
        voters_outgoing: state.voters_outgoing,
        learners_next: state.learners_next,
        auto_leave: state.auto_leave,
    })
}
