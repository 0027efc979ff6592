//! Converts an etcd member's data to Quorate's format, with the same ids and revisions.
//!
//! ```text
//! DIR/member/snap/db   rows up to the consistent index  -->  member/store
//! DIR/member/wal       the entries after it             -->  member/wal
//! ```
//!
//! etcd's database always lags behind its log. Quorate applies the missing entries when it starts;
//! if it does not support one of them, nothing is adopted.
//!
//! In place, the new directory is written beside the old one, and the two are exchanged in one
//! step. The old one stays as `member.etcd`; renamed back to `member`, etcd can use it again.
//!
//! New files have the owner and the modes of etcd's; in an existing `--data-dir`, its owner.
//!
//! See etcd v3.7.1 `server/etcdserver/bootstrap.go`, `server/storage/backend.go`

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::check_known;
use quorate_core::error::StorageFault;
use quorate_core::member::Config;
use quorate_core::schema::{adopted_row, stored_metadata};
use quorate_core::storage::{LogContents, LogRead as _, SnapshotMetadata, StateRead};
use quorate_io_tokio::disk::recovery::InitialData;
use quorate_io_tokio::disk::{MemberIdentity, fault, sync_folder, unfinished, wal};
use quorate_io_tokio::overlay::Overlay;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{Failure, source};

/// Name of the new directory until it is complete.
const DRAFT: &str = "member.adopting";
/// New name of etcd's directory.
const KEPT: &str = "member.etcd";

/// Adopts `etcd_dir`, in place or to another directory.
pub(super) fn adopt(
    etcd_dir: &Path,
    wal_dir: &Path,
    data_dir: Option<&Path>,
    timeout: Duration,
) -> Result<String, Failure> {
    let about = |failure: Failure| Failure {
        text: format!("cannot adopt {}: {}", etcd_dir.display(), failure.text),
        ..failure
    };
    if data_dir.is_none() && is_exchanged(etcd_dir) {
        keep_original(etcd_dir).map_err(|fault| about(fault.into()))?;
        eprintln!("completed the interrupted adoption of {}", etcd_dir.display());
        return Ok(String::new());
    }
    let found = read(&etcd_dir.join("member"), wal_dir, timeout).map_err(about)?;
    let access = Access::of(etcd_dir, data_dir).map_err(about)?;
    let text = format!(
        "adopted member {} of cluster {}: entries up to {} are in the store, {} more in the log",
        found.identity.member,
        found.identity.cluster,
        found.metadata.index,
        found.entries.len()
    );
    match data_dir {
        Some(data_dir) if data_dir.join("member").exists() && !unfinished::is_in(data_dir) => {
            let text =
                format!("{} holds a member already; set another --data-dir", data_dir.display());
            return Err(about(Failure::new(text)));
        }
        Some(data_dir) => write(data_dir, found, &access).map_err(about)?,
        None => in_place(etcd_dir, found, &access).map_err(about)?,
    }
    eprintln!("{text}");
    Ok(String::new())
}

/// Reads and validates all of etcd's data.
fn read(member: &Path, wal_dir: &Path, timeout: Duration) -> Result<InitialData, Failure> {
    if !member.is_dir() {
        return Err(Failure::new("there is no member's data"));
    }
    if member.join("store").exists() {
        return Err(Failure::new("it is in Quorate's format already"));
    }
    let file = source::open(&member.join("snap").join("db"), timeout)?;
    source::check_known(&file)?;
    source::check_no_downgrade(&file)?;
    let metadata = stored_metadata(&file)?;
    if metadata.index.get() == 0 || metadata.conf_state.voters.is_empty() {
        return Err(Failure::new(
            "its database lacks the applied index or the members; start it with etcd 3.5 or later, \
             stop it, and run adopt again",
        ));
    }
    check_snapshots(&member.join("snap"), &metadata)?;
    let rows: Arc<dyn StateRead> = Arc::new(Overlay::new(Arc::new(file), [adopted_row()]));
    let (identity, log, _) = wal::read(wal_dir, &metadata)?;
    let LogContents { hard_state, mut entries, .. } = log.load(&metadata)?;
    entries.retain(|entry| entry.index > metadata.index);
    for entry in &entries {
        check_known(entry).map_err(|what| {
            Failure::new(format!(
                "its database lacks log entry {}, which is {what}; start etcd again, stop it with \
                 SIGTERM, and run adopt again",
                entry.index
            ))
        })?;
    }
    let MemberIdentity { member, cluster } = identity;
    source::check_rows(&Config::of(member, cluster), &rows)?;
    Ok(InitialData { identity, rows, metadata, entries, hard_state })
}

/// Refuses a member that has received its leader's snapshot and has not applied it yet.
fn check_snapshots(folder: &Path, metadata: &SnapshotMetadata) -> Result<(), Failure> {
    let list = fs::read_dir(folder).map_err(|e| fault("cannot list", folder, &e))?;
    for entry in list {
        let path = entry.map_err(|e| fault("cannot list", folder, &e))?.path();
        let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let index = match file.strip_suffix(".snap") {
            Some(name) => name.split_once('-').map(|(_, index)| index),
            None => file.strip_suffix(".snap.db"),
        };
        let index = index.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        if index.is_some_and(|index| index > metadata.index.get()) {
            return Err(Failure::new(format!(
                "the snapshot {file} is not applied to its database yet; start etcd again, stop \
                 it, and run adopt again"
            )));
        }
    }
    Ok(())
}

/// Writes the new data directory.
fn write(data_dir: &Path, found: InitialData, access: &Access) -> Result<(), Failure> {
    let create = || {
        // At once: the next attempt takes the owner from the folder that it finds.
        if !data_dir.exists() {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
            created.map_err(|e| fault("cannot create", data_dir, &e))?;
            access.give(data_dir)?;
        }
        let log = data_dir.join("member").join("wal");
        unfinished::create(data_dir, &log, found, |member| access.give(member))
    };
    create().map_err(|fault| {
        // Advice in the fault is for running members.
        let cause = fault.what.split("; ").next().unwrap_or_default();
        Failure::new(format!("{cause}; etcd's data is unchanged: solve this and run adopt again"))
    })
}

fn in_place(etcd_dir: &Path, found: InitialData, access: &Access) -> Result<(), Failure> {
    let (member, kept) = (etcd_dir.join("member"), etcd_dir.join(KEPT));
    if kept.exists() {
        return Err(Failure::new(format!("{} exists; move it away first", kept.display())));
    }
    let draft = etcd_dir.join(DRAFT);
    if draft.exists() {
        fs::remove_dir_all(&draft).map_err(|e| fault("cannot remove", &draft, &e))?;
    }
    // On a full disk, etcd could not start again beside the draft.
    write(&draft, found, access).inspect_err(|_| _ = fs::remove_dir_all(&draft))?;
    let exchanged = renameat_with(CWD, draft.join("member"), CWD, &member, RenameFlags::EXCHANGE);
    exchanged.map_err(|e| fault("cannot replace", &member, &e.into()))?;
    Ok(keep_original(etcd_dir)?)
}

/// Whether an adoption in place was interrupted right after the exchange.
fn is_exchanged(etcd_dir: &Path) -> bool {
    etcd_dir.join("member/store").exists() && etcd_dir.join(DRAFT).join("member/snap").exists()
}

/// Moves etcd's data out of the draft, where the exchange has put it.
fn keep_original(etcd_dir: &Path) -> Result<(), StorageFault> {
    let (draft, kept) = (etcd_dir.join(DRAFT), etcd_dir.join(KEPT));
    let moved = fs::rename(draft.join("member"), &kept).and_then(|()| fs::remove_dir(&draft));
    moved.map_err(|e| fault("cannot create", &kept, &e))?;
    sync_folder(etcd_dir)
}

/// Owner and modes of the new files.
struct Access {
    owner: (u32, u32),
    folder_mode: u32,
    file_mode: u32,
}

impl Access {
    /// The modes of etcd's data, and its owner; or the owner of `data_dir`, if that exists.
    fn of(etcd_dir: &Path, data_dir: Option<&Path>) -> Result<Self, Failure> {
        let metadata = |path: &Path| fs::metadata(path).map_err(|e| fault("cannot read", path, &e));
        let member = etcd_dir.join("member");
        let (folder, file) = (metadata(&member)?, metadata(&member.join("snap").join("db"))?);
        let owner = match data_dir.filter(|it| it.exists()) {
            Some(data_dir) => metadata(data_dir)?,
            None => folder.clone(),
        };
        Ok(Self {
            owner: (owner.uid(), owner.gid()),
            folder_mode: folder.mode(),
            file_mode: file.mode(),
        })
    }

    /// Applies this to a path and everything below it. Only root can give files to others; anybody
    /// else is told to.
    fn give(&self, path: &Path) -> Result<(), StorageFault> {
        let (uid, gid) = self.owner;
        match self.apply(path) {
            Err((path, error)) if error.kind() == ErrorKind::PermissionDenied => {
                eprintln!(
                    "cannot change the owner of {}: {error}; run `chown -R {uid}:{gid}` on the \
                     data directory as root before you start the server",
                    path.display()
                );
                Ok(())
            }
            outcome => outcome.map_err(|(path, error)| fault("cannot change", &path, &error)),
        }
    }

    fn apply(&self, path: &Path) -> Result<(), (PathBuf, io::Error)> {
        let failed = |error| (path.to_owned(), error);
        let found = fs::metadata(path).map_err(failed)?;
        let mode = if found.is_dir() { self.folder_mode } else { self.file_mode };
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(failed)?;
        if found.is_dir() {
            for entry in fs::read_dir(path).map_err(failed)? {
                self.apply(&entry.map_err(failed)?.path())?;
            }
        }
        if (found.uid(), found.gid()) != self.owner {
            chown(path, Some(self.owner.0), Some(self.owner.1)).map_err(failed)?;
        }
        Ok(())
    }
}
