//! What etcd was like when `migrate` saw it last, in a file of the operator's user.
//!
//! Once the last etcd has stopped, nothing else can tell an empty store from the right one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::{env, fs};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Record {
    pub(super) cluster: u64,
    /// The endpoints and client URLs, without their schemes. They find the record even if another
    /// cluster answers there.
    pub(super) places: BTreeSet<String>,
    pub(super) revision: i64,
    /// The hash of all keys up to `revision`, and the compaction from which it counts.
    pub(super) hash: Option<(u32, i64)>,
    pub(super) is_auth_on: Option<bool>,
    /// The members that have run etcd, by ID.
    pub(super) members: BTreeMap<u64, OldMember>,
    /// The members that run Quorate, and have passed the check.
    pub(super) checked: BTreeSet<u64>,
    /// The members that have failed it. They pass only by an equal hash.
    #[serde(default)]
    pub(super) doubted: BTreeSet<u64>,
    /// Whether all members have passed, so that later changes are no faults of the migration.
    pub(super) is_done: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct OldMember {
    pub(super) is_learner: bool,
    pub(super) peer_urls: BTreeSet<String>,
    pub(super) client_urls: BTreeSet<String>,
    /// Its quota and its bounds of requests, by the names of their flags.
    #[serde(default)]
    pub(super) limits: BTreeMap<String, u64>,
    /// These two are known only on its own machine.
    pub(super) listeners: Option<BTreeSet<String>>,
    pub(super) needs_certificates: Option<bool>,
}

fn folder() -> PathBuf {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let in_home = || Some(env::home_dir()?.join(".local/state"));
    let state = variable("XDG_STATE_HOME").or_else(in_home).unwrap_or_default();
    state.join("quorate/migrations")
}

fn load_all() -> impl Iterator<Item = Record> {
    let files = fs::read_dir(folder()).into_iter().flatten().flatten();
    files.filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok())
}

impl Record {
    /// The record of that cluster, or else an unfinished one of a cluster at these places.
    pub(super) fn find(cluster: u64, places: &BTreeSet<String>) -> Option<Self> {
        let (own, others): (Vec<Self>, _) = load_all().partition(|it| it.cluster == cluster);
        own.into_iter().chain(others.into_iter().filter(|it| it.is_open_at(places))).next()
    }

    fn is_open_at(&self, places: &BTreeSet<String>) -> bool {
        !self.is_done && !self.places.is_disjoint(places)
    }

    pub(super) fn path(&self) -> PathBuf {
        folder().join(format!("{:x}.json", self.cluster))
    }

    /// Also removes the records of clusters that this one has replaced.
    pub(super) fn save(&self) -> io::Result<()> {
        fs::create_dir_all(folder())?;
        let mut file = NamedTempFile::new_in(folder())?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.as_file().sync_all()?;
        file.persist(self.path())?;
        let mut replaced = load_all().filter(|it| it.cluster != self.cluster);
        replaced.try_for_each(|other| match other.is_open_at(&self.places) {
            true => fs::remove_file(other.path()),
            false => Ok(()),
        })
    }
}
