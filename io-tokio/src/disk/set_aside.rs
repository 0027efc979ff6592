//! Keeps the data of a removed member, so that its machine can join again as a new one.
//!
//! ```text
//! member/former-cluster        written when the member learns of its removal
//! removed-N/member/            its data; `removed-N` is a data directory for the tools
//! removed-N/former-cluster     keeps the machine from founding another cluster
//! <--wal-dir>/removed-N/       its log, if that is elsewhere
//! ```
//!
//! The folder `member` moves last, so the next start finishes a move that a crash has interrupted.
//! Only the newest folder of each cluster stays: a container has no shell to delete the others.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_core::autopilot::FormerCluster;
use quorate_core::error::StorageFault;
use tracing::{info, warn};

use super::{DataDir, create_folder, fault, remove_if_present, replace_file, sync_folder};

const NOTE: &str = "former-cluster";
const PREFIX: &str = "removed-";

/// Notes in the folder `member` that its data is to be set aside.
pub(crate) fn note_removal(member: &Path, former: &FormerCluster) -> Result<(), StorageFault> {
    let json = serde_json::to_vec(former).expect("strings and numbers always have a JSON form");
    replace_file(&member.join(NOTE), &json)
}

/// Sets the data aside if that is noted, and returns its new place. `dir` is then of no more use.
pub(crate) fn move_if_removed(root: &Path, dir: &DataDir) -> Result<Option<PathBuf>, StorageFault> {
    let Some(former) = load(dir.member())? else { return Ok(None) };
    let last = last_number(root)?;
    // A newest folder without `member/` is from an interrupted move. It may have part of the log
    // already, so the move goes on with the same number.
    let is_unfinished = last > 0 && !root.join(format!("{PREFIX}{last}/member")).exists();
    let name = format!("{PREFIX}{}", last + u64::from(!is_unfinished));
    let aside = root.join(&name);
    create_folder(&aside)?;
    note_removal(&aside, &former)?;
    if !dir.wal().starts_with(dir.member()) {
        let log = dir.wal().join(&name);
        create_folder(&log)?;
        for file in list(dir.wal())?.into_iter().filter(|it| dir.wal().join(it).is_file()) {
            move_entry(&file, dir.wal(), &log)?;
        }
    }
    move_entry("member", root, &aside)?;
    remove_if_present(&aside.join("member").join(NOTE))?;
    if let Err(fault) = delete_older(root, dir.wal(), &name) {
        warn!(error = fault.what, "cannot delete older data; the next removal tries again");
    }
    Ok(Some(aside))
}

/// Deletes what earlier members of the same cluster have left. The data of another cluster may be
/// its last copy, and stays.
fn delete_older(root: &Path, wal: &Path, newest: &str) -> Result<(), StorageFault> {
    let Some(cluster) = cluster_of(&root.join(newest)) else { return Ok(()) };
    for name in list(root)?.iter().filter(|name| number_of(name).is_some() && *name != newest) {
        let folder = root.join(name);
        let log = wal.join(name);
        if cluster_of(&folder) != Some(cluster) {
            continue;
        }
        DataDir::remove_member(&folder.join("member"))?;
        if log.is_dir() {
            fs::remove_dir_all(&log).map_err(|error| fault("cannot remove", &log, &error))?;
        }
        remove_if_present(&folder.join(NOTE))?;
        // The folder stays if an operator has put other files there.
        let _ = fs::remove_dir(&folder);
        info!(path = %folder.display(), "deleted the data of an earlier removed member");
    }
    Ok(())
}

fn cluster_of(folder: &Path) -> Option<u64> {
    let note = fs::read(folder.join(NOTE)).ok()?;
    serde_json::from_slice::<serde_json::Value>(&note).ok()?["cluster"].as_u64()
}

/// Whether a member of this machine was removed, even if its data is not set aside yet.
pub(crate) fn was_removed(root: &Path) -> bool {
    root.join("member").join(NOTE).exists() || matches!(former_cluster(root), Ok(Some(_)))
}

/// The cluster of the data that was set aside last.
pub(crate) fn former_cluster(root: &Path) -> Result<Option<FormerCluster>, StorageFault> {
    load(&root.join(format!("{PREFIX}{}", last_number(root)?)))
}

fn load(folder: &Path) -> Result<Option<FormerCluster>, StorageFault> {
    let path = folder.join(NOTE);
    match fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| fault("cannot read", &path, &error)),
    }
}

fn last_number(root: &Path) -> Result<u64, StorageFault> {
    Ok(list(root)?.iter().filter_map(|name| number_of(name)).max().map_or(0, u64::from))
}

fn number_of(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

fn list(folder: &Path) -> Result<Vec<String>, StorageFault> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
    let names = fs::read_dir(folder).and_then(|entries| entries.map(name).collect());
    names.map_err(|error| fault("cannot list", folder, &error))
}

fn move_entry(name: &str, from: &Path, to: &Path) -> Result<(), StorageFault> {
    let path = from.join(name);
    fs::rename(&path, to.join(name)).map_err(|error| fault("cannot set aside", &path, &error))?;
    sync_folder(to).and_then(|()| sync_folder(from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_data_of_each_cluster_stays_and_an_interrupted_move_is_finished() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("data");
        let wal = folder.path().join("log");
        for (name, cluster) in [("removed-1", 7), ("removed-2", 8), ("removed-3", 7)] {
            let dir = DataDir::open_with_wal(&root, &wal).unwrap();
            assert_eq!(move_if_removed(&root, &dir), Ok(None));
            assert_eq!(former_cluster(&root).unwrap().is_some(), name != "removed-1");
            for file in [dir.member().join("a"), wal.join("b"), wal.join("c")] {
                fs::write(file, name).unwrap();
            }
            let former = serde_json::json!({ "cluster": cluster, "urls": [] });
            note_removal(dir.member(), &serde_json::from_value(former).unwrap()).unwrap();
            if name == "removed-2" {
                [&root, &wal].into_iter().for_each(|it| fs::create_dir(it.join(name)).unwrap());
                move_entry("b", &wal, &wal.join(name)).unwrap();
            }
            assert_eq!(move_if_removed(&root, &dir), Ok(Some(root.join(name))));
        }
        assert!(!root.join("removed-1").exists() && !wal.join("removed-1").exists());
        for name in ["removed-2", "removed-3"] {
            for (folder, file) in [(&root, "member/a"), (&wal, "b"), (&wal, "c")] {
                assert_eq!(fs::read_to_string(folder.join(name).join(file)).unwrap(), name);
            }
        }
    }
}
