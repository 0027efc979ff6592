//! The files `member/snap/*.snap`, in which etcd before 3.7 keeps its members and the keys of its
//! old API.
//!
//! See etcd v3.5.1 `server/etcdserver/api/snap/snapshotter.go`, `server/etcdserver/api/v2store/`

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorate_core::ids::{LogIndex, Term};
use quorate_core::membership::MemberRecord;
use quorate_core::storage::SnapshotMetadata;
use quorate_io_tokio::disk::fault;
use quorate_proto::raftpb;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::command_line::Failure;
use crate::member_rows::Members;

/// The content of a snapshot. The default is the state before the first entry.
#[derive(Default)]
pub(super) struct OldSnapshot {
    pub(super) metadata: SnapshotMetadata,
    pub(super) members: Members,
    /// The IDs of removed members, in hex.
    pub(super) removed: Vec<String>,
    pub(super) has_old_keys: bool,
}

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Store {
    root: Node,
}

/// A key or a folder of the old API.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(default)]
    value: String,
    children: Option<BTreeMap<String, Node>>,
}

impl Node {
    fn below(&self, path: &[&str]) -> impl Iterator<Item = (&String, &Self)> {
        let folder = path.iter().try_fold(self, |node, name| node.children.as_ref()?.get(*name));
        folder.and_then(|folder| folder.children.as_ref()).into_iter().flatten()
    }

    /// Joins the two halves in which a member is kept.
    fn to_member(&self, id: &str) -> Option<MemberRecord> {
        let mut fields = Map::new();
        for (_, half) in self.below(&[]) {
            fields.extend(serde_json::from_str::<Map<String, Value>>(&half.value).ok()?);
        }
        fields.insert("id".to_owned(), u64::from_str_radix(id, 16).ok()?.into());
        serde_json::from_value(fields.into()).ok()
    }
}

/// The snapshots of a folder with their indexes, oldest first. Those that end in `.snap.db` are
/// databases from a leader.
pub(super) fn list(folder: &Path) -> Result<Vec<(u64, PathBuf)>, Failure> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))? {
        let path = entry.map_err(|e| fault("cannot list", folder, &e))?.path();
        let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let index = match file.strip_suffix(".snap") {
            Some(name) => name.split_once('-').map(|(_, index)| index),
            None => file.strip_suffix(".snap.db"),
        };
        let index = index.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        found.extend(index.map(|index| (index, path)));
    }
    found.sort();
    Ok(found)
}

impl OldSnapshot {
    /// Reads the newest one that is sound, as etcd does.
    pub(super) fn newest(folder: &Path) -> Result<Self, Failure> {
        let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snap");
        for path in list(folder)?.into_iter().rev().map(|(_, path)| path).filter(is_snapshot) {
            let bytes = fs::read(&path).map_err(|e| fault("cannot read", &path, &e))?;
            match Self::parse(bytes.into()) {
                Some(snapshot) => return Ok(snapshot),
                None => eprintln!("Warning: {} is damaged, so an older one counts", path.display()),
            }
        }
        Ok(Self::default())
    }

    fn parse(bytes: Bytes) -> Option<Self> {
        let file = File::decode(bytes).ok().filter(|it| crc32c::crc32c(&it.data) == it.crc)?;
        let snapshot = raftpb::Snapshot::decode(file.data).ok()?;
        let raftpb::SnapshotMetadata { index, term, conf_state } = snapshot.metadata?;
        let conf_state = conf_state?;
        let Store { root } = serde_json::from_slice(&snapshot.data).ok()?;
        let mut members = Members::new();
        for (id, node) in root.below(&["0", "members"]) {
            let mut member = node.to_member(id)?;
            // etcd 3.6 copies them from its rows, but only raft's configuration decides who votes.
            member.is_learner = conf_state.learners.contains(&member.id);
            if member.is_learner || conf_state.voters.contains(&member.id) {
                members.insert(member.id, member);
            }
        }
        let removed = root.below(&["0", "removed_members"]).map(|(id, _)| id.clone()).collect();
        let has_old_keys = root.below(&["1"]).next().is_some();
        let metadata = SnapshotMetadata { index: LogIndex(index), term: Term(term), conf_state };
        Some(Self { metadata, members, removed, has_old_keys })
    }
}
