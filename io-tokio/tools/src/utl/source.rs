//! Opens an etcd database file and checks that this version supports everything in it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::CLUSTER_VERSION;
use quorate_core::error::StorageFault;
use quorate_core::member::{Config, State};
use quorate_core::schema::meta;
use quorate_core::storage::{StateRead, Table};
use quorate_core::time::Time;
use quorate_io_tokio::bolt::BoltFile;
use quorate_io_tokio::version;
use serde::Deserialize;

use super::Failure;

/// The row of a downgrade in the table `cluster`.
#[derive(Deserialize)]
struct Downgrade {
    #[serde(default)]
    enabled: bool,
}

/// Opens an existing file.
pub(super) fn open(path: &Path, timeout: Duration) -> Result<BoltFile, Failure> {
    if let Err(error) = std::fs::metadata(path) {
        // etcd's manual says to copy that file.
        let member = path.ancestors().nth(2).filter(|_| path.ends_with("member/snap/db"));
        let advice = match member.is_some_and(|member| member.join("store").is_dir()) {
            true => "; Quorate has no such file: `quorate utl snapshot save` writes one",
            false => "",
        };
        return Err(Failure::new(format!("stat {}: {error}{advice}", path.display())));
    }
    Ok(BoltFile::open(path, timeout)?)
}

/// Opens an existing file, and verifies its checksum if it has one.
pub(super) fn open_verified(path: &Path, timeout: Duration) -> Result<BoltFile, Failure> {
    let file = open(path, timeout)?;
    if file.has_hash() {
        file.verify_hash()?;
    }
    Ok(file)
}

/// Refuses content that this version would not serve as etcd does.
pub(super) fn check_known(file: &BoltFile) -> Result<(), Failure> {
    let mut names = file.bucket_names();
    if let Some(name) = names.find(|name| Table::OF_ETCD.iter().all(|table| table.name() != *name))
    {
        let name = String::from_utf8_lossy(name);
        return Err(Failure::new(format!("its bucket {name:?} is unknown to this version")));
    }
    check_version(file.get(Table::Meta, meta::STORAGE_VERSION.as_bytes())?)
}

/// Refuses a member whose cluster is going back to an older etcd.
pub(super) fn check_no_downgrade(file: &BoltFile) -> Result<(), Failure> {
    let downgrade = file.get(Table::Cluster, b"downgrade")?;
    match downgrade.map(|json| serde_json::from_slice::<Downgrade>(&json)) {
        Some(Ok(Downgrade { enabled: true }) | Err(_)) => Err(Failure::new(
            "a downgrade is in progress; run `etcdctl downgrade cancel` on the cluster and try \
             again",
        )),
        _ => Ok(()),
    }
}

fn check_version(row: Option<Bytes>) -> Result<(), Failure> {
    let Some(row) = row else { return Ok(()) };
    let text = String::from_utf8_lossy(&row);
    let minor = |text: &str| {
        let (major, rest) = text.split_once('.')?;
        let minor = rest.split('.').next()?;
        Some((major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?))
    };
    if minor(&text).is_some_and(|found| Some(found) <= minor(CLUSTER_VERSION)) {
        return Ok(());
    }
    let newest = version::minor(CLUSTER_VERSION);
    Err(Failure::new(format!(
        "its storage version {text:?} is not supported; the newest supported one is {newest}"
    )))
}

/// Opens the replicated state on these rows, as a member does at its start.
pub(super) fn check_rows(
    config: &Config,
    rows: &Arc<dyn StateRead>,
) -> Result<State, StorageFault> {
    State::open(config, Arc::clone(rows), Time::default())
}
